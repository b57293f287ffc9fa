//! Client options, and the environment variables that set them.

use core::time::Duration;
use std::env;
use std::path::PathBuf;

use listen::{Demand, Tls, TlsError};
use thiserror::Error;

use super::credentials::{Credentials, CredentialsError};

/// Client options.
#[derive(Clone, Debug)]
pub struct Options {
    /// The gRPC addresses of some nodes, `host:port`; one must answer.
    pub addresses: Vec<String>,
    /// The timeout of a call, including all retries. Default 10 s.
    pub timeout: Duration,
    /// The timeout after which a read, or a write with an idempotency key, is retried at another
    /// node. It doubles after every two timeouts, or after each with one address. Default 2 s.
    pub attempt_timeout: Duration,
    /// Connections to each node: one carries some 50,000 calls a second. Default 1.
    pub connections: usize,
    /// The credentials, if the cluster has users. Default: none.
    pub credentials: Option<Credentials>,
    /// The TLS configuration, including the trusted CA. Default: plaintext.
    pub tls: Option<Tls>,
}

impl Options {
    /// The defaults for these addresses.
    #[must_use]
    pub fn new(addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            timeout: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(2),
            connections: 1,
            credentials: None,
            tls: None,
        }
    }

    /// As [`new`](Self::new), with settings from the environment: `KONTIKI_USER` and its password,
    /// see [`Credentials::from_environment`], and the certificates in the directory
    /// `KONTIKI_TLS_DIR`.
    ///
    /// # Errors
    ///
    /// If these settings are incomplete or unreadable.
    pub fn from_environment(
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, EnvironmentError> {
        let dir = env::var_os("KONTIKI_TLS_DIR").map(PathBuf::from);
        let tls = dir.map(|dir| Tls::open(&dir, Demand::Always));
        Ok(Self {
            credentials: Credentials::from_environment()?,
            tls: tls.transpose()?,
            ..Self::new(addresses)
        })
    }
}

/// Invalid client settings in the environment.
#[derive(Debug, Error)]
pub enum EnvironmentError {
    /// The user or its password.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
}
