//! A staged change with a token runs once, even if its retry takes longer than the token is kept.

use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::staging::{StagingLimits, Tail};
use kv_core::{
    Batch, Command, MapTable, Once, Reply, RequestName, Stamp, StateMachine, Transaction,
};
use shard_core::{Configuration, Coordinator, Known, run_with_tail};
use stdx::{GroupId, NodeId};

use crate::across::{batch, now};

const KEEP_MS: u64 = 100;

#[derive(Default)]
struct State {
    machine: StateMachine,
    table: MapTable,
    entries: u64,
    elapsed_ms: u64,
    /// The time that each entry takes.
    entry_ms: u64,
}

/// A cluster of one group.
#[derive(Default)]
struct One(Mutex<State>);

impl Coordinator for One {
    type Error = ();
    type Patience = ();

    const UNKNOWN: () = ();

    fn holder(&self, _: u16, _: usize) -> GroupId {
        GroupId::new(1)
    }

    async fn ask(&self, _: GroupId, commands: Batch) -> Result<Vec<Reply>, ()> {
        let State { machine, table, entries, elapsed_ms, entry_ms } = &mut *self.0.lock().unwrap();
        (*entries, *elapsed_ms) = (*entries + 1, *elapsed_ms + *entry_ms);
        let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
        let stamp = Stamp { now_ms: 1_000 + *elapsed_ms, calendar_ahead_ms: None };
        PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
        entry.extend_from_slice(commands.bytes());
        machine.apply_entry(table, &entry, Some(&mut replies)).unwrap();
        Ok(replies)
    }

    fn tell(&self, slot: u16, commands: Batch) {
        now(self.ask(self.holder(slot, 0), commands)).unwrap();
    }

    fn patience(&self) {}

    async fn wait(&self, (): &mut ()) -> bool {
        false
    }

    fn unique(&self) -> [u8; 16] {
        u128::from(self.0.lock().unwrap().entries).to_le_bytes()
    }

    fn known(&self) -> Option<Arc<Known>> {
        Some(Arc::new(Known::new(0, Configuration::first(vec![NodeId::new(1)]))))
    }

    fn staging_limits(&self) -> StagingLimits {
        StagingLimits::SCALED_DOWN
    }
}

/// Many increments of one key.
struct Increments;

impl Tail for Increments {
    fn pieces(&self) -> Box<dyn Iterator<Item = Batch> + Send + '_> {
        Box::new((1..50).map(|_| batch(&Command::Increment { key: b"count", by: 1 })))
    }
}

#[test]
fn a_slow_retry_returns_the_saved_reply() {
    let cluster = One::default();
    let then = vec![Command::Increment { key: b"count", by: 1 }];
    let command = Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }));
    let name = RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: KEEP_MS };
    let head = batch(&Command::Once(Box::new(Once { name, command })));
    let run = || now(run_with_tail(&cluster, &head, &Increments)).unwrap().unwrap();
    let first = run();
    assert!(matches!(&first, Reply::Transaction(it) if it.replies.len() == 50), "{first:?}");
    cluster.0.lock().unwrap().entry_ms = KEEP_MS * 2 / 3;
    assert_eq!(run(), first);
    let count = now(cluster.ask(GroupId::new(1), batch(&Command::Get { key: b"count" })));
    assert_eq!(count, Ok(vec![Reply::Value(Some("50".into()))]));
}
