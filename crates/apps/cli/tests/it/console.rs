//! The web console of a sharded cluster, in Chromium.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use rustix::process::{Signal, kill_process};

use crate::chromium::Chromium;
use crate::cluster::{Process, free_ports, wait_until};
use crate::up::command;

const HOSTILE: &str = "<img src=x onerror=\"document.title='run'\">";

/// Starts three nodes with three groups. Node 1 has RESP on `port` and HTTP on `port + 6`.
fn start(directory: &Path, port: u16) -> (Process, redis::Connection) {
    let args = command(directory, port, &["--groups", "3"]);
    let mut process = Process::start(&args, &directory.join("log"));
    process.wait_for_line("ready").expect("it gets ready");
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/")).unwrap();
    (process, client.get_connection().unwrap())
}

/// The whole response to a `GET` with these header lines.
fn get(port: u16, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    write!(
        stream,
        "GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn it_browses_keys_as_text_and_outlives_the_majority() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let Some(mut browser) = Chromium::start(directory.path()) else {
        return;
    };
    let (up, mut redis) = start(directory.path(), port);
    let mut keys = redis::cmd("MSET");
    for number in 0..150 {
        keys.arg(format!("user:{number:03}")).arg(number);
    }
    keys.arg(HOSTILE).arg(HOSTILE).exec(&mut redis).unwrap();

    let tab = browser.person(&format!("http://127.0.0.1:{}/", port + 6));
    for text in ["Healthy", "group 3", "1 (this node)"] {
        browser.see(&tab, text);
    }
    browser.ask(&tab, "location.hash = '#keys'");
    browser.fill(&tab, &[("prefix", "user:")]);
    browser.press(&tab, "List", 1);
    browser.see(&tab, "Keys listed: 100");
    browser.press(&tab, "More", 1);
    browser.see(&tab, "Keys listed: 150");
    browser.fill(&tab, &[("prefix", "<")]);
    browser.press(&tab, "List", 1);
    browser.see(&tab, HOSTILE);
    browser.press(&tab, HOSTILE, 1);
    browser.see(&tab, "no expiry");
    assert_eq!(
        browser.ask(&tab, "document.querySelector('pre').textContent"),
        HOSTILE
    );
    assert_eq!(browser.ask(&tab, "document.images.length"), 0);

    for node in &up.children()[1..] {
        kill_process(*node, Signal::KILL).unwrap();
    }
    for text in ["16384 slots are unavailable", "Node 3 does not answer"] {
        browser.see(&tab, text);
    }
}

#[test]
fn keys_are_shown_only_to_clients_that_may_read_them() {
    const LOCAL: &str = "Host: localhost";
    // ann:secret
    const ANN: &str = "Host: db.example\r\nAuthorization: Basic YW5uOnNlY3JldA==";
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let (_up, mut redis) = start(directory.path(), port);
    let mut run = |words: &str| {
        let mut command = redis::Cmd::new();
        command.arg(words.split(' ').collect::<Vec<_>>());
        command.exec(&mut redis).unwrap();
    };
    let answers = |path: &str, headers: &str, status: &str, text: &str| {
        let response = get(port + 6, &format!("/console/{path}"), headers);
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{path}: {response}"
        );
        assert!(response.contains(text), "{path}: {response}");
    };
    run("MSET a1 hers b1 his");
    answers("key?name=6231", LOCAL, "200", "\"his\"");
    // A web site that resolves its own name to this machine.
    let rebound = get(port + 6, "/console/key?name=6231", "Host: site.example");
    assert!(rebound.starts_with("HTTP/1.1 40"), "{rebound}");

    run("ACL SETUSER ann on >secret ~a* +@read");
    run("ACL SETUSER default >other");
    wait_until("a password is required", || {
        get(port + 6, "/console/key?name=6231", LOCAL).starts_with("HTTP/1.1 401")
    });
    answers("keys?prefix=a", ANN, "200", "\"a1\"");
    answers("key?name=6131", ANN, "200", "\"hers\"");
    answers("key?name=6231", ANN, "403", "ann");
    answers("keys?prefix=", ANN, "403", "ann");
    answers("state", ANN, "403", "'info'");
    answers("key?name=zz", ANN, "400", "hexadecimal");
}
