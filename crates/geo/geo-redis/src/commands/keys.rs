//! Commands on keys of any type, and on the whole keyspace.

use accounts::rules::Databases;
use kv_commands::write_list;
use stdx::glob::glob_match;

use super::strings::owned_text;
use super::{Call, Outcome, SYNTAX, Stop, integer, invalid_expiry, is, quoted};
use crate::is_reserved;
use crate::keyspace::Keyspace;
use crate::lifetime::FOREVER;
use crate::queue::Arguments;
use crate::scan::Position;
use crate::view::Content;

/// Names that one `SCAN` examines at most, whatever its `COUNT`.
const SCAN_COUNT_MAX: usize = 100_000;

/// Names that `FLUSHALL` examines in one batch.
const FLUSH_COUNT: usize = 10_000;

/// The bytes that renaming a hash or set writes, all in one log record.
const RENAME_BYTES_MAX: usize = 32 << 20;

/// The approximate size of a register without its name and value.
const REGISTER_BYTES: usize = 64;

/// What a time is counted from.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Base {
    Now,
    Epoch,
}

/// The arguments of `SCAN`, `SSCAN` and `HSCAN`.
pub(super) struct Scan<'a> {
    pub(super) position: Position,
    pub(super) count: usize,
    pattern: Option<&'a [u8]>,
    kind: Option<&'a [u8]>,
}

pub(super) fn del(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    for key in arguments.rest(call.carry.next) {
        let existed = call.keys.view().exists(key);
        call.keys.delete(key)?;
        call.carry.count += usize::from(existed);
        call.carry.next += 1;
    }
    call.out.count(call.carry.count);
    Ok(())
}

pub(super) fn exists(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let view = call.keys.view();
    call.out.count(arguments.rest(0).filter(|key| view.exists(key)).count());
    Ok(())
}

pub(super) fn type_of(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    call.out.simple(type_name(call.keys.view().content(&arguments[0])));
    Ok(())
}

/// `EXPIRE`, `PEXPIRE`, `EXPIREAT` and `PEXPIREAT`.
pub(super) fn expire(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    unit_ms: i64,
    base: Base,
) -> Outcome {
    let options = ["NX", "XX", "GT", "LT"];
    let is_unknown = |word: &&[u8]| !options.iter().any(|option| is(word, option));
    if let Some(word) = arguments.rest(2).find(is_unknown) {
        return Err(format!("ERR Unsupported option {}", quoted(word)).into());
    }
    let [nx, xx, gt, lt] = options.map(|option| arguments.rest(2).any(|word| is(word, option)));
    if nx && (xx || gt || lt) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if gt && lt {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    let (key, now_ms) = (&arguments[0], call.keys.now_ms());
    let base_ms = if base == Base::Epoch { 0 } else { call.keys.write_ms() };
    let deadline = integer(&arguments[1])?.checked_mul(unit_ms);
    let deadline = deadline.and_then(|it| it.checked_add(base_ms));
    let deadline = deadline.ok_or_else(|| invalid_expiry(call))?;
    // Finding the deadline of a collection means passing its removed elements.
    let applies = call.keys.exists(key)
        && (arguments.len() == 2
            || match call.keys.view().deadline(key) {
                None => !xx && !gt,
                Some(old) => !(nx || gt && deadline <= old || lt && deadline >= old),
            });
    if applies && (deadline <= base_ms || deadline == now_ms) {
        call.keys.delete(key)?;
    } else if applies {
        // A time that has passed only by this region's clock must not delete the key everywhere.
        call.keys.expire(key, deadline);
    }
    call.out.integer(applies.into());
    Ok(())
}

pub(super) fn persist(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, view) = (&arguments[0], call.keys.view());
    let applies = view.exists(key) && view.deadline(key).is_some();
    if applies {
        call.keys.expire(key, FOREVER);
    }
    call.out.integer(applies.into());
    Ok(())
}

/// `RENAME` and `RENAMENX`.
pub(super) fn rename(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    is_conditional: bool,
) -> Outcome {
    let (source, target, view) = (&arguments[0], &arguments[1], call.keys.view());
    let applies = source != target && !(is_conditional && view.exists(target));
    match view.content(source) {
        Content::Missing => return Err("ERR no such key".into()),
        _ if !applies => {}
        Content::Hash | Content::Set => move_collection(call.keys, source, target)?,
        Content::Text(_) | Content::Number(_) => {
            let deadline = view.deadline(source);
            let value = owned_text(call, source)?.unwrap_or_default();
            call.keys.set(target, &value, deadline)?;
            call.keys.delete(source)?;
        }
    }
    if is_conditional {
        call.out.integer(applies.into());
    } else {
        call.out.ok();
    }
    Ok(())
}

/// Moves the fields and members of a key. Only deleting the target may take several batches.
fn move_collection(keys: &mut Keyspace<'_>, source: &[u8], target: &[u8]) -> Outcome {
    let view = keys.view();
    let fields = view.fields(source, None).map(|(name, (text, _))| (name, Some(text.into_owned())));
    let members = view.members(source, None).map(|(name, _)| (name, None));
    let (mut elements, mut bytes) = (Vec::new(), 0);
    for (name, text) in fields.chain(members) {
        bytes += source.len() + target.len() + 2 * (name.len() + REGISTER_BYTES);
        bytes += text.as_ref().map_or(0, Vec::len);
        if bytes > RENAME_BYTES_MAX {
            return Err(format!("ERR RENAME would write more than {RENAME_BYTES_MAX} bytes").into());
        }
        elements.push((name.to_vec(), text));
    }
    let deadline = view.exact_deadline(source);
    keys.delete(target)?;
    let generation = keys.start(target, FOREVER);
    for (name, text) in elements {
        if let Some(text) = text {
            keys.set_field(target, &name, Some((generation, &text)));
            keys.set_field(source, &name, None);
        } else {
            keys.set_member(target, &name, Some(generation));
            keys.set_member(source, &name, None);
        }
    }
    if let Some(deadline) = deadline {
        keys.expire(target, deadline);
    }
    Ok(())
}

