//! The commands that set and read the deadlines of hash fields, as Redis 8 has them.

use super::arguments::at_least;
use super::hash::{Hash, date_ms};
use super::op::{Predecessor, Syntax};
use super::{Args, Done, Failure, Keyspace, Op, Output, integer, is};

pub(super) const OPS: &[Op] = &[
    Op::write(130, "hexpire", -6, |k, a, o| expire(k, a, o, EX)),
    Op::write(131, "hpexpire", -6, |k, a, o| expire(k, a, o, PX)),
    Op::write(132, "hexpireat", -6, |k, a, o| expire(k, a, o, EXAT)),
    Op::write(133, "hpexpireat", -6, |k, a, o| expire(k, a, o, PXAT)),
    Op::read(134, "httl", -5, time_left),
    Op::read(135, "hpttl", -5, time_left),
    Op::read(136, "hexpiretime", -5, |k, a, o| show(k, a, o, EXAT)),
    Op::read(137, "hpexpiretime", -5, |k, a, o| show(k, a, o, PXAT)),
    Op::free(138, "hpersist", -5, hpersist),
    Op::free(139, "hgetdel", -5, hgetdel),
    Op::write(140, "hgetex", -5, hgetex),
    Op::write(142, "hsetex", -6, |k, a, o| hsetex(k, a, o, Syntax::Level13)).succeeds(
        &Predecessor {
            op: Op::write(141, "hsetex", -6, |k, a, o| hsetex(k, a, o, Syntax::Level12)),
            options: &["NX", "XX"],
            parses: |args| SetRequest::parse(args, 0, Syntax::Level12).is_ok(),
        },
    ),
];

/// The latest date that Redis accepts for a field, in milliseconds.
const DATE_MS_MAX: u64 = (1 << 46) - 1;

const BAD_COUNT: &str = "ERR invalid number of fields";

// The replies for one field.
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;
const REFUSED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// The unit and the origin of a time.
#[derive(Clone, Copy)]
struct Scale {
    unit_ms: u64,
    is_date: bool,
}

const EX: Scale = Scale::new(1_000, false);
const PX: Scale = Scale::new(1, false);
const EXAT: Scale = Scale::new(1_000, true);
const PXAT: Scale = Scale::new(1, true);

impl Scale {
    const fn new(unit_ms: u64, is_date: bool) -> Self {
        Self { unit_ms, is_date }
    }

    fn of_option(word: &[u8]) -> Option<Self> {
        let options = [("EX", EX), ("PX", PX), ("EXAT", EXAT), ("PXAT", PXAT)];
        let mut options = options.into_iter();
        options.find_map(|(name, scale)| is(word, name).then_some(scale))
    }

    /// Parses a time of the command `name` into a date, which may have passed.
    fn parse(self, text: &[u8], now_ms: u64, name: &[u8]) -> Result<u64, Failure> {
        let amount = u64::try_from(integer(text)?)
            .map_err(|_| Failure::fixed("ERR invalid expire time, must be >= 0"))?;
        let amount_ms = amount.saturating_mul(self.unit_ms);
        let deadline = amount_ms.saturating_add(self.origin_ms(now_ms));
        if deadline > DATE_MS_MAX {
            let name = name.escape_ascii();
            return Err(Failure::new(format!("ERR invalid expire time in '{name}' command")));
        }
        Ok(deadline)
    }

    const fn format(self, deadline: u64, now_ms: u64) -> i64 {
        let amount_ms = deadline.saturating_sub(self.origin_ms(now_ms));
        amount_ms.div_ceil(self.unit_ms).cast_signed()
    }

    const fn origin_ms(self, now_ms: u64) -> u64 {
        if self.is_date { 0 } else { now_ms }
    }
}

/// A change to the deadline of a field.
#[derive(Clone, Copy)]
enum Change {
    Keep,
    Persist,
    Set(u64),
}

/// The events of a command, each emitted once however many fields caused it.
#[derive(Default)]
struct Events {
    deleted: bool,
    scheduled: bool,
    persisted: bool,
}

impl Events {
    /// Changes the deadline of an existing field, and returns the reply for it.
    fn apply(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        hash: Hash<'_>,
        field: &[u8],
        change: Change,
    ) -> Result<i64, Failure> {
        match change {
            Change::Keep => Ok(REFUSED),
            Change::Persist if hash.deadline(keyspace, field)?.is_none() => Ok(NO_DEADLINE),
            Change::Persist => {
                self.persisted = true;
                hash.set_deadline(keyspace, field, None).map(|()| CHANGED)
            }
            Change::Set(deadline) if deadline <= date_ms(keyspace) => {
                self.deleted = true;
                hash.remove(keyspace, field).map(|_| DELETED)
            }
            Change::Set(deadline) => {
                self.scheduled = true;
                hash.set_deadline(keyspace, field, Some(deadline))?;
                Ok(CHANGED)
            }
        }
    }

