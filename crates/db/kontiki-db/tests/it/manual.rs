//! The procedures of `docs/operations`, with the commands that the pages print. Only locations and
//! times are replaced.

use std::fs;
use std::process::Command;

use backup::archive::Timestamp;
use testkit::{DEADLINE, eventually, free_ports};

use crate::cluster::{Cluster, connect};

const ARCHIVE: &str = include_str!("../../../../../docs/operations/archive.md");
const BACKUP: &str = include_str!("../../../../../docs/operations/backup.md");
const RECOVERY: &str = include_str!("../../../../../docs/operations/recovery.md");
const UPGRADES: &str = include_str!("../../../../../docs/operations/upgrades.md");

/// The commands in the code blocks between a heading and the next one.
fn commands<const N: usize>(page: &'static str, heading: &str) -> [&'static str; N] {
    let section = page.split_once(&format!("# {heading}\n")).unwrap().1.split("\n#").next();
    let blocks = section.unwrap().split("```").skip(1).step_by(2);
    let lines = blocks.flat_map(|block| {
        let prompt = if block.starts_with("console") { "$ " } else { "" };
        block.lines().skip(1).filter_map(move |line| line.trim().strip_prefix(prompt))
    });
    Vec::from_iter(lines.filter(|it| !it.is_empty())).try_into().unwrap()
}

/// Runs a command of the manual in the cluster's directory, and returns its output.
#[track_caller]
fn follow(cluster: &Cluster, line: &str) -> String {
    let line = line.replace("s3://bucket/", "");
    match line.split_once(' ').unwrap() {
        ("kontiki", rest) => cluster.run(rest).unwrap(),
        ("redis-cli", rest) => cluster.ask(rest),
        _ => {
            let status = Command::new("sh").args(["-c", &line]).current_dir(&cluster.dir).status();
            assert!(status.unwrap().success(), "{line}");
            String::new()
        }
    }
}

fn lose(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node] = None;
    fs::remove_dir_all(cluster.dir.path().join(format!("data-{}", node + 1))).unwrap();
}

#[test]
fn a_backup_is_taken_checked_and_restored() {
    let cluster = Cluster::start(1, "", Vec::new());
    cluster.ask::<()>("SET kept 1");
    let [backup, check, elsewhere] = commands(BACKUP, "Backups");
    let [restore] = commands(BACKUP, "Restoring");
    follow(&cluster, backup);
    follow(&cluster, check);
    let address = format!("127.0.0.1:{}", cluster.port + 1);
    for line in [restore, &elsewhere.replace("new-a:7379,new-b:7379", &address)] {
        cluster.refuses(line.strip_prefix("kontiki ").unwrap(), "holds 1 key");
        cluster.ask::<()>("FLUSHALL");
        follow(&cluster, line);
        assert_eq!(cluster.ask::<i32>("GET kept"), 1);
    }
}

#[test]
fn the_archive_undoes_a_mistake_and_then_a_total_loss() {
    let mut cluster = Cluster::start(1, "--archive archive --archive-interval 100ms", Vec::new());
    cluster.ask::<()>("SET kept 1");
    cluster.until_archived("archive", cluster.now());
    let written = cluster.now();
    eventually("a second passes", || cluster.now().0 > written.0 + 1_000);
    cluster.ask::<()>("FLUSHALL");
    cluster.until_archived("archive", cluster.now());

    let [list, rest @ ..] = commands::<5>(ARCHIVE, "Undo a mistake");
    let mut flushed = None;
    eventually("the flush is listed", || {
        let listed = follow(&cluster, list);
        let line = listed.lines().find(|it| it.starts_with("flush"));
        flushed = line.and_then(|it| Timestamp::parse(it.split_whitespace().nth(1)?));
        flushed.is_some()
    });
    let before = Timestamp(flushed.unwrap().0 - 1_000).to_string();
    for line in rest {
        follow(&cluster, &line.replace("2027-01-02T10:46:28Z", &before));
    }
    assert_eq!(cluster.ask::<i32>("INCR kept"), 2);

    cluster.until_archived("archive", cluster.now());
    lose(&mut cluster, 0);
    cluster.restart(0);
    cluster.until_archived("archive", cluster.now());
    let [restore] = commands(ARCHIVE, "After a total loss");
    follow(&cluster, restore);
    assert_eq!(cluster.ask::<i32>("GET kept"), 2);
}

