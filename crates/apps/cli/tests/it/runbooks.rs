//! The runbooks of `docs/operations`, with the settings that the guide, the Debian package and the
//! Kubernetes manifests ship. Only addresses and paths are replaced, and no step changes a setting.
//! Each deployment has its nodes return in another order, or with `KONTIKI_ALL_ORDERS=1` in all six.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use tempfile::TempDir;

use crate::cluster::{Process, free_ports, kontiki, log_of, wait_until};
use crate::tls::{Certificates, flag, said};

const GUIDE: &str = include_str!("../../../../../docs/guide/three-machines.md");
const DEBIAN: &str = include_str!("../../../../../packaging/kontiki.toml");
const NODES: &str = include_str!("../../../../../packaging/kubernetes/nodes.yaml");
const RECOVER_JOB: &str = include_str!("../../../../../packaging/kubernetes/recover.yaml");
const BACKUP_JOB: &str = include_str!("../../../../../packaging/kubernetes/backup.yaml");
const RESTORE_JOB: &str = include_str!("../../../../../packaging/kubernetes/restore.yaml");

/// The settings of node 1.
#[derive(Clone)]
enum Settings {
    File(String),
    /// `NAME=value`, one on each line.
    Variables(String),
}

struct Deployment {
    /// Nodes 1 to 3, and one that may join. First, so that they end before their directory is removed.
    nodes: [Option<Process>; 4],
    dir: TempDir,
    settings: Settings,
    first_port: u16,
    /// The directories of the nodes' certificate, of the CA's, and of the administrator's.
    tls: [PathBuf; 3],
}

