//! The service `Admin`.

use accounts::commands::ADMINISTRATION;
use kv_node::api::shards::DegradedGroup;
use kv_node::api::visitors::{ConnectionCounts, CountsByFrontend, Frontend};
use kv_node::api::{AdminError, Condition, ConditionKind, Handle, LineStatus, MemberStatus, Role};
use kv_proto::admin::v1 as pb;
use raft::Zone;
use stdx::NodeId;
use tonic::{Request, Response, Status};

use super::backup::{self, Backups, Chunks};
use super::deadline::within;
use super::guard::allow;
use super::{lease, status};

/// Implements cluster administration.
#[derive(Debug)]
pub(super) struct AdminService {
    pub(super) handle: Handle,
    pub(super) backups: Backups,
}

type Answer<T> = Result<Response<T>, Status>;

#[grpc_macros::service]
impl pb::admin_server::Admin for AdminService {
    async fn status(&self, _request: Request<pb::StatusRequest>) -> Answer<pb::StatusResponse> {
        allow(&self.handle, "info")?;
        // A node that knows no leader cannot catch up, and its status shows that already.
        let monitor = self.handle.monitor();
        let caught_up =
            if monitor.leader().is_some() { monitor.check_caught_up().await } else { Ok(()) };
        Ok(Response::new(describe(&self.handle, caught_up.err())))
    }

    async fn add_member(
        &self,
        request: Request<pb::AddMemberRequest>,
    ) -> Answer<pb::AddMemberResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, ADMINISTRATION)?;
            let node = node_id(body.node_id)?;
            if !kv_node::api::config::is_address(&body.address) {
                return Err(Status::invalid_argument(format!(
                    "{:?} is not an address; write host:port",
                    body.address
                )));
            }
            self.done(self.handle.admin().add_member(node, &body.address).await)?;
            Ok(pb::AddMemberResponse {})
        })
        .await
    }

    async fn promote(&self, request: Request<pb::PromoteRequest>) -> Answer<pb::PromoteResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, ADMINISTRATION)?;
            self.done(self.handle.admin().promote(node_id(body.node_id)?).await)?;
            Ok(pb::PromoteResponse {})
        })
        .await
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Answer<pb::RemoveMemberResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, ADMINISTRATION)?;
            self.done(self.handle.admin().remove_member(node_id(body.node_id)?).await)?;
            Ok(pb::RemoveMemberResponse {})
        })
        .await
    }

    async fn transfer_leadership(
        &self,
        request: Request<pb::TransferLeadershipRequest>,
    ) -> Answer<pb::TransferLeadershipResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, ADMINISTRATION)?;
            let to = Some(NodeId::new(body.to)).filter(|&node| node != NodeId::ZERO);
            let leader = self.done(self.handle.admin().transfer(to).await)?;
            Ok(pb::TransferLeadershipResponse { leader: leader.get() })
        })
        .await
    }

    async fn set_lease(
        &self,
        request: Request<pb::SetLeaseRequest>,
    ) -> Answer<pb::SetLeaseResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, ADMINISTRATION)?;
            let policy = lease::from_wire(body.policy.unwrap_or_default())?;
            let admin = self.handle.admin();
            self.done(match lease::zones_from_wire(&body)?.zip(policy.lease()) {
                Some((zones, lease)) => admin.set_lease_everywhere(lease, zones).await,
                None => admin.set_lease(policy).await,
            })?;
            Ok(pb::SetLeaseResponse {})
        })
        .await
    }

    async fn change_zones(
        &self,
        request: Request<pb::ChangeZonesRequest>,
    ) -> Answer<pb::ChangeZonesResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            // After the loss of a zone, the users cannot be confirmed until the demand is lowered.
            let present = self.handle.monitor().status().commit_zones;
            let is_lower = body.commit.is_some_and(|it| it < u32::from(present));
            if !is_lower || body.preferred.is_some() {
                super::guard::confirm(&self.handle).await?;
            }
            allow(&self.handle, ADMINISTRATION)?;
            let zone = |name: String| {
                let zone = name.parse::<Zone>();
                zone.map_err(|error| Status::invalid_argument(format!("{name:?}: {error}")))
            };
            let preferred = body
                .preferred
                .map(|list| list.zones.into_iter().map(zone).collect::<Result<_, _>>())
                .transpose()?;
            let commit = body
                .commit
                .map(|count| {
                    u8::try_from(count)
                        .map_err(|_| Status::invalid_argument("the number of zones is too large"))
                })
                .transpose()?;
            self.done(self.handle.admin().change_zones(preferred, commit).await)?;
            Ok(pb::ChangeZonesResponse {})
        })
        .await
    }

    type BackupStream = Chunks;

    async fn backup(&self, request: Request<pb::BackupRequest>) -> Answer<Chunks> {
        allow(&self.handle, ADMINISTRATION)?;
        let pieces = self.backups.begin(&self.handle, request.into_inner());
        pieces.await.map(Response::new)
    }

    async fn restore(&self, request: Request<pb::RestoreRequest>) -> Answer<pb::RestoreResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            allow(&self.handle, ADMINISTRATION)?;
            backup::restore(&self.handle, body).await
        })
        .await
    }
}

