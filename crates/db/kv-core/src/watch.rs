//! `WATCH`: a comparison that holds until a key is written, also if the key is missing.

use bytes::Bytes;

use crate::collections::alarm_date_ms;
use crate::command::Command;
use crate::opcode::Records;
use crate::overlay::OptimisticCommand;
use crate::reply::{Reply, Seen};
use crate::transaction::{Compare, Operand, Relation};
use crate::value::Kind;

impl<'a> Compare<'a> {
    /// The read whose reply [`Operand::watched`] takes.
    #[must_use]
    pub const fn watch(key: &'a [u8]) -> Command<'a> {
        Command::Optimistic(OptimisticCommand::Watch { key, since: u64::MAX })
    }

    /// Holds while a key is as it was when it was watched.
    #[must_use]
    pub const fn unchanged(key: &'a [u8], with: Operand<'a>) -> Self {
        Self { key, relation: Relation::Equal, with }
    }

    /// The read whose reply decides the comparison: see [`Self::holds_for`].
    #[must_use]
    pub const fn read(&self) -> Command<'a> {
        let key = self.key;
        match self.with {
            Operand::Version(_) => Command::Look { key, with_value: false },
            Operand::Value(_) => Command::Look { key, with_value: true },
            Operand::Missing(since) => Command::Optimistic(OptimisticCommand::Watch { key, since }),
        }
    }

    /// Whether the comparison holds, given the reply to [`Self::read`]; `None` for an error.
    #[must_use]
    pub fn holds_for(&self, reply: &Reply) -> Option<bool> {
        match reply {
            Reply::Seen(seen) => {
                Some(self.holds(seen.record.as_ref().map(|(meta, value)| (*meta, &**value))))
            }
            Reply::Integer(_) => Some(self.relation.holds(core::cmp::Ordering::Equal)),
            Reply::Version(_) | Reply::Nil => {
                Some(self.relation.holds(core::cmp::Ordering::Greater))
            }
            _ => None,
        }
    }

    /// Whether the comparison holds in some records.
    pub(crate) fn holds_in<R: Records>(&self, records: &mut R) -> Result<bool, R::Error> {
        if let Operand::Missing(since) = self.with {
            return Ok(self.holds_for(&read(records, self.key, since)?) == Some(true));
        }
        let record = records.get(self.key)?;
        Ok(self.holds(record.as_ref().map(|(meta, value)| (*meta, &**value))))
    }
}

impl Operand<'static> {
    /// The state of a key, from the reply to [`Compare::watch`] or to a `Look`; `None` for an error.
    #[must_use]
    pub fn watched(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Version(version) => Some(Self::Version(*version)),
            Reply::Integer(floor) => Some(Self::Missing(floor.cast_unsigned())),
            Reply::Seen(seen) => {
                Some(Self::Version(seen.record.as_ref().map_or(0, |(meta, _)| meta.version)))
            }
            _ => None,
        }
    }
}

/// Evaluates [`OptimisticCommand::Watch`].
pub(crate) fn read<R: Records + ?Sized>(
    records: &mut R,
    key: &[u8],
    since: u64,
) -> Result<Reply, R::Error> {
    let time = records.time();
    if let Some((meta, value)) = records.get(key)?.filter(|it| it.0.version > 0) {
        let is_being_cleaned = since == u64::MAX
            && meta.kind.data_type() == Kind::SortedSet
            && alarm_date_ms(meta.kind, &value).is_some();
        return Ok(match is_being_cleaned {
            true => Reply::Seen(Box::new(Seen { time, record: Some((meta, Bytes::new())) })),
            false => Reply::Version(meta.version),
        });
    }
    // An expired key is hidden at once, but raises the floor only when it is removed.
    let expired = records.page(key)?.map_or(0, |it| it.0.version);
    Ok(match records.floor_if_missing_since(key, since) {
        Some(floor) if expired <= since => Reply::Integer(floor.max(expired).cast_signed()),
        _ => Reply::Nil,
    })
}
