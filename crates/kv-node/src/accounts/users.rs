//! Creating, changing and removing users with the rules of `ACL SETUSER`, for every frontend.

use std::sync::Arc;

use accounts::password::{Digest, check as check_hash};
use accounts::rules::{PASSWORD_BYTES_MAX, RULES_BYTES_MAX, RuleError, User, has_space, merge};
use kv_core::{Batch, Command, Reply, ReplyError, SystemChange, SystemRecords};
use thiserror::Error;

use super::passwords::{Busy, Passwords, sha256};
use crate::accounts::permissions::{DEFAULT_USER, Known, PREFIX, Users};
use crate::api::Handle;
use crate::error::{ExecuteError, ReadError};

/// A record that every change of users writes, so that no two changes pass each other: each is checked against
/// all users.
const GUARD: &[u8] = b"users";

/// Attempts at a change that others get in the way of.
const ATTEMPTS: usize = 32;

/// Which users a change may apply to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// A new or an existing user.
    Either,
    /// Only a new user.
    New,
    /// Only an existing user.
    Present,
}

/// Why users weren't changed. The texts that Redis has are the same.
#[derive(Clone, Debug, Error)]
pub enum UserError {
    /// The name is invalid.
    #[error("Usernames can't contain spaces or null characters")]
    Name,
    /// A selector is not closed.
    #[error("Unmatched parenthesis in acl selector starting at '{0}'.")]
    Unmatched(Box<str>),
    /// A rule is invalid.
    #[error("Error in ACL SETUSER modifier '{rule}': {error}")]
    Rule {
        /// The rule.
        rule: Box<str>,
        /// What is wrong with it.
        error: RuleError,
    },
    /// The default user was to be removed.
    #[error("The 'default' user cannot be removed")]
    Anybody,
    /// The change would leave no administrator.
    #[error("nobody would be left who may change users")]
    NoAdministrator,
    /// The user was to be new.
    #[error("a user with this name already exists")]
    Exists,
    /// The user was to exist.
    #[error("there is no user with this name")]
    Missing,
    /// The system records are at their size limit.
    #[error("the cluster has no room for more users")]
    Full,
    /// Concurrent changes won every attempt.
    #[error("too many concurrent changes to users: try again")]
    Contended,
    /// The password could not be hashed now.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// The write failed.
    #[error(transparent)]
    Execute(#[from] ExecuteError),
    /// The current users could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// A rule, ready to be applied: what takes long is done.
enum Step {
    Rule(Vec<u8>),
    /// A hash to add, and the password if it is known: the user may have it.
    Add(String, Option<Digest>),
    RemoveHash(String),
    Remove(Digest),
}

/// Changes a user with rules, or makes it.
///
/// # Errors
///
/// See [`UserError`].
pub async fn set(
    handle: &Handle,
    name: &[u8],
    rules: Vec<Vec<u8>>,
    scope: Scope,
) -> Result<Arc<Known>, UserError> {
    if name.is_empty() || has_space(name) || name.len() > 512 {
        return Err(UserError::Name);
    }
    let rules = merge(rules).map_err(|open| UserError::Unmatched(shown(&open)))?;
    let mut steps = Vec::with_capacity(rules.len());
    for rule in rules {
        let step = prepare(&rule).await?;
        steps.push((rule, step));
    }
    let catalogue = &handle.admission().permissions().catalogue;
    let key = [PREFIX, name].concat();
    for _ in 0..ATTEMPTS {
        let records = present(handle).await?;
        let record = records.get(&key);
        let mut user = match (record, scope) {
            (Some(_), Scope::New) => return Err(UserError::Exists),
            (Some(record), _) => User::parse(catalogue, &record.value),
            (None, _) if name == DEFAULT_USER => User::anybody(catalogue),
            (None, Scope::Present) => return Err(UserError::Missing),
            (None, _) => User::new(catalogue),
        };
        for (rule, step) in &steps {
            let applied = apply(step, &mut user, handle).await?;
            applied.map_err(|error| UserError::Rule {
                rule: shown_rule(rule),
                error,
            })?;
        }
        let text = user.describe();
        if text.len() > RULES_BYTES_MAX {
            let (rule, error) = (shown(name), RuleError::TooMany);
            return Err(UserError::Rule { rule, error });
        }
        if write(handle, &records, &[(&key, Some(&text))]).await? {
            let users = handle.admission().permissions().users();
            return users.get(name).cloned().ok_or(UserError::Contended);
        }
    }
    Err(UserError::Contended)
}

/// Removes users; how many there were.
///
/// # Errors
///
/// See [`UserError`].
pub async fn remove(handle: &Handle, names: &[&[u8]]) -> Result<usize, UserError> {
    if names.contains(&DEFAULT_USER) {
        return Err(UserError::Anybody);
    }
    for _ in 0..ATTEMPTS {
        let records = present(handle).await?;
        let mut keys: Vec<Vec<u8>> = names.iter().map(|name| [PREFIX, name].concat()).collect();
        keys.retain(|key| records.get(key).is_some());
        keys.sort_unstable();
        keys.dedup();
        if keys.is_empty() {
            return Ok(0);
        }
        let writes: Vec<(&[u8], Option<&[u8]>)> = keys.iter().map(|key| (&**key, None)).collect();
        if write(handle, &records, &writes).await? {
            return Ok(keys.len());
        }
    }
    Err(UserError::Contended)
}

/// The records as they certainly are.
async fn present(handle: &Handle) -> Result<SystemRecords, UserError> {
    handle.database().read_barrier().await?;
    Ok(handle.database().view().system().clone())
}

/// Writes records unless others did meanwhile, and waits until this node knows them.
async fn write(
    handle: &Handle,
    records: &SystemRecords,
    writes: &[(&[u8], Option<&[u8]>)],
) -> Result<bool, UserError> {
    check_administrator(handle, records, writes)?;
    let guard = records.get(GUARD).map_or(0, |record| record.version);
    let mut change = SystemChange {
        expected: vec![(GUARD, guard)],
        writes: vec![(GUARD, Some(b""))],
    };
    change.writes.extend_from_slice(writes);
    let mut batch = Batch::new();
    batch.push(&Command::System(Box::new(change)));
    match handle.database().execute(batch).await?.pop() {
        Some(Reply::Version(_)) => {}
        Some(Reply::Error(ReplyError::TooLarge)) => return Err(UserError::Full),
        _ => return Ok(false),
    }
    handle.database().read_barrier().await?;
    // The thread that applies entries does so, too, perhaps a moment later.
    handle
        .admission()
        .permissions()
        .applied(handle.database().view().system());
    Ok(true)
}

/// Refuses a change that would leave no administrator.
fn check_administrator(
    handle: &Handle,
    records: &SystemRecords,
    writes: &[(&[u8], Option<&[u8]>)],
) -> Result<(), UserError> {
    let catalogue = &handle.admission().permissions().catalogue;
    let known = handle.admission().permissions().users();
    let before = Users::read(catalogue, records, Some(&known));
    let after = before.with(catalogue, writes);
    if before.has_administrator(catalogue) && !after.has_administrator(catalogue) {
        return Err(UserError::NoAdministrator);
    }
    Ok(())
}

async fn prepare(rule: &[u8]) -> Result<Step, UserError> {
    let fail = |error| UserError::Rule {
        rule: shown_rule(rule),
        error,
    };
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

async fn apply(
    step: &Step,
    user: &mut User,
    handle: &Handle,
) -> Result<Result<(), RuleError>, Busy> {
    let hashes = |user: &User| user.passwords.iter().map(|it| Arc::from(&**it)).collect();
    Ok(match step {
        Step::Rule(rule) => user.set(&handle.admission().permissions().catalogue, rule),
        Step::Add(hash, digest) => {
            if let Some(digest) = digest
                && !user.passwords.is_empty()
                && Passwords::shared()
                    .find(*digest, hashes(user))
                    .await?
                    .is_some()
            {
                return Ok(Ok(()));
            }
            user.add_password(hash)
        }
        Step::RemoveHash(hash) => {
            let before = user.passwords.len();
            user.passwords.retain(|known| **known != **hash);
            if user.passwords.len() < before {
                Ok(())
            } else {
                Err(RuleError::NoPassword)
            }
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

/// A SHA-256 as Redis writes it.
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

/// A rule for an error: without the password that may be in it.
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
