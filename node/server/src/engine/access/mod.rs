//! Access tokens, invitations, the roles of a caller, and the rotation of the cluster's CA.

pub(super) mod caller;
mod invitations;
mod rotation;
mod tokens;
