//! The replicated state machine: the semantics of every command.
//!
//! [`StateMachine::apply_entry`] takes a log entry, updates a [`Table`] and returns one reply per
//! command. It uses no clock or randomness, so replicas that apply the same entries hold the same
//! records.
//!
//! **Time** is replicated, and every entry carries it: see [`crate::time`]. Records whose deadline
//! is at or before that time expire before any command of the entry can see them. Nothing expires
//! between entries; the leader proposes a [`Command::Tick`] when the next deadline has passed.
//!
//! Commands that Redis also has follow Redis 7, with the entry's time in place of Redis's clock.

mod dispatch;
mod expiry;
mod merged;
mod once;
mod restore;
mod shards;
mod transaction;

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

pub use self::expiry::{EXPIRE_CHUNK, SWEEP_RECORDS_MIN, Sweep};
pub(crate) use self::restore::decode_restorable;
use self::restore::{Restorer, Restoring};
use self::shards::Shards;
pub use self::shards::{staged_bytes, staged_lock_bytes};
use crate::allowance::{Allowance, Chain, ReplyState};
use crate::batch::{Rules, SweptKeys, take_payload_header};
use crate::collections::{is_reserved, run_length};
use crate::command::Command;
use crate::execution::{Execution, overwrite};
use crate::lock::{HeldLock, Locks, Turn};
use crate::planted::Planted;
use crate::remap::Remap;
use crate::reply::{Reply, ReplyError};
use crate::system::SystemRecords;
use crate::table::Table;
use crate::time::ClusterTime;
use crate::types::databases::settle;
use crate::versions::Versions;
use crate::wire::{DecodeError, put_number, take_i64, take_number, take_u8};

/// Why an entry could not be applied.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError<E> {
    /// The committed bytes are not commands that this version understands.
    #[error("cannot decode the log entry")]
    Decode(#[source] DecodeError),
    /// The storage failed.
    #[error("the storage failed")]
    Table(E),
}

/// The versions of [`StateMachine::encode`]'s format: without system records, and with them.
const STATE_VERSION: u8 = 1;
const STATE_WITH_SYSTEM: u8 = 2;
/// Adds the locks, once any has been taken.
const STATE_WITH_LOCKS: u8 = 3;
/// Version 3 followed by the state of the restore in progress.
const STATE_RESTORING: u8 = 4;
/// Version 3 followed by the group's slot state.
const STATE_WITH_SLOTS: u8 = 5;
/// Version 5 followed by the write barrier and the group's part of a restore, while either exists.
const STATE_AMID_OTHERS: u8 = 6;
/// Version 6 followed by the slot locks, while a transaction holds any.
const STATE_WITH_SLOT_LOCKS: u8 = 7;
/// Added to any version if the key versions include the recent removals.
const STATE_WITH_REMOVALS: u8 = 128;
/// Added if a remap follows the key versions.
const STATE_WITH_REMAP: u8 = 32;

/// The state machine's own state. All else is in the table.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct StateMachine {
    time: ClusterTime,
    /// `None` until the first entry that follows [`Rules::Versions`].
    versions: Option<Versions>,
    system: SystemRecords,
    /// Shared with a checkpoint that is being written.
    locks: Arc<Locks>,
    /// The restore in progress.
    restoring: Option<Box<Restoring>>,
    /// `None` in a group that has always had all slots. Shared with checkpoints, like the locks.
    shards: Option<Arc<Shards>>,
    allowance: Allowance,
}

impl StateMachine {
    /// A state machine that has only seen entries of [`Rules::First`]: its monotonic and wall-clock
    /// times are both `now_ms`.
    #[must_use]
    pub fn new(now_ms: u64) -> Self {
        Self { time: ClusterTime::new(now_ms, 0), ..Self::default() }
    }

    /// The rules of the last entry that it has applied since it was opened.
    #[must_use]
    pub const fn rules(&self) -> Rules {
        self.allowance.rules
    }

    /// Prepares an empty state machine for a command that runs outside the log.
    pub(crate) fn at(&mut self, time: ClusterTime, rules: Rules) -> &mut Self {
        (self.time, self.allowance) = (time, Allowance::new(rules));
        self
    }

