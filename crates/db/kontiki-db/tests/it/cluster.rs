//! Nodes and their command-line clients.

use std::fs::File;
use std::process::{Command, Stdio};
use std::time::Duration;

use backup::archive::Timestamp;
use redis::{Connection, FromRedisValue, RedisResult};
use tempfile::TempDir;
use testkit::{DEADLINE, Process, eventually, free_ports, http};

pub(crate) type Environment = Vec<(&'static str, String)>;

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Option<Process>>,
    pub(crate) dir: TempDir,
    /// Node `i` listens for RESP at this port plus `3 * i`, and then for gRPC and HTTP.
    pub(crate) port: u16,
    /// `{id}` stands for each node's id.
    pub(crate) flags: String,
    /// Nodes write their logs to the files `log-{id}`, and not to the test's output.
    pub(crate) has_log_files: bool,
    pub(crate) environment: Environment,
}

impl Cluster {
    pub(crate) fn start(size: u16, flags: &str, environment: Environment) -> Self {
        let mut cluster = Self::stopped(size, flags, environment);
        (0..size.into()).for_each(|node| cluster.restart(node));
        cluster.leader();
        cluster
    }

    /// A cluster none of whose nodes runs yet.
    pub(crate) fn stopped(size: u16, flags: &str, environment: Environment) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(3 * size));
        let nodes = (0..size).map(|_| None).collect();
        Self { nodes, dir, port, flags: flags.to_owned(), has_log_files: false, environment }
    }

    pub(crate) fn restart(&mut self, node: usize) {
        self.nodes[node] = None;
        let peers = (0..self.nodes.len()).map(|it| format!("{}={}", it + 1, self.address(it, 1)));
        let (id, peers) = (node + 1, Vec::from_iter(peers).join(","));
        let peers = if self.nodes.len() > 1 { format!("--peers {peers}") } else { String::new() };
        let [resp, grpc, http] = [0, 1, 2].map(|it| self.address(node, it));
        let line = format!(
            "serve --node-id {id} --data-dir data-{id} {peers} --resp-listen {resp} \
             --grpc-listen {grpc} --http-listen {http} --election-timeout 500ms {}",
            self.flags.replace("{id}", &id.to_string())
        );
        let mut command = self.command(&line);
        if !self.environment.is_empty() {
            // It tells a test's store which node has sent a request.
            command.env("AWS_SESSION_TOKEN", id.to_string());
        }
        if self.has_log_files {
            command.stderr(File::create(self.dir.path().join(format!("log-{id}"))).unwrap());
        }
        self.nodes[node] = Some(Process(command.stdout(Stdio::null()).spawn().unwrap()));
    }

    /// Waits for a leader of the home group.
    pub(crate) fn leader(&self) -> usize {
        let mut leader = None;
        eventually("a leader", || {
            leader = (0..self.nodes.len()).find(|it| self.metric(*it, "is_leader") == Some(1.0));
            leader.is_some()
        });
        leader.unwrap()
    }

    /// A node's HTTP response, with its status line.
    pub(crate) fn page(&self, node: usize, path: &str) -> Option<String> {
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        http::exchange(self.address(node, 2), &request).ok()
    }

    pub(crate) fn metric(&self, node: usize, name: &str) -> Option<f64> {
        let page = self.page(node, "/metrics")?;
        page.split_once(&format!("\nkontiki_{name} "))?.1.lines().next()?.parse().ok()
    }

    /// Runs a client, and returns its output or its error.
    pub(crate) fn run(&self, line: &str) -> Result<String, String> {
        let endpoints = Vec::from_iter((0..self.nodes.len()).map(|it| self.address(it, 1)));
        let ended =
            self.command(line).env("KONTIKI_ENDPOINT", endpoints.join(",")).output().unwrap();
        let text = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        if ended.status.success() { Ok(text) } else { Err(text) }
    }

    #[track_caller]
    pub(crate) fn refuses(&self, line: &str, reason: &str) {
        let error = self.run(line).unwrap_err();
        assert!(error.contains(reason), "{line}: {error}");
    }

    /// Sends an idempotent command to the first node until it succeeds.
    #[track_caller]
    pub(crate) fn ask<T: FromRedisValue>(&self, line: &str) -> T {
        let (mut command, mut reply) = (redis::Cmd::new(), None);
        command.arg(Vec::from_iter(line.split(' ')));
        eventually(line, || {
            reply = connect(self.port, DEADLINE).and_then(|mut it| command.query(&mut it)).ok();
            reply.is_some()
        });
        reply.unwrap()
    }

    /// A time after all acknowledged writes and before all later ones, by the first node.
    pub(crate) fn now(&self) -> Timestamp {
        let read = || {
            let (seconds, micros): (u64, u64) = self.ask("TIME");
            seconds * 1_000 + micros / 1_000
        };
        // The date of a log entry is rounded, and can differ from `TIME` by a millisecond.
        let time = read() + 2;
        eventually("a later millisecond", || read() > time);
        Timestamp(time)
    }

    /// The periods of one kind in `kontiki backup list`.
    pub(crate) fn periods(&self, location: &str, kind: &str) -> Vec<(Timestamp, Timestamp)> {
        let text = self.run(&format!("backup list {location}")).unwrap_or_default();
        let periods = text.lines().filter_map(|line| {
            let mut times = line.strip_prefix(kind)?.split_whitespace().map(Timestamp::parse);
            times.next()?.zip(times.next()?)
        });
        periods.collect()
    }

    #[track_caller]
    pub(crate) fn until_archived(&self, location: &str, time: Timestamp) {
        eventually("a restore point", || {
            self.periods(location, "restorable").last().is_some_and(|it| it.1 >= time)
        });
    }

    /// Empties the cluster, and restores a time.
    #[track_caller]
    pub(crate) fn rewind(&self, location: &str, time: Timestamp) {
        self.ask::<()>("FLUSHALL");
        self.run(&format!("restore {location} --to {time}")).unwrap();
    }

    fn address(&self, node: usize, listener: usize) -> String {
        format!("127.0.0.1:{}", usize::from(self.port) + 3 * node + listener)
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki-db"));
        command.args(line.split_whitespace()).envs(self.environment.clone());
        command.current_dir(&self.dir).stdin(Stdio::null());
        command
    }
}

pub(crate) fn connect(port: u16, timeout: Duration) -> RedisResult<Connection> {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}"))?;
    let connection = client.get_connection_with_timeout(timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    Ok(connection)
}
