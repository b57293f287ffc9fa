//! Kontiki beside Valkey with the same number of copies: one server, three, and three shards.
//! Without shards, it is also compared with one Valkey server that does not sync.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::kv::collections::SCRIPT;
use crate::kv::{CLIENTS, PIPELINE, SECONDS, VALUE_BYTES};
use crate::measure::{Sample, Tools};
use crate::process::{Server, wait_until_idle_for};
use crate::report::{Row, Table, median, number};
use crate::rows::Rows;
use crate::systems::System::{self, Kontiki1, Kontiki3, Sharded, Valkey};
use crate::systems::{Programs, ask};
use crate::{BenchArgs, valkey_cluster};

const SLOTS: u64 = 16_384;
const KEYS: u64 = 16 * SLOTS;

/// Random writes per key before the first load, after which 98 % of the keys exist.
const FILL_PASSES: u64 = 4;

/// The pause after that, in which Kontiki compresses the watch history of those writes.
const REST: Duration = Duration::from_secs(5);

/// In the order in which they run. All but the last are tests of `valkey-benchmark`.
const COMMANDS: [&str; 6] = ["GET", "SET", "HSET", "LPUSH", "ZADD", "script"];

/// Loads that no mean includes. They run without shards only.
const ONE_CLIENT: Load = ("SET, one client", 1);
const RANKING: Load = ("sorted-set script", PIPELINE);

const RANKING_MEMBERS: u64 = 100_000;
const RANKING_SCRIPT: &str = "return redis.call('zincrby', KEYS[1], ARGV[1], ARGV[2])";

/// Names the members as `valkey-benchmark` expands `member:__rand_int__`.
const RANKING_FILL: &str = "for nth = 0, ARGV[1] - 1 do \
    redis.call('zadd', KEYS[1], nth, string.format('member:%012d', nth)) end \
    return redis.call('zcard', KEYS[1])";

const UNSYNCED: &str = "Valkey, default configuration";

/// The least ratio of any one load.
const LOAD_AIM: f64 = 0.85;

const TOPOLOGIES: [Topology; 3] = [
    Topology { system: Kontiki1, name: "1 node", peer: "Valkey", shards: 1, copies: 1, aim: 1.1 },
    Topology {
        system: Kontiki3,
        name: "3 nodes",
        peer: "Valkey, 2 replicas",
        shards: 1,
        copies: 3,
        aim: 1.2,
    },
    Topology {
        system: Sharded,
        name: "3 groups",
        peer: "Valkey, 3 shards, 2 replicas each",
        shards: 3,
        copies: 3,
        aim: 1.2,
    },
];

/// A deployment that both systems have.
#[derive(Clone, Copy, Debug)]
struct Topology {
    system: System,
    name: &'static str,
    peer: &'static str,
    shards: u16,
    copies: u16,
    /// The least geometric mean of the ratios.
    aim: f64,
}

