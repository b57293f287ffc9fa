//! Commands whose surroundings fail: closed or full output streams, `nohup`, and leftover files.

use std::fs::File;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{free_ports, wait_until};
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
    wait_until("a write", || {
        client("put k v").output().unwrap().status.success()
    });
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
