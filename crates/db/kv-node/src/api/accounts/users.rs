//! Creating, changing and removing users with the rules of `ACL SETUSER`, for every frontend.

use std::sync::Arc;

use accounts::rules::{User, stored_rules};
use kv_core::{Batch, Command, Reply, ReplyError, SystemChange, SystemRecords};
use passwords::{Busy, Edit, EditError};
use thiserror::Error;
use tokio::sync::MutexGuard;

use crate::accounts::permissions::{DEFAULT_USER, Known, PREFIX, Users};
use crate::api::Handle;
use crate::error::{ExecuteError, ReadError};
use crate::levels::Feature;

/// A record that every change of users writes. This serializes the changes, since each is validated
/// against all users.
const GUARD: &[u8] = b"users";

/// The maximum number of attempts under contention.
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

/// Why a change of users was refused. The messages match Redis's where it has them.
#[derive(Clone, Debug, Error)]
pub enum UserError {
    /// The name or a rule is invalid.
    #[error(transparent)]
    Invalid(EditError),
    /// A password could not be hashed now.
    #[error(transparent)]
    Busy(Busy),
    /// The default user cannot be removed.
    #[error("The 'default' user cannot be removed")]
    DefaultUser,
    /// The change would leave no administrator.
    #[error("the change would leave no administrator")]
    NoAdministrator,
    /// The user already exists.
    #[error("a user with this name already exists")]
    Exists,
    /// The user does not exist.
    #[error("there is no user with this name")]
    Missing,
    /// Nodes of an earlier release would ignore a rule, and allow all databases.
    #[error("`db=` and `resetdbs` need feature level 13: finish the upgrade of all nodes")]
    TooEarly,
    /// The system records are at their size limit.
    #[error("the cluster has no room for more users")]
    Full,
    /// Concurrent changes won every attempt.
    #[error("too many concurrent changes to users: try again")]
    Contended,
    /// The write failed.
    #[error(transparent)]
    Execute(#[from] ExecuteError),
    /// The current users could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<EditError> for UserError {
    fn from(error: EditError) -> Self {
        match error {
            EditError::Busy(busy) => Self::Busy(busy),
            error => Self::Invalid(error),
        }
    }
}

/// Creates or changes a user by applying rules.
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
    let edit = Edit::prepare(name, rules).await?;
    let catalogue = &handle.admission().permissions().catalogue;
    let key = [PREFIX, name].concat();
    let mut attempts = Attempts::new(handle);
    loop {
        let records = attempts.begin().await?;
        let record = records.get(&key);
        let user = match (record, scope) {
            (Some(_), Scope::New) => return Err(UserError::Exists),
            (Some(record), _) => User::parse(catalogue, &record.value),
            (None, _) if name == DEFAULT_USER => User::anybody(catalogue),
            (None, Scope::Present) => return Err(UserError::Missing),
            (None, _) => User::new(catalogue),
        };
        let user = edit.apply(catalogue, user).await?;
        if user.is_confined() && !handle.database().supports(Feature::Level13) {
            return Err(UserError::TooEarly);
        }
        let text = user.describe();
        if write(handle, &records, &[(&key, Some(&text))]).await? {
            let users = handle.admission().permissions().users();
            return users.get(name).cloned().ok_or(UserError::Contended);
        }
    }
}

/// Removes users, and returns how many existed.
///
/// # Errors
///
/// See [`UserError`].
pub async fn remove(handle: &Handle, names: &[&[u8]]) -> Result<usize, UserError> {
    if names.contains(&DEFAULT_USER) {
        return Err(UserError::DefaultUser);
    }
    let mut attempts = Attempts::new(handle);
    loop {
        let records = attempts.begin().await?;
        let mut keys: Vec<Vec<u8>> = names.iter().map(|name| [PREFIX, name].concat()).collect();
        keys.retain(|key| records.get(key).is_some());
        keys.sort_unstable();
        keys.dedup();
        if keys.is_empty() {
            // An earlier attempt may have removed them without an acknowledgement.
            handle.database().publish_metadata().await?;
            return Ok(0);
        }
        let writes: Vec<(&[u8], Option<&[u8]>)> = keys.iter().map(|key| (&**key, None)).collect();
        if write(handle, &records, &writes).await? {
            return Ok(keys.len());
        }
    }
}

/// The users among some system records: their names, and the rules that create them.
#[must_use]
pub fn stored(records: &SystemRecords) -> Vec<(Vec<u8>, Vec<Vec<u8>>)> {
    let users = records.list(PREFIX);
    let users = users.map(|(key, it)| (key[PREFIX.len()..].to_vec(), stored_rules(&it.value)));
    users.collect()
}

/// The attempts of one change.
struct Attempts<'h> {
    handle: &'h Handle,
    count: usize,
    turn: Option<MutexGuard<'h, ()>>,
}

impl<'h> Attempts<'h> {
    const fn new(handle: &'h Handle) -> Self {
        Self { handle, count: 0, turn: None }
    }

    /// Reads the system records linearizably, for another attempt.
    async fn begin(&mut self) -> Result<SystemRecords, UserError> {
        if self.count == ATTEMPTS {
            return Err(UserError::Contended);
        }
        if self.count > 0 && self.turn.is_none() {
            self.turn = Some(self.handle.admission().permissions().retries.lock().await);
        }
        self.count += 1;
        self.handle.database().read_barrier().await?;
        Ok(self.handle.database().node.home.replica.system_records())
    }
}

/// Writes records unless a concurrent change intervened, and waits until this node has applied
/// them.
async fn write(
    handle: &Handle,
    records: &SystemRecords,
    writes: &[(&[u8], Option<&[u8]>)],
) -> Result<bool, UserError> {
    let guard = records.get(GUARD).map_or(0, |record| record.version);
    let mut change =
        SystemChange { expected: vec![(GUARD, guard)], writes: vec![(GUARD, Some(b""))] };
    change.writes.extend_from_slice(writes);
    check_administrator(handle, records, &change)?;
    let mut batch = Batch::new();
    batch.push(&Command::System(Box::new(change)));
    match handle.database().execute(batch).await?.pop() {
        Some(Reply::Version(_)) => {}
        Some(Reply::Error(ReplyError::TooLarge)) => return Err(UserError::Full),
        _ => return Ok(false),
    }
    handle.database().publish_metadata().await?;
    Ok(true)
}

/// Refuses a change that would leave no administrator.
fn check_administrator(
    handle: &Handle,
    records: &SystemRecords,
    change: &SystemChange<'_>,
) -> Result<(), UserError> {
    let permissions = handle.admission().permissions();
    let (mut users, mut changed) = (Users::clone(&permissions.users()), records.clone());
    users.update(&permissions.catalogue, records);
    // A change that is refused here is refused in the log too.
    if users.has_administrator() && matches!(changed.change(change), Reply::Version(_)) {
        users.update(&permissions.catalogue, &changed);
        return users.has_administrator().then_some(()).ok_or(UserError::NoAdministrator);
    }
    Ok(())
}
