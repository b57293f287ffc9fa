//! The opcodes of optimistic execution: see [`crate::overlay`].
//!
//! `Fetch` and `Store` address a record by a user's `key` and a `page`. An empty `page` means the
//! key's own record; otherwise it is a hidden record in the same slot, and `key` only routes it.

mod command;

use bytes::{BufMut, Bytes, BytesMut};

pub use self::command::{OptimisticCommand, Stored};
use crate::collections::alarm_key;
use crate::command::Command;
use crate::delta::{self, Fit, PageDeltas};
use crate::execution::{Execution, NewDeadline};
use crate::opcode::{Description, FENCED, Keys, ONCE, Records, opcodes};
use crate::reply::{Reply, Seen};
use crate::table::{Patch, Table};
use crate::time::ClusterTime;
use crate::value::{Kind, Meta};
use crate::wire::{
    DecodeError, Field, KEY, List, Number, Text, put_number, put_string, take_i64, take_number,
    take_u8, unknown,
};

const RECORD: Text = Text("a value", crate::limits::BATCH_BYTES_MAX);
/// The coordinator removes it before the transaction reaches a log, so it may exceed an entry.
const REPLY: Text = Text("a reply", 2 * crate::limits::LOGGED_REPLY_BYTES_MAX);
const PAGE: Text = Text("a page", KEY.1);

/// A key's postponed deadline is a multiple of this, and such a deadline is not postponed. So a
/// series of scripts cannot keep a key alive, and no state records which keys were postponed.
const POSTPONED_GRID_MS: u64 = 499;

/// The bit of a stored record's type that says that a clock follows its times.
const HAS_CLOCK: u8 = 0x80;

opcodes! {
    on records {
        80 => [Command::Optimistic(OptimisticCommand::Fetch { key, page })] (key: KEY, page: PAGE),
            Description::reads("FETCH", "fetch").key(key),
            fetch(records, key, page);

        87 => [Command::Optimistic(OptimisticCommand::Watch { key, since })]
            (key: KEY, since: Number("a version")),
            Description::reads("WATCH", "watch").key(key),
            crate::watch::read(records, key, *since);
    }

    on execution {
        81 => [Command::Optimistic(OptimisticCommand::Store { key, page, record })]
            (key: KEY, page: PAGE, record: RecordField),
            match record {
                Some(_) => Description::writes("STORE", "store"),
                None => Description::frees("STORE", "store"),
            }
            .key(key),
            store(execution, key, page, record.as_deref());

        94 => [Command::Optimistic(OptimisticCommand::Discard { key })] (key: KEY),
            Description::frees("DEL", "discard").key(key),
            execution.remove(execution.table.key(key)).map(|_| Reply::Ok);

        57 => [Command::Optimistic(OptimisticCommand::Patch { key, record, length, parts })]
            (key: KEY, record: RecordField, length: Number("a length"),
                parts: List("parts", (Number("an offset"), RECORD))),
            Description::writes("PATCH", "patch").key(key),
            patch(execution, key, record.as_deref(), *length, parts);

        88 => [Command::Optimistic(OptimisticCommand::Edit { key, record, pages })]
            (key: KEY, record: RecordField, pages: RECORD),
            Description::writes("EDIT", "edit").key(key),
            edit(execution, key, record.as_deref(), pages);

        85 => [Command::Optimistic(OptimisticCommand::Foreseen { reply })] (reply: REPLY),
            Description::frees("FORESEEN", "foreseen"),
            Ok(Reply::Ok);

        82 => [Command::Optimistic(OptimisticCommand::Reserve { keys, for_ms })]
            (keys: List("keys", KEY), for_ms: Number("a time")),
            Description::frees("RESERVE", "reserve"),
            Ok(Reply::Ok);

        86 => [Command::Optimistic(OptimisticCommand::Postpone { keys, for_ms })]
            (keys: List("keys", KEY), for_ms: Number("a time")),
            Description::frees("POSTPONE", "postpone").keys(Keys::List(keys.as_slice())),
            postpone(execution, keys, *for_ms);

        83 => [Command::Optimistic(OptimisticCommand::Release { key })] (key: KEY),
            Description::frees("RELEASE", "release").key(key),
            Ok(Reply::Ok);

        84 => [Command::Optimistic(OptimisticCommand::Notify { key, class, name })]
            (key: KEY, class: ClassField, name: NameField),
            Description::frees("NOTIFY", "notify").key(key),
            {
                execution.notify(*class, name, execution.table.key(key));
                Ok(Reply::Ok)
            };
    }
}

