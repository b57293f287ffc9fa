//! `kontiki shard`: the assignment of hash slots to groups.

pub(crate) mod progress;
mod sizing;

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use cli_base::say;
use indicatif::HumanCount;
use kv::client::{Client, Configuration, Group, SlotRange, shard_change};
use kv_core::SlotSet;
use kv_node::api::shards::CONTROLLER;
use kv_node::api::shards::Sizing;
use kv_proto::shard::v1 as pb;
use progress::Display;
use serde::Serialize;
use shard_change::Change;
use stdx::ByteSize;
use tokio::time::{Instant, sleep};

use crate::client::{ClientArgs, committed};
use crate::counted::counted;
use crate::error::Hint;
use crate::recover;

pub(crate) use progress::Leaving;
pub(crate) use sizing::{ShownSizing, spread};

/// The polling interval for the number of migrating slots.
const PERIOD: Duration = Duration::from_millis(25);

/// Shard the data over several Raft groups
///
/// Every key belongs to one of 16,384 hash slots, and every slot to a group, which is led by one
/// of its nodes. Slots migrate online, transparently to clients.
///
///   kontiki shard join 2 --nodes 1,2,3     add a group on the same nodes, with another leader
///   kontiki shard query                    show the slots of each group
///   kontiki shard move 0-99,12182 1        move these slots to group 1
///   kontiki shard place 2 --nodes 2,3,4    move the replicas of group 2 to other nodes
///   kontiki shard balance --nodes          spread the replicas evenly over the nodes
///   kontiki shard drain 3                  move the replicas off node 3, before its removal
///   kontiki shard leave 2                  remove group 2; its slots go to the others
#[derive(Args, Clone, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct ShardArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Show which group has which slots.
    Query {
        /// An earlier configuration [default: the latest]
        number: Option<u64>,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show what a change would move, and change nothing.
    #[command(mut_args = |arg: clap::Arg| arg.global(true))]
    Plan {
        #[command(subcommand)]
        change: Option<Planned>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Add a group, and migrate its share of the slots to it.
    Join {
        #[command(flatten)]
        join: JoinArgs,
        #[command(flatten)]
        way: WayArgs,
    },
    /// Move a group's replicas to the given nodes, online.
    Place {
        #[command(flatten)]
        place: PlaceArgs,
        #[command(flatten)]
        way: WayArgs,
    },
    /// Remove a group, and migrate its slots to the others.
    Leave {
        /// The group number
        group: u64,
        #[command(flatten)]
        way: WayArgs,
    },
    /// Assign slots to a group; they are rebalanced when groups are added or removed.
    Move {
        #[command(flatten)]
        to: MoveArgs,
        #[command(flatten)]
        way: WayArgs,
    },
    /// Spread the slots evenly over the groups.
    Balance {
        #[command(flatten)]
        balance: BalanceArgs,
        #[command(flatten)]
        way: WayArgs,
    },
    /// Move a node's replicas to other nodes, before `kontiki member remove`.
    ///
    /// Groups 0 (shard configuration) and 1 (membership, users, locks and its share of the slots)
    /// have a replica on every node, so they are not moved.
    Drain {
        #[command(flatten)]
        drain: DrainArgs,
        #[command(flatten)]
        way: WayArgs,
    },
    /// Cancel pending slot migrations: every slot stays with its current group.
    Stay {
        #[command(flatten)]
        client: ClientArgs,
    },
}

/// A change to preview in a dry run.
#[derive(Clone, Debug, Subcommand)]
enum Planned {
    /// Add a group
    Join(JoinArgs),
    /// Remove a group, and migrate its slots to the others
    Leave {
        /// The group number
        group: u64,
    },
    /// Assign slots to a group
    Move(MoveArgs),
    /// Spread the slots evenly over the groups; the same as no command
    Balance(BalanceArgs),
    /// Move a node's replicas to other nodes
    ///
    /// Groups 0 (shard configuration) and 1 (membership, users, locks and its share of the slots)
    /// have a replica on every node, so they are not moved.
    Drain(DrainArgs),
}

#[derive(Args, Clone, Debug)]
struct JoinArgs {
    /// The group number, from 2
    group: u64,
    /// The nodes that have its replicas [default: those with the fewest replicas, in different
    /// zones]
    #[arg(long, value_delimiter = ',', value_name = "ID,..")]
    nodes: Vec<u64>,
    /// Number of replicas [default: 3, or as many nodes as there are]
    #[arg(long, conflicts_with = "nodes", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
    /// Add this many groups, numbered from GROUP
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    count: u32,
}

#[derive(Args, Clone, Debug)]
struct PlaceArgs {
    /// The group number, from 2
    group: u64,
    /// The nodes that have its replicas
    #[arg(long, value_delimiter = ',', required = true, value_name = "ID,..")]
    nodes: Vec<u64>,
}

#[derive(Args, Clone, Debug, Default)]
struct BalanceArgs {
    /// From now on, balance the groups' load instead of their slot counts
    #[arg(long)]
    by_load: bool,
    /// With --by-load: add and remove groups automatically, within a range such as 1-8
    #[arg(long, requires = "by_load", value_name = "FEWEST-MOST")]
    groups: Option<sizing::Range>,
    /// With --groups: add a group when each serves this many requests a second [default: 100000]
    #[arg(long, requires = "groups", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u64).range(Sizing::REQUESTS_MIN..))]
    group_requests: Option<u64>,
    /// With --groups: add a group when each holds this much data [default: 16GiB]
    #[arg(long, requires = "groups", value_name = "SIZE")]
    group_size: Option<ByteSize>,
    /// Spread the replicas of groups over nodes and zones, not slots over groups
    #[arg(long, conflicts_with = "by_load")]
    nodes: bool,
    /// Number of replicas per group [default: unchanged]
    #[arg(long, requires = "nodes", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
}

#[derive(Args, Clone, Debug)]
struct DrainArgs {
    /// The node
    node: u64,
    /// Number of replicas for its groups [default: unchanged]
    #[arg(long, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
}

#[derive(Args, Clone, Debug)]
struct MoveArgs {
    /// The slots, such as `0-8191` or `12182`
    slots: SlotSet,
    /// The target group
    group: u64,
}

#[derive(Args, Clone, Debug)]
struct WayArgs {
    /// Return at once; the migration continues in the background
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    client: ClientArgs,
}

impl JoinArgs {
    fn change(self) -> Change {
        Change::Join(pb::Join {
            group: self.group,
            nodes: self.nodes,
            replicas: self.replicas.unwrap_or(0),
            count: self.count,
        })
    }
}

impl BalanceArgs {
    fn change(&self) -> Change {
        let by_load = self.by_load;
        let sizing = self.groups.map(|groups| pb::Sizing {
            least: groups.least,
            most: groups.most,
            requests: self.group_requests.unwrap_or(Sizing::REQUESTS),
            bytes: self.group_size.map_or(Sizing::BYTES, ByteSize::get),
        });
        match self.nodes {
            true => Change::Spread(pb::Spread { replicas: self.replicas.unwrap_or(0) }),
            false => Change::Balance(pb::Balance { by_load, sizing }),
        }
    }
}

impl DrainArgs {
    fn change(&self) -> Change {
        Change::Drain(pb::Drain { node: self.node, replicas: self.replicas.unwrap_or(0) })
    }
}

impl MoveArgs {
    fn change(&self) -> Change {
        let ranges = self.slots.ranges().into_iter();
        let ranges =
            ranges.map(|(first, last)| SlotRange { first: first.into(), last: last.into() });
        Change::Move(pb::Move { slots: ranges.collect(), group: self.group })
    }
}

pub(crate) async fn run(args: ShardArgs) -> Result<ExitCode> {
    let (change, way) = match args.command {
        Command::Query { number, json, client } => {
            let found = committed(client.connect()?.shards(number).await)?;
            let text =
                if json { serde_json::to_string(&Shown::new(&found))? } else { table(&found) };
            writeln!(std::io::stdout(), "{text}")?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Plan { change, client } => {
            plan(&client.connect()?, change).await?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Stay { client } => {
            let change = Change::Stay(pb::Stay {});
            let stays = committed(client.connect()?.change_shards(change, false).await)?;
            say!("configuration {}: no slot moves", stays.number);
            return Ok(ExitCode::SUCCESS);
        }
        Command::Join { join, way } => (join.change(), way),
        Command::Place { place, way } => {
            let PlaceArgs { group, nodes } = place;
            (Change::Place(pb::Place { group, nodes }), way)
        }
        Command::Leave { group, way } => (Change::Leave(pb::Leave { group }), way),
        Command::Move { to, way } => (to.change(), way),
        Command::Balance { balance, way } => (balance.change(), way),
        Command::Drain { drain, way } => (drain.change(), way),
    };
    let drained = match &change {
        Change::Drain(drain) => Some(drain.node),
        _ => None,
    };
    let client = way.client.connect()?;
    let next = committed(client.change_shards(change, false).await)?;
    if way.detach {
        let changing = next.groups.iter().filter(|group| !group.before.is_empty());
        let changing = match changing.count() {
            0 => "",
            _ => ", and replicas move to other nodes",
        };
        say!(
            "configuration {}: {} slots move{changing}",
            next.number,
            HumanCount(next.unsettled.into())
        );
        return Ok(ExitCode::SUCCESS);
    }
    let end = watch(&client, &next).await?;
    say!("configuration {}: no migration is pending", next.number);
    if let Some(moved) = progress::moved(&end).filter(|_| next.unsettled > 0) {
        say!("{moved}");
    }
    if let Some(node) = drained {
        say!("node {node} can be removed: `kontiki member remove {node}`");
    }
    Ok(ExitCode::SUCCESS)
}

async fn plan(client: &Client, change: Option<Planned>) -> Result<()> {
    let change = match change {
        Some(Planned::Join(join)) => join.change(),
        Some(Planned::Leave { group }) => Change::Leave(pb::Leave { group }),
        Some(Planned::Move(to)) => to.change(),
        Some(Planned::Balance(balance)) => balance.change(),
        Some(Planned::Drain(drain)) => drain.change(),
        None => BalanceArgs::default().change(),
    };
    let now = committed(client.shards(None).await)?;
    let next = committed(client.change_shards(change, true).await)?;
    let mut moves = Vec::new();
    for from in &now.groups {
        for to in next.groups.iter().filter(|to| to.id != from.id) {
            let wanted = set(&to.wanted);
            let slots: SlotSet =
                set(&from.slots).iter().filter(|&slot| wanted.contains(slot)).collect();
            if !slots.is_empty() {
                let count = HumanCount(slots.len() as u64);
                let (from, to) = (from.id, to.id);
                moves.push(format!("{count} slots from group {from} to {to}: {slots}"));
            }
        }
    }
    for to in next.groups.iter().filter(|group| group.id != 1) {
        let from = now.groups.iter().find(|from| from.id == to.id);
        let from = from.map_or(&[][..], |from| &from.nodes);
        if from != to.nodes {
            let before = match from {
                [] => String::new(),
                nodes => format!(" from the nodes {}", list(nodes)),
            };
            moves.push(format!("group {}{before} to {}", to.id, list(&to.nodes)));
        }
    }
    if moves.is_empty() {
        moves.push("nothing would move".to_owned());
    }
    let by = spread(&next);
    if by != spread(&now) {
        let by = by.unwrap_or_else(|| "spread by slot count".to_owned());
        moves.push(format!("slots would be {by}"));
    }
    writeln!(std::io::stdout(), "{}", moves.join("\n"))?;
    Ok(())
}

/// Waits until all slots have migrated and all replicas are placed. Returns the configuration.
async fn watch(client: &Client, next: &Configuration) -> Result<Configuration> {
    let mut display = Display::new();
    loop {
        let asked = Instant::now();
        let present = committed(client.shards(None).await)?;
        // New nodes get their share as soon as nothing else moves, so the change is complete.
        let is_filling = present.number == next.number + 1
            && present.unsettled == 0
            && present.newcomers.len() < next.newcomers.len()
            && present.drained == next.drained;
        if present.number > next.number && !is_filling {
            display.end();
            bail!(Hint::new(
                format!(
                    "configuration {} was made meanwhile, by another client or by automatic placement",
                    present.number
                ),
                "`kontiki shard query` shows where the slots are"
            ));
        }
        let is_placed = present.groups.iter().all(|group| group.before.is_empty());
        if is_filling || present.unsettled == 0 && is_placed {
            display.end();
            return Ok(present);
        }
        display.show(&present);
        // Each poll costs more with more groups, so the interval scales with its duration.
        sleep(PERIOD.max(asked.elapsed() * 4)).await;
    }
}

pub(crate) fn set(ranges: &[SlotRange]) -> SlotSet {
    let slots = ranges.iter().flat_map(|range| range.first..=range.last);
    slots.filter_map(|slot| u16::try_from(slot).ok()).collect()
}

/// A configuration as JSON output.
#[derive(Serialize)]
pub(crate) struct Shown {
    number: u64,
    unsettled: u32,
    pub(crate) by_load: bool,
    /// The settings that scale the number of groups with load; null if that is off.
    pub(crate) sizing: Option<ShownSizing>,
    /// Nodes that have yet to receive their share of the replicas, and drained nodes.
    newcomers: Vec<u64>,
    drained: Vec<u64>,
    /// Group 0; null until the configuration is first changed.
    pub(crate) controller: Option<ShownController>,
    pub(crate) groups: Vec<ShownGroup>,
    /// The outgoing migrations of this configuration, running or finished.
    pub(crate) leaving: Vec<Leaving>,
}

/// The controller group, which stores the configurations.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ShownController {
    id: u64,
    nodes: Vec<u64>,
    pub(crate) leader: Option<u64>,
}

/// A group: its nodes and slots.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct ShownGroup {
    pub(crate) id: u64,
    pub(crate) nodes: Vec<u64>,
    /// Its previous nodes, while its replicas are being moved.
    pub(crate) before: Vec<u64>,
    pub(crate) leader: Option<u64>,
    takes_part: bool,
    pub(crate) count: usize,
    slots: String,
    wanted: String,
}

impl Shown {
    pub(crate) fn new(configuration: &Configuration) -> Self {
        // A group that has ended has no replicas.
        let groups = configuration.groups.iter().filter(|it| it.id == 1 || !it.nodes.is_empty());
        let groups = groups.map(|group| ShownGroup {
            id: group.id,
            nodes: group.nodes.clone(),
            before: group.before.clone(),
            leader: Some(group.leader).filter(|&leader| leader != 0),
            takes_part: group.takes_part,
            count: set(&group.slots).len(),
            slots: set(&group.slots).to_string(),
            wanted: set(&group.wanted).to_string(),
        });
        let controller = configuration.controller.as_ref();
        Self {
            controller: controller.map(|controller| ShownController {
                id: CONTROLLER.get(),
                nodes: controller.nodes.clone(),
                leader: Some(controller.leader).filter(|&leader| leader != 0),
            }),
            number: configuration.number,
            unsettled: configuration.unsettled,
            by_load: configuration.by_load,
            sizing: configuration.sizing.map(ShownSizing::from),
            newcomers: configuration.newcomers.clone(),
            drained: configuration.drained.clone(),
            groups: groups.collect(),
            leaving: Leaving::of(configuration),
        }
    }
}

/// The slot list in a table is truncated to this many characters.
const SLOTS_SHOWN: usize = 60;

fn table(configuration: &Configuration) -> String {
    let mut text = format!("configuration {}", configuration.number);
    if let Some(by) = spread(configuration) {
        text += &format!(", {by}");
    }
    if configuration.unsettled > 0 {
        text += &format!(", {} slots migrating", configuration.unsettled);
    }
    for line in about_nodes(configuration) {
        text += &format!("\n{line}");
    }
    for line in Leaving::of(configuration).iter().filter_map(Leaving::line) {
        text += &format!("\n{line}");
    }
    let row = |group: &dyn fmt::Display, nodes: &str, leader: &str, slots: &dyn fmt::Display| {
        format!("\n{group:>5}  {nodes:<10}  {leader:>6}  {slots:>5}  ")
    };
    let name = |leader: u64| match leader {
        0 => "?".to_owned(),
        leader => leader.to_string(),
    };
    text += &format!("\n{}which", row(&"group", "nodes", "leader", &"slots"));
    if let Some(pb::Controller { nodes, leader }) = &configuration.controller {
        text += &row(&CONTROLLER.get(), &list(nodes), &name(*leader), &0);
        text += "the controller";
    }
    let shown = |group: &&Group| group.takes_part || !group.slots.is_empty();
    for group in configuration.groups.iter().filter(shown) {
        let slots = set(&group.slots);
        let mut which = slots.to_string();
        if which.len() > SLOTS_SHOWN {
            let end = which[..SLOTS_SHOWN].rfind(',').unwrap_or(SLOTS_SHOWN);
            which.truncate(end);
            which += ",..";
        }
        let (nodes, leader) = (list(&group.nodes), name(group.leader));
        text += &row(&group.id, &nodes, &leader, &slots.len());
        text += &which;
    }
    text
}

/// Pending changes to nodes, one line each.
pub(crate) fn about_nodes(configuration: &Configuration) -> Vec<String> {
    let mut comings = BTreeMap::<u64, u64>::new();
    let mut goings = comings.clone();
    for Group { nodes, before, .. } in &configuration.groups {
        let come = nodes.iter().filter(|it| !before.is_empty() && !before.contains(it));
        come.for_each(|node| *comings.entry(*node).or_default() += 1);
        let go = before.iter().filter(|it| !nodes.contains(it));
        go.for_each(|node| *goings.entry(*node).or_default() += 1);
    }
    let changes = [("is getting", comings), ("is giving up", goings)];
    let changes = changes.into_iter().flat_map(|(does, counts)| {
        let counts = counts.into_iter();
        counts.map(move |(node, count)| format!("node {node} {does} {}", counted(count, "replica")))
    });
    let new = configuration.newcomers.iter().map(|node| {
        format!("node {node} is new: it gets its share of replicas when it votes, all nodes with replicas are up, and nothing moves")
    });
    let drained = configuration.drained.iter();
    let drained = drained.map(|node| format!("node {node} is drained"));
    let recoveries = configuration.recoveries.iter().filter(|it| !it.done);
    recoveries.map(recover::online::progress).chain(changes).chain(new).chain(drained).collect()
}

fn list(nodes: &[u64]) -> String {
    let nodes: Vec<_> = nodes.iter().map(u64::to_string).collect();
    nodes.join(",")
}

/// Adds groups, each on all nodes, until there are `groups`. Only for a cluster that has never had
/// more than one.
pub(crate) async fn begin_with(client: &Client, groups: u64) -> Result<()> {
    let present = committed(client.shards(None).await)?;
    let has = present.groups.iter().filter(|group| group.takes_part);
    let has = has.count() as u64;
    if present.sizing.is_some() {
        // Groups are added and removed automatically.
        return Ok(());
    }
    if present.number > 1 {
        if has != groups {
            bail!(Hint::new(
                format!("the cluster has {has} groups already, not {groups}"),
                "`kontiki shard join` and `leave` change that"
            ));
        }
        // The first start may have been interrupted.
        if present.number == 2 {
            watch(client, &present).await?;
        }
        return Ok(());
    }
    let nodes = present.groups.first().map(|group| group.nodes.clone());
    if groups > 1 {
        let join = Change::Join(pb::Join {
            group: 2,
            nodes: nodes.unwrap_or_default(),
            replicas: 0,
            count: u32::try_from(groups - 1)?,
        });
        let next = committed(client.change_shards(join, false).await)?;
        watch(client, &next).await?;
    }
    Ok(())
}
