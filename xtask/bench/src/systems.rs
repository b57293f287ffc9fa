//! The systems under test: how each is started on a fresh directory, and where it listens.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;
use xtask::sh;

use crate::encryption::{Certificates, Encrypted};
use crate::process::{Server, signal, wait_until};
use crate::{build_kontiki, build_peer, directory, version_of};

/// How many ports a system may use, from its first.
const PORTS: u16 = 30;

/// A system with its number of nodes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, ValueEnum)]
pub(crate) enum System {
    /// Kontiki, three nodes.
    #[value(name = "kontiki3")]
    Kontiki3,
    /// Kontiki, one node.
    #[value(name = "kontiki1")]
    Kontiki1,
    /// Kontiki, three nodes with three groups.
    Sharded,
    /// Valkey, one process, every write synced before it is acknowledged.
    Valkey,
    /// etcd, three nodes.
    #[value(name = "etcd3")]
    Etcd3,
}

impl System {
    pub(crate) const ALL: [Self; 5] =
        [Self::Valkey, Self::Kontiki3, Self::Sharded, Self::Kontiki1, Self::Etcd3];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kontiki3 => "Kontiki, 3 nodes",
            Self::Kontiki1 => "Kontiki, 1 node",
            Self::Sharded => "Kontiki, 3 groups",
            Self::Valkey => "Valkey",
            Self::Etcd3 => "etcd, 3 nodes",
        }
    }

    pub(crate) const fn is_kontiki(self) -> bool {
        matches!(self, Self::Kontiki1 | Self::Kontiki3 | Self::Sharded)
    }

    /// The name and the installed version of a peer, such as `Valkey 9.1.0`.
    pub(crate) fn version(self) -> String {
        let (name, program, marker) = match self {
            Self::Valkey => ("Valkey", "valkey-server", "v="),
            Self::Etcd3 => ("etcd", "etcd", ": "),
            Self::Kontiki1 | Self::Kontiki3 | Self::Sharded => return self.name().to_owned(),
        };
        let line = version_of(program, &["--version"]);
        let version = line.split_once(marker).and_then(|it| it.1.split(' ').next());
        format!("{name} {}", version.unwrap_or("(not installed)"))
    }

    /// Whether it can run here; says what is skipped if not.
    pub(crate) fn is_available(self) -> bool {
        let (program, packages) = match self {
            Self::Valkey => ("valkey-server", "Valkey 9 (conda-forge: valkey-server)"),
            Self::Etcd3 => ("etcd", "etcd 3.5 or later (Debian 13: etcd-server etcd-client)"),
            Self::Kontiki1 | Self::Kontiki3 | Self::Sharded => return true,
        };
        let have = sh::have(program, &["--version"]);
        if !have {
            eprintln!("skip: {}: install {packages} to compare with it", self.name());
        }
        have
    }
}

/// A system that runs.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) system: System,
    /// The first of the ports that it may use.
    base_port: u16,
    servers: Vec<Server>,
    /// Where the node that answers writes listens for RESP.
    pub(crate) resp_port: Option<u16>,
    /// The RESP port of another node of Kontiki, if there is one.
    pub(crate) follower_port: Option<u16>,
    /// The leader's RESP listener over TLS, where it is measured.
    pub(crate) encrypted: Option<Encrypted>,
    /// `host:port` of the leader's gRPC listener.
    pub(crate) grpc: Option<String>,
    /// The same of all nodes of Kontiki, with commas.
    pub(crate) nodes: String,
    directory: PathBuf,
    /// For every node of Kontiki.
    pub(crate) serve_args: Vec<String>,
    /// The number of Raft groups that hold keys.
    groups: u32,
}

impl Running {
    pub(crate) fn pids(&self) -> Vec<u32> {
        let mut pids: Vec<u32> = self.servers.iter().flat_map(Server::pids).collect();
        if self.system.is_kontiki() {
            // The first is `kontiki up`, which only supervises.
            pids.remove(0);
        }
        pids
    }

