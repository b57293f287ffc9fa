//! A fleet of mostly idle workers that pop with a short timeout, as Sidekiq's do. No job is
//! delivered twice, and one is lost only if a worker's pop has had an unknown outcome.

use std::collections::BTreeSet;
use std::sync::Arc;

use stdx::Prng;
use tokio::task::JoinSet;

use super::clients::{Load, UNWATCHED};
use super::frontends::{Answer, Redis};
use super::history::Outcome;

pub(super) const WORKERS: usize = 24;

/// The jobs of one push, which wake several workers at once.
const BURST: usize = 8;

/// Uses the queue until the load is over and the queue is empty. Returns a summary in prose.
pub(super) async fn run(
    load: Arc<Load>,
    mut producer: Redis,
    workers: Vec<Redis>,
    mut prng: Prng,
) -> String {
    let queue = format!("{UNWATCHED}fleet");
    let mut fleet = JoinSet::new();
    for mut redis in workers {
        let (load, queue, prng) = (Arc::clone(&load), queue.clone(), prng.split());
        fleet.spawn(async move { work(&load, &mut redis, &queue, prng).await });
    }
    let mut pushes = Vec::new();
    while !load.is_over() || !pushes.contains(&Outcome::Ok) {
        let jobs = Vec::from_iter(pushes.len()..pushes.len() + BURST);
        let outcome = producer.run::<u64>(&redis::Cmd::lpush(&queue, jobs)).await.outcome();
        pushes.extend([outcome; BURST]);
        load.pause(&mut prng, 64).await;
    }
    let mut results = fleet.join_all().await;
    results.push(work(&load, &mut producer, &queue, prng).await);

    let mut delivered = BTreeSet::new();
    for job in results.iter().flat_map(|(jobs, _)| jobs) {
        assert!(delivered.insert(*job), "job {job} was delivered twice");
        assert_ne!(pushes[*job], Outcome::Failed, "job {job} was refused, and yet queued");
    }
    let is_lost = |job: &usize| pushes[*job] == Outcome::Ok && !delivered.contains(job);
    let lost = (0..pushes.len()).filter(is_lost).count();
    let unknown: usize = results.iter().map(|(_, unknown)| unknown).sum();
    assert!(lost <= unknown, "{lost} jobs were lost, and only {unknown} pops were in doubt");
    format!(
        "{WORKERS} workers with timeouts got {} jobs; {lost} were lost with the reply to their pop.",
        delivered.len()
    )
}

/// Returns the jobs that it was given, and the number of its pops with an unknown outcome.
async fn work(load: &Load, redis: &mut Redis, queue: &str, mut prng: Prng) -> (Vec<usize>, usize) {
    let (mut jobs, mut unknown) = (Vec::new(), 0);
    loop {
        let timeout = 0.1 * (2 + prng.index(8)) as f64;
        match redis.run::<Option<(String, usize)>>(&redis::Cmd::brpop(queue, timeout)).await {
            Answer::Done(Some((_, job))) => jobs.push(job),
            Answer::Done(None) if load.is_over() && is_empty(redis, queue).await => {
                return (jobs, unknown);
            }
            Answer::Done(None) => {}
            other => {
                unknown += usize::from(other.outcome() == Outcome::Unknown);
                load.pause(&mut prng, 16).await;
            }
        }
    }
}

/// A timeout does not show that, because a late client gets no job.
async fn is_empty(redis: &mut Redis, queue: &str) -> bool {
    matches!(redis.run(&redis::Cmd::llen(queue)).await, Answer::Done(0_u64))
}