impl OptimisticCommand<'_> {
    /// Begins a batch whose sender holds reservations. No reservation delays or refuses that batch.
    #[must_use]
    pub const fn priority() -> Command<'static> {
        Command::Optimistic(OptimisticCommand::Reserve { keys: Vec::new(), for_ms: 0 })
    }
}

impl<'a> Command<'a> {
    /// The reply of a transaction with [`OptimisticCommand::Foreseen`], even if it is wrapped in an
    /// idempotency key or a fencing token.
    #[must_use]
    pub fn foreseen(&self) -> Option<&'a [u8]> {
        match self {
            Self::Once(once) => once.command.foreseen(),
            Self::Fenced(fenced) => fenced.command.foreseen(),
            Self::Transaction(transaction) => match transaction.otherwise[..] {
                [Self::Optimistic(OptimisticCommand::Foreseen { reply })] => Some(reply),
                _ => None,
            },
            _ => None,
        }
    }

    /// The command inside any idempotency key and fencing token.
    pub fn unwrapped(&mut self) -> &mut Self {
        match self {
            Self::Once(once) => once.command.unwrapped(),
            Self::Fenced(fenced) => fenced.command.unwrapped(),
            other => other,
        }
    }
}

impl crate::batch::Batch {
    /// Returns true if the batch begins with an [`OptimisticCommand::Reserve`], without decoding.
    #[inline]
    #[must_use]
    pub fn is_reservation(&self) -> bool {
        self.bytes().first() == Some(&82)
    }

    /// Returns true if the batch is one wrapped transaction with a [foreseen](Command::foreseen)
    /// reply, which only the router can run.
    #[inline]
    #[must_use]
    pub fn is_foreseen(&self) -> bool {
        self.len() == 1
            && matches!(self.bytes(), [ONCE | FENCED, ..])
            && self.each().any(|(command, _)| command.foreseen().is_some())
    }
}

fn fetch<R: Records + ?Sized>(records: &mut R, key: &[u8], page: &[u8]) -> Result<Reply, R::Error> {
    let time = records.time();
    let record = if page.is_empty() { records.get(key)? } else { records.page(page)? };
    let record = record.map(|(meta, value)| (meta, Bytes::from(value.into_owned())));
    Ok(Reply::Seen(Box::new(Seen { time, record })))
}

fn store<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
    page: &[u8],
    record: Option<&Stored<'_>>,
) -> Result<Reply, T::Error> {
    let key = execution.table.key(if page.is_empty() { key } else { page });
    let Some(record) = record else {
        if !execution.remove_record(key)?
            && page.is_empty()
            && let Some(versions) = execution.versions
        {
            versions.came_and_went(T::bytes(key), T::slot(key));
        }
        return Ok(Reply::Ok);
    };
    let version = if record.kind.is_hidden() {
        0
    } else {
        let current = execution.table.get(key)?.map(|it| it.meta);
        execution.next_version(key, current)
    };
    let meta = Meta { kind: record.kind, version, expires_ms: deadline(record, execution.time) };
    if let Some(versions) = execution.versions {
        versions.reached(version);
    }
    execution.table.put(key, meta, record.value)?;
    Ok(Reply::Ok)
}

/// The deadline of a record that is stored now.
fn deadline(record: &Stored<'_>, time: ClusterTime) -> u64 {
    let convert = |ms: u64| time.adopt(ms, record.clock.unwrap_or(time));
    let delay_ms = match record.counted_from_ms {
        0 => 0,
        from_ms => time.now_ms().saturating_sub(convert(from_ms)),
    };
    convert(record.expires_ms).saturating_add(delay_ms)
}

