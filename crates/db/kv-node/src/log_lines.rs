//! Renders and parses the entries of the text log: `SET name1 Jaggu 1`.

use bytes::{Bytes, BytesMut};
use kv_core::batch::{PayloadHeader, Rules, take_payload_header};
use kv_core::opcode::{Description, Keys, Shown};
use kv_core::{
    Batch, Claimant, Command, Fence, LockCommand, Operand, Relation, Stamp, Transaction,
};
use wal::{EntryText, PayloadText, escape, unescape};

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
    let (mut shown, mut plain) = (Vec::new(), !rest.is_empty() && !has_calendar);
    while !rest.is_empty() {
        let command = Command::decode(&mut rest).ok()?;
        plain &= matches!(&command, Command::Put(put) if put.is_plain());
        shown.push(operation(&command));
    }
    if shown.is_empty() {
        // An entry without commands only advances the time.
        let only = if has_calendar { "CALENDAR" } else { "TICK" };
        shown.push(only.to_owned());
    }
    let note = if plain { show_header(header) } else { hex(payload) };
    Some((shown.join(SEPARATOR), note))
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
        format!("{of} {} {relation} {with}", word(compare.key))
    });
    let compares: Vec<String> = compares.collect();
    let otherwise = list(&transaction.otherwise);
    format!("IF {} THEN {then} ELSE {otherwise}", compares.join(" , "))
}

/// A lock command in Redis syntax.
fn lock(command: &LockCommand<'_>) -> String {
    match *command {
        LockCommand::Acquire { name, owner, ttl_ms, wait_ms } => {
            format!("LOCK {} {} {ttl_ms} {wait_ms}", word(name), word(owner))
        }
        LockCommand::Renew { fence: Fence { name, token }, ttl_ms } => {
            format!("EXTEND {} {token} {ttl_ms}", word(name))
        }
        LockCommand::Release { name, who } => match who {
            Claimant::Token(token) => format!("UNLOCK {} {token}", word(name)),
            Claimant::Owner(owner) => format!("UNLOCK {} OWNER {}", word(name), word(owner)),
        },
    }
}

/// Escapes bytes as one word.
fn word(bytes: &[u8]) -> String {
    escape(bytes).replace(' ', "\\x20").replace(';', "\\x3b")
}

/// An operation by its Redis name, without its options.
fn operation(command: &Command<'_>) -> String {
    match command {
        Command::Transaction(several) => transaction(several),
        Command::Once(once) => {
            let inner = operation(&once.command);
            format!("ONCE {} {inner}", word(once.name.bytes))
        }
        Command::Fenced(fenced) => {
            let (Fence { name, token }, inner) = (fenced.fence, operation(&fenced.command));
            format!("FENCE {} {token} {inner}", word(name))
        }
        Command::Lock(command) => lock(command),
        Command::Shift(shift) => describe_migration(shift).to_uppercase(),
        Command::Part(part) => describe_part(part).to_uppercase(),
        Command::Restore(restore) => describe_restore(restore).to_uppercase(),
        // Names only: the records hold password hashes.
        Command::System(change) => match change.writes.first() {
            Some((name, _)) => format!("SYSTEM {}", value(name)),
            None => "SYSTEM".to_owned(),
        },
        // Only a cross-shard read has no description.
        other => other.describe().as_ref().map_or_else(|| "SCAN".to_owned(), data_command),
    }
}

fn data_command(description: &Description<'_, '_>) -> String {
    let mut words = vec![description.name.to_owned()];
    match description.keys {
        Keys::List(keys) => words.extend(keys.iter().copied().map(word)),
        Keys::Pairs(pairs) => words.extend(pairs.iter().flat_map(|it| [word(it.0), word(it.1)])),
        keys => words.extend(keys.first().map(word)),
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
    use kv_core::{Expiry, Put, begin_payload};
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
        assert_eq!((&*text, &*note), ("SET name1 Jaggu", "1766000000123r2"));
        batch.put(b"a key", b"a ; SET b 2 ");
        batch.put(b"", b"");
        batch.put(b"\n", b"\xff");
        let (text, note) = shown(KIND_DATA, &payload(&batch));
        assert_eq!(
            text,
            "SET name1 Jaggu ; SET a\\x20key a \\x3b SET b 2  ; SET   ; SET \\n \\xff"
        );
        assert_eq!(note, "1766000000123r2");
    }

    #[test]
    fn lines_of_the_first_release_are_read_as_they_were_meant() {
        let (kind, payload) = LogLines.parse("SET a 1", "1766000000123").unwrap();
        assert_eq!((kind, payload[0]), (KIND_DATA, Rules::First as u8));
        assert_eq!(LogLines.parse("SET a 1", "1766000000123r9"), None);
    }

    #[test]
    fn everything_else_is_shown_and_read_back_from_its_bytes() {
        let mut batch = Batch::new();
        batch.push(&Command::Delete { keys: vec![b"a", b"b c"] });
        batch.push(&Command::Increment { key: b"n", by: -3 });
        batch.push(&Command::Put(Put { expiry: Expiry::Keep, ..Put::new(b"k", b"v") }));
        let (text, note) = shown(KIND_DATA, &payload(&batch));
        assert_eq!(text, "DEL a b\\x20c ; INCRBY n -3 ; SET k v");
        assert!(note.starts_with("x02"), "{note}");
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
    fn what_is_not_understood_is_left_to_the_log() {
        assert_eq!(LogLines.render(KIND_DATA, b"\x09nonsense"), None);
        assert_eq!(LogLines.render(77, b""), None);
        for (text, note) in [("SET a", "1"), ("DEL a", "1"), ("SET a 1", ""), ("X", "x0g")] {
            assert_eq!(LogLines.parse(text, note), None, "{text} {note}");
        }
    }
}
