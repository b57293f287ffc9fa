//! Per-client quotas, across all frontends.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, wait_until};

#[test]
fn one_client_can_not_take_everything() {
    let directory = tempfile::tempdir().unwrap();
    let args = ["--client-connections=3", "--client-rate=1MiB"];
    let cluster = Cluster::start_with(directory.path(), 1, &args);
    let ping = |frontend| {
        let mut client = TcpStream::connect(("127.0.0.1", cluster.port(0, frontend))).unwrap();
        client.write_all(b"PING\r\n").unwrap();
        let mut answer = [0; 7];
        // A connection over the limit is closed, with or without an error reply.
        let answered = client.read_exact(&mut answer).is_ok() && answer == *b"+PONG\r\n";
        (client, answered)
    };
    let clients = [ping(0), ping(0), ping(0)];
    assert!(clients.iter().all(|(_, answered)| *answered));
    assert!(!ping(0).1);
    let [(mut client, _), other, _] = clients;
    drop(other);
    // One second's quota passes as a burst, and the rest is throttled.
    let began = Instant::now();
    let value = "x".repeat(3 << 20);
    write!(client, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len()).unwrap();
    let mut stored = [0; 5];
    client.read_exact(&mut stored).unwrap();
    assert_eq!(&stored, b"+OK\r\n");
    client.write_all(b"PING\r\n").unwrap();
    client.read_exact(&mut stored).unwrap();
    let took = began.elapsed();
    assert!(took > Duration::from_millis(1_500), "{took:?}");
}

#[test]
fn one_client_can_not_take_all_memory() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(directory.path(), 1, &["--client-memory=2MiB"]);
    let connect = || TcpStream::connect(("127.0.0.1", cluster.port(0, 0))).unwrap();
    // Each client sends two thirds of the quota, as part of a value that it never completes.
    let mut clients = [connect(), connect()];
    for client in &mut clients {
        client.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        let part = "x".repeat(1_400_000);
        let head = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4000000\r\n";
        // One of the two may be disconnected before it has sent everything.
        let _sent = client.write_all(format!("{head}{part}").as_bytes());
    }
    let mut answers = String::new();
    wait_until("one is refused", || {
        for client in &mut clients {
            let _silent = client.read_to_string(&mut answers);
        }
        !answers.is_empty()
    });
    assert!(answers.starts_with("-ERR this client has too much data in flight"), "{answers}");
    let mut other = connect();
    other.write_all(b"PING\r\n").unwrap();
    let mut answer = [0; 7];
    other.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"+PONG\r\n");
}
