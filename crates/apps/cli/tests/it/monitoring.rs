//! The metrics, alert rules and dashboard, validated with Prometheus's `promtool`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use testkit::peers;

use crate::cluster::{Process, free_ports};
use crate::line::read_metrics;
use crate::up::command;

fn shipped(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    root.join("packaging/monitoring").join(name)
}

pub(crate) fn assert_passes(promtool: &mut Command) {
    let output = promtool.output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}

#[test]
fn the_metrics_of_a_sharded_cluster_pass_promtool() {
    let Some(promtool) = peers::program("promtool") else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let port = free_ports(12);
    let args = command(directory.path(), port, &["--groups=2"]);
    let mut up = Process::start(&args, &directory.path().join("log"));
    assert!(up.wait_for_line("ready").is_some());
    for http in port + 6..port + 9 {
        let response = read_metrics(http);
        let (_, metrics) = response.split_once("\r\n\r\n").unwrap();
        let term = |name| metrics.lines().find_map(|line| line.strip_prefix(name));
        assert_eq!(term("kontiki_term ").unwrap(), term("kontiki_raft_term ").unwrap());
        let file = directory.path().join("metrics");
        fs::write(&file, metrics).unwrap();
        let file = File::open(file).unwrap();
        assert_passes(Command::new(&promtool).args(["check", "metrics"]).stdin(file));
    }
    up.signal(Signal::INT);
    assert_eq!(up.wait(), Some(0));
}

#[test]
fn the_alert_rules_pass_their_tests() {
    let Some(promtool) = peers::program("promtool") else {
        return;
    };
    let tests = shipped("alerts.test.yml");
    assert_passes(Command::new(promtool).args(["test", "rules"]).arg(tests));
}

#[test]
fn the_alerts_and_the_dashboard_use_documented_metrics() {
    let page = include_str!("../../../../../docs/operations/metrics.md");
    for file in ["alerts.yml", "dashboard.json"] {
        let text = fs::read_to_string(shipped(file)).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let names: Vec<_> = words.filter(|it| it.starts_with("kontiki_")).collect();
        assert!(names.len() > 5, "{file}");
        for name in names {
            let name = name.trim_end_matches("_bucket");
            let mut spellings = ["`", "{"].iter().map(|end| format!("`{name}{end}"));
            assert!(spellings.any(|it| page.contains(&it)), "{name} in {file}");
        }
    }
}