fn patch<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
    record: Option<&Stored<'_>>,
    length: u64,
    parts: &[(u64, &[u8])],
) -> Result<Reply, T::Error> {
    let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    let parts: Vec<_> = parts.iter().map(|(offset, part)| (size(*offset), *part)).collect();
    let (patch, key) = (Patch { length: size(length), parts: &parts }, execution.table.key(key));
    let is_valid = patch.length <= crate::limits::VALUE_BYTES_MAX
        && parts.iter().all(|(offset, part)| offset.saturating_add(part.len()) <= patch.length);
    let old = execution.table.get(key)?.filter(|it| is_valid && it.meta.kind == Kind::String);
    // The transaction has compared the key's version, so only a malformed command ends here.
    let (Some(old), Some(record)) = (old.filter(|it| it.value.len() <= patch.length), record)
    else {
        return Ok(Reply::Nil);
    };
    let (meta, expires_ms) = (old.meta, deadline(record, execution.time));
    if expires_ms == meta.expires_ms {
        execution.patch(key, meta, patch)?;
    } else {
        let value = patch.applied_to(old.value);
        execution.put_record(
            key,
            Meta { version: meta.version + 1, expires_ms, ..meta },
            &value,
        )?;
    }
    Ok(Reply::Ok)
}

/// Whether all deltas among some commands give exactly the records that their script computed.
pub(crate) fn edits_fit<T: Table>(
    execution: &mut Execution<'_, T>,
    commands: &[Command<'_>],
) -> Result<bool, T::Error> {
    for command in commands {
        if let Command::Optimistic(OptimisticCommand::Edit { key, record, pages }) = command
            && fit(execution, key, record.as_deref(), pages)? != Fit::Exact
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A delta is inexact if this replica or the script's has damaged bytes, and neither can tell
/// which. So its hunks are applied regardless: the write is kept, and the damage stays where it is.
fn edit<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
    record: Option<&Stored<'_>>,
    pages: &[u8],
) -> Result<Reply, T::Error> {
    let fit = fit(execution, key, record, pages)?;
    if fit != Fit::Exact {
        execution.table.report_divergence(key, execution.time.date_of(execution.time.now_ms()));
    }
    if fit != Fit::None {
        for_each_edited(execution, key, record, pages, |execution, page, edited| {
            store(execution, key, page, Some(edited)).map(drop)
        })?;
        return Ok(Reply::Ok);
    }
    // The values stay, but the version and the deadline must be those of the other replicas.
    let old = execution.get(key)?.map(|(meta, value)| (meta.kind, value.into_owned()));
    if let Some((record, (kind, value))) = record.zip(old) {
        store(execution, key, &[], Some(&Stored { kind, value: &value, ..*record }))?;
    }
    Ok(Reply::Nil)
}

/// The worst fit among the deltas of an edit.
fn fit<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
    record: Option<&Stored<'_>>,
    pages: &[u8],
) -> Result<Fit, T::Error> {
    for_each_edited(execution, key, record, pages, |_, _, _| Ok(()))
}

/// Visits the page and the record of each `Store` that an edit stands for, up to the first delta
/// that cannot be applied. Returns the worst fit.
fn for_each_edited<'t, T: Table>(
    execution: &mut Execution<'t, T>,
    key: &[u8],
    record: Option<&Stored<'_>>,
    pages: &[u8],
    mut visit: impl FnMut(&mut Execution<'t, T>, &[u8], &Stored<'_>) -> Result<(), T::Error>,
) -> Result<Fit, T::Error> {
    let (mut value, mut pages, mut worst) = (Vec::new(), PageDeltas::new(pages), Fit::Exact);
    if let Some(record) = record {
        let old = execution.get(key)?;
        worst = old.map_or(Fit::None, |it| delta::apply(&it.1, record.value, &mut value));
        if worst == Fit::None {
            return Ok(worst);
        }
        visit(execution, &[], &Stored { value: &value, ..*record })?;
    }
    while let Some((page, delta)) = pages.next_page() {
        let old = execution.page(page)?.filter(|it| it.0.kind == Kind::Page);
        worst = worst.min(old.map_or(Fit::None, |it| delta::apply(&it.1, delta, &mut value)));
        if worst == Fit::None {
            return Ok(worst);
        }
        let (kind, value) = (Kind::Page, &value[..]);
        let edited = Stored { kind, expires_ms: 0, counted_from_ms: 0, clock: None, value };
        visit(execution, page, &edited)?;
    }
    Ok(if pages.is_finished() { worst } else { Fit::None })
}

