//! Commands on whole databases: their opcodes, and what each one does.

mod command;
pub(crate) mod settle;

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};

pub use self::command::DatabaseCommand;
use crate::collections::{refusal, transact};
use crate::command::Command;
use crate::database::{Counts, DATABASES, SERVICES, prefix, qualify, split};
use crate::execution::Execution;
use crate::limits::KEY_BYTES_MAX;
use crate::listing::ListQuery;
use crate::opcode::{Description, KeyAccess, Keys, opcodes};
use crate::remap::{LAYERS_MAX, take_database};
use crate::reply::Reply;
use crate::slot_set::SlotSet;
use crate::table::Table;
use crate::value::Kind;
use crate::versions::Versions;
use crate::wire::{DecodeError, Field};

/// Up to this many keys in all databases, and this many bytes of swapped values, a command moves
/// its records at once. Beyond that it begins a [remap](crate::remap).
const EAGER_KEYS_MAX: u64 = 1_024;
const EAGER_BYTES_MAX: usize = 16 << 20;

/// A flush of all keys clears the table, and writes the saved replies back, if they are at most
/// this many and [`EAGER_BYTES_MAX`] in all.
const KEPT_REPLIES_MAX: u64 = 16_384;

/// The same while the replies may be only on disk.
const COLD_KEPT_REPLIES_MAX: u64 = 256;

opcodes! {
    on execution {
        52 => [Command::Database(DatabaseCommand::Count(database))] (database: DatabaseField),
            Description::reads("DBSIZE", "count-database")
                .keys(Keys::All)
                .number(*database as i64)
                .needs("dbsize", KeyAccess::Metadata),
            counts(execution).map(|counts| count_reply(&counts, *database));

        53 => [Command::Database(DatabaseCommand::Flush(database))] (database: DatabaseField),
            Description::frees("FLUSHDB", "flush-database")
                .keys(Keys::All)
                .number(*database as i64)
                .needs("flushdb", KeyAccess::Write),
            change(execution, *database, None);

        54 => [Command::Database(DatabaseCommand::Swap(first, second))]
            (first: DatabaseField, second: DatabaseField),
            Description::writes("SWAPDB", "swap-databases")
                .keys(Keys::All)
                .needs("swapdb", KeyAccess::Write),
            change(execution, *first, Some(*second));
    }
}

struct DatabaseField;

impl Field<'_> for DatabaseField {
    type Value = u8;

    fn put(&self, buf: &mut BytesMut, database: &u8) {
        buf.put_u8(*database);
    }

    fn take(&self, input: &mut &[u8]) -> Result<u8, DecodeError> {
        take_database(input)
    }
}

/// The reply to [`DatabaseCommand::Count`].
#[must_use]
pub fn count_reply(counts: &Counts, database: u8) -> Reply {
    let count = counts.get(usize::from(database)).copied().unwrap_or(0);
    Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
}

fn counts<T: Table>(execution: &mut Execution<'_, T>) -> Result<Counts, T::Error> {
    let stored = execution.table.count_databases(&SlotSet::default())?;
    Ok(Versions::remap(execution.versions.as_ref()).map_or(stored, |it| it.counts(stored)))
}

/// `FLUSHALL`, which leaves the state of the services.
pub(super) fn flush_all<T: Table>(execution: &mut Execution<'_, T>) -> Result<Reply, T::Error> {
    let counts = counts(execution)?;
    if counts[usize::from(SERVICES)] == 0 && execution.clears_quickly() {
        return execution.clear_keys();
    }
    for (database, count) in (0..DATABASES).zip(counts) {
        if count > 0 {
            change(execution, database, None)?;
        }
    }
    Ok(Reply::Ok)
}

/// Flushes `first`, or swaps it with `second`.
fn change<T: Table>(
    execution: &mut Execution<'_, T>,
    first: u8,
    second: Option<u8>,
) -> Result<Reply, T::Error> {
    if Some(first) == second {
        return Ok(Reply::Ok);
    }
    if Versions::remap(execution.versions.as_ref()).is_some_and(|it| it.depth() == LAYERS_MAX) {
        settle::finish(execution)?;
    }
    if Versions::remap(execution.versions.as_ref()).is_none()
        && (!execution.allowance.rules.flushes_lazily()
            || !execution.allowance.is_scaled_down && is_quick(execution, first, second)?)
    {
        return match second {
            Some(second) => execution.swap(first, second),
            None => execution.flush(first),
        };
    }
    settle::begin(execution, (first, second)).map(|()| Reply::Ok)
}

