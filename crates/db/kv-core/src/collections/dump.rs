//! `DUMP` and `RESTORE`. The crate `rdb` reads and writes their payloads.

use rdb::{Element, Event, Writer};

use super::budget::Budget;
use super::dictionary::Dictionary;
use super::hash::{Hash, date_ms};
use super::members::{Members, Name};
use super::sorted_set::SortedSet;
use super::streams::payload::{self, Owner};
use super::{
    Args, Direction, Done, Failure, Keyspace, Op, Output, integer, is, length, sets, with_content,
    write_large,
};
use crate::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::opcode::Records;
use crate::reply::ReplyError;
use crate::value::Kind;

pub(super) const OPS: &[Op] =
    &[Op::read(502, "dump", 2, dump), Op::write(503, "restore", -4, restore)];

/// The longest string or packed node of a payload, after decompression, under rules
/// without long elements.
const NODE_BYTES_MAX: usize = 32 << 20;

/// The first byte of the payload of a string.
const STRING_TYPE: u8 = 0;

const BAD_FORMAT: Failure = Failure::fixed("ERR Bad data format");

/// A payload that is being written.
#[derive(Default)]
struct Dump {
    writer: Writer,
    bytes: usize,
    bytes_max: usize,
    budget: Budget,
}

impl Dump {
    fn push(&mut self, element: Element<'_>) -> Done {
        self.bytes += element.bytes();
        self.budget.spend(1, 0)?;
        self.check().map(|()| self.writer.push(element))
    }

    fn check(&self) -> Done {
        if self.bytes > self.bytes_max {
            return Err(Failure::Reply(ReplyError::AnswerTooLarge));
        }
        self.budget.check()
    }
}

fn dump(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    // No server would take a longer payload.
    let mut dump = Dump { bytes_max: out.room().min(STRING_BYTES_MAX), ..Dump::default() };
    // A large string must not be copied in vain. Other types fail here, and are counted below.
    if length(keyspace, args[1]).is_ok_and(|it| it > Some(dump.bytes_max)) {
        return Err(Failure::Reply(ReplyError::AnswerTooLarge));
    }
    elements(keyspace, args[1], &mut |it| dump.push(it))?;
    out.optional_bulk(dump.writer.take().as_deref());
    Ok(())
}

