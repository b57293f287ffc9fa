//! The entry points: one workload each, under faults that are drawn from a seed.

use core::time::Duration;

use crate::{
    Planted, RoutingBug, Settings, ShardScenario, Summary, keyspace, model, multi_puts, pipelines,
    watches,
};

/// The duration of the fault phase of [`run`].
const FAULT_DURATION: Duration = Duration::from_secs(2);

/// The same for workloads with transactions, which take many requests each.
pub(crate) const TRANSACTION_FAULT_DURATION: Duration = Duration::from_secs(8);

/// The same for [`run_model`], whose only writer waits for every reply.
const MODEL_DURATION: Duration = Duration::from_secs(20);

/// Runs a seed with counting clients: a phase with all kinds of faults, then recovery.
///
/// # Errors
///
/// The first violated invariant.
pub fn run(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = ShardScenario::new(seed, Settings::wild(planted));
    story.run(FAULT_DURATION)?;
    story.end()
}

/// The same with clients that move money between groups.
///
/// # Errors
///
/// The first violated invariant.
pub fn run_bank(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = ShardScenario::new(seed, bank_settings(planted));
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

/// The same with pipelining clients that contend for keys.
///
/// # Errors
///
/// The first reply that differs from the sequential model, or another violated invariant.
pub fn run_pipelines(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = without_counters(seed, planted);
    for client in 0..3 {
        story.add_client(|world| pipelines::pipeline(world, client));
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

/// The same with clients whose `MSET`s share transactions.
///
/// # Errors
///
/// The first `MSET` whose keys contradict its reply or each other, or another violated invariant.
pub fn run_multi_puts(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = without_counters(seed, planted);
    for client in 0..3 {
        story.add_client(|world| multi_puts::write(world, client));
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

/// The same with clients that run keyspace-wide commands.
///
/// # Errors
///
/// The first count or listing that shows half of a transaction, or another violated invariant.
pub fn run_keyspace(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = without_counters(seed, planted);
    story.add_client(keyspace::refill);
    story.add_client(keyspace::inspect);
    for _ in 0..3 {
        story.add_client(keyspace::rename);
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

/// The same with one client that sends all data commands, and others that contend for its keys.
///
/// # Errors
///
/// The first pipeline whose replies no sequential order explains, or another violated invariant.
pub fn run_model(seed: u64, bug: Option<RoutingBug>) -> Result<Summary, String> {
    let mut story = without_counters(seed, None);
    story.add_client(|world| model::client(world, bug));
    for _ in 0..2 {
        story.add_client(model::contend);
    }
    story.run(MODEL_DURATION)?;
    story.end()
}

/// The same with clients that watch missing keys.
///
/// # Errors
///
/// The first transaction that ran or aborted wrongly, or another violated invariant.
pub fn run_watches(seed: u64) -> Result<Summary, String> {
    let mut story = without_counters(seed, None);
    for client in 0..3 {
        story.add_client(|world| watches::watch(world, client));
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

pub(crate) const fn bank_settings(planted: Option<Planted>) -> Settings {
    Settings { counters: 0, tellers: 3, ..Settings::wild(planted) }
}

pub(crate) fn without_counters(seed: u64, planted: Option<Planted>) -> ShardScenario {
    let settings = Settings { counters: 0, ..Settings::wild(planted) };
    let story = ShardScenario::new(seed, settings);
    story.resolve_early();
    story
}
