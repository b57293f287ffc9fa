//! Human-readable rendering of log entries, for [`wal::dump`].

use std::fmt::Write as _;

use bytes::Bytes;
use kv_core::batch::take_payload_header;
use kv_core::opcode::{Description, Keys, Shown};
use kv_core::shards::{PartStep, ShiftStep, StagedStep};
use kv_core::{Claimant, Command, LockCommand, Part, Restore, RestoreStep, Shift, Transaction};
use wal::{EntryText, PayloadText};

use crate::log_entry::{KIND_DATA, KIND_MEMBERSHIP, KIND_NOOP};

/// The limits of a brief rendering.
const COMMANDS_SHOWN: usize = 8;
const KEY_BYTES_SHOWN: usize = 64;
const VALUE_BYTES_SHOWN: usize = 32;

/// Shows commands, keys and values.
#[derive(Clone, Copy, Debug)]
pub struct LogText {
    /// How much of an entry is shown.
    pub extent: Extent,
}

/// How much of an entry is shown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Extent {
    /// A few commands and the beginning of each value.
    Brief,
    /// All of it.
    Full,
}

impl PayloadText for LogText {
    fn render(&self, kind: u8, payload: &[u8]) -> Option<EntryText> {
        let text = match kind {
            KIND_NOOP => "noop".to_owned(),
            KIND_MEMBERSHIP => format!("members {}", members(payload)?),
            KIND_DATA => format!("commands {}", self.commands(payload)?),
            _ => return None,
        };
        let note = String::new();
        Some(EntryText { text, note })
    }

    /// The rendering is lossy, so it cannot be parsed.
    fn parse(&self, _text: &str, _note: &str) -> Option<(u8, Bytes)> {
        None
    }
}

impl LogText {
    fn commands(self, payload: &[u8]) -> Option<String> {
        let mut commands = payload;
        let stamp = take_payload_header(&mut commands).ok()?.stamp;
        let mut text = format!("at {} ms", stamp.now_ms);
        if let Some(ahead_ms) = stamp.calendar_ahead_ms {
            // Writing to a string can't fail.
            let _ = write!(text, ", calendar offset {ahead_ms} ms");
        }
        text.push(':');
        let mut count = 0;
        while !commands.is_empty() {
            let command = Command::decode(&mut commands).ok()?;
            count += 1;
            if self.extent == Extent::Full || count <= COMMANDS_SHOWN {
                text.push_str(if count == 1 { " " } else { "; " });
                self.command(&mut text, &command);
            }
        }
        if self.extent == Extent::Brief && count > COMMANDS_SHOWN {
            // Writing to a string can't fail.
            let _ = write!(text, "; and {} more", count - COMMANDS_SHOWN);
        }
        Some(text)
    }

    fn command(self, text: &mut String, command: &Command<'_>) {
        match command {
            Command::Transaction(transaction) => self.transaction(text, transaction),
            Command::Once(once) => {
                text.push_str("idempotent ");
                self.bytes(text, once.name.bytes, KEY_BYTES_SHOWN);
                let _ = write!(text, " sequence {}: ", once.name.sequence);
                self.command(text, &once.command);
            }
            Command::Fenced(fenced) => {
                text.push_str("fenced by ");
                self.bytes(text, fenced.fence.name, KEY_BYTES_SHOWN);
                let _ = write!(text, " token {}: ", fenced.fence.token);
                self.command(text, &fenced.command);
            }
            Command::Lock(command) => self.lock(text, command),
            Command::Shift(shift) => text.push_str(&describe_migration(shift)),
            Command::Part(part) => text.push_str(&describe_part(part)),
            Command::Restore(restore) => text.push_str(&describe_restore(restore)),
            // Names only: the records hold password hashes.
            Command::System(change) => {
                text.push_str("system");
                if let Some((name, _)) = change.writes.first() {
                    text.push(' ');
                    self.bytes(text, name, VALUE_BYTES_SHOWN);
                }
            }
            other => match other.describe() {
                Some(description) => self.data_command(text, &description),
                // Only a cross-shard read has no description.
                None => text.push_str("scan"),
            },
        }
    }

    fn data_command(self, text: &mut String, description: &Description<'_, '_>) {
        text.push_str(description.label);
        if let Some(key) = description.keys.first() {
            text.push(' ');
            self.bytes(text, key, KEY_BYTES_SHOWN);
        }
        let count = match description.keys {
            Keys::List(keys) => keys.len(),
            Keys::Pairs(pairs) => pairs.len(),
            _ => 0,
        };
        if count > 1 {
            let _ = write!(text, " and {} more keys", count - 1);
        }
        if let Shown::Value(bytes) | Shown::Word(bytes) = description.shown {
            text.push(' ');
            self.bytes(text, bytes, VALUE_BYTES_SHOWN);
        }
    }

