//! Fleets of blocked workers: the cost of serving them, and workers that leave.

use super::blocking::blocked;
use super::{Client, Site};
use crate::cluster::n;

const WORKERS: usize = 500;

/// The log entries for the jobs' push and all their pops.
const ENTRIES_MAX: u64 = 8;

/// Blocks the workers one after the other, at all three nodes in turn.
async fn fleet(site: &Site, command: impl Fn(usize) -> String) -> Vec<Client> {
    let mut observers = Vec::new();
    for id in [1, 2, 3].map(n) {
        observers.push(site.connect(id).await);
    }
    let mut workers = Vec::new();
    for number in 0..WORKERS {
        let mut worker = site.connect(n(number as u64 % 3 + 1)).await;
        worker.send(&command(number)).await;
        let count = format!("blocked_clients:{}\r", number / 3 + 1);
        while !observers[number % 3].call("INFO clients").await.contains(&count) {}
        workers.push(worker);
    }
    workers
}

/// Hands one job to each worker with one write, and checks the order and the number of entries.
async fn hand_out(command: impl Fn(usize) -> String, push: &str, reply: impl Fn(usize) -> String) {
    let site = Site::of(3).await;
    site.until_introduced().await;
    let leader = site.cluster.leader().await;
    let mut producer = site.connect(leader).await;
    producer.write("XGROUP CREATE stream workers $ MKSTREAM").await;
    let mut workers = fleet(&site, command).await;
    let handle = site.cluster.handle(leader);
    let before = handle.database().view().applied().get();
    producer.send(push).await;
    for (number, worker) in workers.iter_mut().enumerate() {
        assert_eq!(worker.next().await, reply(number));
    }
    let entries = handle.database().view().applied().get() - before;
    assert!(entries <= ENTRIES_MAX, "{entries} entries");
}

fn jobs(start: &str, job: impl Fn(usize) -> String) -> String {
    format!("{start} {}", Vec::from_iter((0..WORKERS).map(job)).join(" "))
}

/// Defines a test for each blocking command, with the write that brings the jobs and their replies.
macro_rules! commands {
    ($($name:ident: $command:literal, $push:literal, $job:literal => $reply:literal;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let with = |text: &str, number: usize| text.replace('#', &number.to_string());
            let push = jobs($push, |it| with($job, it));
            hand_out(|it| with($command, it), &push, |it| with($reply, it)).await;
        }
    )*};
}

commands! {
    blpop_serves_500_workers_with_a_few_entries: "BLPOP q 0", "RPUSH q", "#" => "[q #]";
    brpop_serves_500_workers_with_a_few_entries: "BRPOP high q 0", "LPUSH q", "#" => "[q #]";
    blmpop_serves_500_workers_with_a_few_entries: "BLMPOP 0 1 q LEFT", "RPUSH q", "#" => "[q [#]]";
    blmove_serves_500_workers_with_a_few_entries: "BLMOVE q w# LEFT LEFT 0", "RPUSH q", "#" => "#";
    brpoplpush_serves_500_workers_with_a_few_entries: "BRPOPLPUSH q busy 0", "LPUSH q", "#" => "#";
    bzpopmin_serves_500_workers_with_a_few_entries: "BZPOPMIN q 0", "ZADD q", "# #" => "[q # #]";
    bzpopmax_serves_500_workers_with_a_few_entries: "BZPOPMAX q 0", "ZADD q", "-#.5 #" => "[q # -#.5]";
    bzmpop_serves_500_workers_with_a_few_entries: "BZMPOP 0 1 q MIN", "ZADD q", "# #" => "[q [[# #]]]";
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn xreadgroup_serves_500_workers_with_a_few_entries() {
    let command = |it| format!("XREADGROUP GROUP workers w{it} COUNT 1 BLOCK 0 STREAMS stream >");
    let push = jobs("MULTI\n", |it| format!("XADD stream 1-{it} job {it}\n")) + "EXEC";
    hand_out(command, &push, |it| format!("[[stream [[1-{it} [job {it}]]]]]")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_job_is_popped_for_a_worker_that_has_hung_up() {
    let site = Site::of(3).await;
    site.until_introduced().await;
    let mut workers = Vec::new();
    for id in [1, 2, 3].map(n).into_iter().cycle().take(60) {
        workers.push(blocked(&site, id, "BLPOP q 0").await);
    }
    let mut producer = site.connect(n(1)).await;
    // The push does not wait until the nodes have noticed.
    let mut workers = Vec::from_iter(workers.into_iter().step_by(2));
    producer.write(&format!("RPUSH q{}", " job".repeat(60))).await;
    for worker in &mut workers {
        assert_eq!(worker.next().await, "[q job]");
    }
    assert_eq!(producer.call("LLEN q").await, "30");
}
