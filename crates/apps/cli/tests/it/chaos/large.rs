//! A cluster that grows from three nodes to more than 16 under load, and then loses a standby, its
//! leader and a zone. Its histories must be linearizable and strictly serializable. At last, it is
//! recovered from one zone.
//!
//! `cargo xtask chaos --nodes 48 --groups 96` runs it at a larger size.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv::client::{Client, Outcome};
use kv_core::hash_slot;
use kv_proto::shard::v1::Group;
use sim::linear::Verdict;
use stdx::Prng;
use testkit::clock::eventually;
use tokio::task::{JoinSet, block_in_place};

use super::clients::{self, Load, Pairs, UNWATCHED};
use super::frontends::{self, Answer, Frontend, Redis};
use super::{appends, check_logs, setting};
use crate::cluster::{Cluster, DEADLINE, client_of, run};
use crate::shards::shard;

const FOUNDERS: u16 = 3;
const ZONES: usize = 3;
const VOTERS: usize = 5;

/// The longest pause of a client between two calls. The nodes need the CPUs.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Writes and reads keys of all groups through a stock cluster client.
const CLUSTER_CLIENT: &str = "
import sys, redis
client = redis.RedisCluster(host='127.0.0.1', port=int(sys.argv[1]))
keys = [f'unwatched/python/{number}' for number in range(500)]
assert all(client.set(key, key) for key in keys)
assert client.mget_nonatomic(keys) == [key.encode() for key in keys]
assert len(client.get_primaries()) > 3
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_beyond_sixteen_nodes_and_survives_the_loss_of_a_zone() {
    let count = u16::try_from(setting("KONTIKI_CHAOS_NODES", 18)).expect("a few nodes");
    let groups = setting("KONTIKI_CHAOS_GROUPS", 12);
    let kept = std::env::var_os("KONTIKI_CHAOS_DIRECTORY").map(PathBuf::from);
    let temporary = tempfile::tempdir().unwrap();
    let directory = kept.as_deref().unwrap_or_else(|| temporary.path());
    let mut site = Site::found(directory, count);
    let (load, mut prng) =
        (Load::new(PAUSE_MAX), Prng::from_seed(setting("KONTIKI_CHAOS_SEED", 1)));
    let (mut clients, mut appenders) = (JoinSet::new(), JoinSet::new());
    for number in 0..2 {
        let redis = |name: &str| Redis::of(&site.cluster, name, number);
        let (keys, pairs) = (Frontend::Redis(redis("redis")), Pairs::Redis(redis("multi")));
        let [one, other] = ["redis", "multi"].map(|kind| format!("{kind} {number}"));
        clients.spawn(clients::use_keys(Arc::clone(&load), one, keys, prng.split()));
        clients.spawn(clients::use_pairs(Arc::clone(&load), other, pairs, prng.split()));
        let append =
            appends::append(Arc::clone(&load), redis("append"), number as u64, prng.split());
        appenders.spawn(append);
    }

    let mut summary = site.grow(groups).await;
    site.use_cluster_client();
    summary += &site.lose_nodes().await;

    load.end();
    let (_, transactions) = tokio::join!(clients.join_all(), appenders.join_all());
    clients::read_all(&load, &frontends::grpc(&[site.cluster.grpc(0)])).await;
    let (redis, file) = (Redis::of(&site.cluster, "last", 0), directory.join("transactions.jsonl"));
    summary += &appends::check(&load, redis, transactions.concat(), &file).await;
    assert!(matches!(load.history.check(), Verdict::Linearizable));
    check_logs(directory, site.cluster.len(), site.cluster.len());
    site.recover_without_a_quorum(&directory.join("recovered")).await;
    println!("{summary}");
    std::fs::write(directory.join("summary.md"), summary + "\n").unwrap();
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    admin: Client,
    /// The time limit of a step, which grows with the cluster.
    pub(super) limit: Duration,
}

impl Site {
    /// Three nodes with three groups.
    pub(super) fn found(directory: &Path, count: u16) -> Self {
        let cluster = Cluster::unstarted(directory, FOUNDERS, count, &[]);
        let admin = client_of((0..ZONES).map(|at| cluster.grpc(at)));
        let mut site = Self { cluster, admin, limit: DEADLINE * u32::from(count / 8) };
        site.start(0..FOUNDERS.into());
        shard(&site.cluster, &["join", "2", "--count", "2"]);
        site
    }