/// A command, and the depth of its pipelines.
type Load = (&'static str, u32);

/// The samples of all rounds.
type Samples = BTreeMap<Load, Vec<Sample>>;

impl Topology {
    fn headline(self) -> String {
        format!("mean of {} loads, {}", loads().count(), self.name)
    }

    /// The samples of Kontiki, of Valkey, and of Valkey without syncs. They take turns, and none
    /// always runs first.
    fn measure(self, programs: &Programs, args: &BenchArgs) -> Result<[Samples; 3]> {
        let (tools, mut samples) = (Tools::new(programs.loader.clone()), <[Samples; 3]>::default());
        let sides = if self.shards == 1 && args.needs_peer(UNSYNCED) { 3 } else { 2 };
        for round in 1..=args.rounds {
            for side in (0..sides).map(|nth| (round + nth) % sides) {
                let (name, samples) = ([self.name, self.peer, UNSYNCED][side], &mut samples[side]);
                eprintln!("round {round} of {}: {name}", args.rounds);
                if side == 0 {
                    let view = ["--cluster-view", if self.shards > 1 { "leaders" } else { "one" }];
                    let running = programs.start_groups(self.system, &view, self.shards.into())?;
                    let port = running.resp_port.context("Kontiki speaks RESP")?;
                    self.load(&tools, (&running.pids(), &[port]), args, samples)?;
                } else if side == 1 {
                    let (servers, ports) =
                        valkey_cluster::start_replicated(programs, self.shards, self.copies)?;
                    let pids: Vec<u32> = servers.iter().flat_map(Server::pids).collect();
                    self.load(&tools, (&pids, &ports), args, samples)?;
                    valkey_cluster::check_replicas(&ports, self.copies)?;
                } else {
                    let (server, port) = valkey_cluster::start_default(programs)?;
                    self.load(&tools, (&server.pids(), &[port]), args, samples)?;
                }
            }
        }
        Ok(samples)
    }

    /// Runs every load. `ports` are those of the servers that need a copy of the script.
    fn load(
        self,
        tools: &Tools,
        (pids, ports): (&[u32], &[u16]),
        args: &BenchArgs,
        samples: &mut Samples,
    ) -> Result<()> {
        let keys = if args.quick { SLOTS } else { KEYS };
        // In cluster mode the client also draws a random hash tag.
        let (range, tag) = match self.shards {
            1 => (format!("-r {keys}"), ""),
            _ => (format!("-r {} --cluster", keys / SLOTS), "{tag}"),
        };
        let common = format!("-p {} -c {CLIENTS} -d {VALUE_BYTES} {range}", ports[0]);
        let fill = format!("{common} -t set -P {PIPELINE} -n {} --csv", FILL_PASSES * keys);
        let filled = Command::new("valkey-benchmark").args(fill.split(' ')).output()?;
        ensure!(filled.status.success(), "{fill}: {}", String::from_utf8_lossy(&filled.stderr));
        let mut sha = String::new();
        for port in ports {
            sha = ask(*port, &["SCRIPT", "LOAD", SCRIPT])?;
        }
        wait_until_idle_for(pids, REST);
        let mut measure = |load @ (command, pipeline): Load, words: String| -> Result<()> {
            let words = format!("-P {pipeline} {words}");
            let sample = tools.valkey_benchmark(pids, &words, args.seconds_or(SECONDS), None)?;
            eprintln!("  {command}, pipeline {pipeline}: {:.0}/s", sample.per_second);
            samples.entry(load).or_default().push(sample);
            Ok(())
        };
        for load @ (command, _) in loads() {
            let test = match command {
                "script" => format!("EVALSHA {sha} 1 limit:{tag}__rand_int__"),
                _ => format!("-t {}", command.to_lowercase()),
            };
            measure(load, format!("{common} {test}"))?;
        }
        if self.shards == 1 && args.needs(self.name) {
            let port = ports[0];
            measure(ONE_CLIENT, format!("-p {port} -c 1 -d {VALUE_BYTES} {range} -t set"))?;
            let members = RANKING_MEMBERS.to_string();
            let filled = ask(port, &["EVAL", RANKING_FILL, "1", "ranking", &members])?;
            ensure!(filled == members, "the sorted set was not filled: {filled}");
            let sha = ask(port, &["SCRIPT", "LOAD", RANKING_SCRIPT])?;
            let script = format!("EVALSHA {sha} 1 ranking __rand_int__ member:__rand_int__");
            measure(RANKING, format!("-p {port} -c {CLIENTS} -r {members} {script}"))?;
        }
        Ok(())
    }

    /// The geometric mean of all loads, and then each of them.
    fn rows(self, [own, synced, unsynced]: &[Samples; 3]) -> Vec<Row> {
        let row = |what: String, (peer, theirs): (&str, &Samples), loads: &[Load], aim: f64| {
            let both = |of: fn(&Sample) -> f64| {
                let mean = |side: &Samples| {
                    let medians = loads.iter().map(|it| median(side[it].iter().map(of).collect()));
                    let sum: Option<f64> = medians.map(|it| it.map(f64::ln)).sum();
                    sum.map(|sum| (sum / loads.len() as f64).exp())
                };
                (mean(own), mean(theirs))
            };
            Row::at_least(&what, both(|it| it.per_second), peer, aim)
                .with_column("p99, ms", both(|it| it.p99_us / 1e3))
                .with_column("CPU, us/op", both(|it| it.cpu_us))
        };
        let (all, peer) = (Vec::from_iter(loads()), (self.peer, synced));
        let name =
            |(command, pipeline): Load| format!("{}: {command}, pipeline {pipeline}", self.name);
        let mut rows = vec![row(self.headline(), peer, &all, self.aim)];
        rows.extend(loads().map(|load| row(name(load), peer, &[load], LOAD_AIM)));
        for load in [ONE_CLIENT, RANKING].into_iter().filter(|it| own.contains_key(it)) {
            rows.push(row(name(load), peer, &[load], LOAD_AIM).reported());
        }
        if !unsynced.is_empty() {
            // Kontiki syncs regardless, so these rows have no target.
            let peer = (UNSYNCED, unsynced);
            rows.push(row(self.headline(), peer, &all, 1.0).reported());
            rows.extend(unsynced.keys().map(|it| row(name(*it), peer, &[*it], 1.0).reported()));
        }
        rows
    }
}

fn loads() -> impl Iterator<Item = Load> {
    COMMANDS.into_iter().flat_map(|command| [(command, 1), (command, PIPELINE)])
}

/// The rows of the table that are in the summary.
pub(super) fn headlines(table: &Table) -> Vec<Row> {
    let is_headline = |row: &&Row| {
        TOPOLOGIES.iter().any(|it| it.headline() == row.what && it.peer == row.peer_name)
    };
    table.rows.iter().filter(is_headline).cloned().collect()
}

pub(super) fn run(programs: &Programs, systems: &[System], args: &BenchArgs) -> Result<Table> {
    let mut rows = Vec::new();
    for topology in TOPOLOGIES {
        let is_chosen = systems.contains(&Valkey) && systems.contains(&topology.system);
        if is_chosen && args.wants(Rows::Copies) && args.needs(&topology.headline()) {
            rows.extend(topology.rows(&topology.measure(programs, args).context(topology.name)?));
        }
    }
    Ok(Table {
        name: "kv-copies",
        title: "With the same number of copies",
        method: format!(
            "Kontiki beside {valkey} with `appendfsync always` on every server. Kontiki acknowledges a\n\
             write once a majority has synced it; Valkey does not wait for its replicas. Three groups run in\n\
             three processes, and Valkey's three shards in nine. Servers and client share one machine.\n\
             \n\
             `valkey-benchmark` runs each load for {seconds} s with {CLIENTS} connections to the leader, on {keys} keys\n\
             with {VALUE_BYTES} B values. `HSET`, `LPUSH` and `ZADD` write to one collection. With shards it runs in\n\
             cluster mode against both systems (`--cluster-view leaders`), with one collection per slot. The\n\
             script is a rate limiter of three calls on a random key. Means are geometric. The last two\n\
             columns show Kontiki / peer, with the CPU time of all server processes.\n\
             \n\
             The means leave out two loads: `SET` from one client, and a script that calls `ZINCRBY` on a random\n\
             one of {members} members. In its default configuration, Valkey is one server that keeps no log, so\n\
             a crash loses its writes since the last snapshot. Kontiki still syncs every write in those rows.",
            members = number(Some(RANKING_MEMBERS as f64)),
            valkey = Valkey.version(),
            seconds = args.seconds_or(SECONDS),
            keys = number(Some(KEYS as f64)),
        ),
        rows,
        command: args.command(&[Rows::Copies]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headline_is_the_geometric_mean_of_the_ratios() {
        let side = |rate: fn(u32) -> f64| -> Samples {
            let sample = |pipeline| Sample { per_second: rate(pipeline), ..Sample::default() };
            loads().map(|load| (load, vec![sample(load.1)])).collect()
        };
        let rows = TOPOLOGIES[0].rows(&[side(f64::from), side(|_| 2.0), side(|_| 8.0)]);
        let unsynced = rows.iter().find(|it| it.peer_name == UNSYNCED).unwrap();
        assert_eq!((number(unsynced.ratio).as_str(), unsynced.met), ("0.50", None));
        assert_eq!((rows[1].met, rows[2].met), (Some(false), Some(true)));
        let means = headlines(&Table { rows, ..Table::default() });
        assert_eq!(means.iter().map(|it| number(it.ratio)).collect::<Vec<_>>(), ["2.00"]);
    }
}