    fn lock(self, text: &mut String, command: &LockCommand<'_>) {
        match *command {
            LockCommand::Acquire { name, owner, ttl_ms, wait_ms } => {
                text.push_str("lock ");
                self.bytes(text, name, KEY_BYTES_SHOWN);
                text.push_str(" for ");
                self.bytes(text, owner, KEY_BYTES_SHOWN);
                let _ = write!(text, ", {ttl_ms} ms, waiting {wait_ms} ms");
            }
            LockCommand::Renew { fence, ttl_ms } => {
                text.push_str("extend lock ");
                self.bytes(text, fence.name, KEY_BYTES_SHOWN);
                let _ = write!(text, " token {}, {ttl_ms} ms", fence.token);
            }
            LockCommand::Release { name, who } => {
                text.push_str("unlock ");
                self.bytes(text, name, KEY_BYTES_SHOWN);
                match who {
                    Claimant::Token(token) => {
                        let _ = write!(text, " token {token}");
                    }
                    Claimant::Owner(owner) => {
                        text.push_str(" for ");
                        self.bytes(text, owner, KEY_BYTES_SHOWN);
                    }
                }
            }
        }
    }

    fn transaction(self, text: &mut String, transaction: &Transaction<'_>) {
        let compares = transaction.compares.len();
        let _ = write!(text, "transaction of {compares} compares {{");
        for (name, commands) in [("then", &transaction.then), ("else", &transaction.otherwise)] {
            if commands.is_empty() {
                continue;
            }
            let _ = write!(text, " {name}");
            let shown = match self.extent {
                Extent::Full => commands.len(),
                Extent::Brief => COMMANDS_SHOWN.min(commands.len()),
            };
            for (at, command) in commands[..shown].iter().enumerate() {
                text.push_str(if at == 0 { " " } else { ", " });
                self.command(text, command);
            }
            if shown < commands.len() {
                let _ = write!(text, ", and {} more", commands.len() - shown);
            }
        }
        text.push_str(" }");
    }

    /// Appends bytes quoted and escaped, truncated if they are long.
    fn bytes(self, text: &mut String, bytes: &[u8], shown: usize) {
        let cut = self.extent == Extent::Brief && bytes.len() > shown;
        let part = if cut { &bytes[..shown] } else { bytes };
        let _ = write!(text, "\"{}\"", part.escape_ascii());
        if cut {
            let _ = write!(text, ".. ({} bytes)", bytes.len());
        }
    }
}

/// A step of a slot migration.
pub(crate) fn describe_migration(shift: &Shift<'_>) -> String {
    let step = match &shift.step {
        ShiftStep::Found => return "create a group without slots".to_owned(),
        ShiftStep::Open { slots } => format!("import slots {slots}"),
        ShiftStep::Records { records, gone, .. } => {
            let (bytes, gone) = (records.len(), gone.len());
            format!("{bytes} bytes of records, {gone} deleted keys")
        }
        ShiftStep::Seal { .. } | ShiftStep::SealWithRemovals { .. } => {
            "all records received".to_owned()
        }
        ShiftStep::Take => "serve the slots".to_owned(),
        ShiftStep::Freeze { slots } => format!("freeze slots {slots}"),
        ShiftStep::Thaw => "abort".to_owned(),
        ShiftStep::Drop { .. } => "delete the migrated records".to_owned(),
    };
    format!("migration {}: {step}", shift.id)
}

/// A step of a cross-shard transaction.
pub(crate) fn describe_part(part: &Part<'_>) -> String {
    let step = match &part.step {
        PartStep::Hold { part, .. } => {
            let commands = part.then.len() + part.otherwise.len();
            format!("prepare {commands} commands")
        }
        PartStep::Prepare { slots, part, .. } => {
            let commands = part.commands().count();
            format!("prepare {commands} commands, lock {} slots", slots.len())
        }
        PartStep::Staged(StagedStep::Open { slots, .. }) => {
            format!("begin staging in {} slots", slots.len())
        }
        PartStep::Staged(StagedStep::Add { chunk, .. }) => {
            format!("stage {} comparisons, {} commands", chunk.compares.len(), chunk.then.len())
        }
        PartStep::Staged(StagedStep::Run { number }) => format!("run chunk {number}"),
        PartStep::Answer { .. } => "save the reply".to_owned(),
        PartStep::Decide { decision, .. } | PartStep::Claim { decision, .. } => {
            format!("decide {decision:?}")
        }
        PartStep::Finish { decision, .. } => format!("finish with {decision:?}"),
        PartStep::Commit { decision, .. } => format!("decide and finish with {decision:?}"),
        PartStep::Intend { .. } => "attach an idempotency key".to_owned(),
        PartStep::Forget { .. } => "forget the decision".to_owned(),
        PartStep::Settle { .. } => "begin a write barrier".to_owned(),
        PartStep::Stand { .. } => "block writes".to_owned(),
        PartStep::Resume => "end the write barrier".to_owned(),
    };
    format!("cross-shard transaction {:08x}: {step}", crc32c::crc32c(part.id))
}

