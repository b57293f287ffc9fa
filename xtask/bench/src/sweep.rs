//! Sweeps: the CPU time of many short loads of Redis commands, on Kontiki and on Valkey.

pub(crate) mod client;

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};

use self::client::Client;
use crate::BenchArgs;
use crate::process::cpu_time;
use crate::report::{Row, median};

pub(crate) const CONNECTIONS: usize = 50;
pub(crate) const PIPELINE: u64 = 16;
pub(crate) const VALUE_BYTES: usize = 100;
pub(crate) const LARGE_VALUE_BYTES: usize = 32 << 10;

/// The elements of a large collection, and the numbers of a load unless it has fewer.
pub(crate) const COUNT: u64 = 100_000;

/// The rate limiter, whose digest `DIGEST` stands for.
const SCRIPT: &str = "local n = redis.call('incr', KEYS[1]) \
    redis.call('expire', KEYS[1], 3600) return {n, redis.call('pttl', KEYS[1])}";

/// One operation: commands that `;` separates. `#` stands for a number of six digits, and `VALUE`
/// and `LARGE` for a small and a large value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    line: &'static str,
    pace: Pace,
    /// Its numbers are below this.
    numbers: u64,
    /// Its own target, if it has one.
    pub(crate) ratio_max: Option<f64>,
}

/// How a load is sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Pace {
    /// In pipelines on all connections, for the duration of a load.
    Pipelined,
    /// One operation at a time on each connection.
    Unpipelined,
    /// One at a time on one connection, because each takes milliseconds.
    Single,
    /// In pipelines, once for each number. A second removal would find nothing.
    Once,
    /// The same on one connection, as a bulk loader sends it.
    InOrder,
}

pub(crate) const fn load(name: &'static str, line: &'static str) -> Load {
    Load { name, line, pace: Pace::Pipelined, numbers: COUNT, ratio_max: None }
}

/// A load that creates what others find.
pub(crate) const fn fill(line: &'static str, numbers: u64) -> Load {
    load(line, line).paced(Pace::Once).among(numbers)
}

impl Load {
    pub(crate) const fn at_most(self, ratio_max: f64) -> Self {
        Self { ratio_max: Some(ratio_max), ..self }
    }

    pub(crate) const fn paced(self, pace: Pace) -> Self {
        Self { pace, ..self }
    }

    pub(crate) const fn among(self, numbers: u64) -> Self {
        Self { numbers, ..self }
    }
}

/// The servers of one system, with their client.
pub(crate) struct Subject {
    pub(crate) pids: Vec<u32>,
    client: Client,
}

impl Subject {
    /// Connects to a server, and fills it.
    pub(crate) fn new(pids: Vec<u32>, port: u16, fills: &[Load]) -> Result<Self> {
        let mut client = Client::new(port)?;
        for load in fills {
            client.send(load, Duration::ZERO).context(load.name)?;
        }
        Ok(Self { pids, client })
    }

    /// The microseconds of CPU time for one operation.
    pub(crate) fn measure(
        &mut self,
        load: &Load,
        duration: Duration,
        tail: Duration,
    ) -> Result<f64> {
        let before = cpu_time(&self.pids);
        let operations = self.client.send(load, duration).context(load.name)?;
        thread::sleep(tail);
        Ok(cpu_time(&self.pids).saturating_sub(before).as_secs_f64() * 1e6 / operations as f64)
    }
}

/// Loads, and the CPU time that they took Kontiki and its peer in each round.
pub(crate) struct Sweep {
    samples: Vec<(Load, [Vec<f64>; 2])>,
    pub(crate) duration: Duration,
    /// The pause after a load, whose CPU time counts too.
    tail: Duration,
}

impl Sweep {
    /// The loads that `--shapes` selects.
    pub(crate) fn new(loads: &[Load], args: &BenchArgs, tail: Duration) -> Self {
        let loads = loads.iter().filter(|it| args.wants_shape(it.name));
        let samples = loads.map(|it| (*it, Default::default())).collect();
        let usual = Duration::from_millis(if args.quick { 200 } else { 500 });
        Self { samples, duration: args.seconds.map_or(usual, Duration::from_secs), tail }
    }

    /// Runs each load on Kontiki and then on its peer, so that a change of the machine's speed
    /// affects both.
    pub(crate) fn round(&mut self, subjects: &mut [Subject]) -> Result<()> {
        for (load, samples) in &mut self.samples {
            let mut line = String::new();
            for (subject, samples) in subjects.iter_mut().zip(samples) {
                let cpu_us = subject.measure(load, self.duration, self.tail)?;
                line = format!("{line} {cpu_us:10.2}");
                samples.push(cpu_us);
            }
            eprintln!("{line} us  {}", load.name);
        }
        Ok(())
    }

    /// Each load with a row of its medians, which has no target yet.
    pub(crate) fn rows(&self, peer: &str) -> Vec<(Load, Row)> {
        let rows = self.samples.iter().map(|(load, samples)| {
            let medians = samples.clone().map(median).into();
            (*load, Row::at_most(load.name, medians, peer, "us").reported())
        });
        rows.collect()
    }
}

/// The geometric mean of some rows, which have the same peer.
pub(crate) fn mean(what: &str, rows: &[(Load, Row)]) -> Row {
    let mean = |of: fn(&Row) -> Option<f64>| {
        let sum = rows.iter().map(|(_, row)| of(row).map(f64::ln)).sum::<Option<f64>>()?;
        Some((sum / rows.len() as f64).exp())
    };
    let peer = rows.first().map_or("", |(_, row)| &row.peer_name);
    Row::at_most(what, (mean(|it| it.kontiki), mean(|it| it.peer)), peer, "us")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::number;

    #[test]
    fn the_mean_is_geometric_and_needs_every_figure() {
        let row =
            |ours, theirs| (load("", ""), Row::at_most("", (Some(ours), theirs), "Valkey", "us"));
        let rows = [row(1.0, Some(1.0)), row(16.0, Some(4.0)), row(4.0, None)];
        assert_eq!(number(mean("", &rows[..2]).ratio), "2.00");
        assert_eq!(mean("", &rows).ratio, None);
    }
}
