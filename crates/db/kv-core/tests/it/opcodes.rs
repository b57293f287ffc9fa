//! The stored bytes of every data opcode, and the properties that its row gives it.

use bytes::BytesMut;
use kv_core::opcode::Effect;
use kv_core::{Changes, Command};

/// Effect, keys and text of each opcode, with its bytes as they are in logs.
#[rustfmt::skip]
const OPCODES: &[(Effect, &str, &[u8], &str)] = &[
    (Effect::Writes, "k", b"\x02\x01k\x01v\x01\x04\x07\x03", "Keep, condition: IfVersion(7), returning: Version"),
    (Effect::Writes, "k", b"\x02\x01k\x01v\x02\x02\x02", "Clear, condition: IfAbsent, returning: Old"),
    (Effect::Writes, "k", b"\x03\x01k\x01v\x01", "value: [118], returning: NewLength"),
    (Effect::Writes, "k", b"\x03\x01k\x01v\x02", "returning: OldLength"),
    (Effect::Writes, "k", b"\x03\x01k\x01v\x03", "returning: OldValue"),
    (Effect::Writes, "k", b"\x04\x01k\xac\x02\x01v", "SetRange { key: [107], offset: 300, value: [118]"),
    (Effect::Frees, "ab", b"\x05\x02\x01a\x01b", "Delete { keys"),
    (Effect::Frees, "k", b"\x06\x01k\x05\x01v", "DeleteIf { key: [107], condition: IfValue([118])"),
    (Effect::Writes, "k", b"\x07\x01k\xfe\xff\xff\xff\xff\xff\xff\xff", "Increment { key: [107], by: -2"),
    (Effect::Writes, "k", b"\x08\x01k\x011", "IncrementFloat { key: [107], by: [49]"),
    (Effect::Frees, "k", b"\x09\x01k", "GetDelete"),
    (Effect::Frees, "k", b"\x0a\x01k\x03\x05\0\0\0\0\0\0\0", "GetExpire { key: [107], expiry: Set(At(5))"),
    (Effect::Frees, "k", b"\x0b\x01k\x04\x05\0\0\0\0\0\0\0\x01", "After(5), condition: Always"),
    (Effect::Frees, "k", b"\x0b\x01k\x04\x05\0\0\0\0\0\0\0\x02", "IfNone"),
    (Effect::Frees, "k", b"\x0b\x01k\x04\x05\0\0\0\0\0\0\0\x03", "IfSome }"),
    (Effect::Frees, "k", b"\x0b\x01k\x04\x05\0\0\0\0\0\0\0\x04", "IfLater"),
    (Effect::Frees, "k", b"\x0b\x01k\x04\x05\0\0\0\0\0\0\0\x05", "IfSooner"),
    (Effect::Frees, "k", b"\x0b\x01k\x04\x05\0\0\0\0\0\0\0\x06", "IfSomeAndSooner"),
    (Effect::Frees, "k", b"\x0c\x01k", "Persist"),
    (Effect::Writes, "ab", b"\x0d\x01\x02\x01a\x01v\x01b\x00", "([98], [])], only_if_none_exists: true"),
    (Effect::Writes, "ab", b"\x0e\x01a\x01b\x01", "target: [98], only_if_absent: true"),
    (Effect::Frees, "*", b"\x0f", "Clear"),
    (Effect::Reads, "", b"\x10", "Tick"),
    (Effect::Frees, "", b"\x1b\x05", "Chain { count: 5"),
    (Effect::Reads, "k", b"\x11\x01k", "Get {"),
    (Effect::Reads, "k", b"\x13\x01k\x01", "Look { key: [107], with_value: true"),
    (Effect::Reads, "*", b"\x14\x01p\x01\x01q\x09\x01", "after: Some([113]), limit: 9, keys_only: true"),
    (Effect::Reads, "*", b"\x15", "Count"),
    (Effect::Writes, "", b"\x17\x01l\x01o\x05\x06", "owner: [111], ttl_ms: 5, wait_ms: 6"),
    (Effect::Frees, "", b"\x18\x01l\x05\x06", "token: 5 }, ttl_ms: 6"),
    (Effect::Frees, "", b"\x19\x01l\x01\x05", "who: Token(5)"),
    (Effect::Frees, "", b"\x19\x01l\x02\x01o", "who: Owner([111])"),
    (Effect::Reads, "", b"\x21\x05\x06\x01p", "Scan { cursor: 5, count: 6, pattern: [112]"),
    (Effect::Reads, "*", b"\x22\x01p", "Keys { pattern: [112]"),
    (Effect::Reads, "k", b"\x30\x01k", "Length"),
    (Effect::Reads, "k", b"\x31\x01k\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0", "start: 5, end: 6"),
    (Effect::Reads, "k", b"\x32\x01k", "Digest"),
    (Effect::Reads, "k", b"\x33\x01k", "Encoding"),
    (Effect::Writes, "k", b"\x3a\x01k\x05\x02\x02\x02", "length: 5, expiry: Clear, condition: IfAbsent, returning: Old"),
    (Effect::Writes, "k", b"\x3b\x01k\x05\0\0\0\0\0\0\0\x06", "BeginWrite { key: [107], offset: 5, length: 6"),
    (Effect::Writes, "k", b"\x3c\x01k\x01v", "Fill { key: [107], value: [118]"),
    (Effect::Frees, "ab", b"\x56\x02\x01a\x01b\x05", "Postpone { keys: [[97], [98]], for_ms: 5"),
    (Effect::Frees, "k", b"\x5e\x01k", "Discard"),
    (Effect::Writes, "k", b"\x58\x01k\x00\x02pq", "Edit { key: [107], record: None, pages: [112, 113]"),
    (Effect::Writes, "k", b"\x58\x01k\x03\x05\x00\x01d\x00", "expires_ms: 5, counted_from_ms: 0, clock: None, value: [100] }), pages: []"),
    (Effect::Reads, "k", b"\x57\x01k\x05", "Watch { key: [107], since: 5"),
];

#[test]
fn every_opcode_keeps_its_bytes_and_its_properties() {
    for &(effect, keys, bytes, text) in OPCODES {
        let mut rest = bytes;
        let command = Command::decode(&mut rest).unwrap();
        let shown = format!("{command:?}");
        assert!(rest.is_empty() && shown.contains(text), "{shown}");
        let mut encoded = BytesMut::new();
        command.encode(&mut encoded);
        assert_eq!(encoded, bytes, "{shown}");

        let mut named = Vec::new();
        command.for_each_key(&mut |key| named.push(key));
        assert_eq!(named.concat(), keys.replace('*', "").as_bytes(), "{shown}");
        assert_eq!(command.first_key(), named.first().copied(), "{shown}");
        assert_eq!(command.is_keyspace_wide(), keys == "*", "{shown}");
        assert_eq!(command.is_read(), effect == Effect::Reads, "{shown}");
        assert_eq!(command.adds_nothing(), effect != Effect::Writes, "{shown}");
        let changes = match (effect, keys) {
            (Effect::Reads, _) => Changes::Keys(Vec::new()),
            (_, "*") => Changes::Everything,
            _ => Changes::Keys(named),
        };
        assert_eq!(command.changes(), changes, "{shown}");
    }
}
