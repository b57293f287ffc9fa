//! The service `Shards`.

use std::collections::BTreeSet;

use accounts::commands::ADMINISTRATION;
use kv_core::SlotSet;
use kv_node::api::Handle;
use kv_node::api::shards::{Departure, LostGroup, RecoveryMode, ShardError};
use kv_proto::shard::v1 as pb;
use pb::change_request::Change;
use shard_core::{CONTROLLER, ChangeError, Configuration, NodeZones, Recovery, Sizing};
use stdx::{GroupId, LogIndex, NodeId};
use tonic::{Request, Response, Status};

use super::deadline::within;
use super::guard::allow;
use super::status;

/// Implements shard administration.
#[derive(Debug)]
pub(super) struct ShardsService {
    pub(super) handle: Handle,
}

type Answer = Result<Response<pb::Configuration>, Status>;

#[grpc_macros::service]
impl pb::shards_server::Shards for ShardsService {
    async fn query(&self, request: Request<pb::QueryRequest>) -> Answer {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, "info")?;
            let number = Some(body.number).filter(|&number| number != 0);
            let found = self.handle.admin().shards(number).await;
            found
                .map(|configuration| describe(&self.handle, &configuration))
                .map_err(|error| refused(&error, &self.handle))
        })
        .await
    }

    async fn change(&self, request: Request<pb::ChangeRequest>) -> Answer {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, ADMINISTRATION)?;
            let change = body.change;
            let change = change.ok_or_else(|| Status::invalid_argument("nothing to change"))?;
            let moved = match &change {
                Change::Move(it) => slots_of(&it.slots)?,
                _ => SlotSet::default(),
            };
            let node_zones = self.handle.monitor().homes();
            let unfit = self.unfit_nodes();
            let change = |present: &Configuration| {
                present.avoiding(&unfit, |it| apply(it, &change, &moved, &node_zones))
            };
            let changed = if body.dry_run {
                let present = self.handle.admin().shards(None).await;
                present.and_then(|present| Ok(change(&present)?))
            } else {
                self.handle.admin().change_shards(change).await
            };
            changed
                .map(|configuration| describe(&self.handle, &configuration))
                .map_err(|error| refused(&error, &self.handle))
        })
        .await
    }

    async fn recover(
        &self,
        request: Request<pb::RecoverRequest>,
    ) -> Result<Response<pb::RecoverResponse>, Status> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, ADMINISTRATION)?;
            let mode = match (body.dry_run, body.force) {
                (true, _) => RecoveryMode::DryRun,
                (false, false) => RecoveryMode::Complete,
                (false, true) => RecoveryMode::Forced,
            };
            let lost = body.lost.iter().copied().map(NodeId::new).collect();
            let groups = self.handle.admin().recover(&lost, mode).await;
            let groups = groups.map_err(|error| refused(&error, &self.handle))?;
            Ok(pb::RecoverResponse { groups: groups.iter().map(describe_loss).collect() })
        })
        .await
    }
}

impl ShardsService {
    /// The members that should get no replica unasked: learners other than standbys, and those that
    /// seem to be down.
    fn unfit_nodes(&self) -> BTreeSet<NodeId> {
        let monitor = self.handle.monitor();
        let (live, members) = (monitor.live_nodes(), monitor.status().members);
        let standbys = monitor.standbys();
        let nodes =
            members.iter().map(|it| (it.node_id, it.voter || standbys.contains(&it.node_id)));
        nodes.filter(|(id, is_host)| !is_host || !live.contains(id)).map(|(id, _)| id).collect()
    }
}

fn apply(
    present: &Configuration,
    change: &Change,
    moved: &SlotSet,
    node_zones: &NodeZones,
) -> Result<Configuration, ChangeError> {
    let replicas = |count: u32| usize::try_from(count).ok().filter(|&count| count > 0);
    match change {
        Change::Join(join) => {
            let nodes = || join.nodes.iter().copied().map(NodeId::new).collect();
            let one = |it: &Configuration, group| match join.nodes[..] {
                [] => it.join_anywhere(group, node_zones, replicas(join.replicas)),
                _ => it.join(group, nodes()),
            };
            present.join_several(GroupId::new(join.group), join.count.max(1), one)
        }
        Change::Place(place) => {
            let nodes = place.nodes.iter().copied().map(NodeId::new);
            present.place(GroupId::new(place.group), nodes.collect())
        }
        Change::Spread(spread) => present.spread_nodes(node_zones, replicas(spread.replicas)),
        Change::Drain(drain) => {
            present.drain(NodeId::new(drain.node), node_zones, replicas(drain.replicas))
        }
        Change::Evacuate(it) => present.evacuate(NodeId::new(it.node), node_zones),
        Change::Refill(it) => present.refill(NodeId::new(it.node)),
        Change::Leave(leave) => present.leave(GroupId::new(leave.group)),
        Change::Move(to) => present.assign(moved, GroupId::new(to.group)),
        Change::Balance(balance) => match &balance.sizing {
            Some(sizing) => Ok(present.size_by_load(sizing_of(sizing)?)),
            None if balance.by_load => Ok(present.balance_by_load()),
            None => Ok(present.balance()),
        },
        Change::Stay(pb::Stay {}) => Ok(present.stay().unwrap_or_else(|| present.clone())),
    }
}

fn sizing_of(sizing: &pb::Sizing) -> Result<Sizing, ChangeError> {
    let chosen = |count: u64| Some(count).filter(|&count| count > 0);
    let (requests, bytes) = (chosen(sizing.requests), chosen(sizing.bytes));
    Sizing::new(sizing.least, sizing.most, requests, bytes)
}

