//! The addresses, encryption and credentials of the source or the target.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use listen::{Demand, Tls};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use rustls_platform_verifier::BuilderVerifierExt;
use url::Url;

use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::selection::Selection;

const DEFAULT_PORT: u16 = 6379;

/// The interval at which a request that waits for a shard checks for a failover.
const FAILOVER_CHECK_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Side {
    Source,
    Target,
}

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) side: Side,
    /// `host:port` of interchangeable servers; at least one.
    pub(crate) addresses: Vec<String>,
    pub(crate) security: Security,
    pub(crate) user: Option<Vec<u8>>,
    pub(crate) password: Option<Vec<u8>>,
    /// The longest wait for the server, and the time for which failed attempts are repeated.
    pub(crate) timeout: Duration,
    pub(crate) selection: Selection,
    pub(crate) shared: Arc<Mutex<Shared>>,
}

/// What the connections to one side have learned.
#[derive(Default)]
pub(crate) struct Shared {
    /// The position of the address that answered last.
    pub(crate) preferred: usize,
    /// The `run_id` of the source process whose replication stream is followed. Any other may have
    /// lost its data, so nothing is read from it.
    pub(crate) run_id: Option<String>,
    /// For one of several shards: its primary, which replaces the addresses, and that node's epoch.
    pub(crate) primary: Option<(String, u64)>,
}

#[derive(Clone)]
pub(crate) enum Security {
    Plain,
    /// The CA of a directory, and its client certificate if it has one.
    Directory(Tls),
    /// The CAs that the operating system trusts.
    System(Arc<rustls::ClientConfig>),
}

impl Side {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
        }
    }
}

impl Security {
    pub(crate) fn of_directory(directory: &Path) -> Result<Self> {
        let tls = Tls::open(directory, Demand::Always).map_err(|error| {
            let cause = std::error::Error::source(&error).map(|it| format!(": {it}"));
            Error::new(format!("{error}{}", cause.unwrap_or_default()))
        });
        tls.map(Self::Directory)
    }

    fn of_system() -> Result<Self> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(BuilderVerifierExt::with_platform_verifier)
            .map_err(|error| {
                Error::new(format!("cannot load the system's trusted CAs: {error}"))
                    .with_hint("name a directory with ca.crt in --source-tls-dir")
            })?;
        Ok(Self::System(Arc::new(builder.with_no_client_auth())))
    }
}

impl Endpoint {
    pub(crate) fn address(&self, at: usize) -> String {
        let primary = self.shared.lock().primary.clone();
        primary.map_or_else(|| self.addresses[at].clone(), |it| it.0)
    }

    /// This side's number for a database. An import of one database never leaves it, so that is
    /// also where its markers and other commands go.
    pub(crate) fn number_of(&self, database: u8) -> u64 {
        match (self.selection, self.side) {
            (Selection::One { target, .. }, Side::Target) => target.into(),
            (selection, _) => selection.source_of(database),
        }
    }

    pub(crate) fn is_shard(&self) -> bool {
        self.shared.lock().primary.is_some()
    }

    /// Completes once this shard has another primary than now, so that nothing waits for the whole
    /// timeout on a frozen one.
    pub(crate) fn failover(&self) -> impl Future<Output = Error> + use<> {
        let shared = Arc::clone(&self.shared);
        let primary = move || shared.lock().primary.as_ref().map(|it| it.0.clone());
        let before = primary();
        async move {
            let Some(before) = before else { return std::future::pending().await };
            while primary().as_ref() == Some(&before) {
                tokio::time::sleep(FAILOVER_CHECK_INTERVAL).await;
            }
            Error::transient(format!("the source {before}: its shard has failed over"))
        }
    }

    /// Fails if the connection's server is no longer the primary of this shard.
    pub(crate) fn require_primary(&self, connection: &Connection) -> Result {
        match &self.shared.lock().primary {
            Some((address, _)) if address != connection.peer.address() => {
                Err(connection.peer.transient(format!("its shard has failed over to {address}")))
            }
            _ => Ok(()),
        }
    }

    /// Parses `redis://[[user]:password@]host[:port][/database]`. No error repeats the URL, which
    /// may contain a password.
    pub(crate) fn of_url(url: &str, tls_dir: Option<&Path>, timeout: Duration) -> Result<Self> {
        let invalid = |cause: &dyn std::fmt::Display| {
            Error::new(format!("the source URL is invalid: {cause}")).with_hint(
                "write redis://[user:password@]host:port, or rediss:// for TLS; \
                 percent-encode / ? # in a password, or put it in KONTIKI_SOURCE_PASSWORD",
            )
        };
        let url = Url::parse(url).map_err(|error| invalid(&error))?;
        let host = url.host_str().ok_or_else(|| invalid(&"it has no host"))?;
        let is_database = url.path().chars().skip(1).all(|it| it.is_ascii_digit());
        if !is_database || url.query().is_some() || url.fragment().is_some() {
            return Err(invalid(&"only a database number may follow the port"));
        }
        let security = match (url.scheme(), tls_dir) {
            ("redis" | "valkey", None) => Security::Plain,
            ("redis" | "valkey", Some(_)) => {
                return Err(invalid(&"--source-tls-dir needs rediss://"));
            }
            ("rediss" | "valkeys", None) => Security::of_system()?,
            ("rediss" | "valkeys", Some(directory)) => Security::of_directory(directory)?,
            _ => return Err(invalid(&"its scheme is unknown")),
        };
        let decode = |text: &str| percent_decode_str(text).collect::<Vec<u8>>();
        Ok(Self {
            side: Side::Source,
            addresses: vec![format!("{host}:{}", url.port().unwrap_or(DEFAULT_PORT))],
            security,
            user: Some(decode(url.username())).filter(|it| !it.is_empty()),
            password: url.password().map(decode),
            timeout,
            selection: Selection::All,
            shared: Arc::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_decoded_and_errors_hide_the_password() {
        let parse = |url| Endpoint::of_url(url, None, Duration::ZERO);
        let full = parse("redis://a%40b:p%2Fw@[::1]:7000/3").unwrap();
        assert_eq!(full.addresses, ["[::1]:7000"]);
        assert_eq!(full.user.unwrap(), b"a@b");
        assert_eq!(full.password.unwrap(), b"p/w");
        let short = parse("valkey://:pw@host").unwrap();
        assert_eq!(short.addresses, ["host:6379"]);
        assert_eq!(short.user, None);
        for url in ["redis://u:secret/x@host", "redis://u:1#secret@host", "http://u:secret@host"] {
            let error = parse(url).err().unwrap();
            assert!(!format!("{error:?}").contains("secret"), "{error:?}");
        }
    }
}
