//! New segments are zeroed ahead of small writes.

use std::sync::Arc;

use bytes::Bytes;
use stdx::{ByteSize, GroupId, LogIndex, NodeId, Term};
use wal::disk::MemoryDisk;
use wal::{Append, Identity, LogEntry, Options};

/// The disk operations of appending `count` entries of this size, one by one.
fn operations(count: u64, bytes: usize) -> u64 {
    let disk = MemoryDisk::new();
    let (cluster, node) = (1, NodeId::new(1));
    let mut options = Options::new(Identity { cluster, node });
    options.segment_bytes = ByteSize::mib(1);
    let mut opened = wal::open_on(Arc::new(disk.clone()), options).unwrap();
    let before = disk.operations();
    for index in 1..=count {
        let entry = LogEntry {
            index: LogIndex::new(index),
            term: Term::new(1),
            kind: 0,
            payload: Bytes::from(vec![7; bytes]),
        };
        let append = Append { group: GroupId::new(1), vote: None, entries: &[entry], base: None };
        opened.log.append(&[append]).unwrap();
    }
    disk.operations() - before
}

#[test]
fn one_write_of_zeros_serves_many_small_appends_and_large_ones_get_none() {
    assert_eq!(operations(100, 100), 100 + 1);
    assert_eq!(operations(34, 8 << 10), 34 + 2);
    assert_eq!(operations(3, 200 << 10), 3);
}
