//! Renders and parses the entries of the text log: `SET name1 Jaggu 1`.

use core::iter::once;

use bytes::{Bytes, BytesMut};
use kv_core::batch::{PAYLOAD_HEADER_BYTES, PayloadHeader, Rules, take_payload_header};
use kv_core::database::split;
use kv_core::opcode::{Description, Keys, Shown};
use kv_core::overlay::{OptimisticCommand, Stored};
use kv_core::shards::PartStep;
use kv_core::{
    Batch, Claimant, Command, Condition, DatabaseCommand, Deadline, ExpireCondition, Expiry, Fence,
    Kind, LockCommand, Match, Operand, Relation, RequestName, Returning, Stamp, StringCommand,
    Transaction,
};
use wal::{EntryText, PayloadText, unescape};

use crate::log_entry::{KIND_DATA, KIND_MEMBERSHIP, KIND_NOOP};
use crate::log_text::{describe_migration, describe_part, describe_restore, members};

/// The text of the no-op entry with which a leader begins its term.
pub(crate) const NOOP: &str = "NO-OP";
const MEMBERS: &str = "MEMBERS";

/// Separates the operations of an entry. In keys and values `;` is escaped.
const SEPARATOR: &str = " ; ";

/// Renders entries as Redis commands, one entry per line.
///
/// An entry of plain `SET`s is reconstructed from its text and a suffix: the cluster time and,
/// unless it is the first, the version of the entry's rules. Any other entry follows its text
/// verbatim, in hexadecimal.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogLines;

impl PayloadText for LogLines {
    fn render(&self, kind: u8, payload: &[u8]) -> Option<EntryText> {
        let (text, note) = match kind {
            KIND_NOOP => (NOOP.to_owned(), String::new()),
            KIND_MEMBERSHIP => (format!("{MEMBERS} {}", members(payload)?), hex(payload)),
            KIND_DATA => data(payload)?,
            _ => return None,
        };
        Some(EntryText { text, note })
    }

    fn parse(&self, text: &str, note: &str) -> Option<(u8, Bytes)> {
        if text == NOOP {
            return Some((KIND_NOOP, Bytes::new()));
        }
        let kind = match text.split(' ').next() {
            Some(MEMBERS) => KIND_MEMBERSHIP,
            _ => KIND_DATA,
        };
        let payload = match note.strip_prefix('x') {
            Some(digits) => hex::decode(digits).ok()?.into(),
            None => sets(text, parse_header(note)?)?,
        };
        Some((kind, payload))
    }
}

/// Renders each operation of a payload; `None` if it cannot be decoded.
pub(crate) fn operations(payload: &[u8]) -> Option<Vec<String>> {
    let mut rest = payload;
    take_payload_header(&mut rest).ok()?;
    let mut operations = Vec::new();
    while !rest.is_empty() {
        operations.push(operation(&Command::decode(&mut rest).ok()?));
    }
    Some(operations)
}

fn data(payload: &[u8]) -> Option<(String, String)> {
    let mut rest = payload;
    let header = take_payload_header(&mut rest).ok()?;
    let has_calendar = header.stamp.calendar_ahead_ms.is_some();
    let has_plain_header = payload.len() - rest.len() == PAYLOAD_HEADER_BYTES;
    let (mut shown, mut plain) = (Vec::new(), !rest.is_empty() && has_plain_header);
    while !rest.is_empty() {
        let command = Command::decode(&mut rest).ok()?;
        plain &= matches!(&command, Command::Put(put) if put.is_plain() && split(put.key).0 == 0);
        shown.push(operation(&command));
    }
    if shown.is_empty() {
        // An entry without commands only advances the time.
        let only = if has_calendar { "CALENDAR" } else { "TICK" };
        shown.push(only.to_owned());
    }
    let text = shown.join(SEPARATOR);
    // The text is parsed only if it is ASCII.
    let note = if plain && text.is_ascii() { show_header(header) } else { hex(payload) };
    Some((text, note))
}

/// A payload's header: `1766000000123r2`. A note has letters and digits only.
fn show_header(header: PayloadHeader) -> String {
    match header.rules {
        Rules::First => header.stamp.now_ms.to_string(),
        rules => format!("{}r{}", header.stamp.now_ms, rules as u8),
    }
}

fn parse_header(note: &str) -> Option<PayloadHeader> {
    let (now_ms, rules) = match note.split_once('r') {
        Some((now_ms, number)) => (now_ms, Rules::from_u8(number.parse().ok()?)?),
        None => (note, Rules::First),
    };
    let stamp = Stamp { now_ms: now_ms.parse().ok()?, calendar_ahead_ms: None };
    Some(PayloadHeader { rules, stamp })
}

