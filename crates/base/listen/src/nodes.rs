//! Node authorization: which certificates from a trusted CA belong to nodes.
//!
//! A node can read and change everything, and a CA may also sign for users and unrelated servers.
//! So a certificate that allows server authentication is a node's only if it
//!
//! * is valid for the host of a cluster member,
//! * is valid for a name in [`NODES_FILE`],
//! * has the same subject and alternative names as this process's own certificate, or
//! * was issued by `kontiki cert node` from a CA made by `kontiki cert init`.

use std::collections::HashSet;

use rustls::pki_types::{CertificateDer, ServerName};
use webpki::EndEntityCert;

use crate::x509::{alt_names, anchor_name, parse};

/// The optional allow-list in a certificate directory: one host name, `*.domain` or IP address per
/// line. `#` starts a comment.
pub const NODES_FILE: &str = "nodes.allow";

/// The start of the common name of a CA made by `kontiki cert init`.
pub const OWN_AUTHORITY_PREFIX: &str = "Kontiki authority ";

/// Names that `kontiki cert node` adds to every certificate. Together with the CA's name, they
/// identify a certificate as issued by that command.
pub const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A set of hosts that are nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeNames {
    hosts: HashSet<ServerName<'static>>,
    /// From `*.domain` entries, in lower case.
    domains: Vec<String>,
}

impl NodeNames {
    /// Parses [`NODES_FILE`]. The error describes the first invalid line.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, String> {
        let mut names = Self::default();
        let text = String::from_utf8_lossy(text);
        for (at, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            let entry = line.split('#').next().unwrap_or_default().trim();
            let domain = entry.strip_prefix("*.");
            match (server_name(domain.unwrap_or(entry)), domain) {
                _ if entry.is_empty() => {}
                (Some(host), None) => names.insert(host),
                (Some(ServerName::DnsName(_)), Some(domain)) => {
                    names.domains.push(domain.to_ascii_lowercase());
                }
                _ => {
                    return Err(format!(
                        "line {}: {entry:?} is not a host name, *.domain or IP address; write one per \
                         line, without a port, in UTF-8",
                        at + 1
                    ));
                }
            }
        }
        Ok(names)
    }

    pub(crate) fn insert(&mut self, host: ServerName<'static>) {
        self.hosts.insert(host);
    }

    /// Whether a certificate is valid for one of these hosts.
    pub(crate) fn cover(&self, certificate: &EndEntityCert<'_>) -> bool {
        let is_valid_for = |host| certificate.verify_is_valid_for_subject_name(host).is_ok();
        // As in certificates, `*` stands for exactly one label.
        let is_in_domain = |name: &str| {
            let (_, domain) = name.split_once('.').unwrap_or_default();
            self.domains.contains(&domain.to_ascii_lowercase())
        };
        self.hosts.iter().any(is_valid_for) || certificate.valid_dns_names().any(is_in_domain)
    }
}

/// Whether two certificates have the same subject and alternative names, as a certificate shared
/// by several nodes has before and after its renewal.
pub(crate) fn have_same_names(first: &CertificateDer<'_>, second: &CertificateDer<'_>) -> bool {
    let both = parse(first).zip(parse(second));
    both.is_some_and(|(first, second)| {
        alt_names(&first).is_some()
            && (first.subject(), alt_names(&first)) == (second.subject(), alt_names(&second))
    })
}

/// Whether `kontiki cert node` issued a certificate. `root` is the subject of its trust anchor.
pub(crate) fn is_from_cert_node(certificate: &EndEntityCert<'_>, root: &[u8]) -> bool {
    let is_own_root = |name: &[u8]| name.starts_with(OWN_AUTHORITY_PREFIX.as_bytes());
    anchor_name(root).is_some_and(is_own_root)
        && (LOOPBACK_NAMES.iter()).all(|host| is_valid_for(certificate, host))
}

/// Whether a certificate is valid for a host name or IP address.
pub(crate) fn is_valid_for(certificate: &EndEntityCert<'_>, host: &str) -> bool {
    server_name(host).is_some_and(|it| certificate.verify_is_valid_for_subject_name(&it).is_ok())
}

/// Whether a certificate can name this host: a DNS name, which may have a wildcard, or an IP address.
#[must_use]
pub fn is_host_name(host: &str) -> bool {
    server_name(host.strip_prefix("*.").unwrap_or(host)).is_some()
}

/// Parses a host name or IP address.
pub(crate) fn server_name(host: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host.to_owned()).ok()
}
