//! Rewrites a transaction with `Rename` or a conditional `MultiPut`, whose effect in one group
//! depends on keys in another.
//!
//! The coordinator reads the keys involved, runs the transaction on a copy of them, and replaces
//! each such command by the plain writes that it produced. The result compares the versions of all
//! keys that were read; if one has changed, the attempt aborts and the caller retries.

use std::collections::BTreeMap;

use bytes::BytesMut;
use kv_core::batch::begin_payload_with_calendar;
use kv_core::{
    Command, Compare, DatabaseCommand, Deadline, Expiry, Kind, MapTable, Meta, Operand, Put, Reply,
    ReplyError, Seen, StateMachine, Transaction, TransactionReply,
};

use super::{Coordinator, RESERVED_KEY, ask, look, only_if, reserved_key};

/// The most bytes of values that are read, and that are moved.
const COPIED_BYTES_MAX: usize = 128 << 20;

/// What a transaction would do, given the keys as they were read.
pub(super) struct Rewrite<'a> {
    /// The anchor of the transaction's first key, and the versions that were read.
    guards: Vec<Compare<'a>>,
    /// The model cannot predict the effect: reads do not return collections, or the values exceed
    /// [`COPIED_BYTES_MAX`].
    pub(super) needs_executor: bool,
    succeeded: bool,
    steps: Vec<Step<'a>>,
}