/// Rebuilds the payload of an entry that has only `SET`s.
fn sets(text: &str, header: PayloadHeader) -> Option<Bytes> {
    let mut batch = Batch::new();
    for operation in text.split(SEPARATOR) {
        let (key, value) = operation.strip_prefix("SET ")?.split_once(' ')?;
        batch.put(&unescape(key)?, &unescape(value)?);
    }
    let mut payload = BytesMut::new();
    header.encode(&mut payload);
    payload.extend_from_slice(batch.bytes());
    Some(payload.freeze())
}

/// A transaction: `IF VERSION a = 2 THEN SET a 1 , DEL b ELSE GET a`.
fn transaction(transaction: &Transaction<'_>) -> String {
    let list = |commands: &[Command<'_>]| {
        let shown: Vec<String> = commands.iter().map(operation).collect();
        shown.join(" , ")
    };
    let then = list(&transaction.then);
    if transaction.compares.is_empty() {
        return format!("MULTI {then}");
    }
    let compares = transaction.compares.iter().map(|compare| {
        let relation = match compare.relation {
            Relation::Equal => "=",
            Relation::NotEqual => "!=",
            Relation::Less => "<",
            Relation::Greater => ">",
        };
        let (of, with) = match compare.with {
            Operand::Version(version) => ("VERSION", version.to_string()),
            Operand::Value(value) => ("VALUE", word(value)),
            Operand::Missing(floor) => ("MISSING-SINCE", floor.to_string()),
        };
        format!("{of} {} {relation} {with}", key(compare.key))
    });
    let compares: Vec<String> = compares.collect();
    let text = format!("IF {} THEN {then}", compares.join(" , "));
    match &transaction.otherwise[..] {
        [] => text,
        otherwise => format!("{text} ELSE {}", list(otherwise)),
    }
}

/// A lock command, with a name before each number.
fn lock(command: &LockCommand<'_>) -> String {
    match *command {
        LockCommand::Acquire { name, owner, ttl_ms, wait_ms } => {
            format!("LOCK {} OWNER {} PX {ttl_ms} WAIT {wait_ms}", word(name), word(owner))
        }
        LockCommand::Renew { fence: Fence { name, token }, ttl_ms } => {
            format!("EXTEND {} TOKEN {token} PX {ttl_ms}", word(name))
        }
        LockCommand::Release { name, who } => match who {
            Claimant::Token(token) => format!("UNLOCK {} TOKEN {token}", word(name)),
            Claimant::Owner(owner) => format!("UNLOCK {} OWNER {}", word(name), word(owner)),
        },
    }
}

/// Escapes bytes, except for the printable characters of any script.
fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            let is_printable = character.escape_debug().len() == 1 && !character.is_whitespace();
            match is_printable {
                true => text.push(character),
                false => text += &wal::escape(character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        text += &wal::escape(chunk.invalid());
    }
    text
}

/// Escapes bytes as one word.
fn word(bytes: &[u8]) -> String {
    escape(bytes).replace(' ', "\\x20").replace(';', "\\x3b")
}

/// A key without the prefix of its database.
fn key(qualified: &[u8]) -> String {
    word(split(qualified).1)
}

/// An operation as its client sent it, in Redis syntax.
fn operation(command: &Command<'_>) -> String {
    match command {
        Command::Transaction(several) => transaction(several),
        Command::Once(once) => {
            let RequestName { bytes, sequence, .. } = once.name;
            let is_text = bytes.iter().all(u8::is_ascii_graphic);
            let id = if is_text { word(bytes) } else { hex::encode(bytes) };
            format!("{} (request {id}/{sequence})", operation(&once.command))
        }
        Command::Fenced(fenced) => {
            let (Fence { name, token }, inner) = (fenced.fence, operation(&fenced.command));
            format!("{inner} (lock {}, token {token})", word(name))
        }
        Command::Lock(command) => lock(command),
        Command::Shift(shift) => describe_migration(shift).to_uppercase(),
        Command::Part(part) => match (&part.step, describe_part(part).to_uppercase()) {
            (PartStep::Hold { part, .. } | PartStep::Prepare { part, .. }, step) => {
                format!("{step}: {}", transaction(part))
            }
            (_, step) => step,
        },
        Command::Restore(restore) => describe_restore(restore).to_uppercase(),
        // Names only: the records hold password hashes.
        Command::System(change) => match change.writes.first() {
            Some((name, _)) => format!("SYSTEM {}", value(name)),
            None => "SYSTEM".to_owned(),
        },
        // Only a cross-shard read has no description.
        other => other.describe().map_or_else(|| "SCAN".to_owned(), |it| data_command(other, &it)),
    }
}