fn is_quick<T: Table>(
    execution: &mut Execution<'_, T>,
    first: u8,
    second: Option<u8>,
) -> Result<bool, T::Error> {
    let counts = counts(execution)?;
    let is_small = !execution.allowance.is_cold && counts.iter().sum::<u64>() <= EAGER_KEYS_MAX;
    let mut bytes = 0;
    let second = match second {
        None => return Ok(is_small || execution.may_clear(&counts, first)),
        Some(_) if !is_small => return Ok(false),
        Some(second) => second,
    };
    for key in [execution.keys_of(&counts, first)?, execution.keys_of(&counts, second)?].concat() {
        bytes += execution.table.get(execution.table.key(&key))?.map_or(0, |it| it.value.len());
        if bytes > EAGER_BYTES_MAX {
            return Ok(false);
        }
    }
    Ok(true)
}

impl<T: Table> Execution<'_, T> {
    fn flush(&mut self, database: u8) -> Result<Reply, T::Error> {
        let counts = self.table.count_databases(&SlotSet::default())?;
        if self.may_clear(&counts, database) {
            return self.clear_keys();
        }
        for key in self.keys_of(&counts, database)? {
            self.remove(self.table.key(&key))?;
        }
        Ok(Reply::Ok)
    }

    /// Returns false if clearing the table would stall its group, because of many saved replies or
    /// of the records of migrating slots. It flushes in the background then.
    fn clears_quickly(&self) -> bool {
        let ((replies, bytes), is_cold) = (self.table.answers(), self.allowance.is_cold);
        let replies_max = if is_cold { COLD_KEPT_REPLIES_MAX } else { KEPT_REPLIES_MAX };
        let has_few_replies = replies <= replies_max && bytes <= EAGER_BYTES_MAX as u64;
        let has_few_keys = !is_cold && self.table.count() <= EAGER_KEYS_MAX;
        !self.allowance.rules.keeps_replies_at_flush()
            || has_few_replies && (self.table.clears_at_once() || has_few_keys)
    }

    /// Whether a database is flushed fastest by clearing the whole table.
    fn may_clear(&self, counts: &Counts, database: u8) -> bool {
        counts[usize::from(database)] == counts.iter().sum() && self.clears_quickly()
    }

    /// Clears the table. Saved replies belong to no database, so they stay: a
    /// retried request would run twice without its reply.
    fn clear_keys(&mut self) -> Result<Reply, T::Error> {
        let mut replies = Vec::new();
        if self.allowance.rules.keeps_replies_at_flush() {
            for key in self.table.answer_keys()? {
                let record = self.table.get(self.table.key(&key))?;
                let reply = record.filter(|it| it.meta.kind == Kind::Answer);
                replies.extend(reply.map(|it| (key.clone(), it.meta, it.value.to_vec())));
            }
        }
        let reply = self.clear()?;
        for (key, meta, value) in replies {
            self.table.put(self.table.key(&key), meta, &value)?;
        }
        Ok(reply)
    }

    fn swap(&mut self, first: u8, second: u8) -> Result<Reply, T::Error> {
        let counts = self.table.count_databases(&SlotSet::default())?;
        let keys = [self.keys_of(&counts, first)?, self.keys_of(&counts, second)?];
        let names: BTreeSet<_> = keys.iter().flatten().map(|key| split(key).1).collect();
        for name in names {
            let (a, b) = (qualify(first, name), qualify(second, name));
            // A key that is too long to be qualified stays in database 0.
            if a.len().max(b.len()) > KEY_BYTES_MAX {
                continue;
            }
            match transact(self, &mut |keyspace| keyspace.swap(&a, &b))? {
                Ok(writes) => writes.apply(self)?,
                Err(failure) => return Ok(refusal(failure)),
            }
        }
        Ok(Reply::Ok)
    }

    fn keys_of(&mut self, counts: &Counts, database: u8) -> Result<Vec<Bytes>, T::Error> {
        let listed = match (database, counts[usize::from(database)]) {
            (_, 0) => return Ok(Vec::new()),
            // The keys of database 0 have no common prefix.
            (0, _) => counts.iter().sum(),
            (_, count) => count,
        };
        let (prefix, limit) = (prefix(database), usize::try_from(listed).unwrap_or(usize::MAX));
        let page = self
            .table
            .list(&ListQuery { keys_only: true, ..ListQuery::new(&prefix, None, limit) })?;
        let keys = page.items.into_iter().map(|item| item.key);
        Ok(keys.filter(|key| split(key).0 == database).collect())
    }
}