    /// Appends the binary form: version u8, count, calendar minus count i64, whether there are key
    /// versions u8, key versions.
    ///
    /// From version 2 on the system records follow, and from 3 on the locks. Version 4 adds the
    /// restore in progress, version 5 the group's slot state, version 6 that and the state of
    /// cluster-wide operations, and version 7 also the slot locks. 128 is added to the version if
    /// the key versions end with the recent removals, and 32 if a remap follows them.
    pub fn encode(&self, buf: &mut BytesMut) {
        let has_locks = self.is_restoring() || self.shards.is_some() || !self.locks.is_unused();
        let has_system = has_locks || !self.system.is_untouched();
        let shards = self.shards.as_ref();
        let locking = shards.filter(|shards| shards.has_slot_locks());
        let is_amid_others = locking.is_some()
            || shards.is_some_and(|shards| self.is_restoring() || shards.has_barrier());
        let version = if locking.is_some() {
            STATE_WITH_SLOT_LOCKS
        } else if is_amid_others {
            STATE_AMID_OTHERS
        } else if self.is_restoring() {
            STATE_RESTORING
        } else if self.shards.is_some() {
            STATE_WITH_SLOTS
        } else if has_locks {
            STATE_WITH_LOCKS
        } else if has_system {
            STATE_WITH_SYSTEM
        } else {
            STATE_VERSION
        };
        let has_removals = self.versions.as_ref().is_some_and(Versions::has_removals);
        let version = version | self.remap().map_or(0, |_| STATE_WITH_REMAP);
        buf.put_u8(version | if has_removals { STATE_WITH_REMOVALS } else { 0 });
        put_number(buf, self.time.now_ms());
        buf.put_i64_le(self.time.calendar_ahead_ms());
        buf.put_u8(u8::from(self.versions.is_some()));
        if let Some(versions) = &self.versions {
            versions.encode(buf);
            self.remap().into_iter().for_each(|remap| remap.encode(buf));
        }
        if has_system {
            self.system.encode(buf);
        }
        if has_locks {
            self.locks.encode(buf);
        }
        if let Some(shards) = shards {
            shards.encode(buf);
            if is_amid_others {
                shards.encode_barrier(buf);
                buf.put_u8(u8::from(self.is_restoring()));
            }
        }
        if let Some(restoring) = &self.restoring {
            restoring.encode(buf);
            if is_amid_others {
                restoring.encode_seal(buf);
            }
        }
        if let Some(shards) = locking {
            shards.encode_slot_locks(buf);
        }
    }

    /// Reads what [`Self::encode`] wrote, all of it.
    ///
    /// # Errors
    ///
    /// When the bytes are not exactly that.
    pub fn decode(mut input: &[u8]) -> Result<Self, DecodeError> {
        let first = take_u8(&mut input, "the state")?;
        let version = first & !(STATE_WITH_REMOVALS | STATE_WITH_REMAP);
        if !matches!(version, STATE_VERSION..=STATE_WITH_SLOT_LOCKS) {
            let (what, value) = ("version of the state", u64::from(first));
            return Err(DecodeError::Unknown { what, value });
        }
        let now_ms = take_number(&mut input, "a time")?;
        let time = ClusterTime::new(now_ms, take_i64(&mut input, "a calendar")?);
        let mut versions = match take_u8(&mut input, "a flag")? {
            0 => None,
            _ => Some(Versions::decode(&mut input, first & STATE_WITH_REMOVALS != 0)?),
        };
        if first & STATE_WITH_REMAP != 0 {
            versions.get_or_insert_default().remap = Some(Box::new(Remap::decode(&mut input)?));
        }
        let (mut system, mut locks) = (SystemRecords::default(), Locks::default());
        if version >= STATE_WITH_SYSTEM {
            system = SystemRecords::decode(&mut input)?;
        }
        if version >= STATE_WITH_LOCKS {
            locks = Locks::decode(&mut input)?;
        }
        let (mut restoring, mut shards) = (None, None);
        if version == STATE_RESTORING {
            restoring = Some(Box::new(Restoring::decode(&mut input)?));
        } else if version >= STATE_WITH_SLOTS {
            let mut known = Shards::decode(&mut input)?;
            if version >= STATE_AMID_OTHERS {
                known.decode_barrier(&mut input)?;
                if take_u8(&mut input, "a flag")? != 0 {
                    let mut begun = Restoring::decode(&mut input)?;
                    begun.decode_seal(&mut input)?;
                    restoring = Some(Box::new(begun));
                }
            }
            if version == STATE_WITH_SLOT_LOCKS {
                known.decode_slot_locks(&mut input)?;
            }
            shards = Some(Arc::new(known));
        }
        if !input.is_empty() {
            return Err(DecodeError::Trailing { count: input.len() });
        }
        Ok(Self {
            time,
            versions,
            system,
            locks: Arc::new(locks),
            restoring,
            shards,
            allowance: Allowance::default(),
        })
    }

    /// The replicated time.
    #[must_use]
    pub const fn time(&self) -> ClusterTime {
        self.time
    }

    /// The flush or swap whose records are not all settled. Entries must follow until they are, and
    /// a snapshot cannot serve as a backup before.
    #[inline]
    #[must_use]
    pub fn remap(&self) -> Option<&Remap> {
        Versions::remap(self.versions.as_ref())
    }

    /// The size of the records that the last entry has moved to another database.
    #[must_use]
    pub const fn moved_bytes(&self) -> u64 {
        self.allowance.moved_bytes
    }

