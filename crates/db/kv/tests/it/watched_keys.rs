//! `WATCH` of a missing key that is created and removed, for every way in which `EXEC` runs.

use kv_core::{SlotSet, hash_slot};
use kv_resp::Options;

use crate::cluster::{TestCluster, n};
use crate::frontends::Client;
use crate::shards::{change, group};
use crate::topology::{listen, three_groups};

/// In one group, across groups, from a view, rewritten by the coordinator, and in the executor.
const TRANSACTIONS: [&[&str]; 6] = [
    &["INCR {t}n"],
    &["INCR a", "INCR b", "INCR c"],
    &["PING"],
    &["MGET a b c"],
    &["SET a 1", "RENAME a b", "RENAME b c"],
    &["EVAL \"return redis.call('incr', 'a')\" 0"],
];

/// Ways for the key `@` to come and go.
const VISITS: [&[&str]; 5] = [
    &["SET @ v", "DEL @"],
    &["RPUSH @ v", "LPOP @"],
    &["SET @ v PX 1"],
    &["SET @ v", "FLUSHALL"],
    &["EVAL \"redis.call('set', KEYS[1], 1) return redis.call('del', KEYS[1])\" 1 @"],
];

fn visit(client: &mut Client, lines: &[&str], key: &str) {
    for line in lines {
        let reply = client.line(&line.replace('@', key));
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    testkit::eventually("the key is gone", || client.line(&format!("EXISTS {key}")) == ":0");
}

fn runs(client: &mut Client, transaction: &[&str]) -> bool {
    assert_eq!(client.line("MULTI"), "+OK");
    for line in transaction {
        assert_eq!(client.line(line), "+QUEUED");
    }
    let reply = client.line("EXEC");
    assert!(reply == "_" || reply.starts_with('*'), "{transaction:?}: {reply}");
    reply != "_"
}

/// One client watches the key that comes and goes, and one another key of its slot.
async fn check(cluster: &TestCluster, mut meanwhile: impl AsyncFnMut(usize)) {
    let server = listen(cluster.handle(n(1)), Options::default());
    let [mut near, mut hit, mut writer] = [(); 3].map(|()| Client::connect(server.local_addr()));
    let cases = TRANSACTIONS.iter().flat_map(|it| VISITS.iter().map(move |lines| (it, lines)));
    for (nth, (transaction, lines)) in cases.enumerate() {
        assert_eq!(near.line("WATCH {t}near"), "+OK");
        assert_eq!(hit.line("WATCH {t}near {t}key"), "+OK");
        visit(&mut writer, lines, "{t}key");
        meanwhile(nth).await;
        assert!(!runs(&mut hit, transaction), "{transaction:?} after {lines:?}");
        assert!(runs(&mut near, transaction), "{transaction:?} beside {lines:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_came_and_went_aborts_its_watchers_and_no_others() {
    check(&TestCluster::started(1).await, async |_| {}).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn so_it_does_on_three_groups_while_its_slot_moves() {
    let cluster = three_groups(&[2, 3]).await;
    let (handle, slots) = (cluster.handle(n(1)), SlotSet::from_iter([hash_slot(b"t")]));
    let migrate = async |nth: usize| {
        if nth.is_multiple_of(4) {
            change(&handle, |it| it.assign(&slots, group(1 + nth as u64 % 3))).await;
        }
    };
    check(&cluster, migrate).await;
}
