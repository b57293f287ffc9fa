//! Commands in a faulty environment: closed or full output streams, `nohup`, and leftover files.

use std::fs::File;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{Process, free_ports, wait_until};
use crate::workdir::{Workdir, expect_code};

/// A pipe whose reader has gone.
fn closed() -> Stdio {
    std::io::pipe().unwrap().1.into()
}

#[test]
fn closed_streams_change_no_exit_code_and_stop_no_server() {
    let (work, port) = (Workdir::new(), free_ports(9));
    let up = crate::up::command(&work.path(""), port, &["--nodes", "1"]);
    let mut nohup = Command::new("nohup");
    nohup.arg(env!("CARGO_BIN_EXE_kontiki")).args(up);
    nohup.stdin(Stdio::null()).stdout(closed()).stderr(closed());
    let mut up = testkit::Process(nohup.spawn().unwrap());
    let client = |line: &str| work.command(&format!("{line} --endpoint 127.0.0.1:{}", port + 3));
    wait_until("a write", || client("put k v").output().unwrap().status.success());
    let pid = Pid::from_child(&up.0);
    kill_process(pid, Signal::HUP).unwrap();

    work.write("script", "exists(\"other\")\n\nput k w\n");
    expect_code(client("txn script").stdout(closed()), 1);
    expect_code(client("lock free").stdout(closed()), 1);
    let text = expect_code(client("backup -").stdout(closed()), 2);
    assert!(text.contains("the backup is incomplete"), "{text}");
    let full = File::options().write(true).open("/dev/full").unwrap();
    let text = expect_code(client("lock free").stdout(full), 2);
    assert!(text.contains("cannot write to standard output"), "{text}");
    kill_process(pid, Signal::TERM).unwrap();
    assert_eq!(up.wait(), Some(0));

    work.write("new.part/own", "kept");
    let mut recover = work.command("recover data --into new --force");
    expect_code(recover.stderr(closed()), 0);
    assert_eq!(work.read("new.part/own"), "kept");
}

#[test]
fn the_directory_of_an_unfinished_restore_is_not_served() {
    let (work, port) = (Workdir::new(), free_ports(9));
    work.write("data/RESTORING", "");
    for serve in [
        format!("geo serve --region eu --port {port}"),
        format!("market serve --listen 127.0.0.1:{port}"),
    ] {
        work.fails(&format!("{serve} --data-dir data"), "has not finished");
    }
}

#[test]
fn idle_connections_leave_a_node_the_descriptors_for_its_log() {
    let (work, port) = (Workdir::new(), free_ports(9));
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 256; exec \"$@\"", "sh"]);
    limited.arg(env!("CARGO_BIN_EXE_kontiki"));
    let args = crate::up::command(&work.path(""), port, &["--nodes", "1"]);
    let mut up = Process::spawn(limited, &args, &work.path("log"));
    up.wait_for_line("ready").unwrap();
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}")).unwrap();
    let mut writer = client.get_connection().unwrap();
    let connect = |_| TcpStream::connect(("127.0.0.1", port)).unwrap();
    let _idle: Vec<_> = (0..256).map(connect).collect();
    wait_until("a refusal", || work.read("log").contains("Too many open files"));
    // More than a segment of the log.
    let value = vec![b'x'; 500_000];
    for _ in 0..50 {
        redis::cmd("SET").arg("k").arg(&value).exec(&mut writer).unwrap();
    }
}