fn data_command(command: &Command<'_>, description: &Description<'_, '_>) -> String {
    let text = with_options(command).unwrap_or_else(|| described(description));
    match description.keys.first().map_or(0, |key| split(key).0) {
        0 => text,
        database => format!("{text} (database {database})"),
    }
}

/// Renders the commands that have more arguments than their [`Description`] shows.
fn with_options(command: &Command<'_>) -> Option<String> {
    let put = |name: &[u8], value: String, when, until, returning| {
        let get = if returning == Returning::Old { " GET" } else { "" };
        format!(
            "SET {} {value}{}{get}{}",
            key(name),
            condition(when),
            expiry(until, " KEEPTTL", "")
        )
    };
    Some(match command {
        Command::Put(it) | Command::String(StringCommand::PutLarge(it)) => {
            put(it.key, value(it.value), it.condition, it.expiry, it.returning)
        }
        &Command::String(StringCommand::BeginPut { key, length, expiry, condition, returning }) => {
            put(key, format!("({length} bytes follow)"), condition, expiry, returning)
        }
        Command::SetRange { key: name, offset, value: bytes } => {
            format!("SETRANGE {} {offset} {}", key(name), value(bytes))
        }
        Command::String(StringCommand::WriteLarge { key: name, offset, value: bytes }) => {
            format!("SETRANGE {} {offset} {}", key(name), value(bytes))
        }
        Command::String(StringCommand::BeginWrite { key: name, offset, length }) => {
            format!("SETRANGE {} {offset} ({length} bytes follow)", key(name))
        }
        Command::Increment { key: name, by: 1 } => format!("INCR {}", key(name)),
        Command::Increment { key: name, by: -1 } => format!("DECR {}", key(name)),
        Command::Optimistic(
            OptimisticCommand::Store { key: name, page: [], record }
            | OptimisticCommand::Edit { key: name, record: record @ Some(_), .. },
        ) => effect(name, record.as_deref()),
        Command::DeleteIf { key: name, condition: when } => {
            format!("DELEX {}{}", key(name), condition(*when))
        }
        Command::GetExpire { key: name, expiry: until } => {
            format!("GETEX {}{}", key(name), expiry(*until, "", " PERSIST"))
        }
        Command::Expire { key: name, deadline, condition } => {
            let condition = match condition {
                ExpireCondition::Always => "",
                ExpireCondition::IfNone => " NX",
                ExpireCondition::IfSome => " XX",
                ExpireCondition::IfLater => " GT",
                ExpireCondition::IfSooner => " LT",
                ExpireCondition::IfSomeAndSooner => " XX LT",
            };
            match deadline {
                Deadline::At(ms) => format!("PEXPIREAT {} {ms}{condition}", key(name)),
                Deadline::After(ms) if ms % 1_000 == 0 => {
                    format!("EXPIRE {} {}{condition}", key(name), ms / 1_000)
                }
                Deadline::After(ms) => format!("PEXPIRE {} {ms}{condition}", key(name)),
            }
        }
        Command::MultiPut { only_if_none_exists: true, .. } => {
            described(&command.describe()?).replacen("MSET", "MSETNX", 1)
        }
        Command::Rename { source, target, only_if_absent } => {
            let name = if *only_if_absent { "RENAMENX" } else { "RENAME" };
            format!("{name} {} {}", key(source), key(target))
        }
        Command::Database(DatabaseCommand::Swap(one, other)) => format!("SWAPDB {one} {other}"),
        Command::Call(call) => {
            let argument = |it: &&[u8]| if call.keys().contains(it) { key(it) } else { word(it) };
            let arguments = call.args().iter().skip(1).map(argument);
            Vec::from_iter(once(call.op().name.to_uppercase()).chain(arguments)).join(" ")
        }
        _ => return None,
    })
}

/// What a script has done to a key.
fn effect(name: &[u8], record: Option<&Stored<'_>>) -> String {
    let Some(record) = record else { return format!("DEL {}", key(name)) };
    let until = match (record.expires_ms, record.counted_from_ms) {
        (0, _) => Expiry::Clear,
        (_, 0) => Expiry::Keep,
        (end, start) => Expiry::Set(Deadline::After(end.saturating_sub(start).cast_signed())),
    };
    let until = expiry(until, " (with an expiry)", "");
    match record.kind {
        Kind::String => format!("SET {} {}{until}", key(name), value(record.value)),
        kind => format!("STORE {} (a changed {}){until}", key(name), kind.name()),
    }
}

