//! `kontiki up`: a cluster of processes on this machine.
//!
//! The parent only supervises. Each node is a child that runs `kontiki serve` and stops when its
//! standard input closes. That also happens when the parent is killed, so no orphan keeps a port.
//! Children report on standard output when they listen and when they are ready, so nothing here
//! polls.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use cli_base::{note, say};
use kv::client::{Client, Options};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use crate::client;
use crate::cluster::{self, Policy};
use crate::error::Hint;
use crate::log::LogArgs;
use crate::serve::{self, READY};

mod child;
mod first_start;
mod greeting;
mod groups;
mod leader;
mod lock;
mod plan;

use child::{Child, End, Event};
use greeting::greeting;
use leader::{ClusterLeader, lead_from_first};
pub(crate) use plan::SHAPE_FILE;
use plan::{NodePlan, Plan};

/// Once a leader serves, the longest wait for the other nodes before the cluster is reported ready.
const STRAGGLER: Duration = Duration::from_secs(3);
/// In a large cluster, whose nodes join one after another, the longest wait for the next of them.
const LARGE_STRAGGLER: Duration = Duration::from_secs(20);
/// A node that takes longer to stop is killed: its data is safe, as after a crash.
const STOP_MAX: Duration = Duration::from_secs(20);
/// The capacity of the queue of child events.
const EVENTS_MAX: usize = 64;

/// Run a cluster of processes on this machine
///
/// Node i, counted from 0, listens on each port + i. Data is persistent: the same command starts
/// the same cluster again. Ctrl-C stops it.
#[derive(Args, Clone, Debug)]
pub(crate) struct UpArgs {
    /// Number of nodes, up to 500; three survive the loss of one [default: 3, or what the directory
    /// has]
    #[arg(long, env = "KONTIKI_NODES", value_name = "N")]
    nodes: Option<u16>,
    /// Number of shards (Raft groups), each led by one of the nodes [default: 1, or what the
    /// directory has]
    #[arg(long, env = "KONTIKI_GROUPS", value_name = "G", value_parser = clap::value_parser!(u64).range(1..=1_000))]
    groups: Option<u64>,
    /// Data directory of the cluster
    #[arg(long, env = "KONTIKI_DATA_DIR", default_value = "./kontiki-data", value_name = "DIR")]
    data_dir: std::path::PathBuf,
    /// The first node's port for Redis clients
    #[arg(long, env = "KONTIKI_RESP_PORT", default_value_t = 6379, value_name = "PORT")]
    resp_port: u16,
    /// The first node's port for gRPC clients and the other nodes
    #[arg(long, env = "KONTIKI_GRPC_PORT", default_value_t = 7379, value_name = "PORT")]
    grpc_port: u16,
    /// The first node's port for the console, metrics and health checks
    #[arg(long, env = "KONTIKI_HTTP_PORT", default_value_t = 8379, value_name = "PORT")]
    http_port: u16,
    /// The first node's port for the line protocol, for clients such as `nc` [default: off]
    #[arg(long, env = "KONTIKI_LINE_PORT", value_name = "PORT")]
    line_port: Option<u16>,
    /// The lease policy for linearizable reads. The cluster stores it; see `kontiki cluster lease`
    /// [default: the stored one, initially promised]
    #[arg(long, env = "KONTIKI_LEASE", value_name = "POLICY")]
    lease: Option<Policy>,
    /// Assign these zones to the nodes round-robin, to try zone rules on one machine
    #[arg(long, env = "KONTIKI_ZONES", value_delimiter = ',', value_name = "NAME,..")]
    zones: Vec<String>,
    /// Enable TLS on every port, with certificates that are generated in the data directory
    #[arg(long, env = "KONTIKI_TLS")]
    tls: bool,
    /// Arguments for every node, after `--`: see `kontiki serve --help`
    #[arg(last = true, value_name = "SERVE_ARGS")]
    serve_args: Vec<String>,
}

