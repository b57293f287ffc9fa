//! Backups of several groups are one point in time, also during migrations, and restores are
//! atomic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use engine::SnapshotReader;
use kv::client::{Client, Expiry, Options, RestoreAbandon, RestoreOutcome, RestoreStep};
use kv_core::layout::{split_value, take_record};
use kv_core::{Command, Kind, Reply, Transaction};
use kv_node::node::Handle;
use stdx::Prng;
use tokio::task::JoinSet;

use crate::cluster::{TestCluster, n, within};
use crate::shards::{change, get, group, run, set, settled, transfer};
use crate::watch::{done, open};

const ACCOUNTS: i64 = 12;

/// A cluster, its gRPC frontends, and a client of one of them.
pub(crate) struct Served {
    cluster: TestCluster,
    _frontends: Vec<JoinSet<()>>,
    pub(crate) client: Client,
}

impl Served {
    /// `at` is the node that the client connects to.
    pub(crate) async fn start(size: u64, at: u64) -> Self {
        let mut cluster = TestCluster::started(size).await;
        cluster.leader().await;
        let frontends = cluster.nodes.values_mut().map(open).collect();
        let options = Options {
            timeout: Duration::from_secs(20),
            ..Options::new([cluster.address(n(at)).to_owned()])
        };
        let client = Client::new(&options).unwrap();
        Self { cluster, _frontends: frontends, client }
    }

    pub(crate) fn handle(&self) -> Handle {
        self.cluster.handle(n(1))
    }
}

/// The contents of a backup.
pub(crate) struct Backup {
    state: Bytes,
    /// Chunks for the steps of a restore.
    records: Vec<Bytes>,
    pub(crate) count: u64,
    /// The user-visible keys and values.
    values: BTreeMap<String, String>,
}

pub(crate) async fn back_up(client: &Client) -> Backup {
    let mut source = within("a backup", client.backup(false)).await.unwrap();
    let mut stream = Vec::new();
    while let Some(piece) = within("a piece", source.next()).await.unwrap() {
        stream.extend_from_slice(&piece);
    }
    let mut snapshot = SnapshotReader::open(&stream[..]).unwrap();
    let mut state = BytesMut::new();
    snapshot.machine().encode(&mut state);
    let (mut records, mut values) = (Vec::new(), BTreeMap::new());
    while snapshot.advance().unwrap() {
        let mut rest = snapshot.records();
        records.push(Bytes::copy_from_slice(rest));
        while let Some((key, stored)) = take_record(&mut rest) {
            let (meta, value) = split_value(stored).unwrap();
            if meta.kind == Kind::String {
                let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
                assert_eq!(values.insert(text(key), text(value)), None, "a key comes twice");
            }
        }
    }
    Backup { state: state.freeze(), records, count: snapshot.count(), values }
}

impl Backup {
    fn sum(&self) -> i64 {
        let accounts = self.values.range("account-".to_owned().."account.".to_owned());
        accounts.map(|(_, amount)| amount.parse::<i64>().unwrap()).sum()
    }

    pub(crate) async fn begin(&self, client: &Client, id: u64) {
        let begin = RestoreStep::Begin(self.state.clone());
        assert_eq!(step(client, id, begin).await, (RestoreOutcome::Done, 0));
        for records in &self.records {
            let records = RestoreStep::Records(records.clone());
            assert_eq!(step(client, id, records).await, (RestoreOutcome::Done, 0));
        }
    }
}

pub(crate) async fn step(client: &Client, id: u64, step: RestoreStep) -> (RestoreOutcome, u64) {
    let answer = done(within("a step", client.restore(id, step)).await);
    (answer.outcome(), answer.count)
}

async fn count(handle: &Handle) -> Reply {
    run(handle, &Command::Count).await
}

/// Transfers money between accounts and writes four keys in sequence, until `stop` is set.
fn be_busy(handle: &Handle, stop: &Arc<AtomicBool>, written: &Arc<AtomicU64>) -> JoinSet<()> {
    let mut busy = JoinSet::new();
    for seed in 0..3 {
        let (handle, stop) = (handle.clone(), Arc::clone(stop));
        busy.spawn(async move {
            let mut prng = Prng::from_seed(seed);
            while !stop.load(Ordering::Relaxed) {
                let mut names: Vec<_> = (0..ACCOUNTS).map(|id| format!("account-{id}")).collect();
                prng.shuffle(&mut names);
                let paid =
                    Transaction { compares: Vec::new(), ..transfer((&names[0], 0), &names[1]) };
                let reply = run(&handle, &Command::Transaction(Box::new(paid))).await;
                assert!(matches!(reply, Reply::Transaction(_)), "{reply:?}");
            }
        });
    }
    let (handle, stop, written) = (handle.clone(), Arc::clone(stop), Arc::clone(written));
    busy.spawn(async move {
        for number in 1.. {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            for name in ["first", "second", "third", "fourth"] {
                set(&handle, name, &number.to_string()).await;
            }
            written.store(number, Ordering::Release);
        }
    });
    busy
}

