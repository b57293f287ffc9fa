//! A job queue with one producer and two blocking consumers: every acknowledged job is taken
//! exactly once, in order.

use std::collections::BTreeSet;
use std::sync::Arc;

use stdx::Prng;

use super::clients::{Load, UNWATCHED};
use super::frontends::{Answer, Redis};
use super::history::Outcome;

/// Uses the queue until the load is over and the queue is empty. Returns a summary in prose.
pub(super) async fn run(load: Arc<Load>, clients: [Redis; 3], mut prng: Prng) -> String {
    let [queue, taken] = ["queue", "taken"].map(|name| format!("{UNWATCHED}{name}"));
    let [mut producer, mut first, mut second] = clients;
    let mut take = redis::cmd("BLMOVE");
    take.arg(&queue).arg(&taken).arg(&["LEFT", "RIGHT", "1"]);
    let (pushes, some, more) = tokio::join!(
        produce(&load, &mut producer, &queue, prng.split()),
        consume(&load, &mut first, &take, prng.split()),
        consume(&load, &mut second, &take, prng.split()),
    );
    let last = consume(&load, &mut producer, &take, prng.split()).await;
    let mut stored: Vec<usize> = loop {
        match producer.run(&redis::Cmd::lrange(&taken, 0, -1)).await {
            Answer::Done(jobs) => break jobs,
            _ => load.pause(&mut prng, 4).await,
        }
    };

    let mut distinct = BTreeSet::new();
    for job in &stored {
        assert!(distinct.insert(*job), "job {job} was taken twice");
        assert_ne!(pushes[*job], Outcome::Failed, "job {job} was refused, and yet queued");
    }
    for job in [some, more, last].concat() {
        assert!(distinct.remove(&job), "job {job} was delivered twice, or without being moved");
    }
    let is_acknowledged = |job: &usize| pushes[*job] == Outcome::Ok;
    stored.retain(is_acknowledged);
    let acknowledged = Vec::from_iter((0..pushes.len()).filter(is_acknowledged));
    assert_eq!(stored, acknowledged, "jobs were lost or reordered");
    format!("{} jobs passed through a queue.", stored.len())
}

/// Returns the outcome of pushing each job.
async fn produce(load: &Load, redis: &mut Redis, queue: &str, mut prng: Prng) -> Vec<Outcome> {
    let mut pushes = Vec::new();
    while !load.is_over() || !pushes.contains(&Outcome::Ok) {
        pushes.push(redis.run::<u64>(&redis::Cmd::rpush(queue, pushes.len())).await.outcome());
        load.pause(&mut prng, 8).await;
    }
    pushes
}

/// Returns the jobs that it was given.
async fn consume(load: &Load, redis: &mut Redis, take: &redis::Cmd, mut prng: Prng) -> Vec<usize> {
    let mut jobs = Vec::new();
    loop {
        match redis.run(take).await {
            Answer::Done(Some(job)) => jobs.push(job),
            Answer::Done(None) if load.is_over() => return jobs,
            _ => load.pause(&mut prng, 4).await,
        }
    }
}