    /// The loader's `--system` and `--endpoint` for the leader: RESP, or else etcd's gRPC.
    pub(crate) fn loader_target(&self) -> Result<(&'static str, String)> {
        match self.resp_port {
            Some(port) => Ok(("resp", format!("127.0.0.1:{port}"))),
            None => Ok(("etcd", self.grpc.clone().context("the system has no listener")?)),
        }
    }

    /// Stops every server with SIGTERM, and leaves the data.
    pub(crate) fn shut_down(&mut self) -> Result<()> {
        for server in &mut self.servers {
            signal(&server.pids()[..1], "TERM")?;
            wait_until("a shutdown", || server.has_ended())?;
        }
        self.kill()
    }

    /// Kills every process as a crash would, and leaves the data. Returns when none listens any
    /// more: the nodes of `kontiki up` end after it.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.servers.clear();
        let base = self.base_port;
        wait_until("the killed servers' ports", || Ok(are_free(base)))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("warning: {error:#}");
        }
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            eprintln!("warning: {}: {error}", self.directory.display());
        }
    }
}

/// Programs to start.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    pub(crate) kontiki: PathBuf,
    pub(crate) loader: PathBuf,
    pub(crate) directory: PathBuf,
    pub(crate) certificates: Certificates,
}

impl Programs {
    /// Builds `kontiki` and the loader, and empties the data directory.
    pub(crate) fn build() -> Result<Self> {
        let has_client = sh::have("redis-benchmark", &["--version"]);
        ensure!(has_client, "redis-benchmark is missing: install redis-tools");
        let (loader, kontiki) = (build_peer("loader")?, build_kontiki()?);
        let directory = directory()?.join("data");
        clean(&directory)?;
        Ok(Self {
            certificates: Certificates::make(&kontiki, directory.join("certificates"))?,
            kontiki,
            loader,
            directory,
        })
    }

    /// Starts a system on an empty directory and waits until it serves.
    pub(crate) fn start(&self, system: System) -> Result<Running> {
        self.start_groups(system, &[], if system == System::Sharded { 3 } else { 1 })
    }

    /// The same, with arguments for every node of Kontiki, and its keys in several groups.
    pub(crate) fn start_groups(
        &self,
        system: System,
        serve_args: &[&str],
        groups: u32,
    ) -> Result<Running> {
        let directory = self.directory.join(format!("{system:?}").to_lowercase());
        if directory.exists() {
            fs::remove_dir_all(&directory).with_context(|| directory.display().to_string())?;
        }
        fs::create_dir_all(&directory)?;
        let servers = Vec::new();
        let mut running = Running {
            system,
            base_port: free_ports()?,
            servers,
            resp_port: None,
            follower_port: None,
            encrypted: None,
            grpc: None,
            nodes: String::new(),
            directory,
            serve_args: serve_args.iter().map(|arg| (*arg).to_owned()).collect(),
            groups,
        };
        self.start_again(&mut running)?;
        Ok(running)
    }

    /// Starts the processes of a system that was killed, on the data it has.
    pub(crate) fn start_again(&self, running: &mut Running) -> Result<()> {
        match running.system {
            System::Valkey => start_valkey(running, &self.certificates),
            System::Etcd3 => start_etcd(running),
            System::Kontiki1 => self.start_kontiki(running, 1),
            System::Kontiki3 | System::Sharded => self.start_kontiki(running, 3),
        }
    }

