//! Restores a backup into a sharded cluster, atomically across all groups.
//!
//! Each group receives the records of its slots and hides them. When all are complete they are
//! sealed, and reads wait. A system record then decides the outcome once, and every group applies
//! it. If the coordinator fails, the groups' leaders read that record; without one, nothing is
//! restored.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::BytesMut;
use kv_core::layout::take_record;
use kv_core::restore::{RESTORED, decision_record};
use kv_core::system::RESTORES;
use kv_core::{
    Batch, Command, Reply, ReplyError, Restore, RestoreStep, StateMachine, SystemChange, hash_slot,
};
use stdx::GroupId;
use tokio::time::Instant;

use crate::error::ExecuteError;
use crate::ids::HOME_GROUP;
use crate::replica::handle::ReplicaHandle;
use crate::shards::backoff::Backoff;
use crate::shards::barrier::found;
use crate::shards::handle::NodeHandle;
use crate::shards::router::Router;
use crate::shards::state::with_data;

/// The decision record's value for an aborted restore.
const GIVEN_UP: &[u8] = b"0";

/// A group that has been sealed for this long looks up the decision.
const LOOKUP_AFTER: Duration = Duration::from_secs(1);

/// It aborts the restore if there is none by this time, which outlasts an election in a group that
/// is not sealed yet.
const SEALED_MAX: Duration = Duration::from_secs(10);

impl Router {
    /// Runs a step of a restore. The reply is that of a single group which has everything.
    pub(crate) async fn restore_anywhere(
        &self,
        id: u64,
        step: RestoreStep<'_>,
    ) -> Result<Reply, ExecuteError> {
        match step {
            RestoreStep::Begin { state } | RestoreStep::Join { state } => {
                // If it were cancelled with the request, only some groups would refuse writes.
                let (router, state) = (self.clone(), state.to_vec());
                let begun = tokio::spawn(async move { router.begin_restore(id, &state).await });
                begun.await.unwrap_or(Err(ExecuteError::Unknown))
            }
            RestoreStep::Records { records } => self.bring_records(id, records).await,
            RestoreStep::Seal | RestoreStep::End { .. } | RestoreStep::Abandon => {
                let count = match step {
                    RestoreStep::End { count } => Some(count),
                    _ => None,
                };
                self.end_restore(id, count).await
            }
        }
    }

    /// Begins the restore in each group in turn. If any group has keys, none begins.
    async fn begin_restore(&self, id: u64, state: &[u8]) -> Result<Reply, ExecuteError> {
        let keys = self.execute_widely(&Command::Count).await?;
        if matches!(keys, Reply::Integer(count) if count > 0) {
            return Ok(keys);
        }
        let barrier = [b"restore ", &id.to_le_bytes()[..]].concat();
        let begun = self.join_restore(id, state, &barrier).await;
        if !matches!(begun, Ok(Reply::Ok)) {
            let groups = with_data(&self.controller.certain_shards().await?.configuration);
            self.groups().resume(&barrier, &groups).await?;
        }
        begun
    }

    async fn join_restore(
        &self,
        id: u64,
        state: &[u8],
        barrier: &[u8],
    ) -> Result<Reply, ExecuteError> {
        let machine = StateMachine::decode(state).map_err(|_| ExecuteError::Unknown)?;
        let mut others_state = BytesMut::new();
        machine.without_system().encode(&mut others_state);
        let mut backoff = Backoff::new(self.node().config().leader_wait);
        let mut joined = Vec::new();
        loop {
            if self.decided_restore(&decision_record(id)).await? == Some(false) {
                // The client has abandoned it, perhaps before the last group joined.
                self.end_restore(id, None).await?;
                return Ok(Reply::Nil);
            }
            let groups = with_data(&self.controller.certain_shards().await?.configuration);
            let Some(group) = groups.iter().find(|group| !joined.contains(*group)) else {
                break;
            };
            if joined.is_empty() {
                // A restore erases the decisions of transactions in flight, so they are drained
                // first.
                self.groups().settle(barrier, &groups).await?;
            }
            let state = match *group {
                HOME_GROUP => state,
                _ => &others_state[..],
            };
            let step = RestoreStep::Join { state };
            match self.do_restore(*group, id, step).await? {
                Reply::Ok => joined.push(*group),
                // Slots are migrating, or another restore is undecided.
                refusal if !matches!(refusal, Reply::Integer(_)) && backoff.wait().await => {}
                refusal => {
                    self.end_restore(id, None).await?;
                    let has_keys = matches!(refusal, Reply::Integer(_));
                    return Ok(if has_keys { refusal } else { Reply::Nil });
                }
            }
        }
        self.forget_decisions(id).await?;
        Ok(Reply::Ok)
    }

