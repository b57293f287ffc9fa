//! Parsing and resolving addresses, and the policy for which may be listened on.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use crate::Error;

/// The clients that may reach a listener.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Reach {
    /// Programs on this machine only.
    #[default]
    ThisMachine,
    /// Any client. For trusted networks.
    Anybody,
    /// Any client that uses TLS and authenticates. Local clients need not authenticate.
    Known,
}

impl Reach {
    /// The reach that the flag `--insecure-listen` selects.
    #[must_use]
    pub const fn of_flag(insecure_listen: bool) -> Self {
        if insecure_listen { Self::Anybody } else { Self::ThisMachine }
    }

    /// As [`of_flag`](Self::of_flag), for a listener that may use TLS.
    #[must_use]
    pub const fn of_flags(insecure_listen: bool, encrypts: bool) -> Self {
        if encrypts && !insecure_listen { Self::Known } else { Self::of_flag(insecure_listen) }
    }
}

/// Whether a client is on this machine: its address is one that only a local process can receive
/// replies at.
#[must_use]
pub fn is_here(peer: SocketAddr, local: Option<SocketAddr>) -> bool {
    let peer = peer.ip().to_canonical();
    peer.is_loopback() || local.is_some_and(|local| local.ip().to_canonical() == peer)
}

/// The host part of `host:port`, without the brackets of an IPv6 address.
#[must_use]
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Resolves `host:port`, with IPv4 addresses first.
///
/// `localhost` often resolves to `::1` before `127.0.0.1`, but clients are more often configured
/// with the latter. The lookup blocks, so call it only at startup.
///
/// # Errors
///
/// If it is not `host:port`, or the host cannot be resolved.
pub fn resolve(address: &str) -> Result<Vec<SocketAddr>, Error> {
    // `::1` alone would be taken for port 1 of the host `:`.
    if address.parse::<IpAddr>().is_ok() {
        let address = address.into();
        return Err(Error::NoAddress { address });
    }
    let found = address.to_socket_addrs().map_err(|source| {
        let address = address.into();
        match source.kind() {
            io::ErrorKind::InvalidInput => Error::NoAddress { address },
            _ => Error::UnknownHost { address, source },
        }
    })?;
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(SocketAddr::is_ipv6);
    Ok(found)
}

/// Resolves `host:port`, and checks that listening there is allowed.
///
/// [`bind`](crate::bind) calls it. It is public for UDP, and for programs that validate before they
/// create anything.
///
/// # Errors
///
/// If it cannot be resolved, or is more exposed than `reach` allows.
pub fn allowed(address: &str, reach: Reach) -> Result<Vec<SocketAddr>, Error> {
    let found = resolve(address)?;
    let is_open = |found: &SocketAddr| !found.ip().to_canonical().is_loopback();
    if reach == Reach::ThisMachine && found.iter().any(is_open) {
        return Err(Error::Open { address: address.into() });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_is_for_this_machine() {
        for local in
            ["127.0.0.1:1", "localhost:1", "[::1]:1", "127.9.9.9:1", "[::ffff:127.0.0.1]:1"]
        {
            allowed(local, Reach::ThisMachine).unwrap();
        }
        for open in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "[::ffff:10.0.0.1]:1"] {
            let error = allowed(open, Reach::ThisMachine).unwrap_err();
            assert!(matches!(error, Error::Open { .. }), "{open}: {error}");
            allowed(open, Reach::Anybody).unwrap();
            allowed(open, Reach::Known).unwrap();
        }
    }

    #[test]
    fn what_is_no_address_is_told_from_an_unknown_host() {
        for nonsense in ["", "127.0.0.1", "7379", "127.0.0.1:x", "127.0.0.1:65536", "::1"] {
            let error = resolve(nonsense).unwrap_err();
            assert!(matches!(error, Error::NoAddress { .. }), "{nonsense}: {error}");
        }
        // `.invalid` never resolves (RFC 6761).
        let error = resolve("nobody.invalid:1").unwrap_err();
        assert!(matches!(error, Error::UnknownHost { .. }), "{error}");
    }

    #[test]
    fn a_name_is_its_ipv4_address_first() {
        let found = resolve("localhost:1").unwrap();
        assert_eq!(found[0], "127.0.0.1:1".parse().unwrap(), "{found:?}");
    }
}
