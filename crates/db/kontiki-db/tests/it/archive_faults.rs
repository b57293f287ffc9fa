//! Restores random times of a cluster that ran cross-shard work while nodes failed and slots moved.
//!
//! `KONTIKI_TEST_ARCHIVE` names an empty location instead of a temporary one, such as a prefix in a
//! real object store.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};
use std::{env, thread};

use backup::archive::Timestamp;
use redis::Pipeline;
use stdx::Prng;
use testkit::{DEADLINE, eventually};

use crate::cluster::{Cluster, connect};

const RESTORES: usize = 100;
/// Those of them whose time is during a staged transaction.
const STAGED_RESTORES: usize = 12;
/// The increments, and the decrements, of a staged transfer: together they exceed an entry.
const STAGED_AMOUNT: i64 = 33_000;
const ACCOUNTS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// Consecutive numbers go to these sets in turn, which are in different groups.
const SETS: [&str; 4] = ["{a}set", "{b}set", "{c}set", "{d}set"];
/// Twice the error at which the cluster corrects its calendar.
const CLOCK_ERROR_MS: u64 = 1_000;

/// Pays for a job, and queues it.
const ORDER: &str = "redis.call('DECR', KEYS[1]) redis.call('INCR', KEYS[2]) \
                     return redis.call('RPUSH', KEYS[4], redis.call('INCR', KEYS[3]))";

#[derive(Default)]
struct Load {
    is_over: AtomicBool,
    /// The acknowledged requests of each client.
    done: [AtomicU64; 4],
    /// When each number was first sent to its set.
    sent_ms: Mutex<Vec<u64>>,
}

impl Load {
    fn request(&self, client: usize, prng: &mut Prng) -> Pipeline {
        let (mut request, mut accounts) = (redis::pipe(), ACCOUNTS);
        prng.shuffle(&mut accounts);
        let [from, to, ..] = accounts;
        match client {
            0 => request.atomic().decr(from, 7).incr(to, 7),
            1 => request.cmd("EVAL").arg(&[ORDER, "4", from, to, "{a}jobs", "{b}queue"][..]),
            2 => request.cmd("LMOVE").arg(&["{b}queue", "{d}done", "LEFT", "RIGHT"][..]),
            _ => {
                let number = usize::try_from(self.done[client].load(Ordering::SeqCst)).unwrap();
                self.sent_ms.lock().unwrap().resize(number + 1, now_ms());
                request.sadd(SETS[number % SETS.len()], number)
            }
        };
        request
    }

    fn run(&self, client: usize, first_port: u16, mut prng: Prng) {
        let mut connection = None;
        while !self.is_over.load(Ordering::SeqCst) {
            let port = first_port + [0, 3, 6][prng.index(3)];
            connection = connection.or_else(|| connect(port, Duration::from_secs(2)).ok());
            connection.take_if(|it| self.request(client, &mut prng).exec(it).is_err());
            self.done[client].fetch_add(connection.is_some().into(), Ordering::SeqCst);
            // This limits the rate, and so the log that every restore replays.
            thread::sleep(Duration::from_millis(prng.below(10)));
        }
    }

    fn until_progress(&self) {
        let wanted = self.done.each_ref().map(|it| (it, it.load(Ordering::SeqCst) + 10));
        eventually("progress", || {
            wanted.iter().all(|(it, count)| it.load(Ordering::SeqCst) >= *count)
        });
    }
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

/// Runs a transfer that is staged, and returns the period of its `EXEC`.
fn staged_transfer(cluster: &Cluster) -> Range<u64> {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.port)).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut replies = BufReader::new(stream.try_clone().unwrap()).lines();
    let mut send = |line: &str, count: usize| {
        stream.write_all(format!("{line}\r\n").repeat(count).as_bytes()).unwrap();
        replies.nth(count - 1).unwrap().unwrap()
    };
    send("MULTI", 1);
    for line in ["DECR {a}staged", "INCR {b}staged"] {
        (0..STAGED_AMOUNT / 1_000).for_each(|_| assert_eq!(send(line, 1_000), "+QUEUED"));
    }
    let began = cluster.now();
    assert_eq!(send("EXEC", 1), format!("*{}", 2 * STAGED_AMOUNT));
    began.0..cluster.now().0
}

