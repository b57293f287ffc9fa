//! A leader's report of its groups' sizes, with cursors at which their keys can be sampled.
//!
//! ```text
//! for each group   id | applied index | bytes | keys | keys with a deadline | 8 cursors
//! ```
//!
//! A report without cursors has the doubtful bytes in place of the first.

use engine::{EngineError, ReadView, cursor_of_slot};
use kv_core::SLOT_COUNT;
use kv_core::database::DatabaseSet;
use kv_core::eviction::DataSize;
use kv_core::slot::CURSOR_ORDER_BITS;
use shard_core::eviction::{CURSORS, GroupSize};
use stdx::{GroupId, Prng};

use super::state::Positions;
use crate::clock;
use crate::eviction::state::Eviction;
use crate::shards::handle::NodeHandle;

/// Reports the groups that a node leads. The cursors are for scans of `step` keys; 0 asks for none.
pub(crate) async fn report(node: &NodeHandle, state: &Eviction, step: u64) -> Vec<u64> {
    if step == 0 {
        *state.reported.lock() = Some((clock::now(), positions(node)));
    }
    let (mut numbers, databases) = (Vec::new(), state.limit().databases);
    let led = node.led_groups().into_iter().filter_map(|it| node.shared().replicas.get(it));
    for replica in Vec::from_iter(led) {
        let group = replica.group;
        match replica.read(move |view| measure(group, view, databases, step)).await {
            Ok(GroupSize {
                group,
                applied,
                bytes,
                doubtful_bytes,
                keys,
                expiring,
                mut cursors,
            }) => {
                if step == 0 {
                    cursors[0] = doubtful_bytes;
                }
                numbers.extend([group.get(), applied, bytes, keys, expiring]);
                numbers.extend(cursors);
            }
            Err(error) => tracing::debug!("cannot measure {}: {error}", replica.group),
        }
    }
    numbers
}

/// How far the groups that a node leads have applied. Their sizes change only together with this.
pub(crate) fn positions(node: &NodeHandle) -> Positions {
    let led = node.led_groups().into_iter().filter_map(|it| node.shared().replicas.get(it));
    led.map(|it| (it.group, it.engine.applied())).collect()
}

/// The size of a node's replicas, except those that cannot be read now.
pub(crate) fn local_bytes(node: &NodeHandle) -> u64 {
    let replicas = node.shared().replicas.all();
    let all = DatabaseSet::ALL;
    let sizes =
        replicas.iter().filter_map(|it| measure(it.group, &it.data.try_view()?, all, 0).ok());
    sizes.map(|it| it.bytes).sum()
}

/// Reads a report that was made for this `step`.
pub(crate) fn parse(numbers: &[u64], step: u64) -> impl Iterator<Item = GroupSize> {
    numbers.as_chunks::<{ 5 + CURSORS }>().0.iter().map(move |numbers| {
        let [group, applied, bytes, keys, expiring, cursors @ ..] = *numbers;
        let (group, doubtful_bytes) = (GroupId::new(group), if step == 0 { cursors[0] } else { 0 });
        GroupSize { group, applied, bytes, doubtful_bytes, keys, expiring, cursors }
    })
}

fn measure(
    group: GroupId,
    view: &ReadView<'_>,
    databases: DatabaseSet,
    step: u64,
) -> Result<GroupSize, EngineError> {
    let counts = view.database_sizes()?;
    let DataSize { bytes, doubtful_bytes } =
        DataSize::of(view.machine(), view.user_bytes(), counts[0].iter().sum());
    let [keys, expiring] = counts.map(|it| databases.sum(&it));
    Ok(GroupSize {
        group,
        applied: view.applied().get(),
        bytes,
        doubtful_bytes,
        keys,
        expiring,
        cursors: if step == 0 { [0; CURSORS] } else { random_cursors(view, step)? },
    })
}

/// Cursors whose scans reach every key about equally often. Random numbers would not do: a hash
/// tag can put most keys into one slot.
///
/// A scan ends with its range of the group's slots. The first keys of a range would be reached
/// least often, so `step` further ranks stand for its start.
fn random_cursors(view: &ReadView<'_>, step: u64) -> Result<[u64; CURSORS], EngineError> {
    let (served, mut slots, mut padding) = (view.machine().slots(), Vec::new(), step);
    for slot in 0..SLOT_COUNT {
        if served.is_some_and(|it| !it.contains(slot)) {
            padding = step;
        } else if let count @ 1.. = view.count_in_slot(slot)? {
            slots.push((slot, core::mem::take(&mut padding), count));
        }
    }
    let total: u64 = slots.iter().map(|(_, padding, count)| padding + count).sum();
    let mut prng = Prng::from_seed(stdx::random_id());
    let mut ranks = [0; CURSORS].map(|_| prng.below(total.max(1)));
    ranks.sort_unstable();
    let (mut cursors, mut next, mut before) = ([0; CURSORS], 0, 0);
    for (slot, padding, count) in slots {
        while next < CURSORS && ranks[next] < before + padding + count {
            let rank = (ranks[next] - before).saturating_sub(padding);
            cursors[next] = cursor_of_slot(slot) + (1 << CURSOR_ORDER_BITS) / count * rank;
            next += 1;
        }
        before += padding + count;
    }
    prng.shuffle(&mut cursors);
    Ok(cursors)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test may block")]
mod tests {
    use bytes::BytesMut;
    use engine::{Engine as _, MemoryEngine};
    use kv_core::shards::{Shift, ShiftStep};
    use kv_core::{Command, Put, SlotSet, begin_payload, hash_slot};

    use super::*;

    #[test]
    fn a_large_migrating_key_does_not_count_as_part_of_the_others() {
        let engine = MemoryEngine::new();
        let bytes_after = |command: &Command<'_>| {
            let mut entry = BytesMut::new();
            begin_payload(&mut entry, 1);
            command.encode(&mut entry);
            engine.apply(engine.applied().next(), engine.applied_term(), &entry, None).unwrap();
            measure(GroupId::new(1), &engine.view(), DatabaseSet::ALL, 0).unwrap().bytes
        };
        let small = bytes_after(&Command::Put(Put::new(b"a", b"small")));
        assert!(bytes_after(&Command::Put(Put::new(b"b", &[0; 1_000]))) > small + 1_000);
        let mut slots = SlotSet::default();
        slots.insert(hash_slot(b"b"));
        let freeze = Shift { id: 1, step: ShiftStep::Freeze { slots } };
        assert_eq!(bytes_after(&Command::Shift(Box::new(freeze))), small);
    }
}