    /// Starts those of these nodes that do not run, all at once.
    fn start(&mut self, nodes: impl Iterator<Item = usize>) {
        let nodes = Vec::from_iter(nodes.filter(|at| !self.cluster.runs(*at)));
        nodes.iter().for_each(|at| Self::start_node(&mut self.cluster, *at));
        block_in_place(|| nodes.into_iter().for_each(|at| self.cluster.wait_ready(at)));
    }

    pub(super) fn start_node(cluster: &mut Cluster, at: usize) {
        let args = [format!("--zone=zone-{}", at % ZONES), "--cluster-view=leaders".to_owned()];
        cluster.start_node_with(at, &args);
    }

    pub(super) async fn grow(&mut self, groups: u64) -> String {
        let (began, count) = (Instant::now(), self.cluster.len());
        self.start(0..count);
        self.until_voters(ZONES).await;
        self.until_at_rest().await;
        let more = (groups - 2).to_string();
        block_in_place(|| shard(&self.cluster, &["join", "4", "--count", &more, "--detach"]));
        let active = self.until_at_rest().await;
        assert_eq!(active.len() as u64, groups);
        for group in active {
            let zones = BTreeSet::from_iter(group.nodes.iter().map(|it| it % ZONES as u64));
            assert_eq!(zones.len(), ZONES, "{group:?}");
        }
        let took = began.elapsed().as_secs();
        format!("Growing from three nodes to {count} nodes and {groups} groups took {took} s. ")
    }