#[test]
fn a_node_that_lost_its_data_is_replaced() {
    let mut cluster = Cluster::start(3, "", Vec::new());
    cluster.ask::<()>("SET kept 1");
    cluster.run("status --wait 60s").unwrap();
    lose(&mut cluster, 2);
    cluster.restart(2);
    let [replace] = commands(RECOVERY, "A node that lost its data");
    let said = follow(&cluster, &format!("{replace} --timeout 60"));
    assert!(said.contains("node 3 is replaced: it has caught up and votes again"), "{said}");
    let status = cluster.run("status").unwrap();
    assert!(!status.contains("catching up"), "{status}");
}

#[test]
fn a_lost_quorum_is_recovered_on_the_survivor_that_lagged() {
    let mut cluster = Cluster::start(5, "", Vec::new());
    cluster.run("status --wait 60s").unwrap();
    cluster.nodes[2] = None;
    cluster.ask::<()>("SET late 1");
    let read = format!("get late --stale --endpoint 127.0.0.1:{}", cluster.port + 10);
    eventually("node 4 has the key", || cluster.run(&read).is_ok());
    cluster.nodes[3] = None;
    [0, 1, 4].into_iter().for_each(|node| lose(&mut cluster, node));

    let [copy, recover, move_aside] = commands(RECOVERY, "Quorum loss");
    let on = |id: u8, line: &str| {
        let line = line.replace("rsync -a db4:/var/lib/kontiki/", "cp -a data-4/.");
        line.replace("/var/lib/kontiki", &format!("data-{id}")).replace("/mnt/", "")
    };
    follow(&cluster, &on(3, copy));
    let forgetful = on(3, &recover.replace("kontiki recover", "recover")).replace(" node-4", "");
    cluster.refuses(&forgetful, "these members: 4; nothing was changed");
    follow(&cluster, &on(3, recover));
    follow(&cluster, &on(4, move_aside));
    (0..5).for_each(|node| cluster.restart(node));
    assert_eq!(cluster.ask::<i32>("GET late"), 1);
    for id in [3, 4] {
        assert!(cluster.dir.path().join(format!("data-{id}.before-recovery/IDENTITY")).is_file());
    }
}

/// One binary plays both releases. The test in `cli` needs a binary of the previous one.
#[test]
fn an_upgrade_keeps_its_feature_level_until_the_last_step() {
    let [status, wait] = commands(UPGRADES, "Upgrades");
    let mut cluster = Cluster::start(3, "--max-feature-level 12", Vec::new());
    let restart_all = |cluster: &mut Cluster| {
        for node in 0..3 {
            follow(cluster, wait);
            let process = &mut cluster.nodes[node].as_mut().unwrap().0;
            let id = process.id().to_string();
            assert!(Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
            assert!(process.wait().unwrap().success());
            cluster.restart(node);
        }
        follow(cluster, wait);
    };
    cluster.ask::<()>("SET kept 1");
    restart_all(&mut cluster);
    let shows = |cluster: &Cluster, level: &str| {
        let line = status.strip_prefix("kontiki ").unwrap();
        eventually(level, || cluster.run(line).is_ok_and(|it| it.contains(level)));
    };
    shows(&cluster, "features  level 12");
    cluster.flags.clear();
    restart_all(&mut cluster);
    shows(&cluster, "features  level 13");
    assert_eq!(cluster.ask::<i32>("GET kept"), 1);
}

/// `StackExchange.Redis` requires this of a sentinel.
#[test]
fn only_the_sentinel_port_reports_the_mode_sentinel() {
    let port = free_ports(1);
    let cluster = Cluster::start(1, &format!("--sentinel-listen 127.0.0.1:{port}"), Vec::new());
    assert!(cluster.ask::<String>("INFO server").contains("redis_mode:standalone\r\n"));
    eventually("the mode sentinel", || {
        let info = connect(port, DEADLINE).and_then(|mut it| redis::cmd("INFO").query(&mut it));
        info.is_ok_and(|it: String| it.contains("redis_mode:sentinel\r\n"))
    });
}
