//! A secret that shows that a client runs as the server's own system user.
//!
//! Every user of a machine can connect to a loopback port. A service that gives its local clients
//! special permissions keeps a secret in a file that only its owner can read, and asks for it.

use core::fmt;
use std::path::Path;
use std::{fs, io};

use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};

const SECRET_BYTES: usize = 32;

/// Random bytes in hexadecimal, which fit any header. `Debug` does not show them.
#[derive(Clone)]
pub struct Secret(String);

impl Secret {
    /// Draws a new secret.
    ///
    /// # Errors
    ///
    /// The operating system has no random numbers.
    pub fn generate() -> io::Result<Self> {
        let mut bytes = [0; SECRET_BYTES];
        SystemRandom::new()
            .fill(&mut bytes)
            .map_err(|_unspecified| io::Error::other("the system has no random numbers"))?;
        Ok(Self(hex::encode(bytes)))
    }

    /// The secret that [`Self::as_str`] gave, or `None` if the text is none.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let is_secret =
            text.len() == 2 * SECRET_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_secret.then(|| Self(text.to_owned()))
    }

    /// Reads a secret from its file.
    ///
    /// # Errors
    ///
    /// The operating system's error, or `InvalidData` if the file holds something else.
    pub fn read(file: &Path) -> io::Result<Self> {
        Self::parse(&fs::read_to_string(file)?).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "the file does not hold a secret")
        })
    }

    /// Reads a secret from its file, which is first created with mode 0600 if it is missing. The
    /// caller must be the only writer of the directory.
    ///
    /// # Errors
    ///
    /// As [`Self::read`], or the file cannot be written.
    pub fn read_or_create(file: &Path) -> io::Result<Self> {
        match Self::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let secret = Self::generate()?;
                files::replace_private(file, secret.0.as_bytes())?;
                Ok(secret)
            }
            read => read,
        }
    }

    /// The text that a client presents.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a client has presented this secret. Digests are compared, so that the time taken
    /// says nothing about the secret.
    #[must_use]
    pub fn matches(&self, presented: &[u8]) -> bool {
        digest(&SHA256, self.0.as_bytes()).as_ref() == digest(&SHA256, presented).as_ref()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_secret_is_created_once_and_only_its_owner_can_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        let first = Secret::read_or_create(&file).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(Secret::read_or_create(&file).unwrap().matches(first.as_str().as_bytes()));
        assert!(!format!("{first:?}").contains(first.as_str()));
    }

    #[test]
    fn nothing_else_matches_a_secret() {
        let (secret, other) = (Secret::generate().unwrap(), Secret::generate().unwrap());
        for presented in ["", &secret.as_str()[1..], other.as_str()] {
            assert!(!secret.matches(presented.as_bytes()));
        }
    }

    #[test]
    fn an_emptied_file_is_an_error_and_not_an_empty_secret() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        fs::write(&file, "").unwrap();
        assert_eq!(Secret::read_or_create(&file).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
