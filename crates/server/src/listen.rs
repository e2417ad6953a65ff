//! Binds the addresses on which the broker accepts connections.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
};

use rustix::net::{AddressFamily, SocketType, bind as bind_socket, listen as listen_on, socket, sockopt};

pub use crate::error::listen_advice as advice;
use crate::{Error, config::Listener};

/// The number of connections that wait until the broker accepts them, as in the standard library.
const BACKLOG: i32 = 4096;

/// Binds all addresses. Leaves out the optional ones that the host does not have. Returns the index of the listener
/// with each socket.
///
/// # Errors
/// [`Error::Listen`] for the first other address that cannot be bound.
pub fn listen(wanted: &[Listener]) -> Result<Vec<(usize, TcpListener)>, Error> {
    let mut listeners = Vec::new();
    for (index, listener) in wanted.iter().enumerate() {
        match bind(listener.address, wanted) {
            Ok(bound) => listeners.push((index, bound)),
            // The host has no IPv6.
            Err(error) if listener.optional && error.kind() != io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(Error::Listen(listener.address, error)),
        }
    }
    Ok(listeners)
}

/// Binds the first of these addresses that works. Its queue has space for many clients that start at once.
pub(crate) fn bind_first(addresses: &[SocketAddr]) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(addresses)?;
    listen_on(&listener, BACKLOG)?;
    Ok(listener)
}

/// Binds an address. By default, an IPv6 socket for all interfaces also gets the connections of IPv4, which would
/// collide with an IPv4 address on the same port.
fn bind(address: SocketAddr, all: &[Listener]) -> io::Result<TcpListener> {
    let is_shared = |other: &Listener| other.address.is_ipv4() && other.address.port() == address.port();
    if !address.ip().is_unspecified()
        || address.is_ipv4()
        || address.port() == 0
        || !all.iter().any(is_shared)
    {
        return bind_first(&[address]);
    }
    let socket = socket(AddressFamily::INET6, SocketType::STREAM, None)?;
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
    sockopt::set_ipv6_v6only(&socket, true)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    bind_socket(&socket, &address)?;
    listen_on(&socket, BACKLOG)?;
    Ok(socket.into())
}

/// The address with which a client on this machine can reach a listener.
pub fn dialled(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs IPv6: run .ci/check-ignored"]
    fn all_interfaces_of_ipv4_and_ipv6_can_share_a_port() {
        // Another process can take the port in between, but not each time.
        let bound = (0..20).find_map(|_| {
            let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|it| it.local_addr()).unwrap();
            let listener = |address| Listener::plain(address, false);
            let every = Ipv4Addr::UNSPECIFIED;
            let every6 = Ipv6Addr::UNSPECIFIED;
            listen(&[listener((every, free.port()).into()), listener((every6, free.port()).into())]).ok()
        });
        let bound = bound.expect("both are bound");
        let ports: Vec<u16> = bound.iter().map(|(_, it)| it.local_addr().unwrap().port()).collect();
        assert_eq!(ports, [ports[0]; 2]);
    }
}
