//! A port that stays free for a node, also while the node is down.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use tokio::net::TcpSocket;

/// A port of the loopback address that the system gives to no other socket until this is dropped.
#[derive(Debug)]
pub struct ReservedPort {
    address: SocketAddr,
    /// Bound, and not listening. Only Linux lets a listener share the port of such a socket.
    _socket: Option<TcpSocket>,
}

impl ReservedPort {
    /// Reserves a free port.
    ///
    /// # Errors
    ///
    /// If there is none.
    pub fn new() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self { address: socket.local_addr()?, _socket: cfg!(target_os = "linux").then_some(socket) })
    }

    /// Returns the address as `127.0.0.1:PORT`.
    #[must_use]
    pub fn address(&self) -> String {
        self.address.to_string()
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_a_listener_that_names_the_port_gets_it() {
        let reserved: Vec<_> = (0..100).map(|_| ReservedPort::new().unwrap()).collect();
        assert!(TcpStream::connect(reserved[0].address).is_err(), "a node that is down refuses connections");
        TcpListener::bind(reserved[0].address).unwrap();
        for _ in 0..2_000 {
            let other = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
            assert!(reserved.iter().all(|port| port.address != other));
        }
    }
}
