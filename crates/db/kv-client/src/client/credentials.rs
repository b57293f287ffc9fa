//! A client's credentials: a user name and a password.

use core::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::{env, fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use thiserror::Error;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// A user's name and password.
#[derive(Clone, Eq, PartialEq)]
pub struct Credentials {
    user: String,
    password: String,
}

/// Incomplete or unreadable credentials.
#[derive(Debug, Error)]
pub enum CredentialsError {
    /// A user without a password.
    #[error("KONTIKI_USER is set, but neither KONTIKI_PASSWORD nor KONTIKI_PASSWORD_FILE")]
    NoPassword,
    /// The password's file can't be read.
    #[error("the password in {} can't be read", .path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

impl Credentials {
    /// A user and its password.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    /// The user and its password.
    #[must_use]
    pub fn into_parts(self) -> (String, String) {
        (self.user, self.password)
    }

    /// Reads the user from `KONTIKI_USER`, and the password from `KONTIKI_PASSWORD` or the first
    /// line of the file named by `KONTIKI_PASSWORD_FILE`. `None` if no user is set.
    ///
    /// # Errors
    ///
    /// When there is a user and no password.
    pub fn from_environment() -> Result<Option<Self>, CredentialsError> {
        let Ok(user) = env::var("KONTIKI_USER") else {
            return Ok(None);
        };
        if let Ok(password) = env::var("KONTIKI_PASSWORD") {
            return Ok(Some(Self::new(user, password)));
        }
        let path = env::var_os("KONTIKI_PASSWORD_FILE").ok_or(CredentialsError::NoPassword)?;
        let password = Self::read(path.into())?;
        Ok(Some(Self::new(user, password)))
    }

    /// The first line of a file.
    ///
    /// # Errors
    ///
    /// When it can't be read.
    pub fn read(path: PathBuf) -> Result<String, CredentialsError> {
        match fs::read_to_string(&path) {
            Ok(text) => Ok(text.lines().next().unwrap_or_default().to_owned()),
            Err(source) => Err(CredentialsError::File { path, source }),
        }
    }

    pub(super) fn header(&self) -> AsciiMetadataValue {
        let text = STANDARD.encode(format!("{}:{}", self.user, self.password));
        let header = format!("Basic {text}").parse::<AsciiMetadataValue>();
        let mut header = header.expect("base64 is ASCII");
        header.set_sensitive(true);
        header
    }
}

/// A connection to a Kontiki service that carries the caller's credentials.
pub type Signed = InterceptedService<Channel, Signature>;

/// An interceptor that adds credentials to every call.
#[derive(Clone, Debug)]
pub struct Signature(Option<AsciiMetadataValue>);

impl Signature {
    /// The credentials from the environment, for a service at `host:port`. Without TLS, a password
    /// is sent only to this machine.
    ///
    /// # Errors
    ///
    /// If the password file cannot be read.
    pub fn for_service(address: &str, is_encrypted: bool) -> Result<Self, CredentialsError> {
        if !is_encrypted && !is_loopback(address) {
            return Ok(Self(None));
        }
        match Credentials::from_environment() {
            Ok(credentials) => Ok(Self(credentials.as_ref().map(Credentials::header))),
            // The password is prompted for when it is needed.
            Err(CredentialsError::NoPassword) => Ok(Self(None)),
            Err(error) => Err(error),
        }
    }
}

impl Interceptor for Signature {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(header) = &self.0 {
            let metadata = request.metadata_mut();
            metadata.insert("authorization", header.clone());
        }
        Ok(request)
    }
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let address = host.parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|it| it.to_canonical().is_loopback())
}

/// Omits the password.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_stay_on_this_machine_where_others_could_read_them() {
        for near in ["localhost:1", "127.0.0.1:1", "[::1]:1"] {
            assert!(is_loopback(near), "{near}");
        }
        for far in ["db1:1", "10.0.0.1:1", "[fd00::1]:1", "localhost.example:1"] {
            assert!(!is_loopback(far), "{far}");
        }
    }
}
