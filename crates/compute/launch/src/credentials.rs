//! Automatic mTLS: a CA that signs one certificate, shared by all processes of one job, or by all
//! standalone services of one system user.
//!
//! Hosts are unknown until the scheduler has placed the workers, so the certificate names a role
//! instead. The CA's key is discarded after signing, so the CA identifies the job or the user.
//!
//! A bearer secret would authenticate only the client. A worker runs whatever its coordinator sends,
//! and any system user can listen on a coordinator's port while that is down.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_client::service::ServiceListener;
use listen::grpc::Peer;
use listen::{AUTHORITY_FILE, CERTIFICATE_FILE, Demand, KEY_FILE, Reach, Tls};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use tempfile::TempDir;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::LaunchError;

/// The name in a job's certificate. RFC 2606 reserves `.invalid`, so no host has it.
const JOB_HOST: &str = "job.kontiki.invalid";
/// Allowed clock skew between the machines.
const SKEW: Duration = Duration::from_hours(24);
/// A certificate is never renewed: a user's lasts until its directory is deleted.
const VALIDITY: Duration = Duration::from_hours(100 * 365 * 24);
/// The directory of a user's certificate, within that user's state directory.
const USER_DIRECTORY: &str = "kontiki/compute-tls";

/// A job's certificate and key, in a private directory that is removed with this value.
#[derive(Debug)]
pub struct Credentials {
    pub(crate) tls: Tls,
    /// The name and contents of each file of a `--tls-dir`.
    pub(crate) files: [(&'static str, String); 3],
    _directory: TempDir,
}

impl Credentials {
    /// Issues the certificate of a job with this name.
    ///
    /// # Errors
    ///
    /// If the temporary directory cannot be written.
    pub fn create(job: &str) -> Result<Self, LaunchError> {
        const ACTION: &str = "create the job's certificate";
        let files = issue(job).map_err(LaunchError::of(ACTION))?;
        let directory =
            private_directory(&std::env::temp_dir()).map_err(LaunchError::of(ACTION))?;
        for (name, text) in &files {
            std::fs::write(directory.path().join(name), text).map_err(LaunchError::of(ACTION))?;
        }
        Ok(Self { tls: open(directory.path())?, files, _directory: directory })
    }

    /// The certificate. Child processes find it in [`Tls::dir`].
    #[must_use]
    pub const fn tls(&self) -> &Tls {
        &self.tls
    }
}

/// The certificate of this system user, which is issued when it is first needed.
///
/// # Errors
///
/// If the user has no writable state directory.
pub fn user_certificate() -> Result<Tls, LaunchError> {
    let stated = std::env::var_os("XDG_STATE_HOME").filter(|it| !it.is_empty()).map(PathBuf::from);
    let state = stated.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    let state = state.ok_or_else(|| {
        LaunchError("this system user has no home directory: set XDG_STATE_HOME".to_owned())
    })?;
    let directory = state.join(USER_DIRECTORY);
    if !directory.exists() {
        let action = format!("create {} (XDG_STATE_HOME moves it)", directory.display());
        issue_into(&directory).map_err(LaunchError::of(action))?;
    }
    open(&directory)
}

/// Gives a listener that has neither TLS, users nor `--insecure-listen` the certificate in a job's
/// directory, or else that of this system user. It then admits no other user of the machine.
///
/// # Errors
///
/// If the certificate cannot be created or read.
pub fn restrict_to_owner(
    listener: &mut ServiceListener,
    job_directory: Option<&Path>,
) -> Result<(), LaunchError> {
    if listener.tls.is_none() && !has_own_policy(listener) {
        listener.tls = Some(job_directory.map_or_else(user_certificate, open)?);
    }
    Ok(())
}

/// Whether the operator has said who may call without a certificate.
fn has_own_policy(listener: &ServiceListener) -> bool {
    listener.users.is_some() || listener.reach == Reach::Anybody
}

fn open(directory: &Path) -> Result<Tls, LaunchError> {
    let action = format!("read the certificate in {}", directory.display());
    Tls::open_server(directory, Demand::Always).map_err(LaunchError::of(action))
}

fn private_directory(parent: &Path) -> std::io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("kontiki-tls-").permissions(Permissions::from_mode(0o700)).tempdir_in(parent)
}

/// Creates the directory with all its files at once, so that concurrent processes agree on one CA.
fn issue_into(directory: &Path) -> std::io::Result<()> {
    let parent = directory.parent().expect("it is within the state directory");
    files::make_private_dir(parent)?;
    let mut staged = private_directory(parent)?;
    for (name, text) in issue("kontiki system user").map_err(std::io::Error::other)? {
        files::replace_private(&staged.path().join(name), text.as_bytes())?;
    }
    match std::fs::rename(staged.path(), directory) {
        Ok(()) => staged.disable_cleanup(true),
        // Another process was first.
        Err(_) if directory.is_dir() => {}
        Err(error) => return Err(error),
    }
    files::sync_names_around(directory)
}

fn issue(job: &str) -> Result<[(&'static str, String); 3], rcgen::Error> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let params = |names: Vec<String>, subject: &str| {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, subject);
        params.not_before = date_time_ymd(1970, 1, 1) + now.saturating_sub(SKEW);
        params.not_after = date_time_ymd(1970, 1, 1) + now + VALIDITY;
        Ok::<_, rcgen::Error>(params)
    };
    // The library's default is P-384, whose handshakes would take a third of a small job's time.
    let generate = || KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
    let (authority_key, key) = (generate()?, generate()?);
    let mut authority = params(Vec::new(), job)?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let mut leaf = params(vec![JOB_HOST.to_owned()], JOB_HOST)?;
    leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    leaf.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let root = authority.self_signed(&authority_key)?.pem();
    let certificate = leaf.signed_by(&key, &Issuer::new(authority, authority_key))?.pem();
    Ok([(AUTHORITY_FILE, root), (CERTIFICATE_FILE, certificate), (KEY_FILE, key.serialize_pem())])
}

/// Whether this is the certificate of a job or of a system user, and not one from `--tls-dir`.
#[must_use]
pub fn is_automatic(tls: &Tls) -> bool {
    tls.certified_host(&[JOB_HOST]).as_deref() == Some(JOB_HOST)
}

/// The `host:port` that the certificate of the server at `address` must be valid for: `address`,
/// unless this process has an automatic certificate.
#[must_use]
pub fn server_name(tls: &Tls, address: &str) -> String {
    if is_automatic(tls) { format!("{JOB_HOST}:0") } else { address.to_owned() }
}

/// On a server with TLS, refuses calls without a certificate from its CA.
///
/// Services otherwise admit every local caller, but login and compute nodes have other users.
#[derive(Clone, Copy, Debug)]
pub struct RequireCertificate(bool);

impl RequireCertificate {
    /// For a server with this listener.
    #[must_use]
    pub fn new(listener: &ServiceListener) -> Self {
        Self(
            listener.tls.as_ref().is_some_and(|tls| is_automatic(tls) || !has_own_policy(listener)),
        )
    }
}

impl Interceptor for RequireCertificate {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let peer = request.extensions().get::<Peer>();
        let identity = peer.and_then(|peer| peer.identity.as_deref());
        if self.0 && identity.is_none() {
            return Err(Status::unauthenticated(
                "authentication required: this server admits only callers with a certificate",
            ));
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_certificate_is_private_and_is_never_replaced() {
        let state = tempfile::tempdir().unwrap();
        let directory = state.path().join(USER_DIRECTORY);
        let key = || std::fs::read(directory.join(KEY_FILE)).unwrap();
        issue_into(&directory).unwrap();
        let first = key();
        issue_into(&directory).unwrap();
        assert_eq!(key(), first);
        assert_eq!(directory.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(directory.parent().unwrap().read_dir().unwrap().count(), 1);
        assert!(is_automatic(&open(&directory).unwrap()));
    }
}
