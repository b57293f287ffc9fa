//! `kontiki market bench`: load generators for a market.

mod browser;
mod buy;
mod goods;
mod pace;
mod search;
mod shoppers;
mod streams;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use cli_base::say;

use super::place::PlaceArgs;
use pace::{Pace, Report};

/// Put load on a market and report throughput and latency.
///
/// It creates items, accounts and orders, so use a throwaway market. With --rate the load is
/// open-loop: latency counts from each request's scheduled start.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    kontiki market serve --data-dir ./try &\n  \
    kontiki market bench buy --duration 10s            # maximum throughput\n  \
    kontiki market bench buy --rate 2000               # latency at a fixed rate\n  \
    kontiki market bench fill 100000 && kontiki market bench search --rate 200")]
pub(super) struct BenchArgs {
    #[command(subcommand)]
    load: Load,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Load {
    /// Buy a few hot items from many clients.
    Buy {
        #[command(flatten)]
        place: PlaceArgs,
        #[command(flatten)]
        pace: PaceArgs,
        /// Number of items
        #[arg(long, default_value_t = 100, value_name = "N")]
        items: u64,
    },
    /// Add generated items to the market.
    Fill {
        #[command(flatten)]
        place: PlaceArgs,
        /// Number of items
        count: u64,
    },
    /// Search the generated items over HTTP.
    Search {
        /// The web shop's address; plain HTTP only
        #[arg(long, default_value = super::web::LISTEN, value_name = "ADDR")]
        web: String,
        #[command(flatten)]
        pace: PaceArgs,
    },
    /// Open many notification streams and measure how long an update takes to reach them.
    Streams {
        #[command(flatten)]
        place: PlaceArgs,
        /// Number of streams
        #[arg(default_value_t = 10_000)]
        count: u64,
    },
    /// Simulate shoppers who browse, fill carts and order, like Online Boutique's load generator.
    Shoppers {
        /// The web shop's address; plain HTTP only
        #[arg(long, default_value = super::web::LISTEN, value_name = "ADDR")]
        web: String,
        /// Number of shoppers
        #[arg(default_value_t = 500)]
        count: u64,
        /// Duration of the run
        #[arg(long, visible_alias = "duration", default_value = "30s", value_name = "DURATION", value_parser = stdx::duration::seconds)]
        seconds: f64,
    },
}

#[derive(Args, Debug)]
struct PaceArgs {
    /// Duration of the run
    #[arg(long, visible_alias = "duration", default_value = "10s", value_name = "DURATION", value_parser = stdx::duration::seconds)]
    seconds: f64,
    /// Requests per second; unlimited by default
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
}

impl PaceArgs {
    fn pace(&self) -> Result<Pace> {
        Pace::new(self.seconds, self.rate)
    }
}

pub(super) async fn run(args: BenchArgs) -> Result<ExitCode> {
    let report = match args.load {
        Load::Buy { place, pace, items } => buy::run(&place, items, &pace.pace()?).await?,
        Load::Fill { place, count } => goods::fill(&place, count).await?,
        Load::Search { web, pace } => search::run(&web, &pace.pace()?).await?,
        Load::Streams { place, count } => streams::run(&place, count).await?,
        Load::Shoppers { web, count, seconds } => {
            let length = Duration::try_from_secs_f64(seconds)?;
            shoppers::run(&web, count, length).await?
        }
    };
    print(&report, args.json)?;
    Ok(if report.failed == 0 { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

fn print(report: &Report, json: bool) -> Result<()> {
    if json {
        say!("{}", serde_json::to_string(report)?);
        return Ok(());
    }
    let Report { count, failed, per_second, p50_ms, p99_ms, p999_ms } = report;
    say!("{count} done, {failed} refused; {per_second:.0} a second");
    say!("p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms, p99.9 {p999_ms:.1} ms");
    Ok(())
}