enum Step<'a> {
    /// The command runs unchanged.
    Same(Command<'a>),
    /// Its reply is known, and it reduces to these writes.
    Known(Reply, Vec<Command<'a>>),
    /// The same for a rename, whose value exists only in the copy.
    Moves { reply: Reply, keys: [&'a [u8]; 2], value: Vec<u8>, expiry: Expiry },
}

pub(super) const fn needs_rewrite(command: &Command<'_>) -> bool {
    matches!(command, Command::Rename { .. } | Command::MultiPut { only_if_none_exists: true, .. })
}

pub(super) fn holds_collection(seen: &Seen) -> bool {
    seen.record.as_ref().is_some_and(|(meta, _)| meta.kind.is_collection())
}

/// The date at which a record expires, if it does.
fn date_of(seen: &Seen) -> Option<u64> {
    let (meta, _) = seen.record.as_ref()?;
    (meta.expires_ms != 0).then(|| seen.time.date_of(meta.expires_ms))
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

/// The expiry that gives a key of any group the deadline of a record.
pub(super) fn expiry_of(seen: &Seen) -> Expiry {
    date_of(seen).map_or(Expiry::Clear, |it| Expiry::Set(Deadline::At(signed(it))))
}

impl<'a> Rewrite<'a> {
    const FOR_EXECUTOR: Self =
        Self { guards: Vec::new(), needs_executor: true, succeeded: false, steps: Vec::new() };

    /// `None` if a key cannot be read now.
    pub(super) async fn of<C: Coordinator>(
        coordinator: &C,
        transaction: &Transaction<'a>,
    ) -> Option<Self> {
        let compares = transaction.compares.iter();
        let compares = compares.filter(|it| **it != Compare::anchor(it.key));
        let mut keys: Vec<_> = compares.clone().map(|it| it.key).collect();
        let commands = transaction.commands().filter(|it| needs_rewrite(it));
        let commands = commands.filter(|it| reserved_key(it).is_none());
        commands.for_each(|it| it.for_each_key(&mut |key| keys.push(key)));
        let mut guards = Vec::from_iter(transaction.first_key().map(Compare::anchor));
        let (mut seen, mut bytes) = (BTreeMap::new(), 0);
        for key in keys {
            if seen.contains_key(key) {
                continue;
            }
            let Reply::Seen(found) = look(coordinator, key, true).await? else {
                return None;
            };
            let version = found.record.as_ref().map_or(0, |(meta, _)| meta.version);
            guards.push(Compare::version(key, version));
            bytes += found.record.as_ref().map_or(0, |(_, value)| value.len());
            if bytes > COPIED_BYTES_MAX {
                return Some(Self::FOR_EXECUTOR);
            }
            seen.insert(key, *found);
        }
        let mut succeeded = compares.clone().all(|compare| {
            let record = seen[compare.key].record.as_ref();
            compare.holds(record.map(|(meta, value)| (*meta, &**value)))
        });
        for compare in compares.filter(|it| matches!(it.with, Operand::Missing(_))) {
            // A version does not show that a key came and went. Once it has, that stays so.
            succeeded =
                succeeded && compare.holds_for(&ask(coordinator, &compare.read()).await?)?;
            guards.extend(succeeded.then_some(*compare));
        }
        let involves_collections = seen.values().any(holds_collection)
            || transaction.commands().any(|command| {
                let is_seen = |key: &&[u8]| seen.contains_key(key);
                matches!(command, Command::Database(DatabaseCommand::Swap(..)))
                    || matches!(command, Command::Call(call) if !command.is_read() && call.keys().iter().any(is_seen))
            });
        let mut model = Model::of(&seen, coordinator.date_ms())?;
        let (mut steps, mut bytes) = (Vec::new(), 0);
        for command in transaction.branch(succeeded) {
            let step = model.step(command, &seen);
            if let Step::Moves { value, .. } = &step {
                bytes += value.len();
            }
            if bytes > COPIED_BYTES_MAX || model.has_overflowed {
                return Some(Self::FOR_EXECUTOR);
            }
            steps.push(step);
        }
        Some(Self { guards, needs_executor: involves_collections, succeeded, steps })
    }

    /// The transaction that runs instead.
    pub(super) fn transaction(&self) -> Transaction<'_> {
        let then = self.steps.iter().flat_map(Step::commands);
        only_if(self.guards.clone(), then.collect())
    }

    /// The original transaction's reply, from the replies of [`Self::transaction`].
    pub(super) fn reply(&self, replies: Vec<Reply>) -> Reply {
        let mut replies = replies.into_iter();
        let replies = self.steps.iter().map(|step| {
            let last = replies.by_ref().take(step.commands().len()).last();
            match step {
                Step::Same(_) => last.unwrap_or(Reply::Nil),
                Step::Known(reply, _) | Step::Moves { reply, .. } => reply.clone(),
            }
        });
        Reply::Transaction(Box::new(TransactionReply {
            succeeded: self.succeeded,
            replies: replies.collect(),
        }))
    }
}

impl Step<'_> {
    fn commands(&self) -> Vec<Command<'_>> {
        match self {
            Self::Same(command) => vec![command.clone()],
            Self::Known(_, writes) => writes.clone(),
            Self::Moves { keys: [source, target], value, expiry, .. } => {
                let put = Put { expiry: *expiry, ..Put::new(target, value) };
                vec![Command::Delete { keys: vec![source] }, Command::Put(put)]
            }
        }
    }
}

/// A state machine that holds the keys that were read. Its time is 0, so deadlines are durations.
struct Model {
    machine: StateMachine,
    table: MapTable,
    /// The date at time 0.
    date_ms: u64,
    /// The deadlines that are dates, by their durations.
    dates: BTreeMap<u64, Expiry>,
    /// A string has outgrown its record, so one `Put` cannot move it.
    has_overflowed: bool,
}

impl Model {
    fn of(seen: &BTreeMap<&[u8], Seen>, date_ms: u64) -> Option<Self> {
        let (mut table, mut deadlines) = (MapTable::default(), BTreeMap::new());
        let dates = seen.values().map(|it| it.time.date_of(it.time.now_ms()));
        let date_ms = dates.fold(date_ms, u64::max);
        for (key, found) in seen {
            if let Some((meta, value)) = &found.record {
                let expires_ms = date_of(found).map_or(0, |it| it.saturating_sub(date_ms).max(1));
                deadlines.insert(expires_ms, expiry_of(found));
                let record = (Meta { expires_ms, ..*meta }, value.to_vec());
                table.0.insert(key.to_vec(), record);
            }
        }
        let (mut machine, mut header) = (StateMachine::default(), BytesMut::new());
        begin_payload_with_calendar(&mut header, 0, i64::try_from(date_ms).ok()?);
        machine.begin(&table, &header).ok()?;
        Some(Self { machine, table, date_ms, dates: deadlines, has_overflowed: false })
    }

    /// A deadline that was read or given as a date keeps it. A duration that the transaction has
    /// set counts from the commit, so that it is never early.
    fn expiry(&self, expires_ms: u64) -> Expiry {
        match self.dates.get(&expires_ms) {
            Some(expiry) => *expiry,
            None if expires_ms == 0 => Expiry::Clear,
            None => Expiry::Set(Deadline::After(signed(expires_ms))),
        }
    }

    /// Records a deadline that the transaction sets. Its duration may equal an earlier one's.
    fn note(&mut self, deadline: Deadline) {
        let unsigned = |ms| u64::try_from(ms).unwrap_or(0);
        match deadline {
            Deadline::At(date) if unsigned(date) > self.date_ms => {
                let duration = unsigned(date) - self.date_ms;
                self.dates.insert(duration, Expiry::Set(deadline));
            }
            Deadline::At(_) => {}
            Deadline::After(duration) => {
                self.dates.remove(&unsigned(duration));
            }
        }
    }

    fn step<'a>(&mut self, command: &Command<'a>, seen: &BTreeMap<&[u8], Seen>) -> Step<'a> {
        if needs_rewrite(command) && reserved_key(command).is_some() {
            return Step::Known(RESERVED_KEY, Vec::new());
        }
        let mut matters = matches!(command, Command::Clear | Command::Database(_));
        command.for_each_key(&mut |key| matters |= seen.contains_key(key));
        if !matters {
            return Step::Same(command.clone());
        }
        let Ok(reply) = self.machine.execute(&mut self.table, command, true);
        self.has_overflowed |= reply == Reply::Error(ReplyError::TooLarge);
        command.for_each_key(&mut |key| {
            let record = self.table.0.get(key);
            self.has_overflowed |= record.is_some_and(|(meta, _)| meta.kind == Kind::LargeString);
        });
        if let Command::Put(Put { expiry: Expiry::Set(deadline), .. })
        | Command::GetExpire { expiry: Expiry::Set(deadline), .. }
        | Command::Expire { deadline, .. } = command
        {
            self.note(*deadline);
        }
        let has_acted = matches!(reply, Reply::Ok | Reply::Integer(1));
        match command {
            _ if !needs_rewrite(command) => Step::Same(command.clone()),
            Command::Rename { source, target, .. }
                if has_acted
                    && source != target
                    && let Some((meta, value)) = self.table.0.get(*target) =>
            {
                Step::Moves {
                    reply,
                    keys: [source, target],
                    value: value.clone(),
                    expiry: self.expiry(meta.expires_ms),
                }
            }
            Command::MultiPut { pairs, .. } if has_acted => {
                let write = Command::MultiPut { pairs: pairs.clone(), only_if_none_exists: false };
                Step::Known(reply, vec![write])
            }
            _ => Step::Known(reply, Vec::new()),
        }
    }
}
