//! Applies the steps of a restore. See [`crate::restore`].

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use crate::command::Command;
use crate::layout::{split_value, take_record};
use crate::machine::StateMachine;
use crate::once::answer_key;
use crate::remap::Remap;
use crate::reply::{Reply, ReplyError};
use crate::restore::{IDLE_MS, NUMBER_MAX, Restore, RestoreStep};
use crate::slot::hash_slot;
use crate::system::SystemRecords;
use crate::table::Table;
use crate::value::{Kind, Meta};
use crate::versions::Versions;
use crate::wire::{DecodeError, put_number, take_number, take_u8};

/// The slot of the marker that records a finished restore.
const MARK_SLOT: u16 = 0;
/// The marker's lifetime, in milliseconds: the last step can be retried until then.
const MARK_KEPT_MS: u64 = 600_000;

/// A restore in progress.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Restoring {
    id: u64,
    /// The time at which it is aborted, unless another step arrives.
    until_ms: u64,
    /// The times of the backup and of the restore's start, each by its own cluster's count. A key's
    /// remaining TTL is the same at both.
    made_ms: u64,
    began_ms: u64,
    /// The offset added to the backup's versions.
    above: u64,
    /// The highest version received.
    peak: u64,
    /// The number of records received.
    count: u64,
    /// The backup's version floors.
    versions: Option<Versions>,
    /// The backup's system records. A cluster that already has some keeps its own.
    system: SystemRecords,
    /// All of this group's records have arrived; the outcome is decided elsewhere.
    is_sealed: bool,
}

impl Restoring {
    pub(super) fn encode(&self, buf: &mut BytesMut) {
        let Self {
            id,
            until_ms,
            made_ms,
            began_ms,
            above,
            peak,
            count,
            versions,
            system,
            is_sealed: _,
        } = self;
        for number in [id, until_ms, made_ms, began_ms, above, peak, count] {
            put_number(buf, *number);
        }
        put_number(buf, u64::from(versions.is_some()));
        if let Some(versions) = versions {
            versions.encode(buf);
        }
        system.encode(buf);
    }

    pub(super) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut number = || take_number(input, "a restore");
        Ok(Self {
            id: number()?,
            until_ms: number()?,
            made_ms: number()?,
            began_ms: number()?,
            above: number()?,
            peak: number()?,
            count: number()?,
            versions: match take_u8(input, "a flag")? {
                0 => None,
                _ => Some(Versions::decode(input, false)?),
            },
            system: SystemRecords::decode(input)?,
            is_sealed: false,
        })
    }

    /// Only a group of a sharded cluster can be sealed.
    pub(super) fn encode_seal(&self, buf: &mut BytesMut) {
        buf.put_u8(u8::from(self.is_sealed));
    }

    pub(super) fn decode_seal(&mut self, input: &mut &[u8]) -> Result<(), DecodeError> {
        self.is_sealed = take_u8(input, "a flag")? != 0;
        Ok(())
    }
}

impl StateMachine {
    /// Whether a backup is being restored, so that the table must not be read.
    #[must_use]
    pub const fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// The cluster time at which the restore in progress is abandoned.
    #[must_use]
    pub fn restores_until(&self) -> Option<u64> {
        let restoring = self.restoring.as_ref().filter(|it| !it.is_sealed);
        restoring.map(|restoring| restoring.until_ms)
    }

    /// The restore whose records for this group have all arrived, and their number. Its outcome is
    /// decided elsewhere; until then reads must not report that there are no keys.
    #[must_use]
    pub fn sealed_restore(&self) -> Option<(u64, u64)> {
        let restoring = self.restoring.as_ref().filter(|it| it.is_sealed);
        restoring.map(|restoring| (restoring.id, restoring.count))
    }
}

