//! Loading and validating the certificates in a directory.

use core::time::Duration;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use thiserror::Error;
use webpki::{EndEntityCert, KeyUsage};

use crate::nodes::{self, NODES_FILE, NodeNames};
use crate::x509;
use crate::{Identity, host_of};

/// The file with one or more trusted CA certificates.
pub const AUTHORITY_FILE: &str = "ca.crt";
/// The file with this process's certificate, followed by its intermediates.
pub const CERTIFICATE_FILE: &str = "tls.crt";
/// The file with the certificate's private key.
pub const KEY_FILE: &str = "tls.key";

/// A generous limit on the size of a certificate file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A time after the expiry of any certificate.
const NEVER: Duration = Duration::from_secs(1 << 40);

/// Why certificates can't be used.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file is missing or unreadable.
    #[error("{} can't be read", .path.display())]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// A file lacks the expected content.
    #[error("{} holds no {what}", .path.display())]
    Nothing {
        /// The file's path.
        path: PathBuf,
        /// The expected content.
        what: &'static str,
    },
    /// The key does not match the certificate.
    #[error("{} is not the private key of {CERTIFICATE_FILE}", .path.display())]
    OtherKey {
        /// The key's file.
        path: PathBuf,
    },
    /// The certificate is not currently valid.
    #[error("{} {trouble}", .path.display())]
    Bad {
        /// The certificate's file.
        path: PathBuf,
        /// The reason.
        trouble: Box<str>,
    },
}

impl TlsError {
    /// A hint for the operator.
    #[must_use]
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::Read { .. } | Self::Nothing { .. } => {
                "the directory needs ca.crt, tls.crt and tls.key: `kontiki cert node` creates them"
            }
            Self::OtherKey { .. } => "copy tls.crt and tls.key together",
            Self::Bad { .. } => {
                "correct the file, or issue a new certificate with `kontiki cert node` or `kontiki cert client`"
            }
        }
    }
}

/// A validated set of certificates, ready for use.
#[derive(Debug)]
pub(crate) struct Certificates {
    /// A hash of the source files.
    pub(crate) mark: u64,
    roots: Arc<RootCertStore>,
    /// One for each [`Alpn`](crate::Alpn). `None` if this process has no certificate.
    pub(crate) server: Option<[Arc<ServerConfig>; 3]>,
    pub(crate) client: Arc<ClientConfig>,
    /// The expiry of this process's certificate, in Unix seconds.
    pub(crate) until: Option<u64>,
    /// This process's certificate and its intermediates; empty if there is none.
    chain: Vec<CertificateDer<'static>>,
    /// The content of [`NODES_FILE`].
    allowed_nodes: NodeNames,
}

/// What a process uses its own certificate for.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// Dialling servers. It needs no certificate of its own.
    Client,
    /// Accepting connections.
    Server,
    /// Both, as a cluster member that its peers reach at this `host:port`.
    Node(String),
}

/// The content of the files.
pub(crate) struct Files {
    authority: Vec<u8>,
    /// The certificate and key, which are optional for clients.
    own: Option<(Vec<u8>, Vec<u8>)>,
    /// Empty if there is no allow-list.
    nodes: Vec<u8>,
}

impl Files {
    pub(crate) fn read(dir: &Path) -> Result<Self, TlsError> {
        let read = |name: &str| {
            let path = dir.join(name);
            let read = || {
                if fs::metadata(&path)?.len() > FILE_BYTES_MAX {
                    return Err(io::Error::other("the file is larger than 1 MiB"));
                }
                fs::read(&path)
            };
            read().map_err(|source| TlsError::Read { path, source })
        };
        let authority = read(AUTHORITY_FILE)?;
        let has_own = [CERTIFICATE_FILE, KEY_FILE].map(|name| dir.join(name).exists());
        let own = if has_own == [false, false] {
            None
        } else {
            Some((read(CERTIFICATE_FILE)?, read(KEY_FILE)?))
        };
        let has_nodes = dir.join(NODES_FILE).exists();
        let nodes = if has_nodes { read(NODES_FILE)? } else { Vec::new() };
        Ok(Self { authority, own, nodes })
    }

    /// A hash of the contents, to detect changes.
    pub(crate) fn mark(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.authority, &self.own, &self.nodes).hash(&mut hasher);
        hasher.finish()
    }
}

