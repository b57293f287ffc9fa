//! Signed tokens with which a browser resumes its session after a lost connection.

use core::time::Duration;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use sha2::{Digest as _, Sha256};

/// A token's lifetime. Each connection gets a new one.
const TTL: Duration = Duration::from_secs(12 * 3_600);

const SECRET_NAME: &str = "passes";

/// Issues and verifies tokens.
pub(crate) struct Tokens {
    secret: [u8; 32],
}

impl core::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Tokens")
    }
}

impl Tokens {
    /// Loads or creates the signing key. Without a directory it lasts for this process only.
    pub(crate) fn open(dir: Option<&Path>) -> io::Result<Self> {
        let path = dir.map(|dir| dir.join(SECRET_NAME));
        if let Some(path) = &path
            && let Ok(bytes) = fs::read(path)
            && let Ok(secret) = bytes.try_into()
        {
            return Ok(Self { secret });
        }
        let mut secret = [0; 32];
        for part in secret.chunks_mut(8) {
            part.copy_from_slice(&crate::random()?.to_le_bytes());
        }
        if let Some(path) = path {
            files::replace_private(&path, &secret)?;
        }
        Ok(Self { secret })
    }

    /// Issues a token for a player.
    pub(crate) fn issue(&self, who: &str) -> String {
        let until = seconds() + TTL.as_secs();
        format!("{until}.{}.{who}", self.seal(until, who))
    }

    /// Returns the subject of a valid token.
    pub(crate) fn check(&self, pass: &str) -> Option<String> {
        let (until, rest) = pass.split_once('.')?;
        let (seal, who) = rest.split_once('.')?;
        let until: u64 = until.parse().ok()?;
        (until > seconds() && self.is_sealed(seal, until, who)).then(|| who.to_owned())
    }

    /// Hashed twice, against length extension.
    fn seal(&self, until: u64, who: &str) -> String {
        let inner = Sha256::new().chain_update(self.secret).chain_update(format!("{until}.{who}"));
        let outer = Sha256::new().chain_update(self.secret).chain_update(inner.finalize());
        hex::encode(outer.finalize())
    }

    /// Compares in constant time.
    fn is_sealed(&self, seal: &str, until: u64, who: &str) -> bool {
        let right = self.seal(until, who);
        let differs =
            right.bytes().zip(seal.bytes()).fold(0, |all, (one, other)| all | (one ^ other));
        right.len() == seal.len() && differs == 0
    }
}

fn seconds() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_is_good_for_one_name() {
        let dir = tempfile::tempdir().unwrap();
        let tokens = Tokens::open(Some(dir.path())).unwrap();
        let pass = tokens.issue("ann");
        assert_eq!(tokens.check(&pass).as_deref(), Some("ann"));
        assert_eq!(tokens.check(&pass.replace("ann", "bob")), None);
        assert_eq!(tokens.check("1.2.ann"), None);
        assert_eq!(tokens.check(""), None);
        // The token is valid after a restart, but not in another game.
        assert!(Tokens::open(Some(dir.path())).unwrap().check(&pass).is_some());
        assert!(Tokens::open(None).unwrap().check(&pass).is_none());
    }
}
