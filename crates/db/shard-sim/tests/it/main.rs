//! Slot migration in the scenarios of the courses' sharding labs and in randomized ones, and
//! planted bugs that must be found. `SCENARIOS.md` has the labs' tests by name.

mod backups;
mod bank;
mod challenges;
mod clerks;
mod commits;
mod controllers;
mod databases;
mod eviction;
mod failures;
mod groups;
mod large;
mod model;
mod queues;
mod recovery;
mod routing;
mod staging;
mod watches;
mod wild;

use std::time::Duration;

use kv_core::hash_slot;
use shard_core::Configuration;
use shard_sim::{REPLICAS, Settings, ShardScenario, Summary};
use stdx::{GroupId, NodeId};

/// The result of a story's step, with a message on failure.
type Checked<T = ()> = Result<T, String>;

/// Four groups in addition to the controller.
const FOUR: Settings = Settings { groups: 4, ..Settings::QUIET };

/// The labs' request timeout.
const SOON: Duration = Duration::from_secs(2);

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn group(id: u64) -> GroupId {
    GroupId::new(id)
}

fn nodes() -> Vec<NodeId> {
    (1..=REPLICAS as u64).map(NodeId::new).collect()
}

fn join(id: u64) -> impl Fn(&Configuration) -> Option<Configuration> + Send + Sync {
    move |it| it.join(group(id), nodes()).ok()
}

fn leave(id: u64) -> impl Fn(&Configuration) -> Option<Configuration> + Send + Sync {
    move |it| it.leave(group(id)).ok()
}

/// Runs a story for several seeds, and sums their summaries. Each run must settle and pass the
/// final checks.
#[track_caller]
fn tell(seeds: u64, settings: Settings, story: impl Fn(&mut ShardScenario) -> Checked) -> Summary {
    let mut sum = Summary::default();
    for seed in 0..seeds {
        let mut world = ShardScenario::new(seed, settings);
        match story(&mut world).and_then(|()| world.end()) {
            Ok(summary) => sum += summary,
            Err(why) => panic!("seed {seed}: {why}"),
        }
    }
    sum
}

fn check(is_so: bool, otherwise: impl FnOnce() -> String) -> Checked {
    if is_so { Ok(()) } else { Err(otherwise()) }
}

fn keys(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("key-{number}")).collect()
}

/// Splits the keys into those that a group owns and the rest.
fn divide(story: &ShardScenario, keys: &[String], id: u64) -> (Vec<String>, Vec<String>) {
    let configuration = story.configuration();
    let is_there = |key: &String| configuration.holder(hash_slot(key.as_bytes())) == group(id);
    keys.iter().cloned().partition(is_there)
}

fn write(story: &mut ShardScenario, keys: &[String], value: &str) -> Checked {
    let written = story.write(keys, value, SOON * 5)?;
    check(written == keys.len(), || format!("{written} writes"))
}

/// Checks that all keys have this value, and are read in time.
fn read(story: &mut ShardScenario, keys: &[String], value: &str) -> Checked {
    let found = story.read(keys, value, SOON * 5)?;
    check(found == keys.len(), || format!("{found} of {} reads", keys.len()))
}

/// These groups share all slots; group 1, which had them at first, has none.
fn found(story: &mut ShardScenario, groups: impl IntoIterator<Item = u64>) -> Checked {
    story.join(groups)?;
    story.leave([1])
}
