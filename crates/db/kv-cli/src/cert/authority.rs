//! Issuing certificates.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use files::Staged;
use listen::{
    AUTHORITY_FILE, CERTIFICATE_FILE, CertificateFields, KEY_FILE, LOOPBACK_NAMES,
    OWN_AUTHORITY_PREFIX,
};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};

use super::Validity;
use crate::error::Hint;

/// The authority's private key.
const AUTHORITY_KEY_FILE: &str = "ca.key";

/// Certificates are backdated by this much, to allow for clock skew.
const EARLIER: Duration = Duration::from_secs(3_600);
/// A certificate with a shorter validity may expire before it can be verified.
const VERIFIABLE: Duration = Duration::from_secs(10);

/// A certificate authority (CA).
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's certificate, which every node and client gets.
    certificate: String,
    /// The certificate has a subject key identifier that issued certificates can refer to.
    has_key_id: bool,
    /// See [`CertificateFields::last_day`].
    last_day: String,
}

/// The subject of a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Holder<'a> {
    /// A node, identified by its host names and addresses.
    Node(&'a [String]),
    /// A user, by name.
    Client(&'a str),
}

impl Authority {
    /// Creates a CA in a directory that has none.
    pub(crate) fn make(dir: &Path, validity: Validity) -> Result<Self> {
        let (path, key_path) = (dir.join(AUTHORITY_FILE), dir.join(AUTHORITY_KEY_FILE));
        let _locked = lock_dir(dir)?;
        ensure!(
            !path.exists() && !key_path.exists(),
            Hint::new(
                format!("{} already has a CA", dir.display()),
                "replacing it would invalidate its certificates; choose another --ca"
            )
        );
        let key = KeyPair::generate()?;
        // Two CAs must not have the same name.
        let name = format!("{OWN_AUTHORITY_PREFIX}{:08x}", stdx::random_id() >> 32);
        let mut params = params(&name, validity)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?.pem();
        let key_pem = key.serialize_pem();
        publish(
            dir,
            [
                stage(Staged::private, &key_path, &key_pem)?,
                stage(Staged::new, &path, &certificate)?,
            ],
        )?;
        let last_day = params.not_after.date().to_string();
        let issuer = Issuer::new(params, key);
        Ok(Self { issuer, certificate, has_key_id: true, last_day })
    }

    /// Loads the CA from a directory.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        let read = |name: &str| {
            let path = dir.join(name);
            fs::read_to_string(&path).with_context(|| {
                Hint::new(
                    format!("{} can't be read", path.display()),
                    "create a CA with `kontiki cert init`, or name its directory with --ca",
                )
            })
        };
        let (certificate, key) = (read(AUTHORITY_FILE)?, read(AUTHORITY_KEY_FILE)?);
        let path = dir.join(AUTHORITY_FILE);
        let fields = CertificateFields::of_pem(certificate.as_bytes()).filter(|it| it.is_ca);
        let fields = fields.with_context(|| {
            Hint::new(
                format!("{} does not start with a CA certificate", path.display()),
                "it must be in PEM format, with basicConstraints CA:TRUE",
            )
        })?;
        let key = KeyPair::from_pem(&key).with_context(|| {
            Hint::new(
                format!("cannot use {}", dir.join(AUTHORITY_KEY_FILE).display()),
                "it must be an unencrypted PKCS #8 key: `openssl pkey -in ca.key -out plain.key` \
                 converts one",
            )
        })?;
        // Verifiers compare an issuer byte for byte, and `rcgen` keeps one attribute of each type.
        let issuer = Issuer::from_ca_cert_der(&fields.der, key).ok();
        let issuer = issuer.filter(|_| !fields.repeats_attribute).with_context(|| {
            Hint::new(
                format!("cannot reproduce the subject of {}", path.display()),
                "it repeats an attribute or uses a rare string type: issue the certificate with \
                 that CA's own tools",
            )
        })?;
        Ok(Self { issuer, certificate, has_key_id: fields.has_key_id, last_day: fields.last_day })
    }

    /// The CA's last day, if a certificate that is issued now for `validity` outlives it.
    pub(crate) fn expires_within(&self, validity: Validity) -> Result<Option<&str>> {
        let end = params("any", validity)?.not_after.date().to_string();
        Ok(Some(self.last_day.as_str()).filter(|day| *day < end.as_str()))
    }

    /// Puts a certificate, its key and the authority's certificate into a directory.
    pub(crate) fn issue(&self, dir: &Path, holder: &Holder<'_>, validity: Validity) -> Result<()> {
        check_destination(dir, holder)?;
        let mut params = match holder {
            Holder::Node(hosts) => {
                let mut params = params(&hosts[0], validity)?;
                let own = LOOPBACK_NAMES.map(str::to_owned);
                let mut names: Vec<String> = hosts.iter().cloned().chain(own).collect();
                names.sort_unstable();
                names.dedup();
                let is_valid = names.iter().all(|it| listen::is_host_name(it));
                let named = CertificateParams::new(names).ok().filter(|_| is_valid);
                let named = named.with_context(|| {
                    Hint::new(
                        format!("{hosts:?} are not valid host names or IP addresses"),
                        "write them as separate arguments, without a port or brackets",
                    )
                })?;
                params.subject_alt_names = named.subject_alt_names;
                params.extended_key_usages =
                    vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
                params
            }
            Holder::Client(name) => {
                let mut params = params(name, validity)?;
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
                params
            }
        };
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = self.has_key_id;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        if validity.0 >= VERIFIABLE {
            let checked =
                listen::check_issued(dir, self.certificate.as_bytes(), certificate.as_bytes());
            checked.map_err(|error| {
                Hint::new(
                    format!("nothing was written, because the new {error}"),
                    "ca.key must be the key of the first certificate in ca.crt",
                )
            })?;
        }
        let _locked = lock_dir(dir)?;
        publish(
            dir,
            [
                stage(Staged::new, &dir.join(AUTHORITY_FILE), &self.certificate)?,
                stage(Staged::private, &dir.join(KEY_FILE), &key.serialize_pem())?,
                stage(Staged::new, &dir.join(CERTIFICATE_FILE), &certificate)?,
            ],
        )
    }
}