/// Checks the invariants, and returns the count of the consecutive numbers.
fn check(cluster: &Cluster, time: Timestamp) -> usize {
    let balances: Vec<Option<i64>> = cluster.ask(&format!("MGET {}", ACCOUNTS.join(" ")));
    assert_eq!(balances.iter().flatten().sum::<i64>(), 0, "{time}: {balances:?}");
    let staged = cluster.ask::<[Option<i64>; 2]>("MGET {a}staged {b}staged");
    let [paid, received] = staged.map(Option::unwrap_or_default);
    assert_eq!([paid + received, received % STAGED_AMOUNT], [0, 0], "{time}: {staged:?}");
    let ordered = cluster.ask::<Option<usize>>("GET {a}jobs").unwrap_or(0);
    let jobs =
        ["{d}done", "{b}queue"].map(|it| cluster.ask::<Vec<usize>>(&format!("LRANGE {it} 0 -1")));
    assert_eq!(jobs.concat(), Vec::from_iter(1..=ordered), "{time}");
    let mut numbers = SETS.map(|it| cluster.ask::<Vec<usize>>(&format!("SMEMBERS {it}"))).concat();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..numbers.len()), "{time}");
    numbers.len()
}

/// Starts with one group, and ends with four. No node has replicas of both groups 4 and 5.
/// Returns the periods of the staged transfers.
fn inject_faults(cluster: &mut Cluster, location: &str, load: &Load) -> [Range<u64>; 2] {
    let advance = |cluster: &Cluster| {
        load.until_progress();
        cluster.until_archived(location, Timestamp(now_ms()));
    };
    let change = |cluster: &Cluster, words: &str| {
        advance(cluster);
        cluster.run(&format!("shard {words} --timeout 60")).unwrap();
    };
    advance(cluster);
    let unsharded = staged_transfer(cluster);
    change(cluster, "join 2 --count 2");
    advance(cluster);
    let sharded = staged_transfer(cluster);
    change(cluster, "move 2000-9000 3 --detach");
    cluster.restart(cluster.leader());
    change(cluster, "leave 2");
    advance(cluster);
    let frozen = cluster.nodes[cluster.leader()].as_ref().unwrap();
    frozen.signal("-STOP");
    advance(cluster);
    frozen.signal("-CONT");
    change(cluster, "join 4 --nodes 3");
    change(cluster, "join 5 --nodes 1 --detach");
    (0..3).for_each(|node| cluster.restart(node));
    advance(cluster);
    [unsharded, sharded]
}

#[test]
fn every_restored_time_is_one_instant_of_all_groups() {
    let (seed, dir) = (stdx::random_id(), tempfile::tempdir().unwrap());
    println!("seed {seed}");
    let mut prng = Prng::from_seed(seed);
    let location =
        env::var("KONTIKI_TEST_ARCHIVE").unwrap_or_else(|_| dir.path().display().to_string());
    let flags = format!("--archive {location} --archive-interval 50ms --archive-full-interval 3s");
    let mut cluster = Cluster::start(3, &flags, Vec::new());
    let load = Arc::new(Load::default());
    let clients = [0, 1, 2, 3].map(|client| {
        let (load, port, prng) = (Arc::clone(&load), cluster.port, prng.split());
        thread::spawn(move || load.run(client, port, prng))
    });
    let staged = inject_faults(&mut cluster, &location, &load);
    load.is_over.store(true, Ordering::SeqCst);
    clients.into_iter().for_each(|client| client.join().unwrap());
    cluster.until_archived(&location, Timestamp(now_ms() + CLOCK_ERROR_MS));
    drop(cluster);

    let target = Cluster::start(1, "", Vec::new());
    target.run("shard join 2").unwrap();
    let (ranges, sent_ms) = (target.periods(&location, "restorable"), load.sent_ms.lock().unwrap());
    let times = Vec::from_iter(ranges.iter().flat_map(|(from, to)| from.0..=to.0).map(Timestamp));
    let mut states = BTreeSet::new();
    for nth in 0..RESTORES {
        let time = match nth < STAGED_RESTORES {
            true => Timestamp(prng.range(staged[nth % 2].clone())),
            false => *prng.choose(&times).unwrap(),
        };
        target.rewind(&location, time);
        let count = check(&target, time);
        assert!(sent_ms[..count].iter().all(|it| *it <= time.0 + CLOCK_ERROR_MS), "{time}");
        states.insert(count);
    }
    println!("{} different states in {} ranges", states.len(), ranges.len());
    assert!(states.len() >= 5, "{states:?}");
    let latest = *times.last().unwrap();
    target.rewind(&location, latest);
    assert!(check(&target, latest) as u64 >= load.done[3].load(Ordering::SeqCst));
    assert!(target.ask::<Option<i64>>("GET {b}staged") >= Some(STAGED_AMOUNT));
}
