//! TLS connections, with certificates that are reloaded while the process runs.

use core::time::Duration;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use parking_lot::RwLock;
use rustls::{AlertDescription, CertificateError, InvalidMessage};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::certificates::{Certificates, Files, Role, TlsError};
use crate::nodes::{NodeNames, is_valid_for, server_name};
use crate::serving::Boxed;
use crate::{Stream, host_of};

/// The interval at which the files are checked for changes. Copying them is not atomic, so an error
/// is reported only after two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// A certificate that expires within this time causes a daily warning.
const SOON: Duration = Duration::from_secs(7 * 24 * 3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Whether a listener accepts plaintext connections.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Demand {
    /// TLS is required.
    #[default]
    Always,
    /// Plaintext is accepted too, during a rolling migration to TLS.
    WherePossible,
}

/// The application protocol of a TLS connection, for ALPN.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Alpn {
    /// No ALPN name.
    #[default]
    Other,
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, as gRPC does.
    Http2,
}

/// A process's certificate, key and trusted CA: `tls.crt`, `tls.key` and `ca.crt` of a directory.
/// Clones share them.
///
/// The files are polled every few seconds, and new connections use the latest ones. Invalid files
/// are refused and logged.
#[derive(Clone, Debug)]
pub struct Tls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    demand: Demand,
    certificates: RwLock<Arc<Certificates>>,
    /// What a renewed certificate must be valid for.
    role: RwLock<Role>,
    members: RwLock<NodeNames>,
}

impl Tls {
    /// Loads the certificates in a directory. Clients need only `ca.crt`.
    ///
    /// # Errors
    ///
    /// If a file cannot be read, or the files do not match.
    pub fn open(dir: &Path, demand: Demand) -> Result<Self, TlsError> {
        let certificates = Certificates::new(dir, &Files::read(dir)?)?;
        let shared = Arc::new(Shared {
            dir: dir.to_path_buf(),
            demand,
            certificates: RwLock::new(Arc::new(certificates)),
            role: RwLock::new(Role::Client),
            members: RwLock::default(),
        });
        let watched = Arc::downgrade(&shared);
        let watcher = thread::Builder::new().name("certificates".to_owned());
        if let Err(error) = watcher.spawn(move || watch(&watched)) {
            tracing::error!("renewed certificates will not be reloaded: {error}");
        }
        Ok(Self(shared))
    }

    /// As [`open`](Self::open), for a server: it needs a certificate of its own.
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open), and when there is no certificate that clients would accept.
    pub fn open_server(dir: &Path, demand: Demand) -> Result<Self, TlsError> {
        let tls = Self::open(dir, demand)?;
        tls.require(Role::Server)?;
        Ok(tls)
    }

    /// Requires this process's certificate, and every renewal of it, to be usable by a cluster
    /// member that its peers reach at `address` (`host:port`).
    ///
    /// # Errors
    ///
    /// When the current certificate is not. The requirement is then not recorded.
    pub fn require_node(&self, address: &str) -> Result<(), TlsError> {
        self.require(Role::Node(address.to_owned()))
    }

    fn require(&self, role: Role) -> Result<(), TlsError> {
        self.certificates().check_role(&self.0.dir, &role)?;
        *self.0.role.write() = role;
        Ok(())
    }

    /// From now on, identifies incoming peers as [`Identity::Node`](crate::Identity::Node) if their
    /// certificate is valid for the host of one of these addresses (`host:port`).
    pub fn authorize_members(&self, addresses: impl IntoIterator<Item = impl AsRef<str>>) {
        let mut members = self.0.members.write();
        for address in addresses {
            // No certificate can be valid for a malformed host.
            if let Some(host) = server_name(host_of(address.as_ref())) {
                members.insert(host);
            }
        }
    }

    /// A host for clients to dial that passes their certificate check: the first of `preferred`
    /// that this process's certificate is valid for, or else one of its DNS names.
    #[must_use]
    pub fn certified_host(&self, preferred: &[&str]) -> Option<String> {
        let certificates = self.certificates();
        let own = certificates.own()?;
        let found = preferred.iter().find(|host| is_valid_for(&own, host));
        let mut names = own.valid_dns_names();
        let other = names.find(|name| !name.starts_with('*') && *name != "localhost");
        found.copied().or(other).map(str::to_owned)
    }

    /// The certificate directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// Whether plaintext peers are accepted.
    #[must_use]
    pub fn demand(&self) -> Demand {
        self.0.demand
    }

    /// The expiry of this process's certificate in seconds since 1970, if it has one.
    #[must_use]
    pub fn ends_at(&self) -> Option<u64> {
        self.certificates().until
    }

    /// Connects to a server at `host:port`, whose certificate must be for that host.
    ///
    /// # Errors
    ///
    /// When it can't be reached, or either side does not trust the other. The error says which.
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        self.encrypt(stream, address).await
    }

    /// As [`connect`](Self::connect), on an existing TCP connection.
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect).
    pub async fn encrypt(&self, stream: TcpStream, address: &str) -> io::Result<Stream> {
        self.handshake(stream, address).await
    }

    fn handshake<'a>(
        &'a self,
        stream: TcpStream,
        address: &'a str,
    ) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(async move {
            let invalid = || io::Error::other(format!("{address} has no valid host name"));
            let name = server_name(host_of(address)).ok_or_else(invalid)?;
            let certificates = self.certificates();
            let connector = TlsConnector::from(Arc::clone(&certificates.client));
            let stream = connector.connect(name, stream).await.map_err(explain)?;
            let chain = stream.get_ref().1.peer_certificates();
            // The handshake has verified that this is the host that the caller chose.
            let identity = chain.and_then(|chain| certificates.identify(chain, |_| true));
            Ok(Stream::encrypted(stream.into(), identity))
        })
    }

    /// Performs the server-side handshake.
    pub(crate) async fn accept(&self, stream: TcpStream, speech: Alpn) -> io::Result<Stream> {
        let certificates = self.certificates();
        let servers = certificates.server.as_ref();
        let servers = servers.ok_or_else(|| io::Error::other("there is no certificate"))?;
        let acceptor = TlsAcceptor::from(Arc::clone(&servers[speech as usize]));
        let stream = acceptor.accept(stream).await.map_err(explain)?;
        let chain = stream.get_ref().1.peer_certificates();
        let members = &self.0.members;
        let identity =
            chain.and_then(|it| certificates.identify(it, |peer| members.read().cover(peer)));
        Ok(Stream::encrypted(stream.into(), identity))
    }

    fn certificates(&self) -> Arc<Certificates> {
        Arc::clone(&self.0.certificates.read())
    }
}

