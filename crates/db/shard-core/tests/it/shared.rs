//! A shared transaction does not fail a client because of a group that only another one needs.

use std::sync::Arc;

use futures_util::FutureExt as _;
use kv_core::{Batch, Command, Reply, ReplyError};
use shard_core::{Configuration, Coordinator, Known, Router, route_shared};
use stdx::{GroupId, NodeId};

/// In groups 1, 2 and 3.
pub(crate) const KEYS: [&[u8]; 3] = [b"b", b"c", b"a"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Failure {
    NoLeader,
    Unknown,
}

/// The configuration that [`KEYS`] describes.
pub(crate) fn three_groups() -> Arc<Known> {
    let nodes = || vec![NodeId::new(1)];
    let mut configuration = Configuration::first(nodes());
    for (group, key) in (1..).map(GroupId::new).zip(KEYS).skip(1) {
        let joined = configuration.join(group, nodes()).unwrap().stay().unwrap();
        let slots = [kv_core::hash_slot(key)].into_iter().collect();
        let assigned = joined.assign(&slots, group).unwrap();
        let (begun, migration) = assigned.begin_handover(GroupId::new(1), 1).unwrap();
        configuration = begun.end_handover(migration.id).unwrap();
    }
    Arc::new(Known::new(1, configuration))
}

/// Three groups. The first two grant every lock, and the third fails.
struct Cluster(Arc<Known>, Failure);

impl Cluster {
    fn new(failure: Failure) -> Self {
        Self(three_groups(), failure)
    }

    fn run(&self, clients: [&[&[u8]]; 2]) -> Result<Option<Vec<Vec<Reply>>>, Failure> {
        let batches = clients.map(|keys| {
            let mut batch = Batch::new();
            batch.push(&Command::MultiPut {
                pairs: keys.iter().map(|key| (*key, &b"1"[..])).collect(),
                only_if_none_exists: false,
            });
            batch
        });
        route_shared(self, &batches).now_or_never().unwrap()
    }
}

impl Coordinator for Cluster {
    type Error = Failure;
    type Patience = ();

    const UNKNOWN: Failure = Failure::Unknown;

    fn holder(&self, slot: u16, _: usize) -> GroupId {
        self.0.configuration.holder(slot)
    }

    async fn ask(&self, group: GroupId, _: Batch) -> Result<Vec<Reply>, Failure> {
        match group.get() {
            3 => Err(self.1),
            _ => Ok(vec![Reply::Integer(1)]),
        }
    }

    fn tell(&self, _: u16, _: Batch) {}

    fn patience(&self) {}

    async fn wait(&self, (): &mut ()) -> bool {
        false
    }

    fn unique(&self) -> [u8; 16] {
        [0; 16]
    }

    fn known(&self) -> Option<Arc<Known>> {
        Some(Arc::clone(&self.0))
    }
}

impl Router for Cluster {
    fn slot_of_cursor(&self, _: u64) -> u16 {
        unreachable!("nothing scans")
    }

    fn observe(&self, _: &Command<'_>) {}
}

#[test]
fn clients_run_by_themselves_if_a_group_that_not_all_need_cannot_prepare() {
    let not_reached = vec![vec![Reply::Error(ReplyError::NotReached)]; 2];
    for (failure, for_all) in
        [(Failure::NoLeader, Err(Failure::NoLeader)), (Failure::Unknown, Ok(Some(not_reached)))]
    {
        let cluster = Cluster::new(failure);
        assert_eq!(cluster.run([&KEYS, &KEYS[..2]]), Ok(None));
        assert_eq!(cluster.run([&KEYS, &KEYS]), for_all);
    }
}
