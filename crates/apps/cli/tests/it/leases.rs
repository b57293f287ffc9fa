//! Leaders that are killed and paused under every lease policy.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use kv::client::Expiry;
use rustix::process::Signal;

use crate::cluster::{Cluster, DEADLINE, Process, client_of, free_ports, run, wait_until};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}

/// Sets the lease policy, and checks that it took effect.
pub(crate) fn choose(cluster: &Cluster, policy: &str) {
    let endpoints = cluster.endpoints();
    let mut words = vec!["cluster", "lease", "set"];
    words.extend(policy.split(' '));
    words.extend(["--endpoint", &endpoints]);
    let output = run(&words);
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert!(text(&output.stdout).starts_with(policy), "{policy}");
}

/// A connection that sends a request and reads the answer at different times.
struct Wire(TcpStream);

impl Wire {
    fn new(cluster: &Cluster, at: usize) -> Self {
        let url = cluster.resp_url(at);
        let address = url.trim_start_matches("redis://").trim_end_matches('/');
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        Self(stream)
    }

    fn send(&mut self, line: &str) {
        self.0.write_all(format!("{line}\r\n").as_bytes()).unwrap();
    }

    /// The reply, which must be one that fits a single read.
    fn receive(&mut self) -> String {
        let mut buffer = [0; 256];
        let count = self.0.read(&mut buffer).unwrap();
        text(&buffer[..count])
    }
}

/// Waits for a new leader, and returns its index.
async fn next_leader(cluster: &Cluster, old: usize) -> usize {
    // The old leader is dead or paused, so asking it would time out.
    let others = (0..cluster.len()).filter(|at| *at != old);
    let others = client_of(others.map(|at| cluster.grpc(at)));
    let started = Instant::now();
    loop {
        for (_, answer) in others.status_of_all().await {
            if let Ok(status) = answer
                && status.leader == status.node_id
            {
                return usize::try_from(status.node_id).unwrap() - 1;
            }
        }
        assert!(started.elapsed() < DEADLINE, "no other node leads");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn with_the_lease_in_the_log_reads_survive_the_leader_and_writes_wait() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    choose(&cluster, "log --length 6s");
    let leader = cluster.leader().await.unwrap();
    let client = client_of((0..3).map(|at| cluster.grpc(at)));
    client.put("key", "value", Expiry::Never).await.committed().unwrap();
    cluster.settle().await;
    cluster.kill_node(leader);
    let killed = Instant::now();
    let next = next_leader(&cluster, leader).await;
    let (mut reader, mut writer) = (Wire::new(&cluster, next), Wire::new(&cluster, next));
    writer.send("SET other new");
    reader.send("GET key");
    assert_eq!(reader.receive(), "$5\r\nvalue");
    let read_after = killed.elapsed();
    assert_eq!(writer.receive(), "+OK");
    let written_after = killed.elapsed();
    println!("read after {read_after:?}, written after {written_after:?}");
    // The old leader's newest entry was at most a third of a lease old.
    assert!(written_after > Duration::from_secs(4));
    assert!(read_after + Duration::from_millis(500) < written_after);
}

#[tokio::test]
async fn a_leader_that_was_paused_answers_nothing_stale_under_any_policy() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 3);
    let policies = ["promised", "off", "wait-out --length 1s", "log --length 1s"];
    for policy in policies {
        choose(&cluster, policy);
        let all = client_of((0..3).map(|at| cluster.grpc(at)));
        all.put("key", "old", Expiry::Never).await.committed().unwrap();
        cluster.settle().await;
        let leader = cluster.leader().await.unwrap();
        let mut wire = Wire::new(&cluster, leader);
        wire.send("GET key");
        assert_eq!(wire.receive(), "$3\r\nold", "{policy}");
        cluster.signal(leader, Signal::STOP);
        next_leader(&cluster, leader).await;
        let others = client_of((0..3).filter(|at| *at != leader).map(|at| cluster.grpc(at)));
        others.put("key", "new", Expiry::Never).await.committed().unwrap();
        // It resumes with the request in its socket, still believing that it is the leader.
        wire.send("GET key");
        cluster.signal(leader, Signal::CONT);
        assert_eq!(wire.receive(), "$3\r\nnew", "{policy}");
    }
    cluster.stop();
}

#[tokio::test]
async fn a_holder_that_was_paused_answers_nothing_stale() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 3);
    choose(&cluster, "everywhere --length 1s");
    let all = client_of((0..3).map(|at| cluster.grpc(at)));
    let put = all.put("key", "old", Expiry::Never);
    put.await.committed().unwrap();
    let started = Instant::now();
    let holder = loop {
        let statuses = cluster.statuses().await;
        let mut statuses = statuses.iter().flatten();
        if let Some(found) = statuses.find(|it| it.has_lease && it.leader != it.node_id) {
            break usize::try_from(found.node_id).unwrap() - 1;
        }
        assert!(started.elapsed() < DEADLINE, "no follower gets a lease");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let mut wire = Wire::new(&cluster, holder);
    wire.send("GET key");
    assert_eq!(wire.receive(), "$3\r\nold");
    cluster.signal(holder, Signal::STOP);
    let others = client_of((0..3).filter(|at| *at != holder).map(|at| cluster.grpc(at)));
    let put = others.put("key", "new", Expiry::Never);
    put.await.committed().unwrap();
    // The request is in its socket before the write is in its log.
    wire.send("GET key");
    cluster.signal(holder, Signal::CONT);
    assert_eq!(wire.receive(), "$3\r\nnew");
    cluster.stop();
}

#[test]
fn up_makes_its_cluster_agree_on_a_lease() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let args = [
        "up".to_owned(),
        "--nodes=1".to_owned(),
        "--lease=log".to_owned(),
        format!("--data-dir={}", directory.path().join("data").display()),
        format!("--resp-port={port}"),
        format!("--grpc-port={}", port + 1),
        format!("--http-port={}", port + 2),
    ];
    let _up = Process::start(&args, &directory.path().join("log"));
    let endpoint = format!("127.0.0.1:{}", port + 1);
    wait_until("the lease is chosen", || {
        let shown = run(&["cluster", "lease", "--endpoint", &endpoint]);
        text(&shown.stdout) == "log --length 2s --drift-ppm 500"
    });
}
