//! The parts of the tour, one for each system.

mod geo;
mod kmeans;
mod mapreduce;
mod market;
mod miner;
mod raft;
mod shards;

use anyhow::Result;
use clap::ValueEnum;

use crate::report::Report;
use crate::shell::Shell;

/// A part of the tour.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Part {
    /// The database's leader is killed under writes
    Raft,
    /// Slots migrate during transfers between accounts, and then all nodes are killed
    Shards,
    /// A worker is killed during a word count
    Mapreduce,
    /// A mapper is killed between iterations
    Kmeans,
    /// Packets are dropped, and a miner is killed
    Miner,
    /// Two regions of the game are partitioned while players act in both
    Geo,
    /// Two buyers race for the last unit, and the market is killed
    Market,
}

impl Part {
    /// The name on the command line.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().expect("no part is skipped").get_name().to_owned()
    }

    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Raft => "Raft with leases",
            Self::Shards => "Sharded transactions",
            Self::Mapreduce => "MapReduce",
            Self::Kmeans => "k-means",
            Self::Miner => "A mining pool over LSP",
            Self::Geo => "A game on the geo store",
            Self::Market => "The marketplace",
        }
    }

    pub(crate) async fn run(self, tour: Tour<'_>) -> Result<()> {
        match self {
            Self::Raft => raft::run(tour).await,
            Self::Shards => shards::run(tour).await,
            Self::Mapreduce => mapreduce::run(tour).await,
            Self::Kmeans => kmeans::run(tour).await,
            Self::Miner => miner::run(tour).await,
            Self::Geo => geo::run(tour).await,
            Self::Market => market::run(tour).await,
        }
    }
}

/// The environment of a part.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tour<'a> {
    pub(crate) shell: &'a Shell<'a>,
    pub(crate) report: &'a Report,
    /// Whether the part changes its data without telling its checks, which must then fail.
    pub(crate) plants_fault: bool,
}
