//! The systemd units and the Compose file, with the settings that they ship.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use testkit::peers;

use crate::cluster::{Cluster, Process, free_ports, run};

fn packaged(name: &str) -> String {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../packaging");
    fs::read_to_string(directory.join(name)).unwrap()
}

#[test]
fn each_unit_starts_with_its_settings_and_is_restarted_after_sighup() {
    for (unit, file, client) in
        [("kontiki", "kontiki.toml", ""), ("kontiki-geo", "geo.toml", "geo")]
    {
        let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(3));
        let root = directory.path().to_str().unwrap();
        let unit = packaged(&format!("systemd/{unit}.service"));
        let field = |name| unit.lines().find_map(|it| it.strip_prefix(name)).unwrap();
        // The unit can write only there.
        let state = format!("data-dir = \"/var/lib/{}", field("StateDirectory="));
        assert!(packaged(file).contains(&state), "{state}");
        fs::write(directory.path().join(file), packaged(file).replace("/var/lib", root)).unwrap();
        let [http, grpc, resp] = [0, 1, 2].map(|it| format!("127.0.0.1:{}", port + it));
        let ports = match client {
            "geo" => format!("--port={port}"),
            _ => format!("--http-listen={http} --grpc-listen={grpc}"),
        };
        let command = field("ExecStart=/usr/bin/kontiki ").replace("/etc/kontiki", root);
        let command = format!("{command} {ports} --resp-listen={resp}");
        let args: Vec<_> = command.split(' ').map(str::to_owned).collect();
        let replies = ["put k kept", "get k"].map(|request| {
            let mut service = Process::start(&args, &directory.path().join("log"));
            service.wait_for_line("ready").expect("it gets ready");
            let words = format!("{client} {request} --endpoint={grpc}");
            let reply = run(&Vec::from_iter(words.split_whitespace()));
            service.signal(Signal::HUP);
            assert_eq!((service.wait(), field("Restart=")), (Some(0), "always"));
            reply
        });
        assert_eq!(String::from_utf8_lossy(&replies[1].stdout).trim(), "kept", "{replies:?}");
    }
}

#[test]
fn the_backup_unit_keeps_its_backups_after_a_total_loss() {
    let directory = tempfile::tempdir().unwrap();
    let [state, old, new] = ["kontiki-backups", "old", "new"].map(|it| directory.path().join(it));
    for path in [&state, &old, &new] {
        fs::create_dir(path).unwrap();
    }
    fs::write(state.join("Mon.backup"), "of an earlier package").unwrap();
    let unit = packaged("systemd/kontiki-backup.service");
    let command = unit.lines().find_map(|it| it.strip_prefix("ExecStart=/usr/bin/kontiki "));
    let command = command.unwrap().replace("/var/lib", directory.path().to_str().unwrap());
    let succeeds = |words: &str, cluster: &Cluster| {
        let words = format!("{words} --endpoint={}", cluster.endpoints());
        run(&Vec::from_iter(words.split(' '))).status.success()
    };
    let old = Cluster::start(&old, 1);
    assert!(succeeds("put k kept", &old) && succeeds(&command, &old));
    drop(old);
    let new = Cluster::start(&new, 1);
    assert!(!succeeds(&command, &new));
    let restore = format!("restore {} --to latest", state.display());
    assert!(succeeds(&restore, &new) && succeeds("get k", &new) && succeeds(&command, &new));
    assert!(state.join("Mon.backup").exists());
}

/// A container engine forwards a published port from its bridge, here 192.0.2.1.
#[test]
fn the_console_of_the_compose_file_shows_keys_through_a_published_port() {
    if ["ip", "curl"].into_iter().any(|it| peers::program(it).is_none()) {
        return;
    }
    if !Command::new("unshare").args(["--net", "true"]).output().is_ok_and(|it| it.status.success())
    {
        return peers::skip("it cannot create a network namespace");
    }
    let compose = packaged("compose.yaml");
    let variables = compose.lines().filter_map(|it| it.trim().split_once(": "));
    let variables =
        variables.filter(|(name, _)| name.starts_with("KONTIKI_") && !name.ends_with("PEERS"));
    let variables: Vec<_> = variables.map(|(name, it)| (name, it.trim_matches('"'))).collect();
    for (flag, is_shown) in [("", true), ("--insecure-console=false", false)] {
        let directory = tempfile::tempdir().unwrap();
        let script = format!(
            "ip link set lo up && ip address add 192.0.2.1 dev lo && exec \"$0\" serve \
             --data-dir=data --advertise=127.0.0.1:7379 {flag}"
        );
        let mut command = Command::new("unshare");
        command.envs(variables.iter().copied()).current_dir(&directory);
        let args = ["--net", "sh", "-c", &script, env!("CARGO_BIN_EXE_kontiki")].map(str::to_owned);
        let mut node = Process::spawn(command, &args, &directory.path().join("log"));
        node.wait_for_line("ready").expect("it gets ready");
        // A web site that resolves its own name to this machine is always refused.
        for (host, is_shown) in [("localhost:8379", is_shown), ("site.example", false)] {
            let output = Command::new("nsenter")
                .args(["--net", "--target", &node.pid().as_raw_nonzero().to_string()])
                .args(["curl", "--include", "--noproxy", "*", "--interface", "192.0.2.1"])
                .args(["--header", &format!("Host: {host}"), "http://127.0.0.1:8379/console/keys"])
                .output()
                .unwrap();
            let status = if is_shown { b"HTTP/1.1 200" } else { b"HTTP/1.1 403" };
            assert!(output.stdout.starts_with(status), "{flag} {host}: {output:?}");
        }
    }
}