    fn emit(self, keyspace: &mut Keyspace<'_>, key: &[u8]) {
        let names =
            [(self.deleted, "hdel"), (self.scheduled, "hexpire"), (self.persisted, "hpersist")];
        for (_, name) in names.into_iter().filter(|(happened, _)| *happened) {
            keyspace.notify(b'h', name, key);
        }
    }
}

/// Parses `FIELDS count field..` as the only arguments after the key.
fn only_fields<'a>(args: &'a Args<'a>) -> Result<&'a Args<'a>, Failure> {
    if !is(args[2], "FIELDS") {
        return Err(Failure::fixed(
            "ERR Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    let count = at_least(1, args[3], "ERR Number of fields must be a positive integer")?;
    let fields = Some(&args[4..]).filter(|fields| fields.len() as u64 == count);
    fields.ok_or(Failure::fixed("ERR The `numfields` parameter must match the number of arguments"))
}

/// Parses `FIELDS count ..` with `width` arguments per field, before or after other options.
/// `option` gets any other word and the words after it, and returns true if it knows that option.
fn fields_among_options<'a>(
    mut words: &'a Args<'a>,
    width: usize,
    bad_count: &'static str,
    mut option: impl FnMut(&[u8], &mut &'a Args<'a>) -> Result<bool, Failure>,
) -> Result<&'a Args<'a>, Failure> {
    let mut fields = None;
    while let Some(word) = words.split_off_first() {
        if !is(word, "FIELDS") {
            if option(word, &mut words)? {
                continue;
            }
            let word = String::from_utf8_lossy(&word[..word.len().min(128)]);
            return Err(Failure::new(format!("ERR unknown argument: {word}")));
        }
        if fields.is_some() {
            return Err(Failure::fixed("ERR FIELDS keyword specified multiple times"));
        }
        let [count, _, ..] = words else {
            return Err(Failure::fixed(
                "ERR FIELDS requires at least numfields and one field argument",
            ));
        };
        let count = usize::try_from(at_least(1, count, bad_count)?).unwrap_or(usize::MAX);
        let split = words[1..].split_at_checked(count.saturating_mul(width));
        let (found, rest) = split.ok_or(Failure::fixed("ERR wrong number of arguments"))?;
        (fields, words) = (Some(found), rest);
    }
    fields.ok_or(Failure::fixed("ERR missing FIELDS argument"))
}

/// Parses one of `EX`, `PX`, `EXAT`, `PXAT` and the command's `own` option into `change`.
fn parse_change(
    (word, rest): (&[u8], &mut &Args<'_>),
    (own, meaning): (&str, Change),
    (now_ms, name): (u64, &[u8]),
    change: &mut Option<Change>,
) -> Result<bool, Failure> {
    let scale = Scale::of_option(word);
    if scale.is_none() && !is(word, own) {
        return Ok(false);
    }
    if change.is_some() {
        return Err(Failure::new(format!(
            "ERR Only one of EX, PX, EXAT, PXAT or {own} arguments can be specified"
        )));
    }
    *change = Some(match scale {
        None => meaning,
        Some(scale) => {
            let text = rest.split_off_first();
            let text = text.ok_or(Failure::fixed("ERR missing expire time"))?;
            Change::Set(scale.parse(text, now_ms, name)?)
        }
    });
    Ok(true)
}

/// Writes one integer for each field: `reply`'s if the field exists.
fn for_each_field(
    keyspace: &mut Keyspace<'_>,
    hash: Option<Hash<'_>>,
    fields: &Args<'_>,
    out: &mut Output,
    mut reply: impl FnMut(&mut Keyspace<'_>, Hash<'_>, &[u8]) -> Result<i64, Failure>,
) -> Done {
    out.array();
    for field in fields {
        out.integer(match hash {
            Some(hash) if hash.contains(keyspace, field)? => reply(keyspace, hash, field)?,
            _ => NO_FIELD,
        });
    }
    out.end();
    Ok(())
}

fn expire(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, scale: Scale) -> Done {
    let hash = Hash::open(keyspace, args[1])?;
    let deadline = scale.parse(args[2], date_ms(keyspace), args[0])?;
    let mut condition = None;
    let bad_count = "ERR Parameter `numFields` should be greater than 0";
    let fields = fields_among_options(&args[3..], 1, bad_count, |word, _| {
        let Some(name) = ["NX", "XX", "GT", "LT"].into_iter().find(|it| is(word, it)) else {
            return Ok(false);
        };
        match condition.replace(name) {
            Some(_) => Err(Failure::fixed("ERR Multiple condition flags specified")),
            None => Ok(true),
        }
    })?;
    let mut events = Events::default();
    for_each_field(keyspace, hash, fields, out, |keyspace, hash, field| {
        let old = hash.deadline(keyspace, field)?;
        let is_allowed = match condition {
            Some("NX") => old.is_none(),
            Some("XX") => old.is_some(),
            Some("GT") => old.is_some_and(|old| deadline > old),
            Some(_) => old.is_none_or(|old| deadline < old),
            None => true,
        };
        let change = if is_allowed { Change::Set(deadline) } else { Change::Keep };
        events.apply(keyspace, hash, field, change)
    })?;
    events.emit(keyspace, args[1]);
    Ok(())
}

fn show(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, scale: Scale) -> Done {
    let (hash, fields) = (Hash::open(keyspace, args[1])?, only_fields(args)?);
    for_each_field(keyspace, hash, fields, out, |keyspace, hash, field| {
        let deadline = hash.deadline(keyspace, field)?;
        Ok(deadline.map_or(NO_DEADLINE, |it| scale.format(it, date_ms(keyspace))))
    })
}

/// Replies with the cluster time and each field's remaining milliseconds at that time. A view's
/// time does not advance between log entries, so the frontend subtracts what has passed since.
fn time_left(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.array();
    out.count(keyspace.time().now_ms());
    show(keyspace, args, out, PX)?;
    out.end();
    Ok(())
}

fn hpersist(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (hash, fields) = (Hash::open(keyspace, args[1])?, only_fields(args)?);
    let mut events = Events::default();
    for_each_field(keyspace, hash, fields, out, |keyspace, hash, field| {
        events.apply(keyspace, hash, field, Change::Persist)
    })?;
    events.emit(keyspace, args[1]);
    Ok(())
}

fn hgetdel(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    Hash::open(keyspace, args[1])?;
    get_and_change(keyspace, args[1], only_fields(args)?, Change::Set(0), out)
}

fn hgetex(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    Hash::open(keyspace, args[1])?;
    let (context, mut change) = ((date_ms(keyspace), args[0]), None);
    let fields = fields_among_options(&args[2..], 1, BAD_COUNT, |word, rest| {
        parse_change((word, rest), ("PERSIST", Change::Persist), context, &mut change)
    })?;
    get_and_change(keyspace, args[1], fields, change.unwrap_or(Change::Keep), out)
}

fn get_and_change(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    fields: &Args<'_>,
    change: Change,
    out: &mut Output,
) -> Done {
    let (hash, mut events) = (Hash::open(keyspace, key)?, Events::default());
    out.array();
    for field in fields {
        let value = hash.map_or(Ok(None), |hash| hash.get(keyspace, field))?;
        out.optional_bulk(value.as_deref());
        out.check()?;
        if let (Some(hash), Some(_)) = (hash, value) {
            events.apply(keyspace, hash, field, change)?;
        }
    }
    out.end();
    events.emit(keyspace, key);
    Ok(())
}

/// The arguments of `HSETEX`.
struct SetRequest<'a> {
    pairs: &'a [[&'a [u8]; 2]],
    change: Option<Change>,
    key_must_exist: Option<bool>,
    fields_must_exist: Option<bool>,
}

