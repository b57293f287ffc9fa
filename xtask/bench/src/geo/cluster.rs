//! Five real nodes in network namespaces, with emulated inter-region latency.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use xtask::sh;

use crate::geo::readers::{self, Region};
use crate::geo::{Failover, MIXED_CLIENTS, Measured, Place, Policy, Single};
use crate::process::{Server, wait_until};
use crate::program::Program;
use crate::systems::clean;

/// The nodes' machines, in the order of their ids.
const NAMESPACES: [&str; 5] =
    ["kontiki-geo-1", "kontiki-geo-2", "kontiki-geo-3", "kontiki-geo-4", "kontiki-geo-5"];
/// How many of them are in the first region.
const NEAR: usize = 3;
/// The node that must lead, and the resulting round trip to the nearest majority in milliseconds.
const PLACES: [(usize, f64); 3] = [(1, 0.2), (4, 30.0), (5, 100.0)];
const KEYS: &str = "10000";
/// Of the Redis that is asked in turn with the leader.
const REDIS_PORT: &str = "6399";
/// Failovers that are measured; the median one is shown.
pub(super) const DEATHS: usize = 3;
/// The most leaders killed to get [`DEATHS`] successors in the client's region.
const DEATHS_MAX: usize = 15;

/// Whether namespaces can be joined here; says why not.
pub(super) fn can_link() -> bool {
    let can = sh::have("test", &["-w", "/dev/net/tun"])
        && sh::have("test", &["-w", "/run"])
        && sh::have("ip", &["netns", "list"]);
    if !can {
        eprintln!("skip: real nodes need root, /dev/net/tun and iproute2");
    }
    can
}

/// The network between the machines.
#[derive(Debug)]
pub(super) struct Regions {
    link: Program,
}

impl Regions {
    pub(super) fn join(link: &Path) -> Result<Self> {
        let mut command = Command::new(link);
        let near = NAMESPACES[..NEAR].join(",");
        command.args(["--region", &format!("near={near}")]);
        command.args(["--region", &format!("far={}", NAMESPACES[3])]);
        command.args(["--region", &format!("farther={}", NAMESPACES[4])]);
        for trip in ["near:near=200us", "near:far=30ms", "near:farther=100ms", "far:farther=100ms"]
        {
            command.args(["--round-trip", trip]);
        }
        command.args(["--queue", "16MB"]);
        let link = Program::start(&mut command)?;
        link.wait_for("ready")?;
        Ok(Self { link })
    }

    pub(super) fn part(self) -> Result<()> {
        self.link.end_input()
    }
}

/// A running cluster.
#[derive(Debug)]
pub(super) struct Cluster<'a> {
    kontiki: &'a Path,
    loader: &'a Path,
    data: PathBuf,
    policy: Policy,
    nodes: Vec<Server>,
    /// While it exists, so does the network.
    _regions: &'a Regions,
}

impl<'a> Cluster<'a> {
    pub(super) fn start(
        regions: &'a Regions,
        kontiki: &'a Path,
        loader: &'a Path,
        policy: Policy,
    ) -> Result<Self> {
        let data = crate::directory()?.join("data-geo");
        clean(&data)?;
        fs::create_dir_all(&data)?;
        let mut cluster =
            Self { kontiki, loader, data, policy, nodes: Vec::new(), _regions: regions };
        for id in 1..=NAMESPACES.len() {
            let node = cluster.serve(id)?;
            cluster.nodes.push(node);
        }
        wait_until("the cluster", || {
            Ok(cluster.status().is_ok_and(|status| {
                status["leader"] != 0 && status["unreachable"] == serde_json::json!({})
            }))
        })?;
        if policy != Policy::Promised {
            cluster.set_policy()?;
        }
        let words = ["fill", "--system", "resp", "--endpoint", "127.0.0.1:6379"];
        cluster.load(1, &[&words[..], &["--keys", KEYS]].concat())?;
        Ok(cluster)
    }

    fn serve(&self, id: usize) -> Result<Server> {
        let peers: Vec<String> =
            (1..=NAMESPACES.len()).map(|id| format!("{id}={}", address(id))).collect();
        let mut command = on(id, self.kontiki);
        command
            .args(["serve", "--node-id", &id.to_string()])
            .args(["--peers", &peers.join(",")])
            .args(["--cluster-name", "geo"])
            .args(["--grpc-listen", &address(id), "--insecure-listen"])
            .args(["--election-timeout", "500ms"])
            .arg("--data-dir")
            .arg(self.data.join(id.to_string()));
        Server::start(&mut command, &self.data.join(format!("{id}.log")))
    }

    fn set_policy(&self) -> Result<()> {
        let mut command = self.client(1, &["cluster", "lease", "set", self.policy.name()]);
        if matches!(self.policy, Policy::WaitOut | Policy::Log | Policy::Everywhere) {
            command.args(["--length", "2s"]);
        }
        run(&mut command).map(drop)
    }

    /// A command that talks to the cluster.
    fn client(&self, id: usize, words: &[&str]) -> Command {
        let all: Vec<String> = (1..=NAMESPACES.len()).map(address).collect();
        let mut command = on(id, self.kontiki);
        command.args(words).args(["--endpoint", &all.join(",")]);
        command
    }