    pub(crate) const fn versions(&self) -> Option<&Versions> {
        self.versions.as_ref()
    }

    /// The system records.
    #[must_use]
    pub const fn system(&self) -> &SystemRecords {
        &self.system
    }

    /// The cluster time in milliseconds, against which deadlines are compared.
    #[must_use]
    pub const fn now_ms(&self) -> u64 {
        self.time.now_ms()
    }

    /// A lock, if it is held.
    #[must_use]
    pub fn lock(&self, name: &[u8]) -> Option<HeldLock> {
        self.locks.get(name)
    }

    /// An owner's status for a lock.
    #[must_use]
    pub fn turn(&self, name: &[u8], owner: &[u8]) -> Turn {
        self.locks.turn(self.time.now_ms(), name, owner)
    }

    /// The cluster time at which the next lock expires. The leader must propose an entry then.
    #[must_use]
    pub fn next_lock_end(&self) -> Option<u64> {
        self.locks.next_end()
    }

    /// Recomputes the indexes and sizes of the locks and of the prepared transactions.
    ///
    /// # Panics
    ///
    /// If one differs from what the state machine has kept, which is a bug.
    pub fn check_invariants(&self) {
        self.locks.check_invariants();
        if let Some(shards) = &self.shards {
            shards.check_invariants();
        }
    }

    /// Plants a bug; a snapshot or checkpoint doesn't carry it.
    pub fn plant(&mut self, planted: Planted) {
        Arc::make_mut(&mut self.locks).planted = planted;
    }

