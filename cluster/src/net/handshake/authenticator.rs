//! The hook by which a secure node authenticates and encrypts a connection before the handshake.

use std::fmt::Debug;

use evener_core::state::State;

use super::{HandshakeError, Identity, Refused};
use crate::net::transport::{BoxFuture, BoxedStream};

/// Authenticates peers. It sets its own deadlines, and runs within the limits on handshakes.
pub trait Authenticator: Debug + Send + Sync + 'static {
    /// Authenticates a connection that this node has opened.
    fn initiate<'a>(&'a self, stream: BoxedStream, addr: &'a str) -> Authenticating<'a>;

    /// Authenticates a connection that this node has accepted.
    fn respond<'a>(&'a self, stream: BoxedStream, addr: &'a str) -> Authenticating<'a>;

    /// Checks that this node's credentials fit a state of its cluster. The node stops with the error.
    fn check_state(&self, state: &State) -> Result<(), String>;
}

/// Resolves to the stream on which the handshake continues, and the check of the identity that the peer claims in it.
pub type Authenticating<'a> = BoxFuture<'a, Result<(BoxedStream, IdentityCheck), HandshakeError>>;

/// Checks that an identity belongs to the credentials that a peer has presented.
pub type IdentityCheck = Box<dyn FnOnce(&Identity) -> Result<(), Refused> + Send>;