/// The problems seen since the certificates were last valid.
#[derive(Debug, Default)]
struct Warnings {
    /// The error of the last check.
    error: Option<String>,
    is_logged: bool,
    /// The time of the last expiry warning.
    reminded: Option<Instant>,
    has_expired: bool,
}

/// Reloads changed certificates until the last clone is dropped.
fn watch(shared: &Weak<Shared>) {
    let mut warnings = Warnings::default();
    while let Some(shared) = shared.upgrade() {
        shared.reload(&mut warnings);
        drop(shared);
        thread::sleep(CHECK_INTERVAL);
    }
}

impl Shared {
    fn reload(&self, warnings: &mut Warnings) {
        let present = Arc::clone(&self.certificates.read());
        let dir = self.dir.display();
        let renewed = Files::read(&self.dir).and_then(|files| {
            if files.mark() == present.mark {
                return Ok(None);
            }
            let certificates = Certificates::new(&self.dir, &files)?;
            certificates.check_role(&self.dir, &self.role.read())?;
            Ok(Some(certificates))
        });
        match renewed {
            Ok(None) => (warnings.error, warnings.is_logged) = (None, false),
            // Only clients may lack their own certificate.
            Ok(Some(certificates)) if certificates.server.is_none() && present.server.is_some() => {
                warnings.note(&self.dir, "the certificate is missing".to_owned());
            }
            Ok(Some(certificates)) => {
                let left = certificates.until.map(days_left);
                let good = left.map_or_else(String::new, |days| format!(", valid for {days} days"));
                tracing::info!("reloaded the certificates in {dir}{good}");
                *self.certificates.write() = Arc::new(certificates);
                *warnings = Warnings::default();
            }
            Err(error) => warnings.note(&self.dir, error.to_string()),
        }
        let until = self.certificates.read().until;
        if let Some(until) = until {
            warnings.remind(&self.dir, seconds_left(until));
        }
    }
}

impl Warnings {
    /// Logs a warning if the certificate expires soon or has expired. `left` is in seconds.
    fn remind(&mut self, dir: &Path, left: u64) {
        let has_just_expired = left == 0 && !self.has_expired;
        let is_reminded = self.reminded.is_some_and(|since| since.elapsed() < DAY);
        if left >= SOON.as_secs() || is_reminded && !has_just_expired {
            return;
        }
        (self.reminded, self.has_expired) = (Some(Instant::now()), left == 0);
        let dir = dir.display();
        match left / 3_600 {
            _ if left == 0 => tracing::error!(
                "the certificate in {dir} has expired, and peers reject it: renew it"
            ),
            hours @ 0..48 => {
                tracing::warn!("the certificate in {dir} expires in {hours} hours: renew it");
            }
            hours => {
                let days = hours / 24;
                tracing::warn!("the certificate in {dir} expires in {days} days: renew it");
            }
        }
    }

    fn note(&mut self, dir: &Path, error: String) {
        let is_lasting = self.error.as_ref() == Some(&error);
        if is_lasting && !self.is_logged {
            self.is_logged = true;
            tracing::warn!(
                "the new certificates in {} were rejected; keeping the old ones: {error}",
                dir.display()
            );
        }
        if !is_lasting {
            (self.error, self.is_logged) = (Some(error), false);
        }
    }
}

fn seconds_left(until: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    until.saturating_sub(now.map_or(0, |now| now.as_secs()))
}

fn days_left(until: u64) -> u64 {
    seconds_left(until) / DAY.as_secs()
}

/// Rewrites a handshake error so that it names the cause.
fn explain(error: io::Error) -> io::Error {
    let inner = error.get_ref();
    let Some(cause) = inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
        return if error.kind() == io::ErrorKind::UnexpectedEof {
            io::Error::new(error.kind(), "it closed the connection: does it speak TLS?")
        } else {
            error
        };
    };
    let text = match cause {
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it doesn't speak TLS".to_owned()
        }
        rustls::Error::InvalidCertificate(why) => match why {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "its certificate has expired and must be renewed".to_owned()
            }
            CertificateError::UnknownIssuer => {
                "its certificate was issued by a CA that is not in ca.crt".to_owned()
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                format!("its certificate is for another host: {why}")
            }
            _ => format!("its certificate is invalid: {why}"),
        },
        rustls::Error::AlertReceived(alert) => match alert {
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError => {
                format!("it rejected our certificate ({alert:?})")
            }
            _ => format!("it refused ({alert:?})"),
        },
        _ => return error,
    };
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests;