    /// Takes the header off an entry's payload and advances the time. Before the first command,
    /// call [`Self::sweep_key`] for each key that the header names, and then [`Self::sweep`] until
    /// the entry's [`Sweep`] is done.
    ///
    /// # Errors
    ///
    /// When the payload has no valid header, or the storage fails.
    pub fn begin<'a, T: Table>(
        &mut self,
        table: &T,
        payload: &'a [u8],
    ) -> Result<&'a [u8], ApplyError<T::Error>> {
        let mut commands = payload;
        let header = take_payload_header(&mut commands).map_err(ApplyError::Decode)?;
        self.time.advance(header.stamp);
        self.allowance = Allowance::new(header.rules);
        self.allowance.is_cold = SweptKeys::of(payload).is_some();
        if header.rules.has_unique_versions() && self.versions.is_none() {
            let peak = table.version_max().map_err(ApplyError::Table)?;
            self.versions = Some(Versions::since(peak));
        }
        if let Some(versions) = &mut self.versions {
            versions.begin_entry(self.time.now_ms(), header.rules.remembers_removals());
        }
        Ok(commands)
    }

    /// Applies a whole entry, and appends its replies to `replies` if that is given. An empty
    /// payload changes nothing.
    ///
    /// # Errors
    ///
    /// When the entry can't be understood or the storage fails; the table then holds
    /// part of the entry and must not be used any more.
    pub fn apply_entry<T: Table>(
        &mut self,
        table: &mut T,
        payload: &[u8],
        replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), ApplyError<T::Error>> {
        self.apply_entry_with(table, payload, Sweep::of(payload), replies)
    }

    /// [`Self::apply_entry`] with a given sweep, which must be the same on every replica.
    ///
    /// # Errors
    ///
    /// As [`Self::apply_entry`].
    pub fn apply_entry_with<T: Table>(
        &mut self,
        table: &mut T,
        payload: &[u8],
        mut sweep: Sweep,
        mut replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), ApplyError<T::Error>> {
        if payload.is_empty() {
            return Ok(());
        }
        let mut commands = self.begin(table, payload)?;
        for key in SweptKeys::of(payload).into_iter().flat_map(SweptKeys::keys) {
            self.sweep_key(table, key).map_err(ApplyError::Table)?;
        }
        while !sweep.is_done() {
            self.sweep(table, &mut sweep).map_err(ApplyError::Table)?;
        }
        while !commands.is_empty() {
            let command = Command::decode(&mut commands).map_err(ApplyError::Decode)?;
            while sweep.has_backlog()
                && self.expire_for(table, &command).map_err(ApplyError::Table)? >= EXPIRE_CHUNK
            {
            }
            let reply =
                self.execute(table, &command, replies.is_some()).map_err(ApplyError::Table)?;
            if let Some(replies) = &mut replies {
                replies.push(reply);
            }
        }
        self.extend_sweep(&mut sweep);
        while !sweep.is_done() {
            self.sweep(table, &mut sweep).map_err(ApplyError::Table)?;
        }
        Ok(())
    }

    /// Applies one command. If the reply is not `wanted`, values in it may be missing.
    ///
    /// # Errors
    ///
    /// When the storage fails.
    pub fn execute<T: Table>(
        &mut self,
        table: &mut T,
        command: &Command<'_>,
        wanted: bool,
    ) -> Result<Reply, T::Error> {
        let key = command.first_key().map(|key| table.key(key));
        self.execute_located(table, command, key, wanted)
    }

    /// The same for a caller that has already located [`Command::first_key`], perhaps for many
    /// commands at once.
    ///
    /// # Errors
    ///
    /// When the storage fails.
    #[inline]
    pub fn execute_located<T: Table>(
        &mut self,
        table: &mut T,
        command: &Command<'_>,
        key: Option<T::Key<'_>>,
        wanted: bool,
    ) -> Result<Reply, T::Error> {
        if let Command::Chain { count } = *command {
            self.allowance.chain = Chain { left: count, is_broken: false };
            return Ok(Reply::Ok);
        }
        let Chain { left, is_broken } = self.allowance.chain;
        if left > 0 && is_broken {
            self.allowance.chain.left -= 1;
            return Ok(Reply::Error(ReplyError::Held));
        }
        let reply = self.execute_unchained(table, command, key, wanted)?;
        if left > 0 {
            let is_broken = matches!(reply, Reply::Error(ReplyError::Held | ReplyError::Elsewhere));
            self.allowance.chain = Chain { left: left - 1, is_broken };
        }
        Ok(reply)
    }

    #[inline]
    fn execute_unchained<T: Table>(
        &mut self,
        table: &mut T,
        command: &Command<'_>,
        key: Option<T::Key<'_>>,
        wanted: bool,
    ) -> Result<Reply, T::Error> {
        self.allowance.reply = ReplyState::new(wanted);
        if self.restoring.is_some() || matches!(command, Command::Restore(_)) {
            return Restorer { machine: self, table }.execute(command);
        }
        if self.allowance.is_full() && (key.is_some() || command.is_keyspace_wide())
            || self.remap().is_some_and(|remap| {
                settle::must_wait(remap, (table.records(), self.allowance.is_cold), command)
            })
        {
            return Ok(Reply::Error(ReplyError::Held));
        }
        if (self.shards.is_some() || matches!(command, Command::Shift(_) | Command::Part(_)))
            && !key.is_some_and(|key| self.admits_put(command, T::slot(key)))
            && let Some(reply) = self.execute_sharded(table, command)?
        {
            return Ok(reply);
        }
        if let (Command::Put(put), Some(key)) = (command, key)
            && put.is_plain()
            && self.remap().is_none()
            && !is_reserved(put.key)
            && !(table.has_pages() && holds_collection(table, key)?)
        {
            overwrite(table, &mut self.versions, key, put.value)?;
            return Ok(Reply::Ok);
        }
        if let Command::System(change) = command {
            return Ok(self.system.change(change));
        }
        Execution { wanted, ..self.execution(table) }.run(command)
    }

    /// Applies leading commands that write the same collection, faster than one by one and with the
    /// same result. Appends their replies, and returns their number. If that is 0, the caller must
    /// [execute](Self::execute) the first command.
    ///
    /// # Errors
    ///
    /// When the storage fails.
    pub fn execute_run<T: Table>(
        &mut self,
        table: &mut T,
        commands: &[Command<'_>],
        replies: Option<&mut Vec<Reply>>,
    ) -> Result<usize, T::Error> {
        let run = &commands[..run_length(commands)];
        // Writes to one key are all refused, or none is.
        if run.len() < 2
            || self.allowance.chain.left > 0 && self.allowance.chain.is_broken
            || self.allowance.is_full()
            || self.is_restoring()
            || self.execute_sharded(table, &run[0])?.is_some()
        {
            return Ok(0);
        }
        self.allowance.chain.left = self.allowance.chain.left.saturating_sub(run.len() as u64);
        self.allowance.reply = ReplyState::new(replies.is_some());
        let mut execution = Execution { wanted: replies.is_some(), ..self.execution(table) };
        if Versions::remap(execution.versions.as_ref()).is_some() {
            settle::before(&mut execution, &run[0])?;
        }
        execution.apply_runs(run, replies)?;
        Ok(run.len())
    }

    #[inline]
    fn execution<'t, T: Table>(&'t mut self, table: &'t mut T) -> Execution<'t, T> {
        Execution {
            table,
            time: self.time,
            versions: &mut self.versions,
            locks: &mut self.locks,
            allowance: &mut self.allowance,
            wanted: true,
        }
    }
}

/// Whether a prepared transaction has `KEYS`, so that its commit may take long.
#[must_use]
pub fn has_prepared_matching(machine: &StateMachine) -> bool {
    machine.shards.as_deref().is_some_and(Shards::has_prepared_matching)
}

fn holds_collection<T: Table>(table: &mut T, key: T::Key<'_>) -> Result<bool, T::Error> {
    Ok(table.get(key)?.is_some_and(|it| it.meta.kind.is_collection()))
}