/// The cryptography provider.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl Certificates {
    pub(crate) fn new(dir: &Path, files: &Files) -> Result<Self, TlsError> {
        let roots = Arc::new(authorities(dir, &files.authority)?);
        let allowed_nodes = NodeNames::parse(&files.nodes)
            .map_err(|it| TlsError::Bad { path: dir.join(NODES_FILE), trouble: it.into() })?;
        let provider = provider();
        let bad = |error: &dyn core::fmt::Display| TlsError::Bad {
            path: dir.join(CERTIFICATE_FILE),
            trouble: format!("can't be used: {error}").into(),
        };
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| bad(&error))?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .build()
                .map_err(|error| bad(&error))?;
        let client = client.with_webpki_verifier(verifier);
        let Some((certificate, key)) = &files.own else {
            return Ok(Self {
                mark: files.mark(),
                roots,
                server: None,
                client: Arc::new(client.with_no_client_auth()),
                until: None,
                chain: Vec::new(),
                allowed_nodes,
            });
        };
        let chain = certificates(&dir.join(CERTIFICATE_FILE), certificate)?;
        let path = dir.join(KEY_FILE);
        let key = private_key(&path, key)?;
        let until = check(dir, &roots, &chain)?;
        let own = |error: rustls::Error| match error {
            rustls::Error::InconsistentKeys(_) => TlsError::OtherKey { path: path.clone() },
            error => bad(&error),
        };
        let client = client.with_client_auth_cert(chain.clone(), key.clone_key()).map_err(own)?;
        // A client without a certificate may authenticate with a password.
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .allow_unauthenticated()
                .build()
                .map_err(|error| bad(&error))?;
        let server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| bad(&error))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key)
            .map_err(own)?;
        let speaking = |protocols: &[&[u8]]| {
            let mut server = server.clone();
            server.alpn_protocols = protocols.iter().map(|it| it.to_vec()).collect();
            Arc::new(server)
        };
        Ok(Self {
            mark: files.mark(),
            roots,
            server: Some([speaking(&[]), speaking(&[b"http/1.1"]), speaking(&[b"h2"])]),
            client: Arc::new(client),
            until: Some(until),
            chain,
            allowed_nodes,
        })
    }

    /// Checks that peers will accept this process's certificate in a role.
    pub(crate) fn check_role(&self, dir: &Path, role: &Role) -> Result<(), TlsError> {
        let address = match role {
            Role::Client => return Ok(()),
            Role::Server => None,
            Role::Node(address) => Some(address),
        };
        let path = dir.join(CERTIFICATE_FILE);
        let Some(own) = self.own() else {
            let source = io::ErrorKind::NotFound.into();
            return Err(TlsError::Read { path, source });
        };
        let lacks = |usage| {
            let verified = verify(&self.roots, &self.chain, UnixTime::now(), usage);
            matches!(verified, Err(webpki::Error::RequiredEkuNotFoundContext(_)))
        };
        let has_names =
            x509::parse(&self.chain[0]).is_some_and(|it| x509::alt_names(&it).is_some());
        let trouble = match address {
            _ if lacks(KeyUsage::server_auth()) => {
                "is not a server certificate: its extendedKeyUsage must include serverAuth".into()
            }
            _ if !has_names => {
                "names no host: it needs a subjectAltName, such as DNS:db1, because \
                TLS clients ignore the common name"
                    .into()
            }
            Some(_) if lacks(KeyUsage::client_auth()) => "cannot authenticate this node to its \
                peers: its extendedKeyUsage must include clientAuth"
                .into(),
            Some(address) if !nodes::is_valid_for(&own, host_of(address)) => format!(
                "is not valid for {}, where the other nodes reach this one: add that host to its \
                 subjectAltName, or set --advertise to one of its names",
                host_of(address)
            )
            .into(),
            _ => return Ok(()),
        };
        Err(TlsError::Bad { path, trouble })
    }

    /// This process's certificate.
    pub(crate) fn own(&self) -> Option<EndEntityCert<'_>> {
        EndEntityCert::try_from(self.chain.first()?).ok()
    }

    /// Identifies the peer of a completed handshake. `is_member` says whether its certificate
    /// names a known node; the other ways of being one are listed in [`nodes`].
    pub(crate) fn identify(
        &self,
        chain: &[CertificateDer<'_>],
        is_member: impl FnOnce(&EndEntityCert<'_>) -> bool,
    ) -> Option<Identity> {
        let leaf = chain.first()?;
        let certificate = EndEntityCert::try_from(leaf).ok()?;
        let as_server = verify(&self.roots, chain, UnixTime::now(), KeyUsage::server_auth());
        let is_node = as_server.is_ok_and(|root| {
            is_member(&certificate)
                || self.allowed_nodes.cover(&certificate)
                || self.chain.first().is_some_and(|own| nodes::have_same_names(own, leaf))
                || nodes::is_from_cert_node(&certificate, &root)
        });
        if is_node {
            return Some(Identity::Node);
        }
        Identity::client(leaf)
    }
}

/// Checks a newly issued certificate against its CA before either is written to `dir`. Both are
/// PEM texts.
///
/// # Errors
///
/// Returns the error with which a process would refuse the certificate.
pub fn check_issued(dir: &Path, authority: &[u8], certificate: &[u8]) -> Result<(), TlsError> {
    let chain = certificates(&dir.join(CERTIFICATE_FILE), certificate)?;
    check(dir, &authorities(dir, authority)?, &chain).map(drop)
}

fn private_key(path: &Path, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let path = path.to_path_buf();
    // PKCS #8 has it in the label, the older formats in a `Proc-Type` header.
    let text = String::from_utf8_lossy(pem);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        let trouble = "is encrypted with a passphrase: decrypt it with \
            `openssl pkey -in tls.key -out plain.key`, and use that file as tls.key";
        let trouble = trouble.into();
        return Err(TlsError::Bad { path, trouble });
    }
    let what = "private key in PEM format";
    PrivateKeyDer::from_pem_slice(pem).map_err(|_| TlsError::Nothing { path, what })
}

