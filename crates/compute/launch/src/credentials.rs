//! mTLS for one job: a CA that signs one certificate, shared by all of the job's processes.
//!
//! Hosts are unknown until the scheduler has placed the workers, so the certificate names a role
//! instead. The CA's key is discarded after signing, so the CA identifies the job.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use listen::grpc::Peer;
use listen::{AUTHORITY_FILE, CERTIFICATE_FILE, Demand, Identity, KEY_FILE, Tls};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use tempfile::TempDir;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::LaunchError;

/// The name in a job's certificate. RFC 2606 reserves `.invalid`, so no host has it.
const JOB_HOST: &str = "job.kontiki.invalid";
/// Allowed clock skew between the machines.
const SKEW: Duration = Duration::from_hours(24);
/// Longer than any job, with its time in the queue.
const VALIDITY: Duration = Duration::from_hours(365 * 24);

/// A job's certificate and key, in a private directory that is removed with this value.
#[derive(Debug)]
pub(crate) struct Credentials {
    pub(crate) tls: Tls,
    /// The name and contents of each file of a `--tls-dir`.
    pub(crate) files: [(&'static str, String); 3],
    _directory: TempDir,
}

impl Credentials {
    pub(crate) fn create(job: &str) -> Result<Self, LaunchError> {
        use std::os::unix::fs::PermissionsExt as _;

        const ACTION: &str = "create the job's certificate";
        let files = issue(job).map_err(LaunchError::of(ACTION))?;
        let mut builder = tempfile::Builder::new();
        builder.prefix("kontiki-tls-").permissions(std::fs::Permissions::from_mode(0o700));
        let directory = builder.tempdir().map_err(LaunchError::of(ACTION))?;
        for (name, text) in &files {
            std::fs::write(directory.path().join(name), text).map_err(LaunchError::of(ACTION))?;
        }
        let tls = Tls::open_server(directory.path(), Demand::Always);
        Ok(Self { tls: tls.map_err(LaunchError::of(ACTION))?, files, _directory: directory })
    }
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
    let (authority_key, key) = (KeyPair::generate()?, KeyPair::generate()?);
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

fn is_of_job(tls: &Tls) -> bool {
    tls.certified_host(&[JOB_HOST]).as_deref() == Some(JOB_HOST)
}

/// The `host:port` that the certificate of the server at `address` must be valid for: `address`,
/// unless this process has a job's certificate.
#[must_use]
pub fn server_name(tls: &Tls, address: &str) -> String {
    if is_of_job(tls) { format!("{JOB_HOST}:0") } else { address.to_owned() }
}

/// On a server with a job's certificate, refuses calls without that certificate.
///
/// Services otherwise admit every local caller, but login and compute nodes have other users.
#[derive(Clone, Copy, Debug)]
pub struct RequireCertificate(bool);

impl RequireCertificate {
    /// For a server with these certificates.
    #[must_use]
    pub fn new(tls: Option<&Tls>) -> Self {
        Self(tls.is_some_and(is_of_job))
    }
}

impl Interceptor for RequireCertificate {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let peer = request.extensions().get::<Peer>();
        let identity = peer.and_then(|peer| peer.identity.as_deref());
        if self.0 && !matches!(identity, Some(Identity::Node)) {
            return Err(Status::unauthenticated("this server requires its job's certificate"));
        }
        Ok(request)
    }
}
