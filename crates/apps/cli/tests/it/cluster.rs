//! Nodes as processes, for the other tests.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Output, Stdio};
use std::time::{Duration, Instant};

use kv::client::{Client, Options, StatusResponse};
use rustix::process::{Pid, Signal, kill_process};
pub(crate) use testkit::{eventually as wait_until, free_ports};

use crate::chaos::Machines;

/// Long enough for a busy machine; reached only when something is broken.
pub(crate) const DEADLINE: Duration = testkit::DEADLINE;

const LOOPBACK: &str = "127.0.0.1";

/// A placeholder in node arguments for that node's line frontend address.
pub(crate) const LINE_ADDRESS: &str = "LINE_ADDRESS";

/// The binary under test, without settings inherited from the environment.
pub(crate) fn kontiki() -> Command {
    let other = std::env::var_os("KONTIKI_CHAOS_BINARY");
    let mut command = Command::new(other.unwrap_or_else(|| env!("CARGO_BIN_EXE_kontiki").into()));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KONTIKI_") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs the binary to completion.
pub(crate) fn run(args: &[&str]) -> Output {
    kontiki().args(args).stdin(Stdio::null()).output().expect("the binary runs")
}

/// A child process that is killed on drop.
#[derive(Debug)]
pub(crate) struct Process {
    child: testkit::Process,
    lines: std::io::Lines<BufReader<ChildStdout>>,
}

impl Process {
    /// Starts the binary with its standard error in a file.
    pub(crate) fn start(args: &[String], log: &Path) -> Self {
        Self::spawn(kontiki(), args, log)
    }

    /// Like `start`, with a custom command for the binary.
    pub(crate) fn spawn(mut command: Command, args: &[String], log: &Path) -> Self {
        let log = File::options().create(true).append(true).open(log).expect("a log file");
        let mut child = command
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        let output = child.stdout.take().expect("the output is piped");
        Self { child: testkit::Process(child), lines: BufReader::new(output).lines() }
    }

    /// The next line of its output; `None` if it exits first.
    pub(crate) fn next_line(&mut self) -> Option<String> {
        self.lines.next()?.ok()
    }

    /// Reads its output up to a line that starts with `word`; `None` if it exits first.
    pub(crate) fn wait_for_line(&mut self, word: &str) -> Option<String> {
        self.lines.by_ref().map_while(Result::ok).find(|line| line.starts_with(word))
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.child.0.id()).expect("a pid")).expect("not zero")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("our own child can be signalled");
    }

    /// Its child processes.
    pub(crate) fn children(&self) -> Vec<Pid> {
        let pid = self.child.0.id();
        let path = format!("/proc/{pid}/task/{pid}/children");
        let text = std::fs::read_to_string(path).expect("it runs");
        let pids = text.split_whitespace().filter_map(|word| word.parse().ok());
        pids.filter_map(Pid::from_raw).collect()
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.has_ended()
    }

    /// Waits for it to exit. Returns the exit code, or `None` if a signal killed it.
    pub(crate) fn wait(&mut self) -> Option<i32> {
        self.child.wait()
    }
}

/// Nodes that can be killed and started one by one.
#[derive(Debug)]
pub(crate) struct Cluster {
    directory: PathBuf,
    /// The first node's port for each frontend.
    first_ports: [u16; 4],
    nodes: Vec<Option<Process>>,
    /// The number of nodes that found the cluster. The others join it.
    founders: usize,
    /// Extra arguments for every node.
    args: Vec<String>,
    /// The emulated machines of the nodes, if any.
    machines: Option<Machines>,
}

impl Cluster {
    /// Starts all nodes and waits until each of them serves.
    pub(crate) fn start(directory: &Path, count: u16) -> Self {
        Self::start_with(directory, count, &[])
    }

    /// Like `start`, with extra arguments for every node.
    pub(crate) fn start_with(directory: &Path, count: u16, args: &[&str]) -> Self {
        Self::start_on(None, directory, count, args)
    }

    /// Like `start_with`, with each node on its own emulated machine.
    pub(crate) fn start_on(
        machines: Option<Machines>,
        directory: &Path,
        count: u16,
        args: &[&str],
    ) -> Self {
        let mut cluster = Self { machines, ..Self::unstarted(directory, count, count, args) };
        for at in 0..cluster.nodes.len() {
            cluster.start_node(at);
        }
        for (at, node) in cluster.nodes.iter_mut().flatten().enumerate() {
            let ready = node.wait_for_line("ready");
            assert!(ready.is_some(), "node {}: {}", at + 1, log_of(directory, at));
        }
        cluster
    }

