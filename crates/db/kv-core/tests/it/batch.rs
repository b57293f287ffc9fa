//! Batches: their limits on commands and bytes, and their framing.

use bytes::{BufMut as _, BytesMut};
use kv_core::batch::{PayloadHeader, Rules, take_payload_header};
use kv_core::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use kv_core::{
    Batch, Command, DecodeError, Fence, Fenced, Put, RequestName, Stamp, decode_replies,
    encode_replies,
};

/// The number of commands that a receiving node decodes.
fn arrives(batch: &Batch) -> Result<usize, DecodeError> {
    let mut wire = BytesMut::new();
    batch.encode(&mut wire);
    let arrived = Batch::decode(wire.freeze())?;
    assert!(arrived == *batch, "a batch arrives as it was sent");
    Ok(arrived.len())
}

#[test]
fn a_cleared_batch_is_a_new_one() {
    let mut batch = Batch::new();
    assert_eq!(arrives(&batch), Ok(0));
    assert!(batch.is_empty());
    batch.push(&Command::Tick);
    batch.put(b"k", b"v");
    assert_eq!((batch.len(), batch.is_empty()), (2, false));
    batch.clear();
    assert_eq!(batch, Batch::new());
}

#[test]
fn a_batch_has_as_many_commands_as_its_limit() {
    let mut batch = Batch::new();
    for _ in 0..BATCH_COMMANDS_MAX {
        batch.push(&Command::Tick);
    }
    assert_eq!(arrives(&batch), Ok(BATCH_COMMANDS_MAX));
    batch.push(&Command::Tick);
    assert!(matches!(arrives(&batch), Err(DecodeError::TooLong { .. })));
}

#[test]
fn a_batch_has_as_many_bytes_as_its_limit() {
    // An opcode, the key's length, and four bytes for the value's length.
    let value = vec![0; BATCH_BYTES_MAX / 2 - 6];
    let mut batch = Batch::new();
    batch.put(b"", &value);
    batch.put(b"", &value);
    assert_eq!(batch.bytes().len(), BATCH_BYTES_MAX);
    assert_eq!(arrives(&batch), Ok(2));
    batch.push(&Command::Tick);
    assert!(matches!(arrives(&batch), Err(DecodeError::TooLong { .. })));
}

#[test]
fn replies_end_where_they_say() {
    let mut wire = BytesMut::new();
    encode_replies(&[], &mut wire);
    assert_eq!(decode_replies(wire.clone().freeze()), Ok(vec![]));
    wire.put_u8(1);
    let found = decode_replies(wire.freeze());
    assert_eq!(found, Err(DecodeError::Trailing { count: 1 }));
}

#[test]
fn a_batch_takes_all_of_another_and_names_one_command() {
    let mut one = Batch::new();
    one.put(b"k", b"v");
    let mut all = one.clone();
    all.append(&one);
    all.append(&all.clone());
    assert_eq!(arrives(&all), Ok(4));
    let name = RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: 1 };
    all.push_once(name, &one);
    assert_eq!(arrives(&all), Ok(5));
    let mut rest = all.bytes();
    let commands: Vec<Command<'_>> =
        std::iter::from_fn(|| Command::decode(&mut rest).ok()).collect();
    let Some(Command::Once(once)) = commands.last() else {
        panic!("{commands:?}");
    };
    assert_eq!((once.name, &once.command), (name, &commands[0]));
}

#[test]
fn every_way_to_build_a_fenced_command_gives_the_same_one() {
    let (mut one, mut fenced, mut whole) = (Batch::new(), Batch::new(), Batch::new());
    let fence = Fence { name: b"lock", token: 7 };
    let command = Command::Put(Put::new(b"k", b"v"));
    one.push(&command);
    fenced.push_fenced(fence, &one);
    whole.push(&Command::Fenced(Box::new(Fenced { fence, command })));
    assert_eq!(fenced, whole);
}

#[test]
fn commands_of_one_batch_can_go_on_in_others() {
    let mut mixed = Batch::new();
    mixed.push(&Command::Get { key: b"a" });
    mixed.put(b"k", b"v");
    mixed.push(&Command::Count);
    let (mut reads, mut writes) = (Batch::new(), Batch::new());
    for (command, encoded) in mixed.each() {
        let to = if command.is_read() { &mut reads } else { &mut writes };
        to.push_encoded(encoded);
    }
    assert_eq!([arrives(&reads), arrives(&writes)], [Ok(2), Ok(1)]);
    let only_look = [&reads, &writes, &mixed].map(Batch::is_read);
    assert_eq!(only_look, [true, false, false]);
}

#[test]
fn a_batch_adds_nothing_if_none_of_its_commands_does() {
    let mut batch = Batch::new();
    assert!(batch.adds_nothing());
    batch.push(&Command::Delete { keys: vec![b"k"] });
    let step = kv_core::RestoreStep::Abandon;
    batch.push(&Command::Restore(kv_core::Restore { id: 1, step }));
    assert!(batch.adds_nothing());
    batch.put(b"k", b"v");
    batch.push(&Command::Clear);
    assert!(!batch.adds_nothing());
}

#[test]
fn a_payload_header_is_read_as_it_was_written() {
    for rules in [
        Rules::First,
        Rules::Versions,
        Rules::BoundedExpiry,
        Rules::BoundedGrowth,
        Rules::BoundedCleanup,
        Rules::LazyIndex,
        Rules::RecentRemovals,
        Rules::Level12,
        Rules::Level13,
    ] {
        for calendar_ahead_ms in [None, Some(-1), Some(0)] {
            let now_ms = 1 << 40;
            let stamp = Stamp { now_ms, calendar_ahead_ms };
            let header = PayloadHeader { rules, stamp };
            let mut written = BytesMut::new();
            header.encode(&mut written);
            let mut rest = &written[..];
            assert_eq!(take_payload_header(&mut rest), Ok(header));
            assert_eq!(rest, b"");
        }
    }
}

#[test]
fn a_put_that_is_built_around_its_value_has_the_usual_bytes() {
    let (buffer, key) = ((0..=250).cycle().take(1_000).collect::<Vec<u8>>(), [b'k'; 200]);
    for start in 0..300 {
        let put = Put { expiry: kv_core::Expiry::Keep, ..Put::new(&key, &buffer[start..900]) };
        let mut expected = Batch::new();
        expected.push(&Command::String(kv_core::StringCommand::PutLarge(put)));
        assert_eq!(kv_core::batch::large_put_in(buffer[..].into(), start..900, put), expected);
    }
}
