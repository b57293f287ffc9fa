//! Cluster-aware clients: each node reports the leader of every slot.

use std::net::SocketAddr;
use std::time::Duration;

use kv_core::hash_slot;
use kv_resp::{Options, RespServer};
use redis::aio::MultiplexedConnection;
use redis::{RedisResult, Value};

use crate::cluster::{TestCluster, n, within};
use crate::shards::{change, group};

struct Clients(Vec<(SocketAddr, MultiplexedConnection)>);

impl Clients {
    async fn set(&mut self, node: usize, key: &str) -> RedisResult<()> {
        let client = &mut self.0[node - 1].1;
        let mut command = redis::cmd("SET");
        within("an answer", command.arg(key).arg("v").query_async(client)).await
    }

    /// The node to which `node` redirects a request for `key`; `None` if it serves the request
    /// itself.
    async fn sent_to(&mut self, node: usize, key: &str) -> Option<usize> {
        let error = self.set(node, key).await.err()?;
        let (address, slot) = error.redirect_node()?;
        assert_eq!(slot, hash_slot(key.as_bytes()));
        let mut frontends = self.0.iter();
        let at = frontends.position(|(frontend, _)| frontend.to_string() == address);
        Some(at.unwrap() + 1)
    }

    /// The node that `node` reports as the leader of a key's slot.
    async fn named_by(&mut self, node: usize, key: &str) -> usize {
        let client = &mut self.0[node - 1].1;
        let mut command = redis::cmd("CLUSTER");
        let runs = command.arg("SLOTS").query_async::<Vec<Vec<Value>>>(client);
        let runs = within("slots", runs).await.unwrap();
        let slot = hash_slot(key.as_bytes());
        let number = |value: &Value| redis::from_redis_value::<u16>(value.clone()).unwrap();
        let run = runs.iter().find(|run| (number(&run[0])..=number(&run[1])).contains(&slot));
        // First and last slot, then the nodes, each with host and port; the leader is the first of them.
        let Value::Array(leader) = &run.unwrap()[2] else {
            panic!("{runs:?}");
        };
        let port = number(&leader[1]);
        let mut frontends = self.0.iter();
        frontends.position(|(frontend, _)| frontend.port() == port).unwrap() + 1
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_sends_clients_where_their_keys_went() {
    let mut cluster = TestCluster::started(3).await;
    let options = Options {
        listen: "127.0.0.1:0".to_owned(),
        shows_leaders: true,
        redirects: true,
        ..Options::default()
    };
    let start = |node| RespServer::start(cluster.handle(n(node)), &options).unwrap();
    let frontends = [1, 2, 3].map(start);
    let mut clients = Clients(Vec::new());
    for frontend in &frontends {
        let address = frontend.local_addr();
        let client = redis::Client::open(format!("redis://{address}/")).unwrap();
        let connection = client.get_multiplexed_async_connection().await.unwrap();
        clients.0.push((address, connection));
    }
    let handle = cluster.handle(n(1));
    // While one group owns all slots, no node redirects.
    assert!(clients.set(2, "key").await.is_ok() && clients.set(3, "key").await.is_ok());
    let key = "key";
    let slot = hash_slot(key.as_bytes()).to_string().parse().unwrap();
    for id in [2, 3] {
        change(&handle, |it| it.join(group(id), vec![n(1), n(2), n(3)])).await;
    }
    // In a healthy cluster, node 2 leads group 2 and node 3 leads group 3.
    for leader in [2, 3, 2] {
        let to = group(u64::try_from(leader).unwrap());
        change(&handle, |it| it.assign(&slot, to)).await;
        within("all nodes to know it", async {
            for node in [1, 2, 3] {
                let expected = (node != leader).then_some(leader);
                while clients.sent_to(node, key).await != expected {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
            // The named node serves the key even before it has the new configuration.
            while clients.named_by(leader, key).await != leader {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        assert!(clients.set(leader, key).await.is_ok());
    }
    // A migrating slot is served at any node. This migration never ends: the target group has no
    // running node.
    cluster.shut_down(n(3)).await;
    let leaving =
        handle.admin().change_shards(|it| it.join(group(4), vec![n(3)])?.assign(&slot, group(4)));
    within("the change", leaving).await.unwrap();
    within("node 1 to serve it", async {
        while clients.set(1, key).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_count_fails_instead_of_omitting_a_group_without_a_leader() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| config.leader_wait = Duration::from_secs(2);
    for node in 1..=3 {
        cluster.start(n(node)).await;
    }
    cluster.leader().await;
    let options =
        Options { listen: "127.0.0.1:0".to_owned(), shows_leaders: true, ..Options::default() };
    let handle = cluster.handle(n(1));
    let frontend = RespServer::start(handle.clone(), &options).unwrap();
    change(&handle, |it| it.join(group(2), vec![n(1), n(2), n(3)])).await;
    let monitor = handle.monitor();
    let is_shown = |_: &_| monitor.topology().is_some_and(|it| it.place(n(1)).is_some());
    cluster.until("the address of node 1", is_shown).await;
    cluster.kill(n(2));
    cluster.kill(n(3));
    let is_leaderless = |_: &_| [1, 2].map(|it| monitor.leader_of(group(it))) == [None; 2];
    cluster.until("the loss of the leaders", is_leaderless).await;

    let client = redis::Client::open(format!("redis://{}/", frontend.local_addr())).unwrap();
    let count = tokio::task::spawn_blocking(move || {
        redis::cmd("DBSIZE").query::<u64>(&mut client.get_connection().unwrap())
    });
    let error = within("an answer", count).await.unwrap().unwrap_err();
    assert_eq!(error.code(), Some("CLUSTERDOWN"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_is_not_listed_as_a_replica() {
    let mut cluster = TestCluster::started(3).await;
    let options =
        Options { listen: "127.0.0.1:0".to_owned(), shows_leaders: true, ..Options::default() };
    let start = |node| RespServer::start(cluster.handle(n(node)), &options).unwrap();
    let [first, _second, third] = [1, 2, 3].map(start);
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1), n(2), n(3)])).await;
    let has_all = |_: &_| handle.monitor().topology().is_some_and(|it| it.places.len() == 3);
    cluster.until("the addresses of all nodes", has_all).await;
    let client = redis::Client::open(format!("redis://{}/", first.local_addr())).unwrap();
    let mut connection = client.get_multiplexed_async_connection().await.unwrap();
    let port = format!("int({})", third.local_addr().port());
    let mut until_listed = async |wanted: bool| {
        let mut command = redis::cmd("CLUSTER");
        command.arg("SLOTS");
        loop {
            let runs: Value = command.query_async(&mut connection).await.unwrap();
            if format!("{runs:?}").contains(&port) == wanted {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within("node 3 to be listed", until_listed(true)).await;
    drop(third);
    cluster.kill(n(3));
    within("node 3 to be omitted", until_listed(false)).await;
}
