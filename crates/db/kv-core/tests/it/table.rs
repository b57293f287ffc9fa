//! The table that all tests use, and how it is filled.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::BytesMut;
pub(crate) use kv_core::MapTable;
use kv_core::layout::put_record;
use kv_core::limits::ANSWERS_BYTES_MAX;
use kv_core::once::answer_key;
use kv_core::{Batch, Command, Kind, Meta, Reply, StateMachine, Table, begin_payload};

/// Applies a command as an entry of its own.
pub(crate) fn apply<T: Table<Error = Infallible>>(
    machine: &mut StateMachine,
    table: &mut T,
    now_ms: u64,
    command: &Command<'_>,
) -> Reply {
    let mut batch = Batch::new();
    batch.push(command);
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, now_ms);
    payload.extend_from_slice(batch.bytes());
    let mut replies = Vec::new();
    machine.apply_entry(table, &payload, Some(&mut replies)).unwrap();
    assert_eq!(replies.len(), 1);
    replies.remove(0)
}

/// A record as encoded in backups and slot migrations.
pub(crate) fn record(key: &[u8], meta: Meta, value: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    put_record(&mut record, key, meta, value);
    record
}

/// A table at its size limit for saved replies, which expire at `ends_ms`.
pub(crate) fn full_of_answers(ends_ms: u64) -> MapTable {
    let meta = Meta { kind: Kind::Answer, version: 0, expires_ms: ends_ms };
    let value = vec![0; usize::try_from(ANSWERS_BYTES_MAX).unwrap()];
    MapTable(BTreeMap::from([(answer_key(0, b"other").to_vec(), (meta, value))]))
}