/// A condition, after a space.
fn condition(condition: Condition<'_>) -> String {
    match condition {
        Condition::Always => String::new(),
        Condition::IfAbsent => " NX".to_owned(),
        Condition::IfPresent => " XX".to_owned(),
        Condition::IfVersion(version) => format!(" IFVERSION {version}"),
        Condition::IfValue(it) | Condition::IfMatches(Match::Equal(it)) => {
            format!(" IFEQ {}", word(it))
        }
        Condition::IfMatches(Match::Different(it)) => format!(" IFNE {}", word(it)),
        Condition::IfMatches(Match::Digest(it)) => format!(" IFDEQ {it:016x}"),
        Condition::IfMatches(Match::OtherDigest(it)) => format!(" IFDNE {it:016x}"),
    }
}

/// An expiry, after a space. Commands differ in their words for keeping and clearing it.
fn expiry(expiry: Expiry, keep: &str, clear: &str) -> String {
    match expiry {
        Expiry::Keep => keep.to_owned(),
        Expiry::Clear => clear.to_owned(),
        Expiry::Set(Deadline::At(ms)) => format!(" PXAT {ms}"),
        Expiry::Set(Deadline::After(ms)) if ms % 1_000 == 0 => format!(" EX {}", ms / 1_000),
        Expiry::Set(Deadline::After(ms)) => format!(" PX {ms}"),
    }
}

fn described(description: &Description<'_, '_>) -> String {
    let mut words = vec![description.name.to_owned()];
    match description.keys {
        Keys::List(keys) => words.extend(keys.iter().copied().map(key)),
        Keys::Pairs(pairs) => words.extend(pairs.iter().flat_map(|it| [key(it.0), word(it.1)])),
        keys => words.extend(keys.first().map(key)),
    }
    match description.shown {
        Shown::Nothing => {}
        Shown::Value(bytes) => words.push(value(bytes)),
        Shown::Word(bytes) => words.push(word(bytes)),
        Shown::Number(number) => words.push(number.to_string()),
    }
    words.join(" ")
}

/// The last argument of an operation, which may contain spaces.
fn value(bytes: &[u8]) -> String {
    escape(bytes).replace(';', "\\x3b")
}