    async fn do_restore(
        &self,
        group: GroupId,
        id: u64,
        step: RestoreStep<'_>,
    ) -> Result<Reply, ExecuteError> {
        let mut batch = Batch::new();
        if let RestoreStep::Join { .. } = step {
            found(&mut batch, group);
        }
        batch.push(&Command::Restore(Restore { id, step }));
        let mut replies = self.groups().ask(group, batch).await?;
        replies.pop().ok_or(ExecuteError::Unknown)
    }

    /// Sends each record to the group that owns its slot. The other groups get an empty batch as a
    /// keepalive.
    async fn bring_records(&self, id: u64, records: &[u8]) -> Result<Reply, ExecuteError> {
        self.controller.wait_for_configuration().await?;
        let mut backoff = Backoff::new(self.node().config().leader_wait);
        loop {
            let known = self.groups().known_shards()?;
            let groups = with_data(&known.configuration);
            let mut shares: BTreeMap<GroupId, Vec<u8>> =
                groups.into_iter().map(|group| (group, Vec::new())).collect();
            let mut rest = records;
            let mut front = rest;
            while let Some((key, _)) = take_record(&mut rest) {
                let (record, _) = front.split_at(front.len() - rest.len());
                front = rest;
                let share = shares.entry(known.configuration.holder(hash_slot(key)));
                share.or_default().extend_from_slice(record);
            }
            let batches = shares.iter().map(|(group, records)| {
                let mut batch = Batch::new();
                let step = RestoreStep::Records { records };
                batch.push(&Command::Restore(Restore { id, step }));
                (*group, (batch, Vec::new()))
            });
            let mut worst = Reply::Ok;
            for (_, outcome) in self.groups().ask_all(batches.collect()).await {
                match outcome?.pop() {
                    Some(Reply::Ok) => {}
                    Some(other) if worst != Reply::Nil => worst = other,
                    _ => {}
                }
            }
            match worst {
                // This node doesn't know the current slot assignment yet.
                Reply::Error(ReplyError::Elsewhere) if backoff.wait().await => {}
                worst => return Ok(worst),
            }
        }
    }

    /// Commits a restore if the groups received this many records in all, and aborts it otherwise.
    async fn end_restore(&self, id: u64, count: Option<u64>) -> Result<Reply, ExecuteError> {
        let groups = with_data(&self.controller.certain_shards().await?.configuration);
        let mut came = 0;
        let mut is_sealed = true;
        if count.is_some() {
            let (mut seal, step) = (Batch::new(), RestoreStep::Seal);
            seal.push(&Command::Restore(Restore { id, step }));
            let batches = groups.iter().map(|it| (*it, (seal.clone(), Vec::new())));
            for (_, outcome) in self.groups().ask_all(batches.collect()).await {
                match outcome?.pop().ok_or(ExecuteError::Unknown)? {
                    Reply::Integer(count) => came += u64::try_from(count).unwrap_or(0),
                    _ => is_sealed = false,
                }
            }
        }
        let wanted = match count {
            Some(count) if is_sealed && count != came => {
                return Ok(Reply::Integer(i64::try_from(came).unwrap_or(i64::MAX)));
            }
            Some(_) if is_sealed => RESTORED,
            // An earlier decision to commit the restore takes precedence.
            _ => GIVEN_UP,
        };
        let is_restored = self.decide_restore(id, wanted).await?;
        let mut is_known = false;
        for group in &groups {
            let reply = self.conclude_restore(*group, id, is_restored).await?;
            is_known |= reply == Reply::Ok;
        }
        let is_wanted = is_restored == count.is_some();
        Ok(match is_wanted && (is_restored || is_known) {
            true => Reply::Ok,
            false => Reply::Nil,
        })
    }

