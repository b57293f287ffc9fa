//! The rules of `ACL SETUSER`, including those that hash or verify a password.

use std::sync::Arc;

use accounts::catalogue::Catalogue;
use accounts::password::{Digest, check as check_hash};
use accounts::rules::{PASSWORD_BYTES_MAX, RULES_BYTES_MAX, RuleError, User, has_space, merge};
use thiserror::Error;

use crate::pool::{Busy, Passwords, sha256};

const NAME_BYTES_MAX: usize = 512;

/// Why rules were not applied. The texts are Redis's.
#[derive(Clone, Debug, Error)]
pub enum EditError {
    /// The user name is empty, too long, or contains a separator.
    #[error("Usernames can't contain spaces or null characters")]
    Name,
    /// A selector is not closed.
    #[error("Unmatched parenthesis in acl selector starting at '{0}'.")]
    Unmatched(Box<str>),
    /// A rule is invalid.
    #[error("Error in ACL SETUSER modifier '{rule}': {error}")]
    Rule {
        /// The rule, with any password redacted.
        rule: Box<str>,
        /// The cause.
        error: RuleError,
    },
    /// The hashing threads are overloaded.
    #[error(transparent)]
    Busy(#[from] Busy),
}

/// A list of rules for one user, with new passwords already hashed.
pub struct Edit {
    name: Box<str>,
    steps: Vec<(Vec<u8>, Step)>,
}

enum Step {
    Rule(Vec<u8>),
    /// A hash to add, and the password's digest if it is known: the user may already have it.
    Add(String, Option<Digest>),
    RemoveHash(String),
    Remove(Digest),
}

impl Edit {
    /// Checks the user name and hashes the new passwords.
    ///
    /// # Errors
    ///
    /// If the name, a selector or a password is invalid.
    pub async fn prepare(name: &[u8], rules: Vec<Vec<u8>>) -> Result<Self, EditError> {
        if name.is_empty() || has_space(name) || name.len() > NAME_BYTES_MAX {
            return Err(EditError::Name);
        }
        let rules = merge(rules).map_err(|open| EditError::Unmatched(shown(&open)))?;
        let mut steps = Vec::with_capacity(rules.len());
        for rule in rules {
            let step = prepare(&rule).await?;
            steps.push((rule, step));
        }
        let name = shown(name);
        Ok(Self { name, steps })
    }

    /// Applies the rules in order.
    ///
    /// # Errors
    ///
    /// If a rule is invalid, or the user would exceed a limit.
    pub async fn apply(&self, catalogue: &Catalogue, mut user: User) -> Result<User, EditError> {
        let before = hashes(&user);
        for (rule, step) in &self.steps {
            let applied = apply(step, &mut user, &before, catalogue).await?;
            applied.map_err(|error| EditError::Rule { rule: shown_rule(rule), error })?;
        }
        if user.describe().len() > RULES_BYTES_MAX {
            let (rule, error) = (self.name.clone(), RuleError::TooMany);
            return Err(EditError::Rule { rule, error });
        }
        Ok(user)
    }
}

/// Omits the rules, which may contain passwords.
impl core::fmt::Debug for Edit {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "edit of {}", self.name)
    }
}

async fn prepare(rule: &[u8]) -> Result<Step, EditError> {
    let fail = |error| EditError::Rule { rule: shown_rule(rule), error };
    Ok(match rule {
        [b'>', password @ ..] if password.len() > PASSWORD_BYTES_MAX => {
            return Err(fail(RuleError::Password));
        }
        [b'>', password @ ..] => {
            let digest = sha256(password);
            Step::Add(Passwords::shared().hash(digest).await?, Some(digest))
        }
        [b'<', password @ ..] => Step::Remove(sha256(password)),
        [sign @ (b'#' | b'!'), hash @ ..] => {
            let text = String::from_utf8_lossy(hash).into_owned();
            let adds = *sign == b'#';
            match digest_of_hex(hash) {
                Some(digest) if adds => {
                    Step::Add(Passwords::shared().hash(digest).await?, Some(digest))
                }
                Some(digest) => Step::Remove(digest),
                None if check_hash(&text).is_err() => return Err(fail(RuleError::Hash)),
                None if adds => Step::Add(text, None),
                None => Step::RemoveHash(text),
            }
        }
        _ => Step::Rule(rule.to_vec()),
    })
}

fn hashes(user: &User) -> Vec<Arc<str>> {
    user.passwords.iter().map(|it| Arc::from(&**it)).collect()
}

/// Applies one step. `before` has the user's hashes before the first.
async fn apply(
    step: &Step,
    user: &mut User,
    before: &[Arc<str>],
    catalogue: &Catalogue,
) -> Result<Result<(), RuleError>, Busy> {
    Ok(match step {
        Step::Rule(rule) => user.set(catalogue, rule),
        Step::Add(hash, digest) => {
            // Connections depend on the hash, so a password that `reset` has removed gets its old one.
            let mut known = hashes(user);
            let removed = before.iter().filter(|it| !known.contains(it));
            known.extend(removed.cloned().collect::<Vec<_>>());
            let found = match digest {
                Some(digest) if !known.is_empty() => {
                    Passwords::shared().find(*digest, known.clone()).await?
                }
                _ => None,
            };
            user.add_password(found.map_or(hash.as_str(), |at| &known[at]))
        }
        Step::RemoveHash(hash) => {
            let before = user.passwords.len();
            user.passwords.retain(|known| **known != **hash);
            if user.passwords.len() < before { Ok(()) } else { Err(RuleError::NoPassword) }
        }
        Step::Remove(digest) => {
            let found = if user.passwords.is_empty() {
                None
            } else {
                Passwords::shared().find(*digest, hashes(user)).await?
            };
            found.map_or(Err(RuleError::NoPassword), |at| {
                user.passwords.remove(at);
                Ok(())
            })
        }
    })
}

/// Parses a SHA-256 digest in Redis's hexadecimal form.
fn digest_of_hex(text: &[u8]) -> Option<Digest> {
    let mut digest = [0; 32];
    if text.len() != 2 * digest.len() {
        return None;
    }
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    for (byte, pair) in digest.iter_mut().zip(text.chunks_exact(2)) {
        *byte = 16 * digit(pair[0])? + digit(pair[1])?;
    }
    Some(digest)
}

/// Formats a rule for an error message, with any password redacted.
fn shown_rule(rule: &[u8]) -> Box<str> {
    match rule {
        [sign @ (b'>' | b'<' | b'#' | b'!'), ..] => {
            format!("{}(redacted)", char::from(*sign)).into()
        }
        _ => shown(rule),
    }
}

fn shown(text: &[u8]) -> Box<str> {
    String::from_utf8_lossy(text).into()
}