fn slots_of(ranges: &[pb::SlotRange]) -> Result<SlotSet, Status> {
    let texts: Vec<_> =
        ranges.iter().map(|range| format!("{}-{}", range.first, range.last)).collect();
    let slots = texts.join(",").parse::<SlotSet>();
    slots.map_err(|error| Status::invalid_argument(error.to_string()))
}

pub(super) fn refused(error: &ShardError, handle: &Handle) -> Status {
    match error {
        ShardError::Read(error) => status::of_read(*error, handle),
        ShardError::Execute(error) => status::of_execute(*error, handle),
        ShardError::Refused(error) => status::of_reply(*error),
        ShardError::Forgotten(_) => Status::not_found(error.to_string()),
        ShardError::Contended => status::rejected(Status::unavailable(error.to_string())),
        ShardError::Members(_) => Status::unavailable(error.to_string()),
        ShardError::Change(ChangeError::Range { .. } | ChangeError::Full { .. }) => {
            Status::invalid_argument(error.to_string())
        }
        ShardError::Change(_)
        | ShardError::NotAMember(_)
        | ShardError::NotLost(_)
        | ShardError::NoMajority
        | ShardError::Missing(_)
        | ShardError::LevelTooLow => Status::failed_precondition(error.to_string()),
    }
}

fn controller(handle: &Handle) -> Option<pb::Controller> {
    let nodes = handle.monitor().controller_nodes();
    (!nodes.is_empty()).then(|| pb::Controller {
        nodes: nodes.into_iter().map(NodeId::get).collect(),
        leader: handle.monitor().leader_of(CONTROLLER).map_or(0, NodeId::get),
    })
}

fn describe_ranges(ranges: &[(u16, u16)]) -> Vec<pb::SlotRange> {
    let range =
        |&(first, last): &(u16, u16)| pb::SlotRange { first: first.into(), last: last.into() };
    ranges.iter().map(range).collect()
}

fn describe_loss(LostGroup { loss, archived }: &LostGroup) -> pb::LostGroup {
    let (survivor, report) = loss.best.clone().unwrap_or_default();
    pb::LostGroup {
        group: loss.group.get(),
        slots: describe_ranges(&loss.slots.ranges()),
        missing: describe_ranges(&loss.missing.ranges()),
        survivor: survivor.get(),
        revision: report.end.index.get(),
        date_ms: report.date_ms,
        archived: archived.map_or(0, LogIndex::get),
        abandoned: loss.is_abandoned,
    }
}

fn describe_recovery((group, recovery): (&GroupId, &Recovery)) -> pb::Recovery {
    let (heir, end) = recovery.heir().unwrap_or_default();
    let awaited = recovery.survivors.iter().filter(|(_, end)| end.is_none());
    pb::Recovery {
        group: group.get(),
        successor: recovery.successor.get(),
        awaited: awaited.map(|(node, _)| node.get()).collect(),
        heir: heir.get(),
        revision: end.index.get(),
        emptied: describe_ranges(&recovery.emptied.ranges()),
        done: recovery.is_done,
    }
}

fn describe(handle: &Handle, configuration: &Configuration) -> pb::Configuration {
    let ranges = |slots: Option<&Vec<_>>| describe_ranges(slots.map_or(&[], Vec::as_slice));
    let (held, wanted) = (configuration.held_ranges(), configuration.wanted_ranges());
    let (monitor, live) = (handle.monitor(), handle.monitor().live_nodes());
    let leader_of = |group| monitor.leader_of(group).filter(|it| live.contains(it));
    let groups = configuration.groups.iter().map(|(id, group)| pb::Group {
        id: id.get(),
        nodes: group.nodes.iter().map(|node| node.get()).collect(),
        takes_part: group.takes_part,
        slots: ranges(held.get(id)),
        wanted: ranges(wanted.get(id)),
        leader: leader_of(*id).map_or(0, NodeId::get),
        before: group.before.iter().map(|node| node.get()).collect(),
        replicas_wanted: u32::try_from(configuration.replicas_wanted(*id)).unwrap_or(u32::MAX),
    });
    let departures = monitor.departures(configuration).into_iter();
    let departures = departures.map(|(group, departure)| {
        let Departure { slots_left, progress } = departure;
        let left_ms = progress.time_left_for(slots_left);
        pb::Departure {
            group: group.get(),
            slots: progress.slots,
            slots_left,
            bytes: progress.bytes + progress.copied,
            bytes_left: progress.left,
            bytes_per_second: progress.rate,
            left_ms: left_ms.and_then(|left| u64::try_from(left.as_millis()).ok()),
            writes_waited_us: progress.waited_us,
            began_ms: progress.began_ms,
            told_ms: progress.told_ms,
        }
    });
    pb::Configuration {
        number: configuration.number,
        controller: controller(handle),
        departures: departures.collect(),
        groups: groups.collect(),
        by_load: configuration.by_load,
        recoveries: configuration.recoveries.iter().map(describe_recovery).collect(),
        newcomers: configuration.newcomers.iter().map(|it| it.get()).collect(),
        drained: configuration.drained.iter().map(|it| it.get()).collect(),
        sizing: configuration.sizing.map(|sizing| pb::Sizing {
            least: sizing.least(),
            most: sizing.most(),
            requests: sizing.requests(),
            bytes: sizing.bytes(),
        }),
        unsettled: u32::try_from(configuration.unsettled().len()).unwrap_or(u32::MAX),
    }
}
