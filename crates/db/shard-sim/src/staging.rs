//! The transactional workloads again, with limits so low that most transactions are staged, and
//! clients that copy and rename a list page by page.

use kv_core::rollout::Rollout;
use kv_core::{Reply, ReplyError};
use shard_core::copy_if_large;

use crate::clients::{name, once};
use crate::coordinator::{Router, retry_until_reply};
use crate::queues::containers::{add, batch_of, command, element, elements, read, require_success};
use crate::runs::{TRANSACTION_FAULT_DURATION, bank_settings, without_counters};
use crate::{Planted, ShardScenario, Shared, keyspace, lock, model, queues, turn};

/// The elements with which a list begins: several pages.
const ELEMENTS: usize = 40;

/// Runs a seed of each workload. Returns the number of chunks that coordinators asked to run in
/// each.
///
/// # Errors
///
/// The first violated invariant.
pub fn run_staged(seed: u64, planted: Option<Planted>) -> Result<[u64; 5], String> {
    let bank = ShardScenario::new(seed, bank_settings(planted));
    let [mut commands, mut flushes, mut lists, jobs] =
        [(); 4].map(|()| without_counters(seed, planted));
    commands.add_client(|world| model::client(world, None));
    commands.add_client(model::contend);
    flushes.add_client(keyspace::refill);
    flushes.add_client(keyspace::inspect);
    flushes.add_client(keyspace::rename);
    for client in 0..2 {
        lists.add_client(|world| transfer(world, client));
    }
    let worlds = [&bank, &commands, &flushes, &lists, &jobs].map(ShardScenario::shared);
    for world in &worlds {
        let mut world = lock(world);
        (world.rollout, world.staged_chunks) = (Rollout::NEWEST, Some(0));
    }
    for mut story in [bank, commands, flushes, lists] {
        story.run(TRANSACTION_FAULT_DURATION)?;
        story.end()?;
    }
    queues::run_in(jobs, None)?;
    Ok(worlds.map(|world| lock(&world).staged_chunks.unwrap_or(0)))
}

async fn transfer(world: Shared, client: usize) {
    lock(&world).busy += 1;
    if let Err(violation) = pass_around(&world, client).await {
        lock(&world).violation = Some(violation);
    }
    lock(&world).busy -= 1;
}

/// Passes a growing list around three keys, until faults stop.
async fn pass_around(world: &Shared, client: usize) -> Result<(), String> {
    let key = |round: usize| format!("list:{client}:{}", round % 3);
    let mut list: Vec<_> = (0..ELEMENTS).map(|nth| element("first", nth)).collect();
    write(world, &add(&key(0), &list)).await?;
    let mut round = 0;
    while !lock(world).is_calm {
        let (source, target) = (key(round), key(round + 1));
        let (line, left) = match round % 2 {
            0 => (format!("rename {source} {target}"), Vec::new()),
            _ => (format!("copy {source} {target} REPLACE"), list.clone()),
        };
        write(world, &line).await?;
        list.push(element("later", round));
        write(world, &add(&target, &list[list.len() - 1..])).await?;
        for (key, expected) in [(&source, &left), (&target, &list)] {
            let reply = retry_until_reply(world, &batch_of(&command(&read(key), 0))).await;
            if elements(&reply) != *expected {
                return Err(format!("after {line}, {key} is {reply:?}"));
            }
        }
        round += 1;
    }
    Ok(())
}

/// Runs a command exactly once, as a frontend without an executor would.
async fn write(world: &Shared, line: &str) -> Result<(), String> {
    let token = lock(world).prng.next_u64().to_le_bytes();
    let batch = once(name(&token, 0, None), command(line, 0));
    loop {
        turn().await;
        let router = Router::anywhere(world);
        let reply = match copy_if_large(&router, &batch).await {
            Some(outcome) => outcome.ok(),
            None => router.run(&batch).await,
        };
        match reply {
            None
            | Some(Reply::Error(
                ReplyError::AcrossGroups
                | ReplyError::Elsewhere
                | ReplyError::Held
                | ReplyError::NotReached,
            )) => {}
            Some(reply) => return require_success(line, &reply),
        }
    }
}
