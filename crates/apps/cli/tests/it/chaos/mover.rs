//! An administrator that migrates slots between groups continuously.

use std::sync::Arc;

use kv::client::{Client, Outcome};
use kv_core::SLOT_COUNT;
use kv_proto::shard::v1::change_request::Change;
use kv_proto::shard::v1::{Move, SlotRange};
use stdx::Prng;

use super::clients::Load;

/// Each migration moves one of this many equal slot ranges.
const PARTS: u64 = 8;
/// By default, 300 ms pass between two migrations on average.
const PAUSE_WEIGHT: u32 = 30;

/// Starts slot migrations until the load ends, without waiting for earlier ones. Returns how many
/// were accepted.
pub(crate) async fn move_slots(
    load: Arc<Load>,
    client: Client,
    groups: u64,
    mut prng: Prng,
) -> u64 {
    let mut moves = 0;
    while !load.is_over() {
        let part = prng.below(PARTS);
        let [first, end] = [part, part + 1]
            .map(|it| u32::try_from(it * u64::from(SLOT_COUNT) / PARTS).expect("a slot"));
        let change = Change::Move(Move {
            slots: vec![SlotRange { first, last: end - 1 }],
            group: 1 + prng.below(groups),
        });
        let turn = load.migrations.lock().await;
        moves +=
            u64::from(matches!(client.change_shards(change, false).await, Outcome::Committed(_)));
        drop(turn);
        load.pause(&mut prng, PAUSE_WEIGHT).await;
    }
    moves
}