    /// A cluster whose nodes have ports, but do not run yet.
    pub(crate) fn unstarted(directory: &Path, founders: u16, count: u16, args: &[&str]) -> Self {
        std::fs::create_dir_all(directory).expect("a directory can be made");
        Self {
            directory: directory.to_path_buf(),
            first_ports: [(); 4].map(|()| free_ports(count)),
            nodes: (0..count).map(|_| None).collect(),
            founders: founders.into(),
            args: args.iter().map(|&arg| arg.to_owned()).collect(),
            machines: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// The port of a node's frontend: 0 for Redis clients, 1 for gRPC, 2 for HTTP, 3 for lines.
    pub(crate) fn port(&self, at: usize, frontend: u16) -> u16 {
        self.first_ports[usize::from(frontend)] + u16::try_from(at).expect("a few nodes")
    }

    /// The address of a node's frontend.
    pub(crate) fn address(&self, at: usize, frontend: u16) -> String {
        let host = self.machines.as_ref().map_or(LOOPBACK, |it| it.host(at));
        format!("{host}:{}", self.port(at, frontend))
    }

    pub(crate) fn resp_url(&self, at: usize) -> String {
        format!("redis://{}/", self.address(at, 0))
    }

    pub(crate) fn grpc(&self, at: usize) -> String {
        self.address(at, 1)
    }

    pub(crate) const fn machines(&self) -> Option<&Machines> {
        self.machines.as_ref()
    }

    /// The value for `--endpoint`.
    pub(crate) fn endpoints(&self) -> String {
        (0..self.len()).map(|at| self.grpc(at)).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn data_dir(&self, at: usize) -> PathBuf {
        match &self.machines {
            Some(machines) => machines.disk(at).join("data"),
            None => self.directory.join(format!("node-{}", at + 1)),
        }
    }

    /// Starts a stopped node, without waiting for it.
    pub(crate) fn start_node(&mut self, at: usize) {
        let args = self.args.clone();
        self.start_node_with(at, &args);
    }

    /// Waits until a newly started node is ready.
    pub(crate) fn wait_ready(&mut self, at: usize) {
        let node = self.nodes[at].as_mut().expect("the node runs");
        let ready = node.wait_for_line("ready");
        assert!(ready.is_some(), "{}", log_of(&self.directory, at));
    }

    /// Like `start_node`, with `more` replacing the cluster's extra arguments.
    pub(crate) fn start_node_with(&mut self, at: usize, more: &[String]) {
        assert!(self.nodes[at].is_none(), "node {at} runs already");
        let peers: Vec<_> =
            (0..self.founders).map(|at| format!("{}={}", at + 1, self.grpc(at))).collect();
        let local = |frontend| self.address(at, frontend);
        let data = self.data_dir(at);
        // A single node is started without `--peers`, as a user would.
        let members = match at < self.founders {
            true => (peers.len() > 1).then(|| format!("--peers={}", peers.join(","))),
            false => Some(format!("--join={}", self.grpc(at % self.founders))),
        };
        let args = [
            "serve".to_owned(),
            format!("--node-id={}", at + 1),
            format!("--data-dir={}", data.display()),
            format!("--resp-listen={}", local(0)),
            format!("--grpc-listen={}", local(1)),
            format!("--http-listen={}", local(2)),
            "--log-level=info".to_owned(),
        ];
        let more = more.iter().map(|arg| arg.replace(LINE_ADDRESS, &local(3)));
        let args: Vec<String> = args.into_iter().chain(members).chain(more).collect();
        let command = match &self.machines {
            Some(machines) => machines.kontiki(at),
            None => kontiki(),
        };
        self.nodes[at] = Some(Process::spawn(command, &args, &log_path(&self.directory, at)));
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill_node(&mut self, at: usize) {
        self.nodes[at] = None;
    }

    /// Stops a node with SIGINT, as Ctrl-C does, and waits for it to exit.
    pub(crate) fn interrupt_node(&mut self, at: usize) {
        let mut node = self.nodes[at].take().expect("the node runs");
        node.signal(Signal::INT);
        let code = node.wait();
        let log = log_of(&self.directory, at);
        assert_eq!(code, Some(0), "node {} stops in order: {log}", at + 1);
    }

    /// Whether a started node has exited by itself.
    pub(crate) fn has_ended(&mut self, at: usize) -> bool {
        self.nodes[at].as_mut().is_some_and(Process::has_ended)
    }

    pub(crate) fn runs(&self, at: usize) -> bool {
        self.nodes[at].is_some()
    }

    pub(crate) fn signal(&self, at: usize, signal: Signal) {
        self.nodes[at].as_ref().expect("the node runs").signal(signal);
    }

    /// Stops every node gracefully; each must exit with code 0.
    pub(crate) fn stop(mut self) {
        for node in self.nodes.iter().flatten() {
            node.signal(Signal::TERM);
        }
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let code = node.as_mut().expect("every node runs").wait();
            let log = log_of(&self.directory, at);
            assert_eq!(code, Some(0), "node {} stops in order: {log}", at + 1);
        }
    }

    /// Each node's status, by index; `None` if it does not reply.
    pub(crate) async fn statuses(&self) -> Vec<Option<StatusResponse>> {
        let mut statuses = Vec::new();
        for at in 0..self.len() {
            let answers = match self.runs(at) {
                true => client_of([self.grpc(at)]).status_of_all().await,
                false => Vec::new(),
            };
            let own = answers.into_iter().filter_map(|(_, answer)| answer.ok());
            statuses.push(own.into_iter().find(|s| s.node_id == at as u64 + 1));
        }
        statuses
    }

    /// The index of the leader with the highest term.
    pub(crate) async fn leader(&self) -> Option<usize> {
        let statuses = self.statuses().await;
        let newest = statuses.iter().flatten().max_by_key(|status| (status.term, status.leader))?;
        usize::try_from(newest.leader).ok()?.checked_sub(1)
    }

    /// Waits until every node has applied everything that the leader has in its log.
    pub(crate) async fn settle(&self) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let statuses = self.statuses().await;
            let all = statuses.iter().flatten();
            let last = all.clone().map(|status| status.last_index).max();
            let applied = all.clone().filter(|status| Some(status.applied) == last).count();
            if applied == self.len() && all.clone().any(|s| s.leader == s.node_id) {
                return;
            }
            assert!(Instant::now() < deadline, "the nodes do not converge: {statuses:#?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

fn log_path(directory: &Path, at: usize) -> PathBuf {
    directory.join(format!("node-{}.log", at + 1))
}

pub(crate) fn log_of(directory: &Path, at: usize) -> String {
    std::fs::read_to_string(log_path(directory, at)).unwrap_or_default()
}

pub(crate) fn client_of(addresses: impl IntoIterator<Item = String>) -> Client {
    let options = Options { timeout: DEADLINE, ..Options::new(addresses) };
    Client::new(&options).expect("the addresses are fine")
}