    fn start_kontiki(&self, running: &mut Running, nodes: u16) -> Result<()> {
        let base = running.base_port;
        let [resp, grpc, http] = [base, base + 10, base + 20];
        let mut command = Command::new(&self.kontiki);
        command
            .args(["up", "--nodes", &nodes.to_string(), "--data-dir"])
            .arg(running.directory.join("data"))
            .args(["--resp-port", &resp.to_string(), "--grpc-port", &grpc.to_string()])
            .args(["--http-port", &http.to_string()]);
        if running.groups > 1 {
            command.args(["--groups", &running.groups.to_string()]);
        }
        command.arg("--").args(&running.serve_args);
        if running.system == System::Kontiki1 {
            // Plaintext clients are still accepted.
            let certificates = self.certificates.node().display().to_string();
            command.args(["--tls-optional", "--tls-dir", &certificates]);
            running.encrypted = Some(self.certificates.at(resp));
        }
        let log = running.directory.join("log");
        running.servers.push(Server::start_until(&mut command, &log, "ready")?);
        let endpoints: Vec<String> =
            (0..nodes).map(|i| format!("127.0.0.1:{}", grpc + i)).collect();
        let leader = self.kontiki_leader(&endpoints)?;
        running.resp_port = Some(resp + leader);
        running.follower_port = (nodes > 1).then_some(resp + (leader + 1) % nodes);
        running.grpc = Some(format!("127.0.0.1:{}", grpc + leader));
        running.nodes = endpoints.join(",");
        Ok(())
    }

    /// Which node leads, counted from 0.
    fn kontiki_leader(&self, endpoints: &[String]) -> Result<u16> {
        let status = self.kontiki_status(&endpoints.join(","))?;
        let leader = status.pointer("/leader").and_then(serde_json::Value::as_u64).unwrap_or(0);
        ensure!(leader > 0, "no leader although `kontiki up` said that it is ready: {status}");
        Ok(u16::try_from(leader - 1)?)
    }

    /// `kontiki status --json`.
    pub(crate) fn kontiki_status(&self, endpoints: &str) -> Result<serde_json::Value> {
        let output = Command::new(&self.kontiki)
            .args(["status", "--json", "--endpoint", endpoints])
            .output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        serde_json::from_str(&text).with_context(|| {
            format!("kontiki status: {text}{}", String::from_utf8_lossy(&output.stderr))
        })
    }