pub(crate) async fn run(args: UpArgs, log: &LogArgs) -> Result<ExitCode> {
    let plan = Plan::new(&args)?;
    let mut signals = serve::Signals::new()?;
    let (sender, mut events) = mpsc::channel(EVENTS_MAX);
    let mut cluster = Cluster::default();
    plan.claim.pass_on()?;
    // Each child has two pipes.
    cli_base::process::allow_many_files();
    let (newcomers, others): (Vec<_>, _) =
        plan.nodes().into_iter().partition(|it| plan.is_newcomer(it));
    cluster.children.resize_with(plan.count().into(), || None);
    let mut started = cluster.start(others, &plan, log, &sender)?;
    let mut ended = None;
    if !newcomers.is_empty() {
        ended = cluster.until_one_serves(&plan, &mut events, &mut signals).await;
    }
    if ended.is_none() {
        started.extend(cluster.start(newcomers, &plan, log, &sender)?);
        started.sort_by_key(|(node, _)| node.at);
        say!("{}", greeting(&started, plan.tls_dir().as_deref()));
    }
    drop(sender);
    let ended = match ended {
        Some(ended) => ended,
        None => cluster.run(&plan, &mut events, &mut signals).await,
    };
    match ended {
        Ended::Asked => cluster.stop(&mut events, &mut signals).await,
        Ended::AllGone => {
            bail!(Hint::new("every node has exited", "each node has logged its reason above"))
        }
    }
}

/// The reason why supervision ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Ended {
    Asked,
    AllGone,
}

/// The child processes and their state.
#[derive(Debug, Default)]
struct Cluster {
    /// `None` for a child that has exited, or has not been started yet.
    children: Vec<Option<Child>>,
    /// Each child's readiness message.
    ready: Vec<(usize, String)>,
}

impl Cluster {
    /// Starts nodes, and returns them with their process ids.
    fn start(
        &mut self,
        nodes: Vec<NodePlan>,
        plan: &Plan,
        log: &LogArgs,
        events: &mpsc::Sender<Event>,
    ) -> Result<Vec<(NodePlan, u32)>> {
        let mut started = Vec::new();
        for node in nodes {
            let child = Child::start(&node, plan, log, events)?;
            let id = self.children[usize::from(node.at)].insert(child).id;
            started.push((node, id));
        }
        Ok(started)
    }

    /// Waits until the cluster has a leader, unless supervision ends first.
    async fn until_one_serves(
        &mut self,
        plan: &Plan,
        events: &mut mpsc::Receiver<Event>,
        signals: &mut serve::Signals,
    ) -> Option<Ended> {
        while self.ready.is_empty() {
            if self.children.iter().all(Option::is_none) {
                return Some(Ended::AllGone);
            }
            tokio::select! {
                () = signals.asked() => return Some(Ended::Asked),
                Some(event) = events.recv() => self.on_event(plan, event),
            }
        }
        None
    }

    /// Reports the children's events until a signal arrives or all have exited.
    async fn run(
        &mut self,
        plan: &Plan,
        events: &mut mpsc::Receiver<Event>,
        signals: &mut serve::Signals,
    ) -> Ended {
        // The deadline for stragglers, and the nodes that were ready when it was set.
        let (mut straggler, mut counted) = (None, 0);
        let (mut is_late, mut announced) = (false, false);
        loop {
            if self.ready.len() > counted && (straggler.is_none() || plan.is_large()) {
                let wait = if plan.is_large() { LARGE_STRAGGLER } else { STRAGGLER };
                (straggler, counted) = (Some(Instant::now() + wait), self.ready.len());
            }
            tokio::select! {
                () = signals.asked() => return Ended::Asked,
                () = wait_for(straggler), if straggler.is_some() && !announced => is_late = true,
                event = events.recv() => match event {
                    Some(event) => self.on_event(plan, event),
                    None => return Ended::AllGone,
                }
            }
            let alive = self.children.iter().flatten().count();
            let all_serve = alive > 0 && self.ready.len() >= alive;
            if !announced && (is_late || all_serve) {
                announced = true;
                let prepared = async {
                    let led = lead_from_first(plan.client()).await;
                    match groups::begin(plan).await {
                        Err(error) => note!("could not apply --groups: {error:#}"),
                        // A node that has not served yet may not have announced its zone.
                        Ok(()) if self.ready.len() < plan.count().into() && plan.has_zones() => {}
                        Ok(()) => plan.complete_first_start().unwrap_or_else(|it| note!("{it:#}")),
                    }
                    led
                };
                tokio::select! {
                    () = signals.asked() => return Ended::Asked,
                    led = prepared => self.announce(plan, led),
                }
            }
        }
    }