/// Passes the elements of a stored key to `push`, however many there are. A large string comes in
/// several.
///
/// # Errors
///
/// When the records or `push` fail, or the value is corrupt.
pub fn for_each_element(
    records: &mut dyn Records<Error = Failure>,
    key: &[u8],
    push: &mut dyn FnMut(Element<'_>) -> Done,
) -> Done {
    let is_large = records.get(key)?.is_some_and(|(meta, _)| meta.kind == Kind::LargeString);
    let mut keyspace = Keyspace::new(records);
    if !is_large {
        return elements(&mut keyspace, key, push);
    }
    let mut pushed = Ok(());
    with_content(&mut keyspace, key, |content| {
        content.ok_or(Failure::NO_SUCH_KEY)?.scan(0..usize::MAX, &mut |_, part| {
            pushed = push(Element::String(part));
            pushed.is_ok()
        })
    })?;
    pushed
}

fn elements(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    push: &mut dyn FnMut(Element<'_>) -> Done,
) -> Done {
    match keyspace.kind(key)? {
        None => Ok(()),
        Some(Kind::String) => {
            keyspace.with_string(key, |it| push(Element::String(it.unwrap_or_default())))?
        }
        Some(Kind::Stream) => payload::save(keyspace, key, push),
        Some(kind) => {
            let mut pushed = Ok(());
            save(keyspace, key, kind, &mut |element| {
                pushed = push(element);
                pushed.is_ok()
            })?;
            pushed
        }
    }
}

/// Visits a list, set, sorted set or hash, until `visit` returns false.
fn save(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    kind: Kind,
    visit: &mut dyn FnMut(Element<'_>) -> bool,
) -> Done {
    let collection = keyspace.open(key, kind)?.ok_or(Failure::NO_SUCH_KEY)?;
    let all = 0..u64::MAX;
    match kind {
        Kind::List => keyspace
            .scan(collection.map(0), all, Direction::Forward, |_, item| visit(Element::Item(item))),
        Kind::Set => {
            Dictionary(collection).scan(keyspace, all, |member, _| visit(Element::Member(member)))
        }
        Kind::SortedSet => {
            SortedSet(collection).scan(keyspace, all, Direction::Forward, |it, score| {
                visit(Element::Scored(it, score))
            })
        }
        _ => {
            let (hash, now_ms) = (Hash::new(key, collection), date_ms(keyspace));
            if !hash.has_deadlines(keyspace) {
                return hash
                    .fields
                    .scan(keyspace, all, |name, value| visit(Element::Field(name, value, None)));
            }
            // A scan borrows the keyspace, so the deadlines are looked up between its steps.
            for rank in 0..hash.fields.len(keyspace) {
                let mut field = Default::default();
                hash.fields.scan(keyspace, rank..rank + 1, |name, value| {
                    field = (name.to_vec(), value.to_vec());
                    false
                })?;
                let (name, value): (Vec<u8>, Vec<u8>) = field;
                let deadline = hash.deadline(keyspace, &name)?;
                if deadline.is_none_or(|it| it > now_ms)
                    && !visit(Element::Field(&name, &value, deadline))
                {
                    break;
                }
            }
            Ok(())
        }
    }
}

#[derive(Default)]
struct Options {
    replaces: bool,
    /// Kontiki's own option: the elements are added to the existing value.
    appends: bool,
    is_date: bool,
}

impl Options {
    /// `IDLETIME` and `FREQ` steer Redis's eviction, so they are only validated.
    fn parse(mut rest: &Args<'_>) -> Result<Self, Failure> {
        let (mut options, mut has_idle_time, mut has_frequency) = (Self::default(), false, false);
        while let Some(word) = rest.split_off_first() {
            if is(word, "REPLACE") && !options.appends {
                options.replaces = true;
            } else if is(word, "APPEND") && !options.replaces {
                options.appends = true;
            } else if is(word, "ABSTTL") {
                options.is_date = true;
            } else if is(word, "IDLETIME") && !has_frequency {
                has_idle_time = true;
                if integer(rest.split_off_first().ok_or(Failure::SYNTAX)?)? < 0 {
                    return Err(Failure::fixed("ERR Invalid IDLETIME value, must be >= 0"));
                }
            } else if is(word, "FREQ") && !has_idle_time {
                has_frequency = true;
                let frequency = integer(rest.split_off_first().ok_or(Failure::SYNTAX)?)?;
                if u8::try_from(frequency).is_err() {
                    let text = "ERR Invalid FREQ value, must be >= 0 and <= 255";
                    return Err(Failure::fixed(text));
                }
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        Ok(options)
    }
}

fn restore(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (key, options) = (args[1], Options::parse(&args[4..])?);
    let existed = keyspace.kind(key)?.is_some();
    if existed && !options.replaces && !options.appends {
        return Err(Failure::fixed("BUSYKEY Target key name already exists."));
    }
    let date = match integer(args[2])? {
        ..0 => return Err(Failure::fixed("ERR Invalid TTL value, must be >= 0")),
        0 => None,
        date if options.is_date => Some(date),
        ttl_ms => {
            let date = ttl_ms.checked_add_unsigned(date_ms(keyspace));
            Some(date.ok_or(Failure::Reply(ReplyError::InvalidExpireTime))?)
        }
    };
    if options.replaces {
        keyspace.delete(key)?;
    }
    load(keyspace, key, args[3], options.appends)?;
    if let Some(date) = date {
        let count_ms = keyspace.time().count_at(date).max(1);
        keyspace.set_deadline(key, count_ms.cast_unsigned())?;
    }
    // The key or all of its fields may have expired.
    if keyspace.kind(key)?.is_some() {
        keyspace.notify(b'g', "restore", key);
    } else if existed {
        keyspace.notify(b'g', "del", key);
    }
    out.ok();
    Ok(())
}

/// The approximate size of an element besides its key and value.
const ELEMENT_OVERHEAD_BYTES: usize = 16;

fn load(keyspace: &mut Keyspace<'_>, key: &[u8], payload: &[u8], appends: bool) -> Done {
    let (mut budget, mut owner) = (Budget::default(), Owner::default());
    // A collection without elements is invalid.
    let mut outcome = Err(BAD_FORMAT);
    let is_string = payload.starts_with(&[STRING_TYPE]) && keyspace.rules().has_large_strings();
    let has_long_elements = keyspace.rules().has_long_elements();
    let bytes_max = if is_string || has_long_elements { STRING_BYTES_MAX } else { NODE_BYTES_MAX };
    // The allowance alone limits a large string, and what a long element has beyond a record.
    let counted_max = match (is_string, has_long_elements) {
        (true, _) => 0,
        (false, true) => VALUE_BYTES_MAX,
        (false, false) => usize::MAX,
    };
    let mut collected = (!appends && keyspace.rules().builds_in_bulk()).then(Collected::default);
    let read = rdb::read_payload(payload, bytes_max, &mut |event| {
        outcome = match event {
            Event::Element(element @ (Element::Member(_) | Element::Scored(..)))
                if let Some(collected) = &mut collected =>
            {
                let fits = budget.spend(1, element.bytes().min(counted_max));
                let bytes = element.bytes() + ELEMENT_OVERHEAD_BYTES;
                fits.and_then(|()| keyspace.charge(bytes)).map(|()| collected.push(element))
            }
            Event::Element(element) => {
                let fits = budget.spend(cost(element), element.bytes().min(counted_max));
                let added = fits.and_then(|()| add(keyspace, key, element, &mut owner));
                added.and_then(|is_new| (is_new || appends).then_some(()).ok_or(BAD_FORMAT))
            }
            Event::Skipped(reason) | Event::End(Err(reason)) => {
                Err(Failure::new(format!("ERR cannot restore {reason}")))
            }
            _ => return true,
        };
        outcome.is_ok()
    });
    match read {
        Ok(()) | Err(rdb::Error::Stopped) => {
            outcome.and_then(|()| collected.map_or(Ok(()), |it| it.store(keyspace, key)))
        }
        Err(rdb::Error::Checksum | rdb::Error::Version(_)) => {
            Err(Failure::fixed("ERR DUMP payload version or checksum are wrong"))
        }
        Err(_) => Err(BAD_FORMAT),
    }
}

/// The members of a payload's set or sorted set, which is built at once.
#[derive(Default)]
struct Collected {
    members: Members,
    has_scores: bool,
}

impl Collected {
    fn push(&mut self, element: Element<'_>) {
        match element {
            Element::Member(member) => self.members.push(Name::of(member), 1.0),
            Element::Scored(member, score) => {
                self.has_scores = true;
                self.members.push(Name::of(member), score);
            }
            _ => {}
        }
    }

    fn store(self, keyspace: &mut Keyspace<'_>, key: &[u8]) -> Done {
        let Self { mut members, has_scores } = self;
        let len = members.len();
        members.unite(|score, _| score);
        members.sort_by_arrival();
        if members.len() < len {
            Err(BAD_FORMAT)
        } else if has_scores {
            let set = SortedSet::open_or_create(keyspace, key)?;
            members.fill_sorted_set(keyspace, set)
        } else if len > 0 {
            let set = Dictionary(keyspace.open_or_create(key, Kind::Set)?);
            members.fill_set(keyspace, set)
        } else {
            Ok(())
        }
    }
}

/// An element's cost, counted in elements. A stream entry may have many empty fields.
fn cost(element: Element<'_>) -> u64 {
    match element {
        Element::Entry(_, fields) => fields.len() as u64 / 2,
        _ => 1,
    }
}

/// Adds an element, creating the value if necessary. Returns false if it replaces another.
fn add(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    element: Element<'_>,
    owner: &mut Owner,
) -> Result<bool, Failure> {
    // The payload may be compressed. The commit counts the growth of a string.
    if !matches!(element, Element::String(_)) {
        keyspace.charge(element.bytes() + ELEMENT_OVERHEAD_BYTES)?;
    }
    match element {
        Element::String(bytes) => {
            let at = length(keyspace, key)?.unwrap_or(0);
            if at + bytes.len() > VALUE_BYTES_MAX {
                return write_large(keyspace, key, at + bytes.len(), [(at, bytes)]).map(|()| true);
            }
            let mut value = keyspace.string(key)?.unwrap_or_default();
            value.extend_from_slice(bytes);
            keyspace.set_string(key, value)?;
        }
        Element::Item(item) => {
            let list = keyspace.open_or_create(key, Kind::List)?.map(0);
            keyspace.insert_at(list, keyspace.len(list), &[], item)?;
        }
        Element::Member(member) => {
            let set = Dictionary(keyspace.open_or_create(key, Kind::Set)?);
            return sets::add(keyspace, set, member);
        }
        Element::Scored(member, score) => {
            let set = SortedSet::open_or_create(keyspace, key)?;
            let old = set.score(keyspace, member)?;
            set.replace(keyspace, member, old, score)?;
            return Ok(old.is_none());
        }
        Element::Field(_, _, Some(deadline)) if deadline <= date_ms(keyspace) => {}
        Element::Field(name, value, deadline) => {
            let hash = Hash::open_or_create(keyspace, key)?;
            let is_new = hash.update(keyspace, name, value)?;
            hash.set_deadline(keyspace, name, deadline)?;
            return Ok(is_new);
        }
        _ => payload::add(keyspace, key, element, owner)?,
    }
    Ok(true)
}
