//! Users in a cluster whose nodes are killed, paused and restarted.

use std::env;
use std::time::{Duration, Instant};

use redis::{Cmd, Connection, RedisError, Value};
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::{Cluster, run, wait_until};
use crate::line::read_metrics;

/// The number of users, each with its own password.
const USERS: u64 = 20;

/// A node that is down refuses immediately, so back off between retries.
const PAUSE: Duration = Duration::from_millis(50);

/// The value of a node's metric, if it has one.
fn metric(http: u16, name: &str) -> Option<u64> {
    let metrics = read_metrics(http);
    let mut values = metrics.lines().filter_map(|line| line.strip_prefix(name));
    values.next()?.trim().parse().ok()
}

fn connect(cluster: &Cluster, at: usize) -> Connection {
    let client = redis::Client::open(cluster.resp_url(at)).unwrap();
    client.get_connection().unwrap()
}

/// Creates users at a node, and waits until the other nodes have cached their passwords.
fn add_users(cluster: &Cluster, at: usize, count: u64) {
    let mut connection = connect(cluster, at);
    for user in 0..count {
        let words = format!("ACL SETUSER u{user} on >password-{user} ~* +@all");
        command(&words).exec(&mut connection).unwrap();
    }
    for other in (0..cluster.len()).filter(|other| *other != at) {
        let http = cluster.port(other, 2);
        wait_until("the others are told", || {
            metric(http, "kontiki_passwords_told_total") == Some(count)
        });
    }
}

/// Signs in and writes.
async fn enter(address: &str, user: u64) -> Result<(), RedisError> {
    let url = format!("redis://u{user}:password-{user}@{address}/");
    let client = redis::Client::open(url)?;
    let mut connection = client.get_multiplexed_async_connection().await?;
    let words = format!("SET key-{user} value");
    command(&words).exec_async(&mut connection).await
}

fn command(words: &str) -> Cmd {
    let mut command = Cmd::new();
    for word in words.split(' ') {
        command.arg(word);
    }
    command
}

#[test]
fn a_password_that_one_node_has_checked_is_known_to_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    add_users(&cluster, 0, USERS);
    let http = cluster.port(1, 2);
    let sign_in = |user: u64, password: u64| {
        let words = format!("AUTH u{user} password-{password}");
        command(&words).exec(&mut connect(&cluster, 1))
    };
    for user in 0..USERS {
        sign_in(user, user).unwrap();
    }
    assert_eq!(metric(http, "kontiki_passwords_checked_total"), None);
    sign_in(1, 2).unwrap_err();
    assert_eq!(metric(http, "kontiki_passwords_checked_total"), Some(1));
    // A restarted node receives the password cache from its peers.
    cluster.kill_node(2);
    cluster.start_node(2);
    cluster.wait_ready(2);
    let http = cluster.port(2, 2);
    wait_until("the new one is told", || {
        metric(http, "kontiki_passwords_told_total") == Some(USERS)
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn users_outlive_all_nodes_and_a_leader_of_old_brings_none_back() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    command("ACL SETUSER ann on >hers ~* +@all").exec(&mut connect(&cluster, 0)).unwrap();
    (0..3).for_each(|at| cluster.kill_node(at));
    (0..3).for_each(|at| cluster.start_node(at));
    (0..3).for_each(|at| cluster.wait_ready(at));
    let leader = cluster.leader().await.unwrap();
    let mut ann = connect(&cluster, leader);
    command("AUTH ann hers").exec(&mut ann).unwrap();
    command("SET key hers").exec(&mut ann).unwrap();
    // The other nodes delete her while the leader is paused.
    cluster.signal(leader, Signal::STOP);
    let mut other = connect(&cluster, (leader + 1) % 3);
    wait_until("she is removed", || {
        let removed = command("ACL DELUSER ann").query::<u64>(&mut other);
        removed == Ok(0)
    });
    ann.send_packed_command(&command("GET key").get_packed_command()).unwrap();
    cluster.signal(leader, Signal::CONT);
    let answer = ann.recv_response();
    let is_refused = matches!(answer, Err(_) | Ok(Value::ServerError(_)));
    assert!(is_refused, "{answer:?}");
    let mut again = connect(&cluster, leader);
    command("AUTH ann hers").exec(&mut again).unwrap_err();
}

/// Each client has its own password. `KONTIKI_CLIENTS` sets their number and makes this a
/// benchmark, for a quiet machine; only then is the limit of ten seconds asserted.
#[tokio::test(flavor = "multi_thread")]
async fn all_clients_are_back_within_ten_seconds_of_their_leaders_death() {
    let clients = env::var("KONTIKI_CLIENTS").map_or(40, |count| count.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    let leader = cluster.leader().await.unwrap();
    add_users(&cluster, leader, clients);
    cluster.kill_node(leader);
    let began = Instant::now();
    let mut coming = JoinSet::new();
    for user in 0..clients {
        let other = (leader + 1 + usize::from(user % 2 == 0)) % 3;
        let address = cluster.address(other, 0);
        coming.spawn(async move {
            while enter(&address, user).await.is_err() {
                sleep(PAUSE).await;
            }
        });
    }
    tokio::time::timeout(testkit::DEADLINE, coming.join_all()).await.unwrap();
    let took = began.elapsed();
    println!("{clients} clients were back after {took:.1?}");
    if env::var_os("KONTIKI_CLIENTS").is_some() {
        assert!(took < Duration::from_secs(10), "{took:?}");
    }
}

#[test]
fn a_lost_zone_can_be_given_up_although_users_cannot_be_confirmed() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &["--zone=a"]);
    cluster.kill_node(2);
    cluster.start_node_with(2, &["--zone=b".to_owned()]);
    let endpoints = cluster.endpoints();
    let ran = |words: &str| {
        let words: Vec<_> = words.split(' ').collect();
        run(&[&words[..], &["--endpoint", &endpoints]].concat())
    };
    let succeeds = |words: &str| wait_until(words, || ran(words).status.success());
    succeeds("cluster zones commit 2");
    let user = command("ACL SETUSER ann on >secret");
    wait_until("a user", || user.exec(&mut connect(&cluster, 0)).is_ok());
    succeeds("member transfer 3");
    cluster.kill_node(2);
    wait_until("a leader that cannot commit", || {
        String::from_utf8_lossy(&ran("status --timeout 2").stdout).contains("writes wait")
    });
    let refused = ran("cluster zones prefer a --timeout 2");
    assert!(!refused.status.success(), "{refused:?}");
    succeeds("cluster zones commit 1");
    succeeds("put key value");
}