impl AdminService {
    fn done<T>(&self, result: Result<T, AdminError>) -> Result<T, Status> {
        result.map_err(|error| status::of_admin(&error, &self.handle))
    }
}

fn node_id(number: u64) -> Result<NodeId, Status> {
    match number {
        0 => Err(Status::invalid_argument("a node id must be 1 or more")),
        number => Ok(NodeId::new(number)),
    }
}

fn role(role: Role) -> pb::Role {
    match role {
        Role::Follower => pb::Role::Follower,
        Role::PreCandidate => pb::Role::PreCandidate,
        Role::Candidate => pb::Role::Candidate,
        Role::Leader => pb::Role::Leader,
        Role::Learner => pb::Role::Learner,
    }
}

fn condition(condition: &Condition) -> pb::Condition {
    let kind = match condition.kind {
        ConditionKind::DiskFull => pb::ConditionKind::DiskFull,
        ConditionKind::PeerDisksFull => pb::ConditionKind::PeerDisksFull,
        ConditionKind::LostData => pb::ConditionKind::LostData,
        ConditionKind::OutsideCluster => pb::ConditionKind::OutsideCluster,
        ConditionKind::OutdatedMember => pb::ConditionKind::OutdatedMember,
        ConditionKind::ZonesMissing => pb::ConditionKind::ZonesMissing,
        ConditionKind::LinkDown => pb::ConditionKind::LinkDown,
        ConditionKind::Diverged => pb::ConditionKind::Diverged,
        ConditionKind::ArchiveFailing => pb::ConditionKind::ArchiveFailing,
        ConditionKind::VotersInOneZone => pb::ConditionKind::VotersInOneZone,
        ConditionKind::CatchingUp => pb::ConditionKind::CatchingUp,
    };
    pb::Condition { kind: kind.into(), text: condition.text.to_string() }
}