    fn use_cluster_client(&self) {
        let Some(python) = testkit::peers::python(&["redis"]) else { return };
        let port = self.cluster.port(self.cluster.len() - 1, 0).to_string();
        let mut command = Command::new(python);
        let output =
            block_in_place(|| command.args(["-c", CLUSTER_CLIENT, &port]).output()).unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    async fn lose_nodes(&mut self) -> String {
        let (groups, voters) = (self.until_at_rest().await, self.until_voters(ZONES).await);
        let mut leaders =
            groups.iter().filter_map(|it| usize::try_from(it.leader).ok()?.checked_sub(1));
        let standby = leaders.find(|it| !voters.contains(it)).expect("a standby leads a group");
        let one = self.lose([standby].into(), &groups).await;
        self.start(0..self.cluster.len());

        let groups = self.until_at_rest().await;
        let leader = self.cluster.leader().await.expect("group 1 has a leader");
        let first = self.lose([leader].into(), &groups).await;
        let zone = (0..self.cluster.len()).filter(|at| at % ZONES == leader % ZONES);
        let all = self.lose(zone.collect(), &groups).await;
        let began = Instant::now();
        self.until_voters(ZONES - 1).await;
        let replaced = (all + began.elapsed()).as_secs();
        self.start(0..self.cluster.len());
        self.lose_another_zone((leader + 1) % ZONES, &groups).await;
        format!(
            "Every group accepted a write {one:.1?} after a standby was killed, {first:.1?} after \
             the leader of groups 0 and 1, and {all:.1?} after its whole zone. The zone's voters were \
             replaced after {replaced} s. "
        )
    }

    /// The next zone may be stopped as soon as `kontiki status` finds no problem.
    async fn lose_another_zone(&mut self, zone: usize, groups: &[Group]) {
        let (endpoints, limit) = (self.cluster.endpoints(), format!("{}s", self.limit.as_secs()));
        let output =
            block_in_place(|| run(&["status", "--endpoint", &endpoints, "--wait", &limit]));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        self.lose((zone..self.cluster.len()).step_by(ZONES).collect(), groups).await;
        self.start(0..self.cluster.len());
        self.until_voters(ZONES).await;
    }

    /// Recovers without the voters of two zones, which are a majority. Every group has a replica in
    /// the third zone.
    async fn recover_without_a_quorum(&mut self, into: &Path) {
        let voters = self.until_voters(ZONES).await;
        (0..self.cluster.len()).for_each(|at| self.cluster.kill_node(at));
        let (kept, lost): (Vec<_>, Vec<_>) =
            (0..self.cluster.len()).partition(|at| at % ZONES == 0);
        let recover = |lost: Vec<&usize>| {
            let ids = Vec::from_iter(lost.into_iter().map(|at| (at + 1).to_string())).join(",");
            let dirs = Vec::from_iter(kept.iter().map(|at| self.cluster.data_dir(*at)));
            let mut args = vec!["recover", "--lost", &ids, "--into", into.to_str().unwrap()];
            args.extend(dirs.iter().map(|it| it.to_str().unwrap()));
            let output = block_in_place(|| run(&args));
            (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
        };
        let (is_done, errors) = recover(lost.iter().filter(|at| voters.contains(at)).collect());
        assert!(!is_done && errors.contains("no directory is named"), "standbys: {errors}");
        let (is_done, errors) = recover(lost.iter().collect());
        assert!(is_done && errors.contains(" keys as of revision"), "{errors}");
    }

    /// Kills nodes, and returns the time until every group has accepted a write at a surviving one.
    async fn lose(&mut self, nodes: BTreeSet<usize>, groups: &[Group]) -> Duration {
        let mut survivors = (0..self.cluster.len()).filter(|at| self.cluster.runs(*at));
        let url = self.cluster.resp_url(survivors.rfind(|at| !nodes.contains(at)).unwrap());
        let keys = Vec::from_iter(groups.iter().map(key_of));
        let (began, limit, mut writes) = (Instant::now(), self.limit, JoinSet::new());
        nodes.into_iter().for_each(|at| self.cluster.kill_node(at));
        for key in keys {
            let (mut redis, set) =
                (Redis::new("probe", vec![url.clone()], 0), redis::Cmd::set(key, 1));
            writes.spawn(async move {
                while redis.run::<()>(&set).await != Answer::Done(()) {
                    assert!(began.elapsed() < limit, "a group accepts no write");
                }
            });
        }
        writes.join_all().await;
        began.elapsed()
    }

    /// Waits until all nodes are members, and groups 0 and 1 have the same five running voters in
    /// this many zones. Returns their positions.
    async fn until_voters(&self, zones: usize) -> BTreeSet<usize> {
        let mut voters = BTreeSet::new();
        eventually(self.limit, "five running voters", async || {
            let Outcome::Committed(shards) = self.admin.shards(None).await else { return false };
            let statuses = self.admin.status_of_all().await.into_iter();
            let Some(status) = statuses.filter_map(|(_, it)| it.ok()).next() else { return false };
            let ids =
                Vec::from_iter(status.members.iter().filter(|it| it.voter).map(|it| it.node_id));
            voters = ids.iter().map(|it| usize::try_from(it - 1).unwrap()).collect();
            let count = |zone| voters.iter().filter(|at| *at % ZONES == zone).count();
            status.members.iter().filter(|it| !it.zone.is_empty()).count() == self.cluster.len()
                && shards.controller.is_some_and(|it| it.nodes == ids)
                && voters.len() == VOTERS
                && voters.iter().all(|at| self.cluster.runs(*at))
                && (0..ZONES).all(|zone| count(zone) <= VOTERS.div_ceil(zones))
        })
        .await;
        voters
    }

    /// Waits until group 1 is empty, nothing moves and all groups have leaders. Returns the groups
    /// with slots.
    pub(super) async fn until_at_rest(&self) -> Vec<Group> {
        let mut groups = Vec::new();
        eventually(self.limit, "the slots and replicas are in place", async || {
            let Outcome::Committed(shards) = self.admin.shards(None).await else { return false };
            groups = shards.groups.into_iter().filter(|it| !it.slots.is_empty()).collect();
            shards.unsettled == 0
                && shards.newcomers.is_empty()
                && groups.iter().all(|it| it.id != 1 && it.before.is_empty() && it.leader != 0)
        })
        .await;
        groups
    }
}

pub(super) fn key_of(group: &Group) -> String {
    let is_owned = |key: &String| {
        let slot = u32::from(hash_slot(key.as_bytes()));
        group.slots.iter().any(|it| (it.first..=it.last).contains(&slot))
    };
    let mut keys = (0..1 << 20).map(|number| format!("{UNWATCHED}probe/{number}"));
    keys.find(is_owned).expect("the group has slots")
}
