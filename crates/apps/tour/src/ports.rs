//! Loopback ports for servers whose address must be known before they start, or across a restart.
//!
//! A port that is found by binding port 0 and then released can be taken by any other socket. So
//! the socket stays bound, without listening. Linux then gives its port to no socket that asks for
//! a free one, but lets a server bind it by number, because both set `SO_REUSEADDR`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, bail};
use tokio::net::TcpSocket;

/// The limit on attempts to find two consecutive ports.
const ATTEMPTS_MAX: usize = 100;

/// A TCP port that is reserved until this is dropped.
#[derive(Debug)]
pub(crate) struct Port {
    _socket: TcpSocket,
    address: SocketAddr,
}

impl Port {
    pub(crate) fn reserve() -> Result<Self> {
        Self::bind(0).context("cannot find a free port")
    }

    /// Reserves a port and the one after it.
    pub(crate) fn reserve_pair() -> Result<[Self; 2]> {
        for _ in 0..ATTEMPTS_MAX {
            let first = Self::reserve()?;
            match first.address.port().checked_add(1).map(Self::bind) {
                Some(Ok(second)) => return Ok([first, second]),
                Some(Err(error)) if error.kind() != io::ErrorKind::AddrInUse => {
                    return Err(error).context("cannot reserve a port");
                }
                Some(Err(_)) | None => {}
            }
        }
        bail!("cannot find two consecutive free ports")
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    fn bind(port: u16) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
        // Set only now, so that the bind fails on a port that another tour has reserved.
        socket.set_reuseaddr(true)?;
        Ok(Self { address: socket.local_addr()?, _socket: socket })
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_reserved_port_admits_a_server_but_no_second_reservation() {
        let [first, second] = Port::reserve_pair().unwrap();
        assert_eq!(second.address().port(), first.address().port() + 1);
        for _restart in 0..2 {
            let refused = Port::bind(second.address().port()).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
            TcpListener::bind(second.address()).unwrap();
        }
    }
}
