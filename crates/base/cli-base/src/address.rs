//! Addresses of servers that are reached over UDP.

use std::net::{SocketAddr, ToSocketAddrs as _};

use anyhow::{Context as _, Result};

use crate::error::Hint;

/// The maximum number of addresses used per host name.
const ADDRESSES_MAX: usize = 8;

/// The addresses of `host:port`, in the resolver's order; never empty. A server may listen on one
/// of them only: `localhost` is `::1` first on many machines.
///
/// # Errors
///
/// If the address has no port, or its host cannot be resolved.
pub fn resolve(address: &str) -> Result<Vec<SocketAddr>> {
    let hint = || {
        Hint::new(
            format!("{address} is not an address"),
            "write HOST:PORT, such as 127.0.0.1:7700",
        )
    };
    let mut all: Vec<SocketAddr> = Vec::new();
    for found in address.to_socket_addrs().with_context(hint)? {
        if all.len() < ADDRESSES_MAX && !all.contains(&found) {
            all.push(found);
        }
    }
    if all.is_empty() {
        return Err(hint().into());
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_port() {
        assert_eq!(resolve("127.0.0.1:1").unwrap().len(), 1);
        let local = resolve("localhost:1").unwrap();
        assert!(local.contains(&"127.0.0.1:1".parse().unwrap()), "{local:?}");
        let error = resolve("127.0.0.1").unwrap_err();
        assert_eq!(error.to_string(), "127.0.0.1 is not an address");
    }
}
