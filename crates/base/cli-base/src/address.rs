//! Addresses of servers, as users write them.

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
        Hint::new(format!("{address} is not an address"), "write HOST:PORT, such as 127.0.0.1:7700")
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

/// Parses the address of one server. The port may be omitted, as behind a proxy.
///
/// # Errors
///
/// For a list, a URL or a bare port, which a resolver would take for an IPv4 address.
pub fn single(text: &str) -> Result<String, &'static str> {
    if text.contains(',') {
        Err("write one HOST:PORT, not a list")
    } else if text.contains("://") {
        Err("write HOST:PORT, without a scheme")
    } else if text.bytes().all(|byte| byte.is_ascii_digit()) {
        Err("write HOST:PORT; the host is missing")
    } else {
        Ok(text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_a_url_and_a_bare_port_are_not_one_address() {
        for text in ["a:1,b:1", "http://a:1", "6001", ""] {
            single(text).unwrap_err();
        }
        for text in ["a:1", "[::1]:1", "10.0.0.1"] {
            assert_eq!(single(text).unwrap(), text);
        }
    }

    #[test]
    fn addresses_have_a_port() {
        assert_eq!(resolve("127.0.0.1:1").unwrap().len(), 1);
        let local = resolve("localhost:1").unwrap();
        assert!(local.contains(&"127.0.0.1:1".parse().unwrap()), "{local:?}");
        let error = resolve("127.0.0.1").unwrap_err();
        assert_eq!(error.to_string(), "127.0.0.1 is not an address");
    }
}