/// A step of a restore.
pub(crate) fn describe_restore(restore: &Restore<'_>) -> String {
    let step = match restore.step {
        RestoreStep::Begin { .. } => "begin".to_owned(),
        RestoreStep::Records { records } => format!("{} bytes of records", records.len()),
        RestoreStep::End { count } => format!("commit {count} records"),
        RestoreStep::Abandon => "abort".to_owned(),
        RestoreStep::Join { .. } => "begin in several groups".to_owned(),
        RestoreStep::Seal => "all records received".to_owned(),
    };
    format!("restore {:016x}: {step}", restore.id)
}

/// Describes a membership entry.
pub(crate) fn members(payload: &[u8]) -> Option<String> {
    let mut payload = Bytes::copy_from_slice(payload);
    let membership = raft::wire::decode_membership(&mut payload).ok()?;
    let list = |nodes: &std::collections::BTreeSet<stdx::NodeId>| {
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        nodes.join(" ")
    };
    let mut text = format!("voters {}", list(&membership.voters));
    for (name, nodes) in [("outgoing", &membership.outgoing), ("learners", &membership.learners)] {
        if !nodes.is_empty() {
            let _ = write!(text, ", {name} {}", list(nodes));
        }
    }
    let zones = &membership.zones;
    for (node, zone) in &zones.homes {
        let _ = write!(text, ", {node} in {zone}");
    }
    if !zones.preferred.is_empty() {
        let preferred: Vec<&str> = zones.preferred.iter().map(raft::Zone::name).collect();
        let _ = write!(text, ", preferred zones {}", preferred.join(" "));
    }
    if zones.commit > 1 {
        let _ = write!(text, ", a commit spans {} zones", zones.commit);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kv_core::{Batch, begin_payload};
    use raft::Membership;
    use stdx::NodeId;

    use super::*;

    fn render(text: LogText, kind: u8, payload: &[u8]) -> Option<String> {
        text.render(kind, payload).map(|shown| shown.text)
    }

    fn payload(batch: &Batch) -> BytesMut {
        let mut payload = BytesMut::new();
        begin_payload(&mut payload, 7);
        payload.extend_from_slice(batch.bytes());
        payload
    }

    #[test]
    fn commands_are_shown_briefly_or_in_full() {
        let mut batch = Batch::new();
        batch.put(b"name", b"line\n\"quoted\"");
        batch.push(&Command::Delete { keys: vec![b"a", b"b", b"c"] });
        batch.put(b"long", &[b'v'; 40]);
        let brief = LogText { extent: Extent::Brief };
        let text = render(brief, KIND_DATA, &payload(&batch)).unwrap();
        let value = "v".repeat(32);
        assert_eq!(
            text,
            format!(
                "commands at 7 ms: put \"name\" \"line\\n\\\"quoted\\\"\"; delete \"a\" and 2 more keys; \
                 put \"long\" \"{value}\".. (40 bytes)"
            )
        );
        for _ in 0..20 {
            batch.push(&Command::Tick);
        }
        let text = render(brief, KIND_DATA, &payload(&batch)).unwrap();
        assert!(text.ends_with("tick; and 15 more"), "{text}");
        let full = LogText { extent: Extent::Full };
        let text = render(full, KIND_DATA, &payload(&batch)).unwrap();
        assert!(text.contains(&"v".repeat(40)) && text.ends_with("tick"), "{text}");
    }

    #[test]
    fn members_are_shown_and_what_is_not_understood_is_left_to_others() {
        let text = LogText { extent: Extent::Brief };
        let membership = Membership::of_voters([NodeId::new(1), NodeId::new(2)]);
        let mut payload = BytesMut::new();
        raft::wire::encode_membership(&membership, &mut payload);
        let shown = render(text, KIND_MEMBERSHIP, &payload);
        assert_eq!(shown.as_deref(), Some("members voters n1 n2"));
        assert_eq!(text.render(KIND_DATA, b"\x63nonsense"), None);
        assert_eq!(text.render(77, b""), None);
    }
}