impl<'a> SetRequest<'a> {
    fn parse(args: &'a Args<'a>, now_ms: u64, syntax: Syntax) -> Result<Self, Failure> {
        let (mut change, mut key_must_exist, mut fields_must_exist) = (None, None, None);
        let pairs = fields_among_options(&args[2..], 2, BAD_COUNT, |word, rest| {
            if syntax == Syntax::Level13 && (is(word, "XX") || is(word, "NX")) {
                let must_exist = is(word, "XX");
                let is_consistent = *key_must_exist.get_or_insert(must_exist) == must_exist;
                return is_consistent.then_some(true).ok_or(Failure::SYNTAX);
            }
            if !is(word, "FXX") && !is(word, "FNX") {
                let own = ("KEEPTTL", Change::Keep);
                return parse_change((word, rest), own, (now_ms, args[0]), &mut change);
            }
            let refusal = "ERR Only one of FXX or FNX arguments can be specified";
            match fields_must_exist.replace(is(word, "FXX")) {
                Some(_) => Err(Failure::fixed(refusal)),
                None => Ok(true),
            }
        })?;
        Ok(Self { pairs: pairs.as_chunks().0, change, key_must_exist, fields_must_exist })
    }

    /// Whether its conditions hold.
    fn is_allowed(&self, keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<bool, Failure> {
        if self.key_must_exist.or(self.fields_must_exist).is_none() {
            return Ok(true);
        }
        let hash = Hash::open(keyspace, key)?;
        if self.key_must_exist.is_some_and(|it| it != hash.is_some()) {
            return Ok(false);
        }
        let Some(must_exist) = self.fields_must_exist else { return Ok(true) };
        for [field, _] in self.pairs {
            if hash.map_or(Ok(false), |hash| hash.contains(keyspace, field))? != must_exist {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn hsetex(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, syntax: Syntax) -> Done {
    let request = SetRequest::parse(args, date_ms(keyspace), syntax)?;
    if !request.is_allowed(keyspace, args[1])? {
        out.count(0);
        return Ok(());
    }
    let (hash, mut events) = (Hash::open_or_create(keyspace, args[1])?, Events::default());
    for [field, value] in request.pairs {
        hash.update(keyspace, field, value)?;
        match request.change {
            Some(change) => events.apply(keyspace, hash, field, change).map(drop)?,
            None => hash.set_deadline(keyspace, field, None)?,
        }
    }
    keyspace.notify(b'h', "hset", args[1]);
    events.emit(keyspace, args[1]);
    out.count(1);
    Ok(())
}