/// Verifies a non-empty chain, and returns the subject of its trust anchor. A certificate without
/// an extended key usage is valid for every usage (RFC 5280, section 4.2.1.12); intermediate CAs
/// usually have none.
fn verify(
    roots: &RootCertStore,
    chain: &[CertificateDer<'_>],
    time: UnixTime,
    usage: KeyUsage,
) -> Result<Vec<u8>, webpki::Error> {
    let algorithms = provider().signature_verification_algorithms.all;
    let (leaf, roots) = (EndEntityCert::try_from(&chain[0])?, &roots.roots);
    let path = leaf.verify_for_usage(algorithms, roots, &chain[1..], time, usage, None, None)?;
    Ok(path.anchor().subject.to_vec())
}

fn authorities(dir: &Path, pem: &[u8]) -> Result<RootCertStore, TlsError> {
    let path = dir.join(AUTHORITY_FILE);
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&path, pem)? {
        roots.add(certificate).map_err(|error| TlsError::Bad {
            path: path.clone(),
            trouble: format!("can't be used: {error}").into(),
        })?;
    }
    Ok(roots)
}

fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(TlsError::Nothing { path: path.to_path_buf(), what: "certificate in PEM format" }),
    }
}

/// Checks that peers that trust the same CAs will accept this certificate, and returns the earliest
/// expiry in its chain.
fn check(
    dir: &Path,
    roots: &RootCertStore,
    chain: &[CertificateDer<'static>],
) -> Result<u64, TlsError> {
    let bad =
        |trouble: &str| TlsError::Bad { path: dir.join(CERTIFICATE_FILE), trouble: trouble.into() };
    let fields = x509::parse(&chain[0]);
    let is_self_signed = fields.as_ref().is_some_and(|it| it.issuer() == it.subject());
    // A certificate may be restricted to either usage.
    let verify = |time| {
        let Err(as_client) = verify(roots, chain, time, KeyUsage::client_auth()) else {
            return Ok(());
        };
        match verify(roots, chain, time, KeyUsage::server_auth()) {
            Err(webpki::Error::RequiredEkuNotFoundContext(_)) => Err(as_client),
            as_server => as_server.map(drop),
        }
    };
    if let Err(error) = verify(UnixTime::now()) {
        return Err(bad(&explain(&error, is_self_signed)));
    }
    // Verifying too late yields an error with the expiry of the first certificate that has expired.
    let mut end = UnixTime::since_unix_epoch(NEVER);
    while let Err(webpki::Error::CertExpired { not_after, .. }) = verify(end)
        && not_after < end
    {
        end = not_after;
    }
    Ok(end.as_secs())
}

/// Why this process's certificate was rejected, and what to do. The text follows the file's name.
fn explain(error: &webpki::Error, is_self_signed: bool) -> String {
    use webpki::Error;
    let text = match error {
        Error::CertExpired { .. } => "has expired: renew it",
        Error::CertNotValidYet { .. } => "is not valid yet: check this machine's clock",
        Error::UnsupportedCertVersion => {
            "is an X.509 version 1 certificate: issue it again with extensions, for example \
             `openssl x509 -req -extfile FILE` with subjectAltName=DNS:db1 in FILE"
        }
        Error::CaUsedAsEndEntity | Error::UnknownIssuer if is_self_signed => {
            "is self-signed: create a CA with `kontiki cert init`, and issue the certificate from it"
        }
        Error::CaUsedAsEndEntity => {
            "starts with a CA certificate: put the host's certificate first, then the intermediates"
        }
        Error::UnknownIssuer => {
            "was issued by a CA that is not in ca.crt: put its root CA into ca.crt, and \
             append any intermediate CAs to tls.crt"
        }
        Error::InvalidSignatureForPublicKey => {
            "was not signed with the key of the CA in ca.crt, although their names match"
        }
        error => return format!("cannot be used: {error:?}"),
    };
    text.to_owned()
}
