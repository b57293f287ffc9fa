//! `kontiki cluster`: the replicated settings of the whole cluster.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use cli_base::say;
use kv::client::{LeaseClock, LeaseMode, LeasePolicy, StatusResponse};

use crate::client::{ClientArgs, committed, unanswered};
use crate::error::Hint;
use crate::span::Span;

mod zones;

#[derive(Args, Clone, Debug)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    subject: Subject,
}

#[derive(Clone, Debug, Subcommand)]
enum Subject {
    /// Show or set the lease policy, by which nodes serve linearizable reads locally.
    Lease(LeaseArgs),
    /// Show or set the preferred zones for leaders, and how many zones a commit must span.
    Zones(zones::ZonesArgs),
}

#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
struct LeaseArgs {
    #[command(subcommand)]
    change: Option<LeaseChange>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum LeaseChange {
    /// Set the lease policy of the whole cluster, online.
    Set {
        #[command(flatten)]
        lease: LeaseFlags,
        #[command(flatten)]
        client: ClientArgs,
    },
}

#[derive(Args, Clone, Debug)]
struct LeaseFlags {
    /// The lease policy
    policy: Policy,
    /// How long a lease lasts, with `log`, `everywhere` and `wait-out`: after a leader crash, no
    /// write is acknowledged for up to this long [default: 2s]
    #[arg(long, value_name = "DURATION")]
    length: Option<Span>,
    /// The clock that measures a lease, with `log` [default: drift]
    #[arg(long)]
    clock: Option<Clock>,
    /// Maximum clock drift, in parts per million [default: 500]
    #[arg(long, value_name = "N")]
    drift_ppm: Option<u32>,
    /// The zones whose nodes hold read leases, with `everywhere` [default: all nodes]
    #[arg(long, value_name = "ZONE,..", value_delimiter = ',')]
    zones: Vec<String>,
}

/// The lease policy.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Policy {
    /// Followers refuse votes for one election timeout after they hear from the leader
    Promised,
    /// No lease: a majority confirms each read
    Off,
    /// A new leader waits until every old lease has expired
    WaitOut,
    /// Each committed entry renews the lease; a new leader serves most reads at once
    Log,
    /// As `log`, and followers serve reads too: writes wait for them
    Everywhere,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Clock {
    /// Each node's own clock, with bounded drift
    Drift,
    /// Also the wall clock, with the error bound from chrony or ntpd
    Interval,
}

impl LeaseFlags {
    fn policy(&self) -> Result<LeasePolicy> {
        let has_length = !matches!(self.policy, Policy::Promised | Policy::Off);
        if !has_length && (self.length.is_some() || self.drift_ppm.is_some()) {
            bail!(Hint::new(
                "--length and --drift-ppm do not apply to this policy",
                "they apply to `log`, `everywhere` and `wait-out`"
            ));
        }
        if !self.zones.is_empty() && self.policy != Policy::Everywhere {
            bail!(Hint::new("--zones does not apply to this policy", "it applies to `everywhere`"));
        }
        if self.clock.is_some() && self.policy != Policy::Log {
            bail!(Hint::new("--clock does not apply to this policy", "it applies to `log`"));
        }
        let length_ms = match self.length {
            Some(Span(length)) if length < Duration::from_millis(1) => {
                bail!(Hint::new("--length is too short", "write 2s, for example"));
            }
            Some(Span(length)) => u64::try_from(length.as_millis())?,
            None => 0,
        };
        Ok(LeasePolicy {
            length_ms,
            drift_ppm: self.drift_ppm,
            clock: match self.clock {
                None => LeaseClock::Unspecified,
                Some(Clock::Drift) => LeaseClock::Drift,
                Some(Clock::Interval) => LeaseClock::Interval,
            }
            .into(),
            ..policy(self.policy)
        })
    }
}

/// A policy with the defaults.
pub(crate) fn policy(policy: Policy) -> LeasePolicy {
    let mode = match policy {
        Policy::Promised => LeaseMode::Promised,
        Policy::Off => LeaseMode::Off,
        Policy::WaitOut => LeaseMode::WaitOut,
        Policy::Log => LeaseMode::Log,
        Policy::Everywhere => LeaseMode::Everywhere,
    };
    LeasePolicy { mode: mode.into(), ..LeasePolicy::default() }
}

/// The lease policy that a node reports, with its zones.
pub(crate) fn lease_of(status: &StatusResponse) -> String {
    let policy = describe(&status.lease_policy.unwrap_or_default());
    match status.lease_zones.join(",").as_str() {
        "" => policy,
        zones => format!("{policy} --zones {zones}"),
    }
}

/// A policy in command-line syntax.
fn describe(policy: &LeasePolicy) -> String {
    let name = match policy.mode() {
        LeaseMode::Unspecified => "unknown",
        LeaseMode::Promised => "promised",
        LeaseMode::Off => "off",
        LeaseMode::WaitOut => "wait-out",
        LeaseMode::Log => "log",
        LeaseMode::Everywhere => "everywhere",
    };
    let mut text = name.to_owned();
    if policy.length_ms > 0 {
        let length = Span(Duration::from_millis(policy.length_ms));
        text.push_str(&format!(" --length {length}"));
    }
    if policy.clock() == LeaseClock::Interval {
        text.push_str(" --clock interval");
    }
    if let Some(drift_ppm) = policy.drift_ppm {
        text.push_str(&format!(" --drift-ppm {drift_ppm}"));
    }
    text
}

pub(crate) async fn run(args: ClusterArgs) -> Result<ExitCode> {
    match args.subject {
        Subject::Lease(LeaseArgs { change: Some(LeaseChange::Set { lease, client }), .. }) => {
            let policy = lease.policy()?;
            let connection = client.connect()?;
            committed(connection.set_lease_in_zones(policy, lease.zones).await)?;
            show_lease(&client).await
        }
        Subject::Lease(LeaseArgs { change: None, client }) => show_lease(&client).await,
        Subject::Zones(args) => zones::run(args).await,
    }
}

async fn show_lease(client: &ClientArgs) -> Result<ExitCode> {
    say!("{}", lease_of(&newest_status(client).await?));
    Ok(ExitCode::SUCCESS)
}

/// The status of the newest leader, or else of a node in the newest term.
async fn newest_status(client: &ClientArgs) -> Result<StatusResponse> {
    let mut newest = None;
    let mut failure = None;
    for (_, answer) in client.connect()?.status_of_all().await {
        match answer {
            Ok(status) => {
                let rank = (status.term, status.leader == status.node_id);
                if newest.as_ref().is_none_or(|(known, _)| *known < rank) {
                    newest = Some((rank, status));
                }
            }
            Err(failed) => failure = Some(failed),
        }
    }
    let Some((_, status)) = newest else {
        let failed = failure.expect("a client has at least one address");
        return Err(unanswered(&failed));
    };
    Ok(status)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Typed {
        #[command(flatten)]
        lease: LeaseFlags,
    }

    fn typed(words: &str) -> Result<LeasePolicy> {
        let words = std::iter::once("set").chain(words.split_whitespace());
        Typed::try_parse_from(words)?.lease.policy()
    }

    #[test]
    fn a_policy_is_shown_as_it_is_typed() {
        for text in [
            "promised",
            "off",
            "wait-out --length 700ms --drift-ppm 100",
            "log --length 2s --clock interval --drift-ppm 500",
            "everywhere --length 1s --drift-ppm 500",
        ] {
            assert_eq!(describe(&typed(text).unwrap()), text);
        }
    }

    #[test]
    fn flags_that_mean_nothing_are_refused() {
        for text in [
            "off --length 2s",
            "promised --drift-ppm 1",
            "wait-out --clock drift",
            "log --zones a",
            "everywhere --clock interval",
            "log --length 0s",
            "log --length 2",
            "",
        ] {
            assert!(typed(text).is_err(), "{text}");
        }
    }
}
