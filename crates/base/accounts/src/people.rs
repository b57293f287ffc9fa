//! The stored form of a service's accounts, and their tokens.

use core::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::record::{Reader, Writer};

const VERSION: u8 = 1;

/// Changes with every password change, which ends the sessions of the earlier password.
pub type Stamp = [u8; 16];

/// An account, as it is stored.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Account {
    /// The name as it was entered.
    pub name: String,
    /// The roles that the service has assigned.
    pub roles: Vec<String>,
    /// See [`crate::password`].
    pub password: String,
    /// The stamp of the current password.
    pub stamp: Stamp,
}

impl Account {
    /// Encodes the account for storage.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let writer = Writer::new(VERSION)
            .field(self.name.as_bytes())
            .field(self.password.as_bytes())
            .field(&self.stamp);
        let roles = self.roles.iter();
        roles.fold(writer, |writer, role| writer.field(role.as_bytes())).finish()
    }

    /// Decodes a stored account.
    #[must_use]
    pub fn decode(record: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(record, VERSION)?;
        let mut account = Self {
            name: reader.text()?.to_owned(),
            password: reader.text()?.to_owned(),
            stamp: reader.array()?,
            roles: Vec::new(),
        };
        while !reader.is_empty() {
            account.roles.push(reader.text()?.to_owned());
        }
        Some(account)
    }
}

/// The stored digest of a token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Known {
    /// The SHA-256 of its secret.
    pub digest: [u8; 32],
    /// The stamp of the password that it was issued under.
    pub stamp: Stamp,
}

impl Known {
    /// Encodes the digest for storage.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let writer = Writer::new(VERSION);
        writer.field(&self.digest).field(&self.stamp).finish()
    }

    /// Decodes a stored digest.
    #[must_use]
    pub fn decode(record: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(record, VERSION)?;
        let (digest, stamp) = (reader.array()?, reader.array()?);
        reader.is_empty().then_some(Self { digest, stamp })
    }
}

/// The purpose of a token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Use {
    /// A short-lived token that identifies the caller.
    Access,
    /// A token that obtains new tokens.
    Refresh,
}

/// A token. Its text form is `a.SESSION.SECRET.NAME`, the last three parts in base64.
#[derive(Clone, Eq, PartialEq)]
pub struct Token {
    /// Its purpose.
    pub use_: Use,
    /// Its session.
    pub session: [u8; 16],
    /// Its secret.
    pub secret: [u8; 32],
    /// The owner's name: see [`crate::name::fold`].
    pub owner: String,
}

/// The maximum length of a token.
const TOKEN_BYTES_MAX: usize = 4 << 10;

impl Token {
    /// Reads a token; `None` if the text isn't one.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let parts: Vec<&str> = text.trim().split('.').collect();
        let [use_, session, secret, owner] = parts[..] else {
            return None;
        };
        let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text).ok();
        Some(Self {
            use_: match use_ {
                "a" => Use::Access,
                "r" => Use::Refresh,
                _ => return None,
            },
            session: bytes(session)?.try_into().ok()?,
            secret: bytes(secret)?.try_into().ok()?,
            owner: String::from_utf8(bytes(owner)?).ok()?,
        })
    }

    /// The text form, including the secret.
    #[must_use]
    pub fn reveal(&self) -> String {
        let letter = match self.use_ {
            Use::Access => 'a',
            Use::Refresh => 'r',
        };
        let mut text = String::from(letter);
        for part in [&self.session[..], &self.secret, self.owner.as_bytes()] {
            text.push('.');
            URL_SAFE_NO_PAD.encode_string(part, &mut text);
        }
        text
    }

    /// The session id as it appears in keys.
    #[must_use]
    pub fn session_name(&self) -> String {
        hex::encode(self.session)
    }
}

/// Omits the secret.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("use", &self.use_)
            .field("owner", &self.owner)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_and_tokens_come_back_whole() {
        let account = Account {
            name: "Ann".to_owned(),
            roles: vec!["seller".to_owned(), String::new()],
            password: "$x".to_owned(),
            stamp: [3; 16],
        };
        let encoded = account.encode();
        assert_eq!(Account::decode(&encoded), Some(account));
        // Only the roles are optional, so a record truncated there still decodes.
        let cuts = (0..encoded.len()).filter(|&end| Account::decode(&encoded[..end]).is_some());
        assert_eq!(cuts.count(), 2);
        let known = Known { digest: [1; 32], stamp: [2; 16] };
        assert_eq!(Known::decode(&known.encode()), Some(known));
        let token = Token {
            use_: Use::Refresh,
            session: [0xab; 16],
            secret: [9; 32],
            owner: "zo\u{eb}".to_owned(),
        };
        assert_eq!(Token::parse(&token.reveal()), Some(token.clone()));
        assert_eq!(token.session_name(), "ab".repeat(16));
        let shown = format!("{token:?}");
        assert!(shown.contains("zo\u{eb}") && !shown.contains('9'), "{shown}");
        // The maximum length.
        let longest = Token { use_: Use::Access, owner: "x".repeat(3_020), ..token };
        let text = longest.reveal();
        assert_eq!(text.len(), TOKEN_BYTES_MAX);
        assert_eq!(Token::parse(&text), Some(longest));
        assert_eq!(Token::parse(&(text + " ")), None);
        for wrong in ["", "a", "a...", "x.q6s.q6s.q6s", "a.q6s.q6s.q6s"] {
            assert_eq!(Token::parse(wrong), None, "{wrong}");
        }
    }
}