fn hex(bytes: &[u8]) -> String {
    format!("x{}", hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use kv_core::batch::begin_payload_with_calendar;
    use kv_core::database::qualify;
    use kv_core::{Once, Put, begin_payload};
    use raft::Membership;
    use stdx::NodeId;

    use super::*;

    fn payload(batch: &Batch) -> BytesMut {
        let mut payload = BytesMut::new();
        begin_payload(&mut payload, 1_766_000_000_123);
        payload.extend_from_slice(batch.bytes());
        payload
    }

    /// Renders an entry, and checks that it round-trips.
    fn shown(kind: u8, payload: &[u8]) -> (String, String) {
        let EntryText { text, note } = LogLines.render(kind, payload).unwrap();
        // The log accepts only alphanumeric notes.
        assert!(note.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{note}");
        let back = LogLines.parse(&text, &note);
        assert_eq!(back, Some((kind, Bytes::copy_from_slice(payload))), "{text}");
        (text, note)
    }

    #[test]
    fn plain_sets_are_read_back_from_their_text() {
        let mut batch = Batch::new();
        batch.put(b"name1", b"Jaggu");
        let (text, note) = shown(KIND_DATA, &payload(&batch));
        assert_eq!((&*text, &*note), ("SET name1 Jaggu", "1766000000123r9"));
        batch.put(b"a key", b"a ; SET b 2 ");
        batch.put(b"", b"");
        batch.put(b"\n", b"\xff");
        let (text, note) = shown(KIND_DATA, &payload(&batch));
        assert_eq!(
            text,
            "SET name1 Jaggu ; SET a\\x20key a \\x3b SET b 2  ; SET   ; SET \\n \\xff"
        );
        assert_eq!(note, "1766000000123r9");
    }

    #[test]
    fn lines_of_the_first_release_are_read_as_they_were_meant() {
        let (kind, payload) = LogLines.parse("SET a 1", "1766000000123").unwrap();
        assert_eq!((kind, payload[0]), (KIND_DATA, Rules::First as u8));
        assert_eq!(LogLines.parse("SET a 1", "1766000000123r99"), None);
    }

    #[test]
    fn everything_else_is_shown_and_read_back_from_its_bytes() {
        let mut batch = Batch::new();
        batch.push(&Command::Delete { keys: vec![b"a", b"b c"] });
        batch.push(&Command::Increment { key: b"n", by: -3 });
        batch.push(&Command::Put(Put { expiry: Expiry::Keep, ..Put::new(b"k", b"v") }));
        let (text, note) = shown(KIND_DATA, &payload(&batch));
        assert_eq!(text, "DEL a b\\x20c ; INCRBY n -3 ; SET k v KEEPTTL");
        assert!(note.starts_with("x09"), "{note}");
        assert_eq!(shown(KIND_DATA, &payload(&Batch::new())).0, "TICK");
        let mut calendar = BytesMut::new();
        begin_payload_with_calendar(&mut calendar, 7, -3_600_000);
        assert_eq!(shown(KIND_DATA, &calendar).0, "CALENDAR");
        assert_eq!(shown(KIND_NOOP, b""), (NOOP.to_owned(), String::new()));

        let membership = Membership::of_voters([NodeId::new(1), NodeId::new(2)]);
        let mut payload = BytesMut::new();
        raft::wire::encode_membership(&membership, &mut payload);
        assert_eq!(shown(KIND_MEMBERSHIP, &payload).0, "MEMBERS voters n1 n2");
    }

    #[test]
    fn a_command_is_shown_with_its_options_and_then_its_request() {
        let put = Put::new(b"name1", b"X");
        let named = |bytes| {
            let name = RequestName { bytes, sequence: 7, previous: None, keep_ms: 1 };
            Command::Once(Box::new(Once { name, command: Command::Put(Put::new(b"name1", b"X")) }))
        };
        let (expiry, condition) = (Expiry::Set(Deadline::After(900)), Condition::IfAbsent);
        let other = qualify(3, b"k");
        let (kind, clock) = (Kind::String, None);
        let stored = Stored { kind, expires_ms: 9_005, counted_from_ms: 5, clock, value: b"1" };
        let record = Some(Box::new(stored));
        let effect = OptimisticCommand::Store { key: b"k", page: b"", record };
        let edit = |record: Option<_>| {
            let record = record.map(Box::new);
            Command::Optimistic(OptimisticCommand::Edit { key: b"k", record, pages: b"" })
        };
        for (command, expected) in [
            (named(b"\x01\xab"), "SET name1 X (request 01ab/7)"),
            (named(b"job-1"), "SET name1 X (request job-1/7)"),
            (
                Command::Put(Put { condition: Condition::IfVersion(1), ..put }),
                "SET name1 X IFVERSION 1",
            ),
            (Command::Put(Put { expiry, condition, ..put }), "SET name1 X NX PX 900"),
            (Command::Put(Put::new(&other, b"v")), "SET k v (database 3)"),
            (
                Command::DeleteIf { key: b"k", condition: Condition::IfValue(b"v") },
                "DELEX k IFEQ v",
            ),
            (Command::Optimistic(effect), "SET k 1 EX 9"),
            (edit(Some(Stored { kind: Kind::Hash, ..stored })), "STORE k (a changed hash) EX 9"),
            (edit(None), "EDIT k"),
            (Command::Increment { key: b"k", by: 1 }, "INCR k"),
            (
                Command::Put(Put::new(b"k", "Zo\u{eb}\u{202e}".as_bytes())),
                "SET k Zo\u{eb}\\xe2\\x80\\xae",
            ),
            (Command::SetRange { key: b"k", offset: 2, value: b"v" }, "SETRANGE k 2 v"),
            (Command::GetExpire { key: b"k", expiry: Expiry::Clear }, "GETEX k PERSIST"),
            (
                Command::Expire {
                    key: b"k",
                    deadline: Deadline::At(5),
                    condition: ExpireCondition::IfLater,
                },
                "PEXPIREAT k 5 GT",
            ),
            (
                Command::MultiPut { pairs: vec![(b"k", b"v")], only_if_none_exists: true },
                "MSETNX k v",
            ),
            (Command::Rename { source: b"a", target: b"b", only_if_absent: true }, "RENAMENX a b"),
        ] {
            let mut batch = Batch::new();
            batch.push(&command);
            assert_eq!(shown(KIND_DATA, &payload(&batch)).0, expected);
        }
    }

    #[test]
    fn what_is_not_understood_is_left_to_the_log() {
        assert_eq!(LogLines.render(KIND_DATA, b"\x63nonsense"), None);
        assert_eq!(LogLines.render(77, b""), None);
        for (text, note) in [("SET a", "1"), ("DEL a", "1"), ("SET a 1", ""), ("X", "x0g")] {
            assert_eq!(LogLines.parse(text, note), None, "{text} {note}");
        }
    }
}
