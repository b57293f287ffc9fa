//! Limits of a user's permissions: stored rules, key names, revocation, and what an
//! unauthenticated client can make a node hold.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use kv::client::{Credentials, Options as ClientOptions};
use kv::lock::LockOptions;
use kv_core::{Claimant, hash_slot};
use kv_node::node::Handle;
use kv_resp::{Options, RespServer};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::Code;

use crate::cluster::{TestCluster, n, within, write};
use crate::frontends::{Client, Frontends, open_line, show};
use crate::shards::{change, group};

const HOUR: Duration = Duration::from_secs(3_600);

fn open_resp(handle: Handle) -> RespServer {
    let options = Options { listen: "127.0.0.1:0".to_owned(), ..Options::default() };
    RespServer::start(handle, &options).unwrap()
}

fn expect_ok(client: &mut Client, commands: &[&str]) {
    for command in commands {
        assert_eq!(client.line(command), "+OK", "{command}");
    }
}

fn grpc_client(frontends: &Frontends, name: &str, password: &str) -> kv::client::Client {
    let options = ClientOptions {
        credentials: Some(Credentials::new(name, password)),
        ..ClientOptions::new([frontends.grpc.to_string()])
    };
    kv::client::Client::new(&options).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_rules_grant_no_more_than_was_set() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    let smuggled = client.line(r#"ACL SETUSER u "+select|0 +@all""#);
    assert!(smuggled.ends_with("Syntax error"), "{smuggled}");
    expect_ok(
        &mut client,
        &[
            "ACL SETUSER other +debug|object -debug|jmap",
            r#"ACL SETUSER u on >pw ~* +get "(~tmp(1) +@keyspace +set -flushall)""#,
            "AUTH u pw",
            "SET tmp(1) v",
        ],
    );
    for command in ["SET k v", "DEL k", "FLUSHALL", "ACL SETUSER u +@all"] {
        let reply = client.line(command);
        assert!(reply.starts_with("-NOPERM"), "{command}: {reply}");
    }
    frontends.close().await;
}

fn scan_all(client: &mut Client) -> Vec<String> {
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    loop {
        // `*2 $1 cursor *1 $3 key`, without the lengths.
        let page = client.line(&format!("SCAN {cursor} COUNT 1000"));
        let mut words = page.split(' ').filter(|it| !it.starts_with(['*', '$']));
        cursor = words.next().unwrap().to_owned();
        keys.extend(words.map(str::to_owned));
        if cursor == "0" {
            return keys;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_show_only_names_that_match_the_users_patterns() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    within("readiness", handle.monitor().wait_ready()).await;
    let server = open_resp(handle.clone());
    let mut client = Client::connect(server.local_addr());
    // More hidden keys in one slot than `RANDOMKEY` samples.
    let hidden: Vec<_> = (0..200).map(|at| format!("{{a}}hidden{at} v")).collect();
    let fill = format!("MSET {{a}}mine v elsewhere v {}", hidden.join(" "));
    let user = "ACL SETUSER ann on >a ~*mine +@all";
    expect_ok(&mut client, &[&fill, user, "AUTH ann a"]);
    let in_slot = format!("CLUSTER GETKEYSINSLOT {} 1", hash_slot(b"a"));
    let check = |client: &mut Client| {
        assert_eq!(client.line("KEYS *"), "*1 $7 {a}mine");
        assert_eq!(client.line("RANDOMKEY"), "$7 {a}mine");
        assert_eq!(client.line(&in_slot), "*1 $7 {a}mine");
        assert_eq!(scan_all(client), ["{a}mine"]);
    };
    check(&mut client);
    expect_ok(&mut client, &["MULTI"]);
    assert_eq!(client.line("KEYS *"), "+QUEUED");
    assert_eq!(client.line("EXEC"), "*1 *1 $7 {a}mine");
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    assert!(handle.database().is_sharded());
    check(&mut client);
    within("the end of the listener", server.shutdown()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_clients_can_find_the_keys_of_an_idempotent_write() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    let entry = client.line("COMMAND INFO kontiki.once");
    assert!(entry.contains("+movablekeys"), "{entry}");
    let keys = client.line("COMMAND GETKEYS KONTIKI.ONCE token MSET a 1 b 2");
    assert_eq!(keys, "*2 $1 a $1 b");
    let keys = client.line("COMMAND GETKEYS KONTIKI.ONCE token EXEC");
    assert_eq!(keys, "-ERR The command has no key arguments");
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_quorum_serves_no_administrator() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let handle = cluster.handle(leader);
    let (server, lines) = (open_resp(handle.clone()), open_line(&handle));
    let mut root = Client::connect(server.local_addr());
    let user = "ACL SETUSER root on >r allkeys allchannels +@all";
    expect_ok(&mut root, &[user, "AUTH root r"]);
    for id in (1..=3).map(n).filter(|id| *id != leader) {
        cluster.kill(id);
    }
    let is_refused = |reply: &str| reply.starts_with("-CLUSTERDOWN this node cannot confirm");
    let began = Instant::now();
    while !is_refused(&root.line("ACL LIST")) {
        assert!(began.elapsed() < testkit::DEADLINE);
    }
    let mut line = TcpStream::connect(lines.local_addr()).unwrap();
    line.write_all(b"Auth:root:r\n").unwrap();
    line.shutdown(Shutdown::Write).unwrap();
    // One pipeline, so the user list is not confirmed again after `RESET`.
    let script = [
        ("CONFIG SET maxclients 1", None),
        ("CLIENT KILL ID 99", None),
        ("INFO", None),
        ("AUTH root r", None),
        ("PING", Some("+PONG")),
        ("RESET", Some("+RESET")),
        ("ACL LIST", None),
    ];
    let pipeline = script.map(|(command, _)| format!("{command}\r\n"));
    root.send(pipeline.concat().as_bytes());
    for (command, served) in script {
        let reply = show(&root.receive());
        let is_expected = served.map_or_else(|| is_refused(&reply), |it| it == reply);
        assert!(is_expected, "{command}: {reply}");
    }
    let mut answer = String::new();
    line.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("cannot confirm"), "{answer}");
    within("the end of the listener", server.shutdown()).await;
    within("the end of the listener", lines.shutdown()).await;
}

async fn wait_for_waiters(handle: &Handle, count: usize) {
    within("the length of the lock's queue", async {
        while handle.database().look_at_lock(b"job").await.unwrap().unwrap().0.waiting != count {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_user_leaves_the_queue_of_a_lock() {
    let frontends = Frontends::open().await;
    let (handle, mut admin) = (frontends.handle(), frontends.connect());
    for (revocation, expected) in [
        ("ACL DELUSER ann", Code::Unauthenticated),
        ("ACL SETUSER ann resetkeys", Code::PermissionDenied),
    ] {
        expect_ok(&mut admin, &["ACL SETUSER ann on >a ~job +@all"]);
        let held = handle.database().acquire_lock(b"job", b"first", HOUR, Duration::ZERO);
        let token = held.await.unwrap().unwrap();
        let mut over_resp = frontends.connect();
        expect_ok(&mut over_resp, &["AUTH ann a"]);
        over_resp.send(b"KONTIKI.LOCK job ann 3600000 3600000\r\n");
        let client = grpc_client(&frontends, "ann", "a");
        let options = LockOptions { wait: HOUR, ..LockOptions::default() };
        let over_grpc = tokio::spawn(async move { client.lock("job", &options).await.map(drop) });
        wait_for_waiters(&handle, 2).await;
        assert!(!admin.line(revocation).starts_with('-'));
        let refused = within("the refusal", over_grpc).await.unwrap().unwrap_err();
        assert_eq!(refused.code, expected, "{refused}");
        let refused = spawn_blocking(move || show(&over_resp.receive())).await;
        assert!(refused.unwrap().starts_with("-NO"));
        let released = handle.database().release_lock(b"job", Claimant::Token(token));
        assert!(released.await.unwrap());
        assert!(handle.database().look_at_lock(b"job").await.unwrap().is_none());
    }
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_backup_ends_when_its_user_is_removed() {
    let frontends = Frontends::open().await;
    // More than the HTTP/2 windows hold.
    let value = "v".repeat(1 << 20);
    for key in 0..12 {
        write(&frontends.handle(), &key.to_string(), &value).await;
    }
    let mut admin = frontends.connect();
    expect_ok(&mut admin, &["ACL SETUSER ann on >a allkeys +@all"]);
    let mut backup = grpc_client(&frontends, "ann", "a").backup(false).await.unwrap();
    assert_eq!(admin.line("ACL DELUSER ann"), ":1");
    let refused = loop {
        match backup.next().await {
            Ok(piece) => assert!(piece.is_some(), "the backup completed"),
            Err(refused) => break refused,
        }
    };
    assert_eq!(refused.code, Code::Unauthenticated, "{refused}");
    drop(backup);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_requests_need_authentication_first() {
    let frontends = Frontends::open().await;
    expect_ok(&mut frontends.connect(), &["ACL SETUSER default >pw"]);
    let many_arguments = format!("*100000\r\n{}", "$0\r\n\r\n".repeat(3_000));
    for start in ["*2\r\n$4\r\nAUTH\r\n$1000000\r\n", &many_arguments] {
        let mut client = frontends.connect();
        client.send(start.as_bytes());
        // The server closes without waiting for the rest. A TCP reset may discard its error reply.
        let reply = client.receive_all();
        assert!(reply.is_empty() || reply.starts_with("-NOAUTH"), "{reply}");
    }
    let value = "v".repeat(100_000);
    let mut client = frontends.connect();
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n{value}\r\n");
    client.send(format!("AUTH pw\r\n{set}").as_bytes());
    assert_eq!([(); 2].map(|()| show(&client.receive())), ["+OK"; 2]);

    // A line is refused before its end has arrived.
    let mut line = Client::connect(frontends.line.local_addr());
    line.send(format!("Put:l:{value}").as_bytes());
    let mut start = [0; 27];
    line.stream.read_exact(&mut start).unwrap();
    assert_eq!(&start, b"ERR line 1, authentication ");
    line.send(format!("\nAuth:default:pw\nPut:l:{value}\nGet:l\n").as_bytes());
    line.stream.shutdown(Shutdown::Write).unwrap();
    assert!(line.receive_all().ends_with(&format!(r"l:{value}\n")));
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_hold_up_the_port_of_peers() {
    let frontends = Frontends::open().await;
    expect_ok(&mut frontends.connect(), &["ACL SETUSER ann on >a ~* +@all"]);
    let connect = |_| TcpStream::connect(frontends.grpc).unwrap();
    let idle: Vec<_> = (0..260).map(connect).collect();
    let users = grpc_client(&frontends, "ann", "a").users().await;
    assert_eq!(users.committed().unwrap().len(), 2);
    // The call did not wait for the oldest of them to time out.
    idle[0].set_nonblocking(true).unwrap();
    let error = idle[0].peek(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
    drop(idle);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_addresses_have_no_brackets_in_cluster_replies() {
    let cluster = TestCluster::started(2).await;
    let handle = cluster.handle(cluster.leader().await);
    let options = Options {
        listen: "127.0.0.1:0".to_owned(),
        shows_leaders: true,
        redirects: true,
        ..Options::default()
    };
    let server = RespServer::start(cluster.handle(n(1)), &options).unwrap();
    let slot = hash_slot(b"key");
    change(&handle, |it| it.join(group(2), vec![n(2)])).await;
    let slots = slot.to_string().parse().unwrap();
    change(&handle, |it| it.assign(&slots, group(2))).await;
    // The listener record that a node advertising `[::1]:7379` used to write.
    let mut batch = kv_core::Batch::new();
    batch.push(&kv_core::Command::System(Box::new(kv_core::SystemChange {
        expected: Vec::new(),
        writes: vec![(b"doors/resp/2", Some(b"[::1]:6379"))],
    })));
    handle.database().execute(batch).await.unwrap();
    let mut client = Client::connect(server.local_addr());
    let reply = within("a redirection", async {
        loop {
            match client.line("GET key") {
                reply if reply.starts_with("-MOVED") => break reply,
                _ => sleep(Duration::from_millis(10)).await,
            }
        }
    });
    assert_eq!(reply.await, format!("-MOVED {slot} ::1:6379"));
    assert!(!client.line("CLUSTER SLOTS").contains('['));
    within("the end of the listener", server.shutdown()).await;
}