impl Deployment {
    fn new(settings: Settings) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let issuer = Certificates::new(dir.path(), "certificates");
        let tls = [issuer.node("node"), issuer.authority(), issuer.client("alice")];
        Self { nodes: Default::default(), dir, settings, first_port: free_ports(12), tls }
    }

    fn address(&self, id: usize, listener: usize) -> String {
        format!("127.0.0.1:{}", usize::from(self.first_port) + 4 * listener + id - 1)
    }

    fn data_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("data-{id}"))
    }

    /// Replaces the addresses and paths in a text of node `id`.
    fn localize(&self, text: &str, id: usize) -> String {
        let (data, tls) = (self.data_dir(id), self.tls[0].to_str().unwrap());
        let mut text = text
            .replace("node-id = 1", &format!("node-id = {id}"))
            .replace("$(POD)", &format!("kontiki-{id}"))
            .replace("$(NAMESPACE)", "kontiki")
            .replace("=/tls", &format!("={tls}"))
            .replace("/etc/kontiki/tls", tls)
            .replace(" /data ", &format!(" {} ", self.dir.path().display()))
            .replace("/data/latest.backup", self.dir.path().join("backup").to_str().unwrap());
        for path in ["/var/lib/kontiki", "/data/node"] {
            text = text.replace(path, data.to_str().unwrap());
        }
        for (listener, port) in [7379, 6379, 8379].into_iter().enumerate() {
            text = text.replace(&format!("0.0.0.0:{port}"), &self.address(id, listener));
        }
        for peer in 1..=4 {
            for host in [format!("db{peer}"), format!("kontiki-{peer}.$(DOMAIN)")] {
                text = text.replace(&format!("{host}:7379"), &self.address(peer, 0));
            }
        }
        text
    }

    /// Starts a node, and waits until it listens.
    fn start(&mut self, id: usize) {
        let mut command = kontiki();
        match &self.settings {
            Settings::File(text) => {
                let file = self.dir.path().join(format!("{id}.toml"));
                fs::write(&file, self.localize(text, id)).unwrap();
                command.env("KONTIKI_CONFIG", file);
            }
            Settings::Variables(text) => {
                let text = self.localize(text, id);
                command.envs(text.lines().map(|line| line.split_once('=').unwrap()));
                command.env("KONTIKI_NODE_ID", id.to_string());
            }
        }
        let log = self.dir.path().join(format!("node-{id}.log"));
        let mut node = Process::spawn(command, &["serve".to_owned()], &log);
        assert!(node.wait_for_line("listening").is_some(), "{}", log_of(self.dir.path(), id - 1));
        self.nodes[id - 1] = Some(node);
    }

    fn lose(&mut self, id: usize) {
        self.nodes[id - 1] = None;
        fs::remove_dir_all(self.data_dir(id)).unwrap();
    }

    /// Runs a client without a certificate, or as the administrator.
    fn run(&self, is_admin: bool, line: &str) -> Output {
        let endpoints = [1, 2, 3].map(|id| self.address(id, 0)).join(",");
        let mut command = kontiki();
        command.args(line.split(' ')).arg(flag(&self.tls[1 + usize::from(is_admin)]));
        command.env("KONTIKI_ENDPOINT", endpoints).arg("--timeout=60");
        command.env("KONTIKI_NEW_PASSWORD", if is_admin { "found" } else { "lost" });
        command.env("KONTIKI_PASSWORD", "found").output().unwrap()
    }

    fn must(&self, is_admin: bool, line: &str) -> String {
        let output = self.run(is_admin, line);
        assert!(output.status.success(), "{line}: {}", said(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Waits until all nodes that run are healthy voters.
    fn until_whole(&self, is_admin: bool) {
        let followers = self.nodes.iter().flatten().count() - 1;
        wait_until("a leader and its followers", || {
            let status = self.run(is_admin, "status");
            status.status.success() && said(&status).matches("  follower").count() == followers
        });
    }

    fn until_logged(&self, id: usize, text: &str) {
        wait_until(text, || log_of(self.dir.path(), id - 1).contains(text));
    }

    /// `order` is that in which nodes return. Node 3 survives the loss of the quorum.
    fn follow_the_runbooks(mut self, order: [usize; 3], [backup, recover, restore]: [&str; 3]) {
        order.into_iter().for_each(|id| self.start(id));
        self.until_whole(false);
        self.must(false, "user add alice --admin");
        self.must(true, "put key backed-up");
        self.must(true, &self.localize(backup, 1));

        // A lost password.
        self.must(true, "user passwd alice");
        self.must(false, "put key recovered --user alice");

        // A node that lost its data.
        self.lose(order[1]);
        self.start(order[1]);
        self.must(true, &format!("member replace {}", order[1]));
        self.until_whole(true);

        // Quorum loss.
        let stale_read = format!("get key --stale --endpoint {}", self.address(3, 0));
        wait_until("node 3 has the key", || self.run(true, &stale_read).stdout == b"recovered\n");
        self.nodes[2] = None;
        self.lose(1);
        self.lose(2);
        let run = |line: &str| kontiki().args(self.localize(line, 3).split(' ')).output().unwrap();
        let recover = recover.strip_suffix("1,2").unwrap_or(recover);
        let refused = run(&format!("{recover}1"));
        assert!(said(&refused).contains("these members: 2; nothing was"), "{}", said(&refused));
        let recovered = run(&format!("{recover}1,2"));
        assert!(recovered.status.success(), "{}", said(&recovered));
        for id in order {
            if id == 3 && order[2] == 3 {
                self.until_logged(order[1], "waits for node 3");
            }
            self.start(id);
        }
        self.until_whole(true);
        assert_eq!(self.must(true, "get key"), "recovered\n");

        // A restore, for which the nodes are emptied one after the other.
        for id in order {
            self.lose(id);
            self.start(id);
        }
        self.until_whole(false);
        let has_users = restore.contains("--to=latest");
        if has_users {
            self.must(false, "user add alice --admin");
        }
        if backup.contains("--keep") {
            let refused = self.run(has_users, &self.localize(backup, 1));
            assert!(said(&refused).contains("has no keys"), "{}", said(&refused));
        }
        self.must(has_users, &self.localize(restore, 1));
        assert_eq!(self.must(true, "get key"), "backed-up\n");
    }
}

/// The commands of `backup.md` and `recovery.md`.
const COMMANDS: [&str; 3] = [
    "backup /data/latest.backup",
    "recover /var/lib/kontiki --in-place --lost 1,2",
    "restore /data/latest.backup",
];

fn follow(settings: &Settings, usual: [usize; 3], commands: [&str; 3]) {
    for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        if order == usual || std::env::var_os("KONTIKI_ALL_ORDERS").is_some() {
            println!("nodes return in the order {order:?}");
            Deployment::new(settings.clone()).follow_the_runbooks(order, commands);
        }
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}

#[test]
fn the_runbooks_work_with_the_settings_of_the_guide() {
    let file = between(GUIDE, "```toml\n", "```").to_owned();
    follow(&Settings::File(file), [3, 1, 2], COMMANDS);
}

#[test]
fn the_runbooks_work_with_the_settings_of_the_debian_package() {
    let paragraphs = DEBIAN.split("\n\n").filter(|it| !it.starts_with("# To join"));
    let lines = paragraphs.flat_map(str::lines).filter(|it| *it != "#" && !it.starts_with("# "));
    let file: Vec<_> = lines.map(|line| line.trim_start_matches('#')).collect();
    follow(&Settings::File(file.join("\n")), [2, 3, 1], COMMANDS);
}

/// The variables of a node's pod.
fn pod_variables() -> String {
    let variables = NODES.split("name: KONTIKI_").skip(1).filter_map(|entry| {
        let (name, rest) = entry.split_once([',', '\n'])?;
        let value = rest.trim_start().strip_prefix("value: ")?.lines().next()?;
        Some(format!("KONTIKI_{name}={}\n", value.trim_end_matches(" }").trim_matches('"')))
    });
    variables.collect()
}

fn command_of(job: &str) -> String {
    // The backup's file begins with the job that binds its volume.
    let last = &job[job.rfind("args: [").unwrap()..];
    between(last, "args: [", "]").replace(", ", " ").replace('"', "")
}

#[test]
fn the_runbooks_work_with_the_settings_of_the_kubernetes_manifests() {
    let commands = [BACKUP_JOB, RECOVER_JOB, RESTORE_JOB].map(command_of);
    let settings = Settings::Variables(pod_variables());
    follow(&settings, [1, 2, 3], commands.each_ref().map(String::as_str));
}

#[test]
fn the_chart_recovers_from_a_node_that_joined() {
    let usual = Settings::Variables(pod_variables());
    let mut deployment = Deployment::new(usual.clone());
    (1..=3).for_each(|id| deployment.start(id));
    deployment.until_whole(false);
    deployment.start(4);
    deployment.until_whole(false);
    deployment.must(false, "put key recovered");
    let stale_read = format!("get key --stale --endpoint {}", deployment.address(4, 0));
    wait_until("node 4 has the key", || deployment.run(false, &stale_read).status.success());
    deployment.nodes[3] = None;
    (1..=3).for_each(|id| deployment.lose(id));
    let recover = deployment.localize(&format!("{}1,2,3", command_of(RECOVER_JOB)), 4);
    let recovered = kontiki().args(recover.split(' ')).output().unwrap();
    assert!(recovered.status.success(), "{}", said(&recovered));

    // What `recover.survivors={4}` renders, as `cargo xtask chart` checks.
    let variables = pod_variables().replace(",3=", ",4=").replace("kontiki-3.", "kontiki-4.");
    deployment.settings = Settings::Variables(variables);
    for id in [1, 2, 4, 3] {
        deployment.start(id);
    }
    deployment.until_whole(false);
    deployment.settings = usual;
    for id in [4, 3, 2, 1] {
        deployment.nodes[id - 1] = None;
        deployment.start(id);
        deployment.until_whole(false);
    }
    assert_eq!(deployment.must(false, "get key"), "recovered\n");
}