    /// Records a restore's outcome, unless it is already decided. Returns whether it commits.
    async fn decide_restore(&self, id: u64, wanted: &[u8]) -> Result<bool, ExecuteError> {
        let name = decision_record(id);
        let mut batch = Batch::new();
        batch.push(&Command::System(Box::new(SystemChange {
            expected: vec![(&name, 0)],
            writes: vec![(&name, Some(wanted))],
        })));
        let mut backoff = Backoff::new(self.node().config().leader_wait);
        loop {
            match self.groups().ask(HOME_GROUP, batch.clone()).await.as_deref() {
                Ok([Reply::Version(_)]) => return Ok(wanted == RESTORED),
                Ok([Reply::Error(ReplyError::VersionMismatch { .. })]) => {
                    if let Some(is_restored) = self.decided_restore(&name).await? {
                        return Ok(is_restored);
                    }
                }
                _ => {}
            }
            if !backoff.wait().await {
                return Err(ExecuteError::Unknown);
            }
        }
    }

    async fn decided_restore(&self, name: &[u8]) -> Result<Option<bool>, ExecuteError> {
        let no_leader = ExecuteError::NoLeader { leader: None };
        let home = self.groups().node.of_group(HOME_GROUP).ok_or(no_leader)?;
        home.read_barrier().await.map_err(|_| no_leader)?;
        Ok(home.replica.system_records().get(name).map(|record| record.value == RESTORED))
    }

    /// Applies the decision in a group.
    async fn conclude_restore(
        &self,
        group: GroupId,
        id: u64,
        is_restored: bool,
    ) -> Result<Reply, ExecuteError> {
        if !is_restored {
            return self.do_restore(group, id, RestoreStep::Abandon).await;
        }
        // `Seal` returns the record count, unless the group has already finished the restore.
        match self.do_restore(group, id, RestoreStep::Seal).await? {
            Reply::Integer(count) => {
                let count = u64::try_from(count).unwrap_or(0);
                self.do_restore(group, id, RestoreStep::End { count }).await
            }
            _ => Ok(Reply::Ok),
        }
    }

    /// Deletes the decisions of earlier restores, which no group needs once all have joined this
    /// one.
    async fn forget_decisions(&self, id: u64) -> Result<(), ExecuteError> {
        let home = self.groups().node.of_group(HOME_GROUP);
        let system = home.map(|home| home.replica.system_records());
        let own = decision_record(id);
        let names = system.iter().flat_map(|system| system.list(RESTORES));
        let names: Vec<_> = names.filter(|(name, _)| **name != own).collect();
        if names.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.push(&Command::System(Box::new(SystemChange {
            writes: names.iter().map(|(name, _)| (&name[..], None)).collect(),
            ..SystemChange::default()
        })));
        self.groups().ask(HOME_GROUP, batch).await.map(drop)
    }
}

/// The restore that a group is sealed for, and when its leader first saw that.
#[derive(Debug, Default)]
pub(super) struct Sealed(Option<(u64, Instant)>);

impl Sealed {
    /// Resolves a restore that its coordinator left undecided.
    pub(super) async fn tick(
        &mut self,
        node: &NodeHandle,
        handle: &ReplicaHandle,
    ) -> Result<(), ExecuteError> {
        let sealed = handle.replica.summary().sealed_restore;
        let Some(id) = sealed else {
            self.0 = None;
            return Ok(());
        };
        match self.0 {
            Some((known, since)) if known == id => {
                let router = Router::for_group(node, handle);
                let decision = match since.elapsed() {
                    sealed_for if sealed_for < LOOKUP_AFTER => None,
                    sealed_for if sealed_for < SEALED_MAX => {
                        router.decided_restore(&decision_record(id)).await?
                    }
                    _ => Some(router.decide_restore(id, GIVEN_UP).await?),
                };
                if let Some(is_restored) = decision {
                    let group = handle.replica.group;
                    router.conclude_restore(group, id, is_restored).await?;
                }
            }
            _ => self.0 = Some((id, Instant::now())),
        }
        Ok(())
    }
}