    /// Runs a client command of `kontiki` on a running cluster, and returns its output.
    pub(crate) fn client(&self, running: &Running, words: &[&str]) -> Result<String> {
        let output = Command::new(&self.kontiki)
            .args(words)
            .args(["--timeout", "120", "--endpoint", &running.nodes])
            .output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "kontiki {words:?}: {error}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Writes `keys` keys at the leader, with values that hardly compress.
    pub(crate) fn fill_random(&self, running: &Running, keys: u64, value_bytes: u32) -> Result<()> {
        let (system, endpoint) = running.loader_target()?;
        let words = format!(
            "--system {system} --endpoint {endpoint} --keys {keys} --value-bytes {value_bytes} \
             --random"
        );
        self.fill(&words.split(' ').collect::<Vec<_>>())
    }

    /// Runs the loader for its effect, such as filling.
    pub(crate) fn fill(&self, words: &[&str]) -> Result<()> {
        self.load(&[&["fill"], words].concat()).map(drop)
    }

    /// Runs the loader; what it says.
    pub(crate) fn load(&self, words: &[&str]) -> Result<serde_json::Value> {
        let output = Command::new(&self.loader).args(words).output()?;
        ensure!(
            output.status.success(),
            "loader {}: {}",
            words.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        let text = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(text.trim()).with_context(|| text.clone().into_owned())
    }
}

/// The first of a block of currently free ports: other programs may run here, too.
pub(crate) fn free_ports() -> Result<u16> {
    (25_000..32_000)
        .step_by(100)
        .find(|&base| are_free(base))
        .context("no block of free ports between 25000 and 32000")
}

/// Whether all of a system's ports are free.
fn are_free(base: u16) -> bool {
    (base..base + PORTS).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
}

fn start_etcd(running: &mut Running) -> Result<()> {
    let base = running.base_port;
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let peers: Vec<String> = (0..3).map(|i| format!("n{i}={}", url(base + 10 + i))).collect();
    for i in 0..3 {
        let mut command = Command::new("etcd");
        command
            .args(["--name", &format!("n{i}"), "--log-level", "error", "--data-dir"])
            .arg(running.directory.join(format!("n{i}")))
            .args(["--listen-client-urls", &url(base + i)])
            .args(["--advertise-client-urls", &url(base + i)])
            .args(["--listen-peer-urls", &url(base + 10 + i)])
            .args(["--initial-advertise-peer-urls", &url(base + 10 + i)])
            .args(["--initial-cluster", &peers.join(",")])
            .args(["--initial-cluster-state", "new", "--quota-backend-bytes", "8000000000"]);
        let log = running.directory.join(format!("n{i}.log"));
        running.servers.push(Server::start(&mut command, &log)?);
    }
    let endpoints: Vec<String> = (0..3).map(|i| format!("127.0.0.1:{}", base + i)).collect();
    let mut leader = None;
    wait_until("etcd", || {
        for server in &mut running.servers {
            ensure!(!server.has_ended()?, "etcd ended: see its log in target/bench");
        }
        leader = etcd_leader(&endpoints)?;
        Ok(leader.is_some())
    })?;
    running.grpc = leader;
    Ok(())
}

fn start_valkey(running: &mut Running, certificates: &Certificates) -> Result<()> {
    let (program, port) = ("valkey-server", running.base_port);
    let (encrypted, node) = (certificates.at(port + 1), certificates.node());
    let mut command = Command::new(program);
    command
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--dir"])
        .arg(&running.directory)
        .args(["--appendonly", "yes", "--appendfsync", "always", "--save", ""])
        .args(["--auto-aof-rewrite-percentage", "0"])
        .args(["--tls-port", &encrypted.port.to_string()])
        .args(["--tls-auth-clients", "no", "--tls-ca-cert-file"])
        .arg(&encrypted.authority)
        .arg("--tls-cert-file")
        .arg(node.join("tls.crt"))
        .arg("--tls-key-file")
        .arg(node.join("tls.key"));
    let log = running.directory.join("log");
    running.servers.push(Server::start(&mut command, &log)?);
    wait_until(program, || {
        ensure!(!running.servers[0].has_ended()?, "{program} ended: see its log");
        let ping = Command::new("redis-cli").args(["-p", &port.to_string(), "ping"]).output()?;
        Ok(ping.stdout.starts_with(b"PONG"))
    })?;
    running.resp_port = Some(port);
    running.encrypted = Some(encrypted);
    Ok(())
}

/// The client address of etcd's leader, once all members answer and agree that there is one.
fn etcd_leader(endpoints: &[String]) -> Result<Option<String>> {
    let output = Command::new("etcdctl")
        .env("ETCDCTL_API", "3")
        .args(["--endpoints", &endpoints.join(","), "endpoint", "status", "-w", "json"])
        .output()
        .context("cannot run etcdctl: install etcd-client")?;
    let Ok(members) = serde_json::from_slice::<Vec<serde_json::Value>>(&output.stdout) else {
        return Ok(None);
    };
    let id = |member: &serde_json::Value, path: &str| {
        member.pointer(path).and_then(serde_json::Value::as_u64).filter(|id| *id != 0)
    };
    let leads = |member: &&serde_json::Value| {
        let leader = id(member, "/Status/leader");
        leader.is_some() && leader == id(member, "/Status/header/member_id")
    };
    let leader = members.iter().find(leads).filter(|_| members.len() == endpoints.len());
    let address = leader.and_then(|member| member.pointer("/Endpoint")?.as_str());
    Ok(address.map(str::to_owned))
}

/// Sends one command with `redis-cli`. An error reply is an error.
pub(crate) fn ask(port: u16, words: &[&str]) -> Result<String> {
    let mut command = Command::new("redis-cli");
    command.args(["-e", "-p", &port.to_string()]).args(words);
    let output = command.output().context("cannot run redis-cli")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {errors}", words[0]);
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Removes what earlier runs left.
pub(crate) fn clean(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| directory.display().to_string())?;
    }
    Ok(())
}
