//! `kontiki up --line-port`: every node serves the line protocol, as `nc` sends it.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::path::Path;

use rustix::process::Signal;

use crate::cluster::{Process, free_ports, run, wait_until};
use crate::up::command;

/// Sends lines and reads all answers, as `nc -N` does.
fn ask(port: u16, lines: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(lines.as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut answers = String::new();
    stream.read_to_string(&mut answers).unwrap();
    answers
}

pub(crate) fn read_metrics(port: u16) -> String {
    testkit::http::get(port, "/metrics", "")
}

fn start(directory: &Path, port: u16) -> Process {
    let line = format!("--line-port={}", port + 9);
    let args = command(directory, port, &[&line, "--log-level=info"]);
    let mut up = Process::start(&args, &directory.join("log"));
    assert!(up.wait_for_line("  nc 127.0.0.1 ").is_some(), "it is told");
    assert!(up.wait_for_line("ready").is_some());
    up
}

fn stop(mut up: Process) {
    up.signal(Signal::INT);
    assert_eq!(up.wait(), Some(0));
}

#[test]
fn every_node_has_a_line_frontend() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_ports(12);
    let line = port + 9;
    let up = start(directory.path(), port);
    assert_eq!(ask(line, "Put:k:a\nPut:k:b c\r\n"), "");
    assert_eq!(ask(line + 2, "Get:k\n"), "k:a\nk:b c\n");
    let url = format!("redis://127.0.0.1:{}/", port + 1);
    let mut redis = redis::Client::open(url).unwrap().get_connection().unwrap();
    let value: String = redis::cmd("GET").arg("k").query(&mut redis).unwrap();
    assert_eq!(value, "a\nb c\n");

    let endpoint = format!("--endpoint=127.0.0.1:{}", port + 3);
    let expected = "\nline clients  node 1: 0 active, 1 dropped; node 2: 0 active, 0 dropped; \
                node 3: 0 active, 1 dropped\n";
    wait_until("the clients are counted", || {
        let status = run(&["status", &endpoint]);
        String::from_utf8_lossy(&status.stdout).contains(expected)
    });
    let metrics = read_metrics(port + 6);
    assert!(metrics.contains("\nkontiki_line_connections_dropped_total 1\n"), "{metrics}");
    let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
    assert!(log.contains("disconnected: closed by the client"), "{log}");
    stop(up);

    let up = start(directory.path(), port);
    assert_eq!(ask(line + 1, "Update:k:a:d\nGet:k\n"), "k:b c\nk:d\n");
    stop(up);
}