    fn status(&self) -> Result<Value> {
        // Ignore the exit code: it reports health, and the JSON is printed either way.
        let output = self.client(1, &["status", "--json", "--timeout", "2"]).output()?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Makes a node lead, and waits for the leases that the policy grants.
    fn lead(&self, wanted: usize) -> Result<()> {
        wait_until("the leadership transfer", || {
            let Ok(status) = self.status() else {
                return Ok(false);
            };
            let leader = status["leader"].as_u64().unwrap_or(0);
            if leader == wanted as u64 {
                let needs_lease = |node: &&Value| match self.policy {
                    Policy::Off => false,
                    Policy::Everywhere => true,
                    _ => node["id"] == wanted,
                };
                let nodes = status["nodes"].as_array().into_iter().flatten();
                return Ok(nodes.filter(needs_lease).all(|node| node["has_lease"] == true));
            }
            if leader > 0 {
                // A refusal shows in the next status.
                drop(self.client(1, &["member", "transfer", &wanted.to_string()]).output()?);
            }
            Ok(false)
        })
    }

    pub(super) fn measure(&mut self, quick: bool) -> Result<Measured> {
        let seconds = seconds(quick);
        let mut places = Vec::new();
        for (leader, round_trip_ms) in PLACES {
            let mut place = self.latencies(leader, round_trip_ms, seconds)?;
            place.single = Some(self.single(leader, seconds)?);
            places.push(place);
        }
        Ok(Measured {
            policy: self.policy.name().to_owned(),
            places,
            mixed_writes: self.mixed_writes(PLACES[1].0, seconds)?,
            failover: self.failover(quick)?,
        })
    }

    /// Reads at followers, and the same loads of writes as in [`Self::measure`].
    pub(super) fn measure_readers(&self, quick: bool) -> Result<readers::Measured> {
        let seconds = seconds(quick);
        let place = |(leader, round_trip_ms)| self.latencies(leader, round_trip_ms, seconds);
        Ok(readers::Measured {
            policy: self.policy,
            regions: self.readers(seconds)?,
            places: PLACES.into_iter().map(place).collect::<Result<_>>()?,
            mixed_writes: self.mixed_writes(PLACES[1].0, seconds)?,
        })
    }

    /// Reads and writes side by side, on a schedule that leaves the cores idle.
    fn latencies(&self, leader: usize, round_trip_ms: f64, seconds: &str) -> Result<Place> {
        self.lead(leader)?;
        let mut reads = self.steady(leader, "get", "400", seconds)?;
        let mut writes = self.steady(leader, "put", "100", seconds)?;
        let (reads, writes) = (result(&mut reads)?, result(&mut writes)?);
        let ms = |result: &Value, field: &str| number(result, field) / 1_000.0;
        let place = Place {
            round_trip_ms,
            read_p50_ms: ms(&reads, "/p50_us"),
            read_p99_ms: ms(&reads, "/p99_us"),
            write_p50_ms: ms(&writes, "/p50_us"),
            write_p99_ms: ms(&writes, "/p99_us"),
            single: None,
        };
        eprintln!("  {place:?}");
        Ok(place)
    }

    /// Reads at a follower in each region at once, under a few writes at the leader.
    fn readers(&self, seconds: &str) -> Result<Vec<Region>> {
        self.lead(1)?;
        let mut writes = self.steady(1, "put", &readers::WRITES.to_string(), seconds)?;
        let mut programs = Vec::new();
        for (id, _) in readers::NODES {
            let mut command = on(id, self.loader);
            command.args(["single", "--endpoints", "127.0.0.1:6379", "--keys", KEYS]).args([
                "--seconds",
                seconds,
                "--rate",
                &readers::READS.to_string(),
            ]);
            programs.push(Program::start(&mut command)?);
        }
        let mut regions = Vec::new();
        for (program, (_, round_trip_ms)) in programs.iter_mut().zip(readers::NODES) {
            let reads = result(program)?;
            let ms = |field: &str| number(&reads, &format!("/0/{field}")) / 1_000.0;
            regions.push(Region {
                round_trip_ms,
                read_p50_ms: ms("p50_us"),
                read_p99_ms: ms("p99_us"),
            });
        }
        result(&mut writes)?;
        eprintln!("  {regions:?}");
        Ok(regions)
    }

    /// Starts a load at a steady rate on the leader's machine.
    fn steady(&self, leader: usize, what: &str, rate: &str, seconds: &str) -> Result<Program> {
        let mut command = on(leader, self.loader);
        command
            .args([what, "--system", "kontiki", "--endpoints", &address(leader)])
            .args(["--clients", "100", "--connections", "4", "--keys", KEYS])
            .args(["--warmup", "0.5", "--seconds", seconds, "--rate", rate]);
        Program::start(&mut command)
    }

    /// One client's reads at the leader, and in turn at a Redis if there is one, between writes.
    fn single(&self, leader: usize, seconds: &str) -> Result<Single> {
        let mut endpoints = vec!["127.0.0.1:6379".to_owned()];
        let mut redis = None;
        if sh::have("redis-server", &["--version"]) {
            let mut command = on(leader, Path::new("redis-server"));
            command.args(["--port", REDIS_PORT, "--save", ""]);
            let server = Server::start(&mut command, &self.data.join("redis.log"))?;
            wait_until("redis", || {
                let mut ping = on(leader, Path::new("redis-cli"));
                let output = ping.args(["-p", REDIS_PORT, "ping"]).output()?;
                Ok(output.stdout.starts_with(b"PONG"))
            })?;
            endpoints.push(format!("127.0.0.1:{REDIS_PORT}"));
            redis = Some(server);
        }
        let mut writes = self.steady(leader, "put", "100", seconds)?;
        let words = ["single", "--seconds", seconds, "--endpoints"];
        let reads = self.load(leader, &[&words[..], &[&endpoints.join(",")]].concat())?;
        result(&mut writes)?;
        let of = |at: usize| {
            ["p50_us", "p99_us"].map(|field| number(&reads, &format!("/{at}/{field}")) / 1_000.0)
        };
        Ok(Single { kontiki: of(0), redis: redis.map(|_server| of(1)) })
    }

    /// Writes a second of clients that do one operation after the other, mostly reads.
    fn mixed_writes(&self, leader: usize, seconds: &str) -> Result<f64> {
        self.lead(leader)?;
        let (endpoint, clients) = (address(leader), MIXED_CLIENTS.to_string());
        let words = [
            &["mix", "--system", "kontiki", "--endpoints", &endpoint][..],
            &["--clients", &clients, "--connections", "4", "--keys", KEYS],
            &["--reads", "90", "--warmup", "1", "--seconds", seconds],
        ];
        Ok(number(&self.load(leader, &words.concat())?, "/writes/per_second"))
    }

    /// Measures several failovers, and returns the median by the first acknowledged write: election
    /// timeouts are random, and votes are sometimes split.
    fn failover(&mut self, quick: bool) -> Result<Failover> {
        let wanted = if quick { 1 } else { DEATHS };
        let mut seen = Vec::new();
        for _ in 0..DEATHS_MAX {
            seen.extend(self.death()?);
            if seen.len() == wanted {
                let waited = |death: &Failover| death.write_ms.unwrap_or(f64::INFINITY);
                seen.sort_by(|one, other| waited(one).total_cmp(&waited(other)));
                return Ok(seen.swap_remove(wanted / 2));
            }
            ensure!(self.nodes[0].has_ended()?, "the leader was killed");
            self.nodes[0] = self.serve(1)?;
        }
        bail!("the next leader was in another region too often, after {DEATHS_MAX} deaths")
    }

    /// Kills the leader in the first region. Nothing when the next one is elsewhere: its distance
    /// would be measured.
    fn death(&self) -> Result<Option<Failover>> {
        let all: Vec<String> = (1..=NAMESPACES.len()).map(address).collect();
        self.lead(1)?;
        let pid = self.nodes[0].pids()[0].to_string();
        let words = ["failover", "--endpoints", &all.join(","), "--pid", &pid];
        let seen = self.load(1, &[&words[..], &["--keys", KEYS]].concat())?;
        if seen["leader"].as_u64().is_none_or(|next| next >= NEAR as u64) {
            eprintln!("  the next leader was in another region; again");
            return Ok(None);
        }
        let death: Failover = serde_json::from_value(seen)?;
        let ms =
            |span: Option<f64>| span.map_or_else(|| "-".to_owned(), |span| format!("{span:.0} ms"));
        eprintln!(
            "  after the leader's death: another leads after {}, a read is served after {}, a write \
             after {}; served at once: {:.1} %",
            ms(death.leader_ms),
            ms(death.read_ms),
            ms(death.write_ms),
            death.served_at_once.unwrap_or(0.0) * 100.0
        );
        Ok(Some(death))
    }

    /// Runs the load generator on a node's machine; what it says at the end.
    fn load(&self, id: usize, words: &[&str]) -> Result<Value> {
        let text = run(on(id, self.loader).args(words))?;
        serde_json::from_str(text.trim()).with_context(|| text.clone())
    }
}

/// The duration of one load.
const fn seconds(quick: bool) -> &'static str {
    if quick { "1" } else { "4" }
}

/// The address of a node's gRPC listener.
fn address(id: usize) -> String {
    format!("10.99.0.{id}:7379")
}

/// A program on the machine of a node.
fn on(id: usize, program: &Path) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", NAMESPACES[id - 1]]).arg(program);
    command
}

/// What a load generator says at its end.
fn result(program: &mut Program) -> Result<Value> {
    let line = program.last_line(Duration::from_secs(30))?;
    Ok(serde_json::from_str(&line.context("no answer in time")?)?)
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let (text, errors) = (output.stdout, String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?}: {}", errors.trim());
    Ok(String::from_utf8(text)?)
}

fn number(value: &Value, pointer: &str) -> f64 {
    value.pointer(pointer).and_then(Value::as_f64).unwrap_or(0.0)
}