fn describe(handle: &Handle, catching_up: Option<Condition>) -> pb::StatusResponse {
    let (mut status, levels) = (handle.monitor().status(), handle.monitor().feature_levels());
    status.conditions.extend(catching_up);
    let trouble = status.trouble().unwrap_or_default().to_owned();
    let lease_zones = handle.monitor().read_lease_zones();
    let resp = handle.monitor().resp_place(status.node_id);
    let resp_address = resp.map(|it| match it.host.contains(':') {
        true => format!("[{}]:{}", it.host, it.port),
        false => format!("{}:{}", it.host, it.port),
    });
    pb::StatusResponse {
        applied_by_group: handle
            .monitor()
            .groups()
            .iter()
            .map(|it| (it.group.get(), it.applied.get()))
            .collect(),
        resp_address: resp_address.unwrap_or_default(),
        node_id: status.node_id.get(),
        cluster_id: status.cluster_id.into(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        role: role(status.role).into(),
        term: status.term.get(),
        leader: status.leader.map_or(0, NodeId::get),
        leader_address: status
            .leader_address
            .map(|address| address.to_string())
            .unwrap_or_default(),
        last_index: status.last_index.get(),
        committed: status.committed.get(),
        applied: status.applied.get(),
        first_index: status.first_index.get(),
        members: members(status.members, handle),
        disk: Some(pb::Disk {
            wal_bytes: status.disk.wal_bytes,
            wal_segments: status.disk.wal_segments,
            engine_bytes: status.disk.engine_bytes,
        }),
        data: Some(pb::Data { keys: status.data.keys, memory_bytes: status.data.memory_bytes }),
        uptime_ms: u64::try_from(status.uptime.as_millis()).unwrap_or(u64::MAX),
        has_lease: status.has_lease,
        lease_policy: Some(lease::shown(status.lease_policy, lease_zones.is_some())),
        lease_zones: lease_zones.iter().flatten().map(Zone::to_string).collect(),
        preferred_zones: status.preferred_zones.iter().map(Zone::to_string).collect(),
        commit_zones: status.commit_zones.into(),
        trouble,
        conditions: status.conditions.iter().map(condition).collect(),
        line: line(status.line),
        doors: frontends(&status.connections),
        feature_level: levels.enabled,
        feature_level_supported: levels.supported,
        degraded_groups: handle.monitor().health().degraded.iter().map(degraded).collect(),
        traffic: Some(traffic(handle, status.line.requests)),
        led_groups: led_groups(handle),
    }
}

fn traffic(handle: &Handle, line_requests: u64) -> pb::Traffic {
    let traffic = handle.admission().activity().traffic();
    pb::Traffic {
        operations: traffic.resp_commands + traffic.grpc_operations + line_requests,
        read_latency: traffic.read_latency,
        write_latency: traffic.write_latency,
    }
}

fn led_groups(handle: &Handle) -> Vec<pb::LedGroup> {
    let (led, replicas) = (handle.monitor().led_groups(), handle.monitor().groups());
    let replicas = replicas.iter().filter(|it| led.contains(&it.group));
    let lag = |&(node, entries): &(NodeId, u64)| pb::FollowerLag { node_id: node.get(), entries };
    let groups = replicas.map(|replica| pb::LedGroup {
        group: replica.group.get(),
        term: replica.term.get(),
        applied: replica.applied.get(),
        keys: replica.keys,
        has_lease: replica.has_lease,
        lags: replica.lags.iter().map(lag).collect(),
    });
    groups.collect()
}

fn frontends(frontends: &CountsByFrontend) -> Vec<pb::Door> {
    let frontends = Frontend::ALL.into_iter().zip(frontends);
    let frontend = |(frontend, visits): (Frontend, &ConnectionCounts)| pb::Door {
        name: frontend.name().to_owned(),
        active: visits.active,
        dropped: visits.dropped,
    };
    frontends.map(frontend).collect()
}

fn line(line: LineStatus) -> Option<pb::LineDoor> {
    line.address.map(|address| pb::LineDoor {
        address: address.to_string(),
        active: line.active,
        dropped: line.dropped,
        answers_dropped: line.answers_dropped,
    })
}

fn degraded(group: &DegradedGroup) -> pb::DegradedGroup {
    pb::DegradedGroup {
        group: group.group.get(),
        slots: group.slots as u64,
        replicas_wanted: group.replicas_wanted as u64,
        replicas_live: group.replicas_live as u64,
        available: group.is_available,
    }
}

fn members(members: Vec<MemberStatus>, handle: &Handle) -> Vec<pb::Member> {
    let standbys = handle.monitor().standbys();
    let convert = |it: MemberStatus| member(standbys.contains(&it.node_id), it, handle);
    members.into_iter().map(convert).collect()
}

/// The state of a standby ends with that word, because the message cannot gain a field.
fn member(is_standby: bool, member: MemberStatus, handle: &Handle) -> pb::Member {
    pb::Member {
        node_id: member.node_id.get(),
        address: member.address.map(|address| address.to_string()).unwrap_or_default(),
        voter: member.voter,
        matched: member.matched.get(),
        lag: member.lag,
        state: match (member.state, is_standby) {
            (state, false) => state.to_owned(),
            ("", true) => "standby".to_owned(),
            (state, true) => format!("{state}, standby"),
        },
        zone: member.zone.map(|zone| zone.to_string()).unwrap_or_default(),
        clock_ahead_ms: member.clock_ahead_ms,
        lost_data: handle.monitor().has_lost_data(member.node_id),
    }
}
