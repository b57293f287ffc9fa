//! Two disks of a large cluster are lost under load, and with them the majority of two groups. One
//! command recovers those groups while the others serve.
//!
//! `cargo xtask chaos --nodes 18 --groups 8 --lost-disks` runs it and keeps its summary.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use stdx::Prng;
use testkit::clock::eventually;
use tokio::task::{JoinSet, block_in_place};

use super::clients::Load;
use super::frontends::{Answer, Redis};
use super::large::{Site, key_of};
use super::{check_logs, episodes, setting};
use crate::cluster::{Cluster, run};
use crate::shards::shard;

/// The longest pause of a client between two calls. The nodes need the CPUs.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The groups that have two replicas on the lost disks.
const LOST_GROUPS: [u64; 2] = [2, 3];

/// A list in one group, to which a client appends ascending numbers.
struct List {
    key: String,
    is_lost: bool,
    /// The acknowledged numbers, each with the time of its reply.
    acknowledged: Mutex<Vec<(u64, Instant)>>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_groups_are_recovered_from_two_lost_disks_while_the_others_serve() {
    let count = u16::try_from(setting("KONTIKI_CHAOS_NODES", 18)).expect("a few nodes");
    let kept = std::env::var_os("KONTIKI_CHAOS_DIRECTORY").map(PathBuf::from);
    let temporary = tempfile::tempdir().unwrap();
    let directory = kept.as_deref().unwrap_or_else(|| temporary.path());
    let mut site = Site::found(directory, count);
    site.grow(setting("KONTIKI_CHAOS_GROUPS", 8)).await;
    let lost = [count - 1, count];
    let lists = place(&site, lost).await;
    let (load, mut clients) = (Load::new(PAUSE_MAX), JoinSet::new());
    let mut prng = Prng::from_seed(setting("KONTIKI_CHAOS_SEED", 1));
    let redis = |name: &str| Redis::new(name, vec![site.cluster.resp_url(0)], 0);
    for list in &lists {
        clients.spawn(append(Arc::clone(&load), redis("list"), Arc::clone(list), prng.split()));
    }
    let across = lists.iter().map(|it| (format!("{{{}}}across", it.key), 1)).collect();
    clients.spawn(write_across(Arc::clone(&load), redis("across"), across, prng.split()));
    let mut reader = redis("last");

    until_written(&site, lists.iter()).await;
    // Every replica has applied what was acknowledged before a comparison.
    let replicated = Instant::now();
    block_in_place(|| episodes::verify(&site.cluster));
    for at in lost.map(|id| usize::from(id - 1)) {
        site.cluster.kill_node(at);
        std::fs::remove_dir_all(site.cluster.data_dir(at)).unwrap();
    }
    let failed = Instant::now();
    until_written(&site, lists.iter().filter(|it| !it.is_lost)).await;
    let began = recover(&site, &format!("{},{}", lost[0], lost[1])).await;
    let took = began.elapsed();
    until_written(&site, lists.iter()).await;
    let pause = lists.iter().filter(|it| !it.is_lost).map(|it| it.longest_pause(failed)).max();
    for id in lost {
        replace(&mut site.cluster, id);
    }
    let limit = format!("{}s", site.limit.as_secs());
    succeed(&site.cluster, &["status", "--wait", &limit]);
    block_in_place(|| episodes::verify(&site.cluster));
    load.end();
    clients.join_all().await;

    let (mut all, mut missing) = (0, 0);
    for list in &lists {
        all += list.acknowledged.lock().unwrap().len();
        missing += list.check(&mut reader, replicated..began).await;
    }
    check_logs(directory, site.cluster.len(), site.cluster.len());
    let summary = format!(
        "`kontiki recover` took {took:.1?}, until both groups had three replicas again. The longest \
         time without a write to one of the other groups was {:.1?}. Of {all} acknowledged writes, \
         {missing} were only on the lost disks. `kontiki verify` found all replicas equal.\n",
        pause.unwrap()
    );
    println!("{summary}");
    std::fs::write(directory.join("summary.md"), summary).unwrap();
}

/// Puts a majority of the [`LOST_GROUPS`], and of no other, on the lost nodes. Returns a list for
/// each group.
async fn place(site: &Site, [one, other]: [u16; 2]) -> Vec<Arc<List>> {
    for group in site.until_at_rest().await {
        let has_both = [one, other].iter().all(|it| group.nodes.contains(&u64::from(*it)));
        let nodes = match LOST_GROUPS.contains(&group.id) {
            true => vec![group.id + 2, one.into(), other.into()],
            false if has_both => vec![1, 2, one.into()],
            false => continue,
        };
        if nodes != group.nodes {
            let nodes = Vec::from_iter(nodes.iter().map(u64::to_string)).join(",");
            let args = ["place", &group.id.to_string(), "--nodes", &nodes];
            block_in_place(|| shard(&site.cluster, &args));
        }
    }
    let lists = site.until_at_rest().await.into_iter().map(|group| List {
        key: key_of(&group),
        is_lost: LOST_GROUPS.contains(&group.id),
        acknowledged: Mutex::default(),
    });
    lists.map(Arc::new).collect()
}

async fn append(load: Arc<Load>, mut redis: Redis, list: Arc<List>, mut prng: Prng) {
    for number in (0..).take_while(|_| !load.is_over()) {
        if redis.run::<()>(&redis::Cmd::rpush(&list.key, number)).await == Answer::Done(()) {
            list.acknowledged.lock().unwrap().push((number, Instant::now()));
        }
        load.pause(&mut prng, 1).await;
    }
}

/// Keeps cross-shard transactions in flight. The last one shows that no key has stayed locked.
async fn write_across(load: Arc<Load>, mut redis: Redis, pairs: Vec<(String, u8)>, mut prng: Prng) {
    let set = redis::Cmd::mset(&pairs);
    while !load.is_over() {
        redis.run::<()>(&set).await;
        load.pause(&mut prng, 1).await;
    }
    let began = Instant::now();
    while redis.run::<()>(&set).await != Answer::Done(()) {
        assert!(began.elapsed() < testkit::DEADLINE, "no write to all groups succeeds");
    }
}

/// Waits until each list has had further writes.
async fn until_written(site: &Site, lists: impl Iterator<Item = &Arc<List>>) {
    for (list, before) in Vec::from_iter(lists.map(|it| (it, it.len()))) {
        eventually(site.limit, &list.key, async || list.len() >= before + 5).await;
    }
}

/// Recovers once the cluster has noticed the loss. Returns when the command began.
async fn recover(site: &Site, lost: &str) -> Instant {
    let endpoints = site.cluster.endpoints();
    let dry_run = ["recover", "--lost", lost, "--dry-run", "--endpoint", &endpoints];
    eventually(site.limit, "a dry run", async || block_in_place(|| run(&dry_run)).status.success())
        .await;
    let began = Instant::now();
    let said = succeed(&site.cluster, &["recover", "--lost", lost]);
    assert_eq!(said.matches(" has the slots of group ").count(), LOST_GROUPS.len(), "{said}");
    began
}

fn replace(cluster: &mut Cluster, id: u16) {
    let (endpoints, at) = (cluster.endpoints(), usize::from(id - 1));
    let args = ["member", "replace", &id.to_string(), "--endpoint", &endpoints, "--timeout", "60"];
    let replaced = block_in_place(|| {
        std::thread::scope(|scope| {
            let replacing = scope.spawn(|| run(&args));
            // A node gives up on its join if the command has not begun in time.
            while !replacing.is_finished() {
                if !cluster.runs(at) || cluster.has_ended(at) {
                    cluster.kill_node(at);
                    Site::start_node(cluster, at);
                }
                std::thread::sleep(PAUSE_MAX);
            }
            replacing.join().unwrap()
        })
    });
    assert!(replaced.status.success(), "{}", String::from_utf8_lossy(&replaced.stderr));
}

/// Runs a command, and returns its output.
fn succeed(cluster: &Cluster, args: &[&str]) -> String {
    let endpoints = cluster.endpoints();
    let ran =
        block_in_place(|| run(&[args, &["--endpoint", &endpoints, "--timeout", "60"]].concat()));
    let said = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    assert!(ran.status.success(), "{args:?}: {said}");
    said
}

impl List {
    fn len(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    fn longest_pause(&self, from: Instant) -> Duration {
        let acknowledged = self.acknowledged.lock().unwrap();
        let pauses = acknowledged.windows(2).filter(|it| it[1].1 > from);
        pauses.map(|it| it[1].1 - it[0].1).max().unwrap()
    }

    /// Only a lost group may lack acknowledged writes, and only those of the period `at_risk`.
    /// Returns their number.
    async fn check(&self, redis: &mut Redis, at_risk: std::ops::Range<Instant>) -> usize {
        let read = redis.run::<Vec<u64>>(&redis::Cmd::lrange(&self.key, 0, -1)).await;
        let Answer::Done(numbers) = read else { panic!("{}: {read:?}", self.key) };
        let stored = BTreeSet::from_iter(&numbers);
        assert_eq!(stored.len(), numbers.len(), "{} has a write twice", self.key);
        let acknowledged = self.acknowledged.lock().unwrap();
        let missing = Vec::from_iter(acknowledged.iter().filter(|it| !stored.contains(&it.0)));
        let is_explained = missing.iter().all(|(_, at)| self.is_lost && at_risk.contains(at));
        assert!(is_explained, "{} lacks {missing:?}", self.key);
        missing.len()
    }
}
