//! Kontiki beside Valkey with the same number of copies: one server, three, and three shards.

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

/// The samples of all rounds, by command and pipeline depth.
type Samples = BTreeMap<(&'static str, u32), Vec<Sample>>;

impl Topology {
    fn headline(self) -> String {
        format!("mean of {} loads, {}", loads().count(), self.name)
    }

    /// Kontiki's samples and Valkey's. They take turns, and neither always runs first.
    fn measure(self, programs: &Programs, args: &BenchArgs) -> Result<[Samples; 2]> {
        let (tools, mut samples) = (Tools::new(programs.loader.clone()), <[Samples; 2]>::default());
        for round in 1..=args.rounds {
            for side in [round % 2, 1 - round % 2] {
                eprintln!("round {round} of {}: {}", args.rounds, [self.name, self.peer][side]);
                if side == 0 {
                    let view = ["--cluster-view", if self.shards > 1 { "leaders" } else { "one" }];
                    let running = programs.start_groups(self.system, &view, self.shards.into())?;
                    let port = running.resp_port.context("Kontiki speaks RESP")?;
                    self.load(&tools, (&running.pids(), &[port]), args, &mut samples[side])?;
                } else {
                    let (servers, ports) =
                        valkey_cluster::start_replicated(programs, self.shards, self.copies)?;
                    let pids: Vec<u32> = servers.iter().flat_map(Server::pids).collect();
                    self.load(&tools, (&pids, &ports), args, &mut samples[side])?;
                    valkey_cluster::check_replicas(&ports, self.copies)?;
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
        for (command, pipeline) in loads() {
            let test = match command {
                "script" => format!("EVALSHA {sha} 1 limit:{tag}__rand_int__"),
                _ => format!("-t {}", command.to_lowercase()),
            };
            let words = format!("{common} -P {pipeline} {test}");
            let sample = tools.valkey_benchmark(pids, &words, args.seconds_or(SECONDS), None)?;
            eprintln!("  {command}, pipeline {pipeline}: {:.0}/s", sample.per_second);
            samples.entry((command, pipeline)).or_default().push(sample);
        }
        Ok(())
    }

    /// The geometric mean of all loads, and then each of them.
    fn rows(self, samples: &[Samples; 2]) -> Vec<Row> {
        let row = |what: String, loads: &[(&'static str, u32)], aim: f64| {
            let both = |of: fn(&Sample) -> f64| {
                let mean = |side: &Samples| {
                    let medians = loads.iter().map(|it| median(side[it].iter().map(of).collect()));
                    let sum: Option<f64> = medians.map(|it| it.map(f64::ln)).sum();
                    sum.map(|sum| (sum / loads.len() as f64).exp())
                };
                (mean(&samples[0]), mean(&samples[1]))
            };
            Row::at_least(&what, both(|it| it.per_second), self.peer, aim)
                .with_column("p99, ms", both(|it| it.p99_us / 1e3))
                .with_column("CPU, us/op", both(|it| it.cpu_us))
        };
        let mut rows = vec![row(self.headline(), &loads().collect::<Vec<_>>(), self.aim)];
        for load @ (command, pipeline) in loads() {
            let what = format!("{}: {command}, pipeline {pipeline}", self.name);
            rows.push(row(what, &[load], LOAD_AIM));
        }
        rows
    }
}

fn loads() -> impl Iterator<Item = (&'static str, u32)> {
    COMMANDS.into_iter().flat_map(|command| [(command, 1), (command, PIPELINE)])
}

/// The rows of the table that are in the summary.
pub(super) fn headlines(table: &Table) -> Vec<Row> {
    let is_headline = |row: &&Row| TOPOLOGIES.iter().any(|it| it.headline() == row.what);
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
             columns show Kontiki / peer, with the CPU time of all server processes.",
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
        let rows = TOPOLOGIES[0].rows(&[side(f64::from), side(|_| 2.0)]);
        assert_eq!((rows[1].met, rows[2].met), (Some(false), Some(true)));
        let means = headlines(&Table { rows, ..Table::default() });
        assert_eq!(means.iter().map(|it| number(it.ratio)).collect::<Vec<_>>(), ["2.00"]);
    }
}
