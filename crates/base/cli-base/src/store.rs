//! Diagnostics for services that keep their data in a database cluster.

use listen::{Protocol, probe};

/// The first node that requires TLS, if the database client has no certificates.
///
/// The client's own error advises `--tls-dir`, which in a service is for its listeners.
pub async fn node_requiring_tls(nodes: &[String]) -> Option<&str> {
    if std::env::var_os("KONTIKI_TLS_DIR").is_some() {
        return None;
    }
    for node in nodes {
        if probe(node).await == Some(Protocol::Encrypted) {
            return Some(node);
        }
    }
    None
}
