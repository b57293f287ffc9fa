//! The identity of sellers and buyers.

use core::fmt;
use core::net::{IpAddr, Ipv6Addr};
use std::str::FromStr as _;

use serde::{Deserialize, Serialize};

use crate::Refusal;
use crate::limits::WORD_BYTES_MAX;

/// A seller or buyer: a classic client, identified by its listen address, or a web shop account,
/// identified by its name.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct Party(Box<str>);

const ADDRESS: &str = "c:";
const ACCOUNT: char = 'u';

/// Accounts count their generations from 1, so a guest is an account of generation 0.
pub(crate) const GUEST: &str = "u0:";

impl Party {
    /// The classic client that listens at `host:port`.
    ///
    /// # Errors
    ///
    /// When the address is invalid.
    pub fn at(address: &str) -> Result<Self, Refusal> {
        let address = address.trim();
        let refuse = || {
            Refusal::invalid(format!(
                "{address:?} is not an address: use the host:port that you listen on"
            ))
        };
        let (host, port) = address.rsplit_once(':').ok_or_else(refuse)?;
        let is_host = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let numeric = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let is_known = match numeric {
            Some(ip) => Ipv6Addr::from_str(ip).is_ok(),
            None => !host.is_empty() && host.chars().all(is_host),
        };
        let port: u16 = port.parse().map_err(|_| refuse())?;
        if !is_known || address.len() > WORD_BYTES_MAX {
            return Err(refuse());
        }
        let ip: Option<IpAddr> = numeric.unwrap_or(host).parse().ok();
        if port == 0 || ip.is_some_and(|ip| ip.is_unspecified()) {
            let why = format!("{address} is not reachable: give a specific host and port");
            return Err(Refusal::invalid(why));
        }
        Ok(Self(format!("{ADDRESS}{address}").into()))
    }

    /// The first account with this name.
    #[must_use]
    pub fn account(name: &str) -> Self {
        Self::account_again(name, 1)
    }

    /// The account with this name and generation, counted from 1.
    #[must_use]
    pub fn account_again(name: &str, generation: u64) -> Self {
        let generation = if generation > 1 { generation.to_string() } else { String::new() };
        Self(format!("{ACCOUNT}{generation}:{name}").into())
    }

    pub(crate) fn guest(digest: &str) -> Self {
        Self(format!("{GUEST}{digest}").into())
    }

    /// Returns whether it is a buyer without an account.
    #[must_use]
    pub fn is_guest(&self) -> bool {
        self.0.starts_with(GUEST)
    }

    /// A classic client's address.
    #[must_use]
    pub fn address(&self) -> Option<&str> {
        self.0.strip_prefix(ADDRESS)
    }

    /// The name or the address.
    #[must_use]
    pub fn name(&self) -> &str {
        if self.is_guest() {
            return "Guest";
        }
        self.0.split_once(':').map_or("", |(_, name)| name)
    }

    /// Parses an id.
    #[must_use]
    pub fn of_id(id: &str) -> Option<Self> {
        let (kind, _) = id.split_once(':')?;
        let generation = kind.strip_prefix(ACCOUNT);
        let is_account =
            generation.is_some_and(|generation| generation.bytes().all(|it| it.is_ascii_digit()));
        (is_account || id.starts_with(ADDRESS)).then(|| Self(id.into()))
    }

    /// The id in keys and records.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for good in ["127.0.0.1:50051", "shop-1.example:1", "[::1]:80", " a:1 "] {
            let party = Party::at(good).unwrap();
            assert_eq!(party.address(), Some(good.trim()));
        }
        for bad in [
            "",
            "a",
            ":1",
            "a:",
            "a:x",
            "a:70000",
            "a/b:1",
            "[::1:80",
            "a b:1",
            "::1:80",
            "a:0",
            "0.0.0.0:1",
            "[::]:1",
        ] {
            Party::at(bad).unwrap_err();
        }
        assert_eq!(Party::account("a:1").address(), None);
        assert_ne!(Party::account("a:1"), Party::at("a:1").unwrap());
    }

    #[test]
    fn accounts_of_one_name_are_told_apart() {
        let (first, second) = (Party::account("a:1"), Party::account_again("a:1", 2));
        assert_eq!(first.id(), "u:a:1");
        assert_ne!(first, second);
        for party in [first, second] {
            assert_eq!(party.name(), "a:1");
            assert_eq!(Party::of_id(party.id()), Some(party));
        }
        for bad in ["", "u", "a:1", "ux:1", "u-1:a"] {
            assert_eq!(Party::of_id(bad), None, "{bad}");
        }
    }
}