/// `TTL`, `PTTL`, `EXPIRETIME` and `PEXPIRETIME`.
pub(super) fn ttl(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    unit_ms: i64,
    base: Base,
) -> Outcome {
    let (key, view) = (&arguments[0], call.keys.view());
    let base_ms = if base == Base::Now { view.now_ms } else { 0 };
    call.out.integer(match view.deadline(key) {
        _ if !view.exists(key) => -2,
        None => -1,
        Some(deadline) => (deadline - base_ms).saturating_add(unit_ms / 2) / unit_ms,
    });
    Ok(())
}

pub(super) fn scan(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let mut scan = Scan::parse(call, arguments, 0)?;
    let position = core::mem::take(&mut scan.position);
    let (names, next) = list(call, position, &scan);
    scan_reply(call, &names, next);
    Ok(())
}

pub(super) fn keys(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let scan = Scan {
        position: Position::default(),
        count: usize::MAX,
        pattern: arguments.get(0),
        kind: None,
    };
    let (names, _) = list(call, Position::default(), &scan);
    write_list(names, &mut call.out);
    Ok(())
}

pub(super) fn dbsize(call: &mut Call<'_, '_>, _: Arguments<'_>) -> Outcome {
    let (keys, _) = call.keys.count_more(&mut call.carry.keys).ok_or(Stop::Again)?;
    call.out.count(keys);
    Ok(())
}

pub(super) fn time(call: &mut Call<'_, '_>, _: Arguments<'_>) -> Outcome {
    let now_ms = call.keys.now_ms();
    let parts = [now_ms / 1_000, now_ms % 1_000 * 1_000];
    write_list(parts.map(|it| it.to_string().into_bytes()), &mut call.out);
    Ok(())
}

/// `FLUSHALL` and `FLUSHDB`: deletes the keys that this region has, batch by batch.
pub(super) fn flush(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.len() > 1 || arguments.rest(0).any(|it| !is(it, "SYNC") && !is(it, "ASYNC")) {
        return Err(SYNTAX.into());
    }
    let mut names = Vec::new();
    let position = call.carry.position.clone();
    let next = call.keys.view().scan(position, FLUSH_COUNT, |key, _| names.push(key.to_vec()));
    for key in names.iter().filter(|key| !is_reserved(key)) {
        if call.keys.is_full() {
            return Err(Stop::Again);
        }
        call.keys.delete(key)?;
    }
    if let Some(next) = next {
        call.carry.position = next;
        return Err(Stop::Again);
    }
    call.out.ok();
    Ok(())
}

impl<'a> Scan<'a> {
    /// Parses the cursor at index `at`, and the options after it. Only `SCAN` takes `TYPE`.
    pub(super) fn parse(
        call: &Call<'_, '_>,
        arguments: Arguments<'a>,
        at: usize,
    ) -> Result<Self, Stop> {
        let cursor = str::from_utf8(&arguments[at]).ok();
        let cursor = cursor.and_then(|it| it.parse().ok());
        let position = call.keys.cursors.position(cursor.ok_or("ERR invalid cursor")?);
        let mut scan = Self {
            position: position.ok_or(
                "ERR invalid cursor: it is from another region, from before a restart, or too old",
            )?,
            count: 10,
            pattern: None,
            kind: None,
        };
        let mut words = arguments.rest(at + 1);
        while let Some(option) = words.next() {
            let word = words.next().ok_or(SYNTAX)?;
            if is(option, "MATCH") {
                scan.pattern = Some(word);
            } else if is(option, "COUNT") {
                let count = usize::try_from(integer(word)?).ok().filter(|it| *it > 0);
                scan.count = count.ok_or(SYNTAX)?.min(SCAN_COUNT_MAX);
            } else if is(option, "TYPE") && at == 0 {
                scan.kind = Some(word);
            } else {
                return Err(SYNTAX.into());
            }
        }
        Ok(scan)
    }

    pub(super) fn matches(&self, name: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| pattern == b"*" || glob_match(pattern, name))
    }
}

pub(super) fn scan_reply(call: &mut Call<'_, '_>, names: &[Vec<u8>], next: Option<Position>) {
    let now_ms = call.keys.now_ms();
    let cursor = next.map_or(0, |next| call.keys.cursors.issue(next, now_ms));
    call.out.array(2);
    call.out.bulk(cursor.to_string().as_bytes());
    write_list(names, &mut call.out);
}

/// The matching keys that the user may see.
fn list(
    call: &mut Call<'_, '_>,
    position: Position,
    scan: &Scan<'_>,
) -> (Vec<Vec<u8>>, Option<Position>) {
    let (restricted, command) = (call.restricted, call.command);
    let mut names = Vec::new();
    let next = call.keys.view().scan(position, scan.count, |key, content| {
        if scan.matches(key)
            && scan.kind.is_none_or(|kind| is(kind, type_name(content)))
            && restricted
                .is_none_or(|account| account.user.may_list(command.0, Databases::NONE, key))
        {
            names.push(key.to_vec());
        }
    });
    (names, next)
}

const fn type_name(content: Content<'_>) -> &'static str {
    match content {
        Content::Missing => "none",
        Content::Text(_) | Content::Number(_) => "string",
        Content::Hash => "hash",
        Content::Set => "set",
    }
}