/// The backup preserves the order of sequential writes, and misses none of them.
fn check_order(backup: &Backup, at_least: u64) {
    let number = |name: &str| backup.values.get(name).map_or(0, |it| it.parse().unwrap());
    let numbers = ["first", "second", "third", "fourth"].map(number);
    let all = [&numbers[..], &[at_least]].concat();
    assert!(all.is_sorted_by(|a, b| a >= b), "{all:?}");
    assert!(numbers[0] <= numbers[3] + 1, "{numbers:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_shows_one_moment_of_all_groups_while_money_and_slots_move() {
    let old = Served::start(3, 1).await;
    let handle = old.handle();
    for account in 0..ACCOUNTS {
        set(&handle, &format!("account-{account}"), "100").await;
    }
    let expiry = Expiry::After(Duration::from_secs(1_000));
    done(old.client.put("ends", "later", expiry).await);
    // The node that serves the backup has no replica of the third group.
    change(&handle, |it| it.join(group(2), vec![n(1), n(2), n(3)])).await;
    change(&handle, |it| it.join(group(3), vec![n(3)])).await;
    let (stop, written) = (Arc::default(), Arc::default());
    let busy = be_busy(&handle, &stop, &written);
    let mover = tokio::spawn({
        let (handle, stop) = (handle.clone(), Arc::clone(&stop));
        async move {
            let mut moves = 0;
            while !stop.load(Ordering::Relaxed) {
                let to = group(1 + moves % 3);
                let slots = "0-99,5000-5999,12000-13999".parse().unwrap();
                change(&handle, |it| it.assign(&slots, to)).await;
                moves += 1;
            }
            moves
        }
    });
    let mut last = None;
    for _ in 0..6 {
        let before = written.load(Ordering::Acquire);
        let backup = back_up(&old.client).await;
        assert_eq!(backup.sum(), ACCOUNTS * 100);
        check_order(&backup, before);
        last = Some(backup);
    }
    stop.store(true, Ordering::Relaxed);
    busy.join_all().await;
    assert!(mover.await.unwrap() >= 2);
    let last = last.unwrap();

    let new = Served::start(1, 1).await;
    let handle = new.handle();
    for id in [2, 3] {
        change(&handle, |it| it.join(group(id), vec![n(1)])).await;
    }
    last.begin(&new.client, 7).await;
    assert_eq!(count(&handle).await, Reply::Integer(0), "no partial restore is visible");
    for _ in 0..2 {
        let end = RestoreStep::End(last.count);
        assert_eq!(step(&new.client, 7, end).await, (RestoreOutcome::Done, 0));
    }
    for (key, value) in &last.values {
        assert_eq!(get(&handle, key).await.as_ref(), Some(value), "{key}");
    }
    // An interrupted client learns from these two steps that it came too late.
    let abandon = RestoreStep::Abandon(RestoreAbandon {});
    assert_eq!(step(&new.client, 7, abandon).await.0, RestoreOutcome::GivenUp);
    let end = RestoreStep::End(last.count);
    assert_eq!(step(&new.client, 7, end).await.0, RestoreOutcome::Done);
    let keys = i64::try_from(last.values.len()).unwrap();
    assert_eq!(count(&handle).await, Reply::Integer(keys));
    assert_eq!(back_up(&new.client).await.values, last.values);
    // Only an empty cluster accepts a restore.
    let begin = RestoreStep::Begin(last.state.clone());
    let refused = (RestoreOutcome::NotEmpty, last.values.len() as u64);
    assert_eq!(step(&new.client, 8, begin).await, refused);
    set(&handle, "new", "key").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_has_the_keys_that_migrate_before_its_snapshot_is_taken() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    for number in 0..50 {
        set(&handle, &format!("key{number}"), "value").await;
    }
    let source = handle.admin().backup().await.unwrap();
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let reading = tokio::task::spawn_blocking(move || {
        let mut snapshot = SnapshotReader::open(source.snapshot().unwrap()).unwrap();
        while snapshot.advance().unwrap() {}
        (snapshot.count(), snapshot.machine().slots().is_none())
    });
    assert_eq!(reading.await.unwrap(), (50, true));
}

#[test]
fn a_backup_has_more_groups_than_the_runtime_has_blocking_threads() {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.max_blocking_threads(3).enable_all().build();
    runtime.unwrap().block_on(async {
        let served = Served::start(1, 1).await;
        let handle = served.handle();
        set(&handle, "key", "value").await;
        for id in 2..=5 {
            change(&handle, |it| it.join(group(id), vec![n(1)])).await;
        }
        assert_eq!(back_up(&served.client).await.values["key"], "value");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_into_several_groups_that_is_given_up_leaves_nothing() {
    let served = Served::start(1, 1).await;
    let (client, handle) = (&served.client, served.handle());
    for number in 0..100 {
        set(&handle, &format!("key-{number}"), "old").await;
    }
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let backup = back_up(client).await;
    assert_eq!(run(&handle, &Command::Clear).await, Reply::Ok);
    let abandon = || RestoreStep::Abandon(RestoreAbandon {});
    backup.begin(client, 1).await;
    assert_eq!(step(client, 1, abandon()).await, (RestoreOutcome::Done, 0));
    set(&handle, "key-1", "between").await;
    assert_eq!(count(&handle).await, Reply::Integer(1));
    assert_eq!(run(&handle, &Command::Clear).await, Reply::Ok);
    // An interrupted client's last step may overtake its first.
    step(client, 9, abandon()).await;
    let late = RestoreStep::Begin(backup.state.clone());
    assert_eq!(step(client, 9, late).await.0, RestoreOutcome::GivenUp);
    assert_eq!(run(&handle, &Command::Clear).await, Reply::Ok);
    // A new restore supersedes the unfinished one.
    backup.begin(client, 2).await;
    backup.begin(client, 3).await;
    let end = || RestoreStep::End(backup.count);
    assert_eq!(step(client, 2, end()).await, (RestoreOutcome::GivenUp, 0));
    assert_eq!(step(client, 3, end()).await, (RestoreOutcome::Done, 0));
    assert_eq!(count(&handle).await, Reply::Integer(100));
    // After the groups merge, the remaining group's backup is an ordinary one.
    change(&handle, |it| it.leave(group(2))).await;
    within("the end of the groups", async {
        while handle.database().is_sharded() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let together = back_up(client).await;
    assert_eq!(together.values, backup.values);
    assert_eq!(run(&handle, &Command::Clear).await, Reply::Ok);
    together.begin(client, 4).await;
    let end = RestoreStep::End(together.count);
    assert_eq!(step(client, 4, end).await, (RestoreOutcome::Done, 0));
    assert_eq!(count(&handle).await, Reply::Integer(100));
    settled(&handle).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_joins_during_a_restore_gets_its_slots_afterwards() {
    let served = Served::start(1, 1).await;
    let (client, handle) = (&served.client, served.handle());
    for number in 0..100 {
        set(&handle, &format!("key-{number}"), "value").await;
    }
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let backup = back_up(client).await;
    assert_eq!(run(&handle, &Command::Clear).await, Reply::Ok);
    backup.begin(client, 1).await;
    let joining = change(&handle, |it| it.join(group(3), vec![n(1)]));
    let restoring = async {
        // Repeated steps span the start of the new group.
        for records in backup.records.iter().cycle().take(200) {
            let records = RestoreStep::Records(records.clone());
            assert_eq!(step(client, 1, records).await.0, RestoreOutcome::Done);
        }
        step(client, 1, RestoreStep::End(backup.count)).await.0
    };
    assert_eq!(tokio::join!(joining, restoring).1, RestoreOutcome::Done);
    assert!(!settled(&handle).await.held_by(group(3)).is_empty());
    assert_eq!(count(&handle).await, Reply::Integer(100));
}

/// The coordinator of a restore may fail after all groups are sealed. Their leaders then find that
/// no decision was recorded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_restore_is_undone_by_the_groups() {
    let served = Served::start(1, 1).await;
    let (client, handle) = (&served.client, served.handle());
    set(&handle, "a", "1").await;
    set(&handle, "b", "2").await;
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let backup = back_up(client).await;
    assert_eq!(run(&handle, &Command::Clear).await, Reply::Ok);
    backup.begin(client, 1).await;
    // Sealed with a wrong record count; the reply is ignored.
    let end = RestoreStep::End(1_000);
    let expected = (RestoreOutcome::Incomplete, backup.count);
    assert_eq!(step(client, 1, end).await, expected);
    within("the end", async {
        while run(&handle, &Command::Count).await != Reply::Integer(0)
            || !matches!(
                run(&handle, &Command::Increment { key: b"a", by: 1 }).await,
                Reply::Integer(1)
            )
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}