fn postpone<T: Table>(
    execution: &mut Execution<'_, T>,
    keys: &[&[u8]],
    for_ms: u64,
) -> Result<Reply, T::Error> {
    let expires_ms = execution.time.now_ms().saturating_add(for_ms);
    let expiring = |table: &mut T, key: &[u8]| {
        let record = table.get(table.key(key))?;
        let record = record.filter(|it| (1..expires_ms).contains(&it.meta.expires_ms));
        Ok(record.map(|it| (it.meta, it.value.to_vec())))
    };
    for &key in keys {
        if let Some((meta, _)) = expiring(execution.table, key)?
            && !meta.kind.is_hidden()
            && !meta.expires_ms.is_multiple_of(POSTPONED_GRID_MS)
            && let Some(at_ms) = expires_ms.checked_next_multiple_of(POSTPONED_GRID_MS)
        {
            execution.retime(execution.table.key(key), meta, NewDeadline::At(at_ms))?;
        }
        let (alarm, table) = (alarm_key(key), &mut *execution.table);
        if table.has_pages()
            && let Some((meta, value)) = expiring(table, &alarm)?
        {
            table.put(table.key(&alarm), Meta { expires_ms, ..meta }, &value)?;
        }
    }
    Ok(Reply::Ok)
}

/// Encodes an [`OptimisticCommand::Store`] without building it.
pub(crate) fn encode_store(
    buf: &mut BytesMut,
    key: &[u8],
    page: &[u8],
    record: Option<&Stored<'_>>,
) {
    buf.put_u8(81);
    put_string(buf, key);
    put_string(buf, page);
    put_record(buf, record);
}

/// The same for an [`OptimisticCommand::Edit`].
pub(crate) fn encode_edit(
    buf: &mut BytesMut,
    key: &[u8],
    record: Option<&Stored<'_>>,
    pages: &[u8],
) {
    buf.put_u8(88);
    put_string(buf, key);
    put_record(buf, record);
    put_string(buf, pages);
}

fn put_record(buf: &mut BytesMut, record: Option<&Stored<'_>>) {
    let tag = |it: &Stored<'_>| it.kind as u8 | it.clock.map_or(0, |_| HAS_CLOCK);
    buf.put_u8(record.map_or(0, tag));
    if let Some(record) = record {
        put_number(buf, record.expires_ms);
        put_number(buf, record.counted_from_ms);
        if let Some(clock) = record.clock {
            put_number(buf, clock.now_ms());
            buf.put_i64_le(clock.calendar_ahead_ms());
        }
        put_string(buf, record.value);
    }
}

/// The type, or 0 for no record; then the two times, any clock, and the value.
struct RecordField;

impl<'a> Field<'a> for RecordField {
    type Value = Option<Box<Stored<'a>>>;

    fn put(&self, buf: &mut BytesMut, record: &Self::Value) {
        put_record(buf, record.as_deref());
    }

    fn take(&self, input: &mut &'a [u8]) -> Result<Self::Value, DecodeError> {
        let tag = take_u8(input, "a type")?;
        if tag == 0 {
            return Ok(None);
        }
        let kind = Kind::from_u8(tag & !HAS_CLOCK).ok_or_else(|| unknown("type", tag))?;
        Ok(Some(Box::new(Stored {
            kind,
            expires_ms: take_number(input, "a deadline")?,
            counted_from_ms: take_number(input, "a time")?,
            clock: match tag & HAS_CLOCK {
                0 => None,
                _ => Some(ClusterTime::new(
                    take_number(input, "a time")?,
                    take_i64(input, "a calendar")?,
                )),
            },
            value: RECORD.take(input)?,
        })))
    }
}

struct ClassField;

impl Field<'_> for ClassField {
    type Value = u8;

    fn put(&self, buf: &mut BytesMut, class: &u8) {
        buf.put_u8(*class);
    }

    fn take(&self, input: &mut &[u8]) -> Result<u8, DecodeError> {
        take_u8(input, "a class of events")
    }
}

struct NameField;

impl<'a> Field<'a> for NameField {
    type Value = &'a str;

    fn put(&self, buf: &mut BytesMut, name: &&'a str) {
        put_string(buf, name.as_bytes());
    }

    fn take(&self, input: &mut &'a [u8]) -> Result<&'a str, DecodeError> {
        let name = Text("the name of an event", 64).take(input)?;
        str::from_utf8(name).map_err(|error| unknown("byte", name[error.valid_up_to()]))
    }
}