    fn announce(&self, plan: &Plan, led: Option<ClusterLeader>) {
        let who = match (led, self.ready.last()) {
            (Some(ClusterLeader { leader, cluster }), _) => {
                format!(": node {leader} leads cluster {cluster}")
            }
            // The node that became ready last has the most recent view of the leader.
            (None, Some((_, text))) => text.trim_start_matches(READY).to_owned(),
            (None, None) => String::new(),
        };
        say!("{READY}{who}; {} of {} nodes serve", self.ready.len(), plan.count());
        if let Some(lease) = plan.lease {
            tokio::spawn(choose_lease(lease, plan.client()));
        }
    }

    fn on_event(&mut self, plan: &Plan, event: Event) {
        match event {
            Event::Line { node, text } if text.starts_with(READY) => {
                // A node that repairs itself restarts.
                self.ready.retain(|(ready, _)| *ready != node);
                self.ready.push((node, text));
            }
            Event::Line { .. } => {}
            Event::Ended { node, how } => self.on_ended(plan, node, &how),
        }
    }

    fn on_ended(&mut self, plan: &Plan, node: usize, how: &End) {
        self.children[node] = None;
        self.ready.retain(|(ready, _)| *ready != node);
        let total = self.children.len();
        let alive = self.children.iter().flatten().count();
        let rest = if plan.is_large() {
            "`kontiki status` shows which groups still have a majority".to_owned()
        } else if alive > total / 2 {
            "the others keep serving; start the cluster again to bring it back".to_owned()
        } else {
            format!(
                "{alive} of {total} nodes are not a majority: nothing is served until a restart"
            )
        };
        note!("node {} has exited: {how}; {rest}", node + 1);
    }

    /// Asks every child to stop and waits for them.
    async fn stop(
        mut self,
        events: &mut mpsc::Receiver<Event>,
        signals: &mut serve::Signals,
    ) -> Result<ExitCode> {
        say!("stopping");
        let all = self.children.len();
        for child in self.children.iter_mut().flatten() {
            child.ask_to_stop();
        }
        let mut in_order = 0;
        let orderly = async {
            let mut insisted = std::pin::pin!(signals.insisted());
            loop {
                tokio::select! {
                    () = &mut insisted => return false,
                    event = events.recv() => match event {
                        Some(Event::Ended { node, how }) => {
                            self.children[node] = None;
                            match how {
                                End::InOrder => in_order += 1,
                                End::Otherwise(_) => note!("node {} has exited: {how}", node + 1),
                            }
                        }
                        Some(Event::Line { .. }) => {}
                        None => return true,
                    }
                }
            }
        };
        if timeout(STOP_MAX, orderly).await.unwrap_or(false) {
            if in_order == all {
                say!("stopped: every node shut down cleanly");
            } else {
                say!(
                    "stopped: {in_order} of {all} nodes shut down cleanly; the data of all is safe"
                );
            }
            return Ok(ExitCode::SUCCESS);
        }
        let stuck = self.children.iter().flatten().count();
        for child in self.children.iter_mut().flatten() {
            child.kill();
        }
        while events.recv().await.is_some() {}
        bail!(Hint::new(
            format!("{stuck} nodes did not shut down in time and were killed"),
            "their data is safe, as after a crash; --log-level info shows what they wait for"
        ));
    }
}

/// Sets the cluster's lease policy. A failure is only printed.
async fn choose_lease(policy: Policy, options: Result<Options>) {
    let chosen = async {
        let client = Client::new(&options?)?;
        client::committed(client.set_lease(cluster::policy(policy)).await)
    };
    if let Err(error) = chosen.await {
        note!("--lease had no effect: {error:#}; try `kontiki cluster lease set`");
    }
}

async fn wait_for(deadline: Option<Instant>) {
    if let Some(deadline) = deadline {
        sleep_until(deadline).await;
    }
}