/// Refuses a directory that has the key of a CA, or of another holder.
fn check_destination(dir: &Path, holder: &Holder<'_>) -> Result<()> {
    let elsewhere = |what: String| Hint::new(what, "name another directory with --out");
    ensure!(
        !dir.join(AUTHORITY_KEY_FILE).exists(),
        elsewhere(format!("{} has a CA's key, which no node or client may get", dir.display()))
    );
    let name = match holder {
        Holder::Node(hosts) => &hosts[0],
        Holder::Client(name) => *name,
    };
    let old =
        fs::read(dir.join(CERTIFICATE_FILE)).ok().and_then(|it| CertificateFields::of_pem(&it));
    ensure!(
        old.is_none_or(|old| old.common_name.as_deref() == Some(name.as_bytes())),
        elsewhere(format!("{} has the certificate and key of another name", dir.display()))
    );
    Ok(())
}

fn params(name: &str, validity: Validity) -> Result<CertificateParams> {
    ensure!(
        !name.is_empty() && name.len() <= 64,
        Hint::new(
            format!("{name:?} is not a valid common name"),
            "a common name has 1 to 64 bytes"
        )
    );
    let mut params = CertificateParams::default();
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    params.distinguished_name = subject;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(EARLIER);
    params.not_after = epoch + now + validity.0;
    Ok(params)
}

/// Creates a directory if it is missing, and locks it, so that the keys and certificates of
/// concurrent commands are not mixed.
fn lock_dir(dir: &Path) -> Result<File> {
    let opened = files::make_dir(dir).and_then(|()| File::open(Path::new(".").join(dir)));
    let opened = opened.with_context(|| {
        Hint::new(
            format!("cannot make {}", dir.display()),
            "choose a directory that you may write to",
        )
    })?;
    // NFS cannot lock a directory.
    if let Err(error) = opened.lock() {
        tracing::debug!(%error, "cannot lock {}", dir.display());
    }
    Ok(opened)
}

fn stage(write: fn(&Path, &[u8]) -> io::Result<Staged>, path: &Path, text: &str) -> Result<Staged> {
    write(path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

/// Replaces the old files only once all new ones are written: a key is useless without its
/// certificate.
fn publish<const N: usize>(dir: &Path, staged: [Staged; N]) -> Result<()> {
    files::publish(staged).with_context(|| format!("cannot replace the files in {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_renewal_keeps_the_old_key_and_certificate() {
        let root = tempfile::tempdir().unwrap();
        let authority = Authority::make(&root.path().join("ca"), Validity::days(1)).unwrap();
        let (dir, holder) = (root.path().join("ann"), Holder::Client("ann"));
        let read = || [KEY_FILE, CERTIFICATE_FILE].map(|name| fs::read(dir.join(name)).unwrap());
        authority.issue(&dir, &holder, Validity::days(1)).unwrap();
        let old = read();
        // The last file cannot be staged.
        fs::create_dir(dir.join("tls.new")).unwrap();
        authority.issue(&dir, &holder, Validity::days(1)).unwrap_err();
        assert_eq!(read(), old);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 4);
    }

    #[test]
    fn a_certificate_that_outlives_its_authority_is_noticed() {
        // Dates from 2050 on have another encoding.
        for days in [30, 30_000] {
            let dir = tempfile::tempdir().unwrap();
            let made = Authority::make(dir.path(), Validity::days(days)).unwrap();
            let opened = Authority::open(dir.path()).unwrap();
            assert_eq!(opened.expires_within(Validity::days(days - 1)).unwrap(), None);
            let last_day = opened.expires_within(Validity::days(days + 1)).unwrap();
            assert_eq!(last_day, Some(&*made.last_day));
        }
    }

    #[test]
    fn one_of_several_concurrent_commands_creates_the_authority() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("ca");
        let made = std::thread::scope(|scope| {
            let threads =
                [(); 4].map(|()| scope.spawn(|| Authority::make(&dir, Validity::days(1)).is_ok()));
            threads.map(|thread| thread.join().unwrap())
        });
        assert_eq!(made.iter().filter(|is_made| **is_made).count(), 1);
        let authority = Authority::open(&dir).unwrap();
        authority
            .issue(&root.path().join("ann"), &Holder::Client("ann"), Validity::days(1))
            .unwrap();
    }
}
