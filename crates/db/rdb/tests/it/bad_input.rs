//! Damaged dumps, and records that no fixture has.

use std::io::{Read as _, repeat};

use rdb::{Error, Event, read_file};

use crate::{FIXTURES, lines};

/// A file with these records, and without a checksum.
fn file(header: &str, records: &[u8]) -> Vec<u8> {
    [header.as_bytes(), records, b"\xff\0\0\0\0\0\0\0\0"].concat()
}

fn error(bytes: &[u8]) -> String {
    let error = lines(bytes, 1 << 20).expect_err("the input is invalid");
    error.to_string()
}

#[test]
fn every_truncation_and_every_changed_byte_is_an_error() {
    for (server, bytes) in FIXTURES {
        let fails = |mut bytes: &[u8]| read_file(&mut bytes, 1 << 20, &mut |_| true).is_err();
        for at in 0..bytes.len() {
            assert!(fails(&bytes[..at]), "{server} cut at {at}");
            let mut changed = bytes.to_vec();
            changed[at] ^= 1 << (at % 8);
            assert!(fails(&changed), "{server} changed at {at}");
        }
    }
}

#[test]
fn huge_counts_and_lengths_fail_where_the_input_ends() {
    const HUGE: &[u8] = b"\x81\xff\xff\xff\xff\xff\xff\xff\xff";
    for code in 0..=40 {
        for prefix in [&b""[..], b"\xc3", b"\xc3\x01", b"\x01"] {
            let records = [&[code, 1, b'k'], prefix, HUGE].concat();
            let bytes = [b"REDIS0015", &records[..]].concat();
            assert!(lines(&bytes, usize::MAX).is_err(), "type {code}");
        }
    }
}

#[test]
fn a_collection_is_delivered_before_its_end_is_read() {
    let endless_list = &b"REDIS0009\x01\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff"[..];
    let mut items = 0;
    let read = read_file(&mut endless_list.chain(repeat(0)), 10, &mut |event| {
        items += usize::from(matches!(event, Event::Element(_)));
        items < 10_000
    });
    assert!(matches!(read.unwrap_err().cause, Error::Stopped));
}

#[test]
fn other_files_are_named() {
    let dump = FIXTURES[0].1;
    for (bytes, expected) in [
        (&b""[..], "it is empty"),
        (b"\x1f\x8b\x08", "gzip"),
        (b"\xfd7zXZ\0", "xz"),
        (b"BZh9", "bzip2"),
        (b"\x04\x22\x4d\x18", "lz4"),
        (b"\xff\xfeR\0E\0", "byte order mark"),
        (b"*2\r\n$6\r\nSELECT\r\n", "append-only"),
        (b"key,value\n", "does not begin with REDIS"),
        (b"REDIS00", "truncated"),
        (b"REDIS0099", "version 99"),
        (&file("REDIS0011", b"\x08\x01k"), "type or opcode 8 (at byte 12)"),
        (&file("VALKEY080", b"\x18\x01k"), "type or opcode 24"),
        (&file("REDIS0009", b"\x03\x01k\x01\x01m\xfd"), "invalid score"),
        (&[dump, b"*1\r\n"].concat(), "follows the end"),
    ] {
        assert!(error(bytes).contains(expected), "{}", error(bytes));
    }
    assert!(lines(&[dump, &[b'a'; 40]].concat(), 1 << 20).is_ok());
}

#[test]
fn module_data_is_named_and_skipped() {
    // The id of `ReJSON-RL`, version 3; then one item of each kind.
    let module = b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\
        \x02\x01\x01\x05\x03abcd\x04abcdefgh\x05\x02{}\x00";
    let records = [
        &b"\xf7"[..],
        module,
        b"\x07\x04json",
        module,
        b"\xf4\x01\x02\x03\xf8\x09\xf3\x01name\x05\x01x\x00\xfd\x01\0\0\0\x00\x01k\x01v",
    ];
    let expected = [
        "0/json lost: data of the module type ReJSON-RL",
        "0/k@1000 =v",
        "skipped data of the module type ReJSON-RL",
        "skipped key metadata of a module",
    ];
    assert_eq!(lines(&file("REDIS0013", &records.concat()), 99).unwrap(), expected);
}

#[test]
fn encodings_of_other_releases_are_read() {
    let records: [&[u8]; 6] = [
        b"\x03\x01a\x02\x01m\x031.5\x01n\xff",
        b"\x16\x01b\x02\x05\x01f\x01v\x00\x01g\x01w",
        b"\xf2\x07\x02\x01f\x01g",
        b"\x20\x01c\x07\x01v\x01w",
        b"\x1e\x01d\x0e\x0e\0\0\0\x03\0\x07\x01\x81v\x02\x09\x01\xff",
        b"\x1f\x01e\x01\x01\x01f\x01v",
    ];
    let expected = [
        "0/a {m:1.5} {n:-inf}",
        "0/b {f=v@5} {g=w}",
        "0/c {f=v} {g=w}",
        "0/d {f=v} {g=9}",
        "0/e {f=v}",
    ];
    assert_eq!(lines(&file("REDIS0015", &records.concat()), 99).unwrap(), expected);
}
