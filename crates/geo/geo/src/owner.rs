//! Restricts a region's ports to the system user who runs it.
//!
//! A user's regions and commands find each other's [`Secret`] in that user's state directory. They
//! present a *pass* instead of the secret, which is valid for one port and a few minutes, so a
//! process that listens at a peer's former address learns nothing that it could use elsewhere.

use std::env;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use listen::Secret;
use passwords::sha256;
use tonic::metadata::AsciiMetadataValue;

/// The metadata entry with the pass.
pub(crate) const HEADER: &str = "kontiki-pass";

/// The secret's file, below a state directory.
const DIRECTORY: &str = "kontiki";
const FILE: &str = "geo-secret";

/// A pass is also accepted this many minutes before and after its own.
const PASS_MINUTES: u64 = 2;

/// What a port demands of local clients.
#[derive(Clone, Debug)]
pub(crate) struct Owner {
    pub(crate) secret: Secret,
    /// The port of `--advertise`, which peers may dial instead of the one that is bound.
    pub(crate) advertised_port: Option<u16>,
}

impl Owner {
    /// Whether a client at a port has presented a valid pass.
    pub(crate) fn admits(&self, port: u16, presented: &[u8]) -> bool {
        let (now, presented) = (minute(), sha256(presented));
        let mut minutes = now.saturating_sub(PASS_MINUTES)..=now + PASS_MINUTES;
        minutes.any(|minute| {
            let mut ports = self.advertised_port.into_iter().chain([port]);
            // Digests are compared, so that the time taken says nothing about the pass.
            ports.any(|port| sha256(pass(&self.secret, port, minute).as_bytes()) == presented)
        })
    }
}

/// Reads the user's secret, and creates it if it is missing. For a user without a writable state
/// directory, `fallback` takes that role.
pub(crate) fn create_secret(fallback: Option<&Path>) -> io::Result<Secret> {
    let created = state_dir().ok_or_else(|| io::Error::other("HOME is not set"));
    let created = created.and_then(|dir| create_in(&dir));
    created.or_else(|error| fallback.map_or(Err(error), create_in))
}

/// The user's secret, if any of its regions has created one.
pub(crate) fn find_secret() -> Option<Secret> {
    Secret::read(&state_dir()?.join(DIRECTORY).join(FILE)).ok()
}

/// The pass for the listener at `host:port`.
pub(crate) fn pass_for(secret: &Secret, address: &str) -> Option<AsciiMetadataValue> {
    let mut value: AsciiMetadataValue = pass(secret, port_of(address)?, minute()).parse().ok()?;
    value.set_sensitive(true);
    Some(value)
}

pub(crate) fn port_of(address: &str) -> Option<u16> {
    address.trim_end_matches('/').rsplit(':').next()?.parse().ok()
}

fn create_in(state_dir: &Path) -> io::Result<Secret> {
    let dir = state_dir.join(DIRECTORY);
    files::make_private_dir(&dir)?;
    // Two regions may start at the same moment.
    let lock = File::open(&dir)?;
    lock.lock()?;
    Secret::read_or_create(&dir.join(FILE))
}

fn state_dir() -> Option<PathBuf> {
    let path = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    path("XDG_STATE_HOME").or_else(|| Some(path("HOME")?.join(".local/state")))
}

fn pass(secret: &Secret, port: u16, minute: u64) -> String {
    STANDARD.encode(sha256(format!("{port} {minute} {}", secret.as_str()).as_bytes()))
}

fn minute() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 60
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_is_valid_for_one_secret_one_port_and_a_few_minutes() {
        let (secret, other) = (Secret::generate().unwrap(), Secret::generate().unwrap());
        let owner = Owner { secret: secret.clone(), advertised_port: Some(7000) };
        for (secret, port, age, is_valid) in [
            (&secret, 6000, 0, true),
            (&secret, 7000, 1, true),
            (&secret, 6001, 0, false),
            (&secret, 6000, PASS_MINUTES + 1, false),
            (&other, 6000, 0, false),
        ] {
            let presented = pass(secret, port, minute() - age);
            assert_eq!(owner.admits(6000, presented.as_bytes()), is_valid, "{port}, {age}");
        }
        assert!(!owner.admits(6000, secret.as_str().as_bytes()));
    }
}
