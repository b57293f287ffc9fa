//! The parts of `kv`, `shard`, `geo`, `geo-store` and `kmeans` that `--rows` selects.

use anyhow::{Result, ensure};
use clap::ValueEnum;

use crate::{Bench, BenchArgs};

/// Rows that are measured together.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Rows {
    /// `kv`: one node, three nodes and three groups beside Valkey with the same number of copies.
    Copies,
    /// `kv`: data beyond the memory budget, beside Kvrocks. Runs only if it is named.
    Large,
    /// `kv`: SET, GET and MSET beside Valkey: at the leader, at a follower, sharded, over TLS.
    #[value(alias = "redis")]
    Resp,
    /// `kv`: puts through gRPC beside etcd.
    Puts,
    /// `kv`: memory and restart time with 1 M and 10 M keys.
    Scale,
    /// `kv`: transactions beside etcd.
    Transactions,
    /// `kv`: acquiring and releasing a lock, beside etcd.
    Locks,
    /// `kv`: the cost of idempotent puts.
    Sessions,
    /// `kv`: the lag of a watch of all keys.
    Watch,
    /// `kv`: backups, and their cost to writes.
    Backup,
    /// `kv`: the cost of continuous archiving to writes.
    Archive,
    /// `kv`: lists, sets, hashes, sorted sets, streams and a script, beside Valkey.
    Collections,
    /// `kv`: the memory of small hashes and of a large sorted set, beside Valkey.
    Memory,
    /// `shard`: slot migration, with and without load.
    Migration,
    /// `shard`: CPU time, memory and threads of idle groups.
    Idle,
    /// `shard`: up to 300 simulated nodes.
    Simulated,
    /// `geo`: latency at the leader and failover, by lease policy.
    Leases,
    /// `geo`: reads at followers with read leases, and their cost to writes.
    Readers,
    /// `geo-store`: the CPU time of every family of Redis commands, beside Valkey.
    Commands,
    /// `kmeans`: the CPU time over a range of k and dimensions, with AVX2 only.
    Shapes,
}

impl Rows {
    const fn bench(self) -> Bench {
        match self {
            Self::Copies
            | Self::Large
            | Self::Resp
            | Self::Puts
            | Self::Scale
            | Self::Transactions
            | Self::Locks
            | Self::Sessions
            | Self::Watch
            | Self::Backup
            | Self::Archive
            | Self::Collections
            | Self::Memory => Bench::Kv,
            Self::Migration | Self::Idle | Self::Simulated => Bench::Shard,
            Self::Leases | Self::Readers => Bench::Geo,
            Self::Commands => Bench::GeoStore,
            Self::Shapes => Bench::Kmeans,
        }
    }
}

impl BenchArgs {
    /// Refuses the rows of another benchmark, which would silently measure nothing.
    pub(super) fn check_rows(&self) -> Result<()> {
        for rows in &self.rows {
            let (rows, bench) = (name(rows), rows.bench());
            ensure!(bench == self.bench, "`--rows {rows}` belongs to `bench {}`", name(&bench));
        }
        Ok(())
    }

    pub(super) fn wants(&self, rows: Rows) -> bool {
        self.rows.is_empty() && rows != Rows::Large || self.rows.contains(&rows)
    }

    pub(super) fn wants_shape(&self, name: &str) -> bool {
        self.shapes.is_empty() || self.shapes.iter().any(|part| name.contains(part))
    }

    /// The command that measures the wanted ones of `rows` once, at the same size.
    pub(super) fn command_once(&self, rows: &[Rows]) -> String {
        let rows = rows.iter().filter(|rows| self.wants(**rows));
        let rows = rows.map(name).collect::<Vec<_>>().join(",");
        let mut command = format!("cargo xtask bench {}", name(&self.bench));
        if !rows.is_empty() {
            command = format!("{command} --rows {rows}");
        }
        if self.quick {
            command.push_str(" --quick");
        }
        command
    }

    /// The same with the number of rounds and their duration.
    pub(super) fn command(&self, rows: &[Rows]) -> String {
        let seconds = self.seconds.map(|seconds| format!(" --seconds {seconds}"));
        let (once, seconds) = (self.command_once(rows), seconds.unwrap_or_default());
        format!("{once} --rounds {}{seconds}", self.rounds)
    }

    /// Whether a measurement whose name starts like this is needed. Only `all` leaves any out.
    pub(super) fn needs(&self, name: &str) -> bool {
        self.headlines.is_empty() || self.headlines.iter().any(|it| it.what.starts_with(name))
    }

    /// Whether a comparison with this peer is needed. Only `all` leaves any out.
    pub(super) fn needs_peer(&self, peer: &str) -> bool {
        self.headlines.is_empty() || self.headlines.iter().any(|it| it.peer == peer)
    }

    /// The duration of one load: `--seconds`, or else `usual`, or a fifth of it with `--quick`.
    pub(super) fn seconds_or(&self, usual: u64) -> u64 {
        let usual = if self.quick { usual.div_ceil(5) } else { usual };
        self.seconds.unwrap_or(usual)
    }
}

fn name(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no variant is skipped");
    value.get_name().to_owned()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: BenchArgs,
    }

    fn parse(line: &str) -> BenchArgs {
        Line::parse_from(line.split(' ').skip(2)).args
    }

    #[test]
    fn headlines_restrict_a_benchmark_to_their_measurements_and_peers() {
        let mut args = parse("cargo xtask bench mapreduce");
        assert!(args.needs("groupby") && args.needs_peer("Spark"));
        let summary = "| Benchmark | Measurement | Peer | Ratio |\n|-|\n\
                       | `mapreduce` | join, CSV | DuckDB | 2 |";
        args.headlines = crate::summary::parse(summary).unwrap();
        assert!(args.needs("join") && args.needs("join, CSV") && args.needs_peer("DuckDB"));
        assert!(!args.needs("groupby") && !args.needs("join, Parquet"));
        assert!(!args.needs_peer("Spark"));
    }

    #[test]
    fn a_section_names_the_command_that_measures_only_its_rows() {
        let args = parse("cargo xtask bench kv --rows puts,redis --seconds 2 --rounds 3");
        let command = args.command(&[Rows::Resp]);
        assert_eq!(command, "cargo xtask bench kv --rows resp --rounds 3 --seconds 2");
        assert_eq!(parse(&command).command(&[Rows::Resp, Rows::Puts]), command);
    }

    #[test]
    fn the_rows_of_another_benchmark_are_refused() {
        assert!(parse("cargo xtask bench shard --rows idle").check_rows().is_ok());
        let error = parse("cargo xtask bench kv --rows idle").check_rows();
        assert_eq!(error.unwrap_err().to_string(), "`--rows idle` belongs to `bench shard`");
    }
}