/// Reads the state of a backup.
pub(crate) fn decode_restorable(state: &[u8]) -> Result<StateMachine, DecodeError> {
    let machine = StateMachine::decode(state)?;
    let highest = machine.versions.as_ref().map_or(0, Versions::highest);
    for (what, value) in [
        ("time", machine.time.now_ms()),
        ("version", highest),
        ("token", machine.locks.last_token()),
        ("state: restoring", u64::from(machine.is_restoring()) << 63),
        ("state: flushing or swapping", u64::from(machine.remap().is_some()) << 63),
    ] {
        if value > NUMBER_MAX {
            return Err(DecodeError::Unknown { what, value });
        }
    }
    Ok(machine)
}

/// Runs the commands that arrive during a restore.
pub(super) struct Restorer<'a, T> {
    pub(super) machine: &'a mut StateMachine,
    pub(super) table: &'a mut T,
}

impl<T: Table> Restorer<'_, T> {
    /// Runs a step of a restore, or another command during one.
    #[cold]
    pub(super) fn execute(&mut self, command: &Command<'_>) -> Result<Reply, T::Error> {
        match command {
            Command::Restore(Restore { id, step }) => self.step(*id, step),
            Command::Tick => Ok(Reply::Ok),
            // The restore's outcome is itself stored in a system record.
            Command::System(change) if self.machine.shards.is_some() => {
                Ok(self.machine.system.change(change))
            }
            _ => Ok(Reply::Error(ReplyError::Restoring)),
        }
    }

    fn step(&mut self, id: u64, step: &RestoreStep<'_>) -> Result<Reply, T::Error> {
        let is_this = self.machine.restoring.as_ref().is_some_and(|it| it.id == id);
        match step {
            // A duplicate: the first attempt may arrive late.
            RestoreStep::Begin { .. } | RestoreStep::Join { .. } if is_this => Ok(Reply::Ok),
            // A sharded cluster needs the multi-group restore.
            RestoreStep::Begin { .. }
                if self.machine.shards.is_some()
                    && (self.machine.is_restoring()
                        || key_count(self.machine, self.table) == 0) =>
            {
                Ok(Reply::Nil)
            }
            RestoreStep::Begin { state } => self.begin(id, state),
            RestoreStep::Join { .. }
                if self.machine.sealed_restore().is_some()
                    || !self.machine.shards_mut().is_quiet() =>
            {
                Ok(Reply::Nil)
            }
            RestoreStep::Join { state } => {
                // The barrier was set for this step, and would outlast a short restore.
                self.machine.shards_mut().end_barrier();
                self.begin(id, state)
            }
            RestoreStep::End { count } => self.end(id, *count),
            _ if !is_this => Ok(Reply::Nil),
            RestoreStep::Records { records } => self.add_records(records),
            RestoreStep::Seal => {
                let restoring = self.machine.restoring.as_mut().expect("the caller looked");
                restoring.is_sealed = self.machine.shards.is_some();
                let count = i64::try_from(restoring.count);
                Ok(Reply::Integer(count.expect("records fit 63 bits")))
            }
            RestoreStep::Abandon => {
                self.abort()?;
                Ok(Reply::Ok)
            }
        }
    }

    fn begin(&mut self, id: u64, state: &[u8]) -> Result<Reply, T::Error> {
        if self.machine.restoring.is_none()
            && let count @ 1.. = key_count(self.machine, self.table)
        {
            let count = i64::try_from(count);
            return Ok(Reply::Integer(count.expect("keys fit 63 bits")));
        }
        let backup = decode_restorable(state).expect("checked when it was decoded");
        self.table.clear()?;
        if let Some(versions) = &mut self.machine.versions {
            // A lazy flush has raised the floors already.
            versions.remap = None;
        }
        // Locks belong to the source cluster, but external systems may have seen their fencing
        // tokens.
        let token = backup.locks.last_token();
        if token > self.machine.locks.last_token() {
            Arc::make_mut(&mut self.machine.locks).raise(token);
        }
        let now_ms = self.machine.time.now_ms();
        self.machine.restoring = Some(Box::new(Restoring {
            id,
            until_ms: now_ms.saturating_add(IDLE_MS),
            made_ms: backup.time.now_ms(),
            began_ms: now_ms,
            above: self.machine.versions.as_ref().map_or(0, Versions::highest),
            peak: 0,
            count: 0,
            versions: backup.versions.map(Versions::without_removals),
            system: backup.system,
            is_sealed: false,
        }));
        Ok(Reply::Ok)
    }

    fn add_records(&mut self, mut records: &[u8]) -> Result<Reply, T::Error> {
        if let Some(slots) = self.machine.slots() {
            let mut rest = records;
            let mut keys = core::iter::from_fn(|| take_record(&mut rest));
            if keys.any(|(key, _)| !slots.contains(hash_slot(key))) {
                return Ok(Reply::Error(ReplyError::Elsewhere));
            }
        }
        let restoring = self.machine.restoring.as_mut().expect("the caller looked");
        restoring.until_ms = self.machine.time.now_ms().saturating_add(IDLE_MS);
        while let Some((key, stored)) = take_record(&mut records) {
            let (old, value) = split_value(stored).expect("checked when it was decoded");
            let meta = Meta {
                // Saved replies always have version 0.
                version: match old.version {
                    0 => 0,
                    version => version + restoring.above,
                },
                expires_ms: match old.expires_ms {
                    0 => 0,
                    at_ms => restoring.began_ms + at_ms.saturating_sub(restoring.made_ms),
                },
                ..old
            };
            let key = self.table.key(key);
            restoring.count += u64::from(self.table.get(key)?.is_none());
            restoring.peak = restoring.peak.max(meta.version);
            self.table.put(key, meta, value)?;
        }
        Ok(Reply::Ok)
    }

    fn end(&mut self, id: u64, count: u64) -> Result<Reply, T::Error> {
        let mark = answer_key(MARK_SLOT, format!("restore {id:016x}").as_bytes());
        let mark = self.table.key(&mark);
        let Some(restoring) = self.machine.restoring.take_if(|restoring| restoring.id == id) else {
            // The reply to an earlier attempt may have been lost.
            let is_done = self.table.get(mark)?.is_some();
            return Ok(if is_done { Reply::Ok } else { Reply::Nil });
        };
        if restoring.count != count {
            let came = i64::try_from(restoring.count).expect("records fit 63 bits");
            self.machine.restoring = Some(restoring);
            return Ok(Reply::Integer(came));
        }
        let Restoring { above, peak, versions, system, .. } = *restoring;
        if self.machine.system.is_untouched() {
            self.machine.system = system;
        } else {
            let (is_sharded, rules) = (self.machine.shards.is_some(), self.machine.allowance.rules);
            self.machine.system.adopt(&system, is_sharded, rules);
        }
        let before = self.machine.versions.take().unwrap_or_default();
        self.machine.versions = Some(before.restored(versions, above, peak));
        // Stored as the saved reply of an idempotency key that no client sends.
        let mut answer = BytesMut::new();
        put_number(&mut answer, 0);
        Reply::Ok.encode(&mut answer);
        let meta = Meta {
            kind: Kind::Answer,
            version: 0,
            expires_ms: self.machine.time.now_ms().saturating_add(MARK_KEPT_MS),
        };
        self.table.put(mark, meta, &answer)?;
        Ok(Reply::Ok)
    }

    /// Aborts a restore that has timed out.
    pub(super) fn expire(&mut self) -> Result<(), T::Error> {
        match self.machine.restores_until() {
            Some(until_ms) if until_ms <= self.machine.time.now_ms() => self.abort(),
            _ => Ok(()),
        }
    }

    /// Drops the records received. The cluster's versions stay as they were.
    fn abort(&mut self) -> Result<(), T::Error> {
        self.machine.restoring = None;
        self.table.clear()
    }
}

/// The number of keys, without those that a lazy flush has yet to remove.
fn key_count<T: Table>(machine: &StateMachine, table: &T) -> u64 {
    table.count().saturating_sub(machine.remap().map_or(0, Remap::dropped))
}
