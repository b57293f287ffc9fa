//! One attempt at a staged transaction: its parts, their chunks, and the decision.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kv_core::limits::{ANSWER_KEPT_BYTES_MAX, BATCH_COMMANDS_MAX};
use kv_core::overlay::Overlay;
use kv_core::pinned::Handle;
use kv_core::shards::{Decision, PartStep, StagedStep, staged_id};
use kv_core::staging::StagingLimits;
use kv_core::{
    Batch, Command, Compare, Fence, Operand, Reply, ReplyError, RequestName, ShardRead, SlotSet,
    Transaction, hash_slot,
};
use stdx::GroupId;

use super::footprint::Footprint;
use crate::configuration::HOME;
use crate::cross_shard::{
    Coordinator, KEPT_MS, RETRY, ask_slot, ask_until, batch_of, check_fence, is_moving,
};
use crate::join::join_all;
use crate::known::Known;

pub(super) const NOT_KEPT: Reply = Reply::Error(ReplyError::AnswerNotKept);

/// This many arguments of a collection command count as one step of a chunk.
const ARGUMENTS_PER_STEP: usize = 8;

/// A step outlasts this many of the coordinator's timeouts, because to give up wastes much work.
const TIMEOUTS_MAX: usize = 3;

/// The result of an attempt that has ended early.
pub(super) type Abort<C> = Result<Reply, <C as Coordinator>::Error>;

/// What a request asks for besides its command.
#[derive(Clone, Copy)]
pub(super) struct Terms<'a> {
    name: Option<RequestName<'a>>,
    fence: Option<Fence<'a>>,
    /// The slot of the first key, which has the decision and the saved reply.
    decider: u16,
    /// What [`Self::recall`] found when the request arrived.
    earlier: Option<&'a Reply>,
}

impl<'a> Terms<'a> {
    /// Those of a request without tokens.
    pub(super) fn plain(first_key: &[u8]) -> Self {
        Self { name: None, fence: None, decider: hash_slot(first_key), earlier: None }
    }

    /// Unwraps a command. If it has a tail, that may write.
    pub(super) fn of<'c>(command: &'c Command<'a>, has_tail: bool) -> (Self, &'c Command<'a>) {
        let (name, command) = match command {
            Command::Once(it) => {
                ((has_tail || !it.command.is_read_only()).then_some(it.name), &it.command)
            }
            command => (None, command),
        };
        let (fence, command) = match command {
            Command::Fenced(fenced) => (Some(fenced.fence), &fenced.command),
            command => (None, command),
        };
        let decider = command.first_key().map_or(0, hash_slot);
        (Self { name, fence, decider, earlier: None }, command)
    }

    /// The saved reply, if an idempotent request has run before.
    ///
    /// The commit looks for it too, but that is too late for a retry: the reply can expire while
    /// the retry waits for its locks and uploads its chunks.
    pub(super) async fn recall<C: Coordinator>(
        self,
        coordinator: &C,
    ) -> Result<Option<Reply>, Abort<C>> {
        let Some(name) = self.name else { return Ok(None) };
        // The claim of an attempt that aborts only reads the saved reply.
        let (id, slot, decision) = (coordinator.unique(), self.decider, Decision::Forget);
        let answer = &NOT_KEPT.encoded();
        let claim = PartStep::Claim { slot, decision, name, answer };
        let found = ask_slot(coordinator, slot, &batch_of(&id, claim)).await;
        coordinator.tell_later(slot, batch_of(&id, PartStep::Forget { slot }));
        match found.ok_or(Ok(Reply::Error(ReplyError::NotReached)))? {
            Reply::Value(Some(mut saved)) => {
                Reply::decode(&mut saved).map(Some).map_err(|_| Err(C::UNKNOWN))
            }
            refusal @ Reply::Error(_) => Err(Ok(refusal)),
            _ => Ok(None),
        }
    }

    /// These terms, with the result of [`Self::recall`].
    pub(super) const fn with_earlier(self, earlier: Option<&'a Reply>) -> Self {
        Self { earlier, ..self }
    }
}

pub(super) struct Session<'a, C> {
    coordinator: &'a C,
    pub(super) limits: StagingLimits,
    terms: Terms<'a>,
    pub(super) id: Vec<u8>,
    /// The configuration, and the number of earlier attempts, that place the keys.
    placement: (Arc<Known>, usize),
    locks_slots: bool,
    /// Its chunks are admitted on a full disk.
    pub(super) waives_space: bool,
    /// The groups that were not asked to open a part yet.
    pub(super) unopened: BTreeMap<GroupId, SlotSet>,
    parts: BTreeMap<GroupId, Upload>,
    scratch: BytesMut,
}

/// The progress of one group's part.
#[derive(Default)]
struct Upload {
    slot: u16,
    /// The number of chunks that the group has stored.
    chunks: u64,
    /// The next chunk, and its cost by [`StagingLimits::chunk_steps`].
    pending: Batch,
    steps: usize,
}

impl<'a, C: Coordinator> Session<'a, C> {
    /// `None` if the transaction cannot be divided between the groups that have its keys now.
    pub(super) fn new(
        coordinator: &'a C,
        limits: StagingLimits,
        terms: Terms<'a>,
        footprint: &Footprint,
        attempts: usize,
    ) -> Option<Self> {
        let known = coordinator.known()?;
        Some(Self {
            coordinator,
            limits,
            terms,
            id: staged_id(coordinator.unique()),
            unopened: footprint.place(known.at(attempts))?,
            placement: (known, attempts),
            locks_slots: footprint.is_keyspace_wide,
            waives_space: false,
            parts: BTreeMap::new(),
            scratch: BytesMut::new(),
        })
    }

    pub(super) fn group_of(&self, key: &[u8]) -> GroupId {
        self.placement.0.at(self.placement.1).holder(hash_slot(key))
    }

    pub(super) fn groups_of(&self, command: &Command<'_>) -> Vec<GroupId> {
        match command.first_key() {
            Some(key) => vec![self.group_of(key)],
            None if command.is_keyspace_wide() => self.groups(),
            None => vec![HOME],
        }
    }

    /// The groups that have a part.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.parts.keys().copied().collect()
    }

    /// The step that keeps a part from timing out.
    pub(super) fn renewal(&self) -> Batch {
        self.step(StagedStep::Add { number: 0, chunk: Box::default() })
    }

    /// Opens all parts before any upload, so that no migration can void that work.
    pub(super) async fn open(&mut self) -> Result<(), Abort<C>> {
        let (decider, locks_slots) = (self.terms.decider, self.locks_slots);
        let request = self.terms.name.map_or(&[][..], |name| name.bytes);
        while let Some((group, slots)) = self.unopened.pop_first() {
            let slot = slots.iter().next().unwrap_or(0);
            self.parts.insert(group, Upload { slot, ..Upload::default() });
            let open = self.step(StagedStep::Open { decider, slots, locks_slots, request });
            self.prepare(group, open).await?;
        }
        Ok(())
    }

    /// Locks the keys of some comparisons. Returns false as soon as one of them fails.
    pub(super) async fn compare(&self, mut compares: &[Compare<'_>]) -> Result<bool, Abort<C>> {
        while !compares.is_empty() {
            let (next, rest) = compares.split_at(fitting(compares, self.limits));
            compares = rest;
            let mut chunks = BTreeMap::<_, Box<Transaction<'_>>>::new();
            for compare in next {
                chunks.entry(self.group_of(compare.key)).or_default().compares.push(*compare);
            }
            let add = |(group, chunk)| (group, self.step(StagedStep::Add { number: 0, chunk }));
            let steps: BTreeMap<_, _> = chunks.into_iter().map(add).collect();
            if self.prepare_all(&steps).await?.iter().any(|it| *it != Reply::Integer(1)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Ends the attempt with the saved reply if the request has run before. The first key must be
    /// locked, so that an earlier attempt has finished.
    pub(super) async fn end_if_repeated(&self) -> Result<(), Abort<C>> {
        let saved = self.terms.recall(self.coordinator).await?;
        saved.or_else(|| self.terms.earlier.cloned()).map_or(Ok(()), |reply| Err(Ok(reply)))
    }

    /// Reads keys that this attempt has locked.
    pub(super) async fn read(
        &self,
        group: GroupId,
        reads: Vec<Command<'_>>,
    ) -> Result<Vec<Reply>, Abort<C>> {
        let mut batch = Batch::new();
        let read = ShardRead { holder: &self.id, reads, ..ShardRead::default() };
        batch.push(&Command::Read(Box::new(read)));
        match self.prepare(group, batch).await? {
            // After the applied index and the stamp.
            Reply::Transaction(done) => Ok(done.replies.into_iter().skip(2).collect()),
            _ => Err(Ok(RETRY)),
        }
    }

    /// Adds a command to a group's next chunk, after uploading all chunks if that is full.
    pub(super) async fn push(
        &mut self,
        group: GroupId,
        command: &Command<'_>,
    ) -> Result<(), Abort<C>> {
        self.scratch.clear();
        command.encode(&mut self.scratch);
        let steps = match command {
            Command::Call(call) => call.args().len().div_ceil(ARGUMENTS_PER_STEP),
            _ => 1,
        };
        let part = &self.parts[&group];
        if part.steps + steps > self.limits.chunk_steps
            || part.pending.bytes().len() + self.scratch.len() > self.limits.chunk_bytes
        {
            Box::pin(self.flush()).await?;
        }
        let part = self.parts.entry(group).or_default();
        part.pending.push_encoded(&self.scratch);
        part.steps += steps;
        Ok(())
    }

    /// Uploads the next chunk of each group, full or not: a renewal would cost an entry too.
    pub(super) async fn flush(&mut self) -> Result<(), Abort<C>> {
        let mut steps = BTreeMap::new();
        for (group, part) in self.parts.iter_mut().filter(|it| !it.1.pending.is_empty()) {
            let (pending, number) = (core::mem::take(&mut part.pending), part.chunks);
            (part.chunks, part.steps) = (number + 1, 0);
            let then: Vec<_> = pending.each().map(|(command, _)| command).collect();
            if then.len() < pending.len() {
                // A command exceeds a limit of the codec.
                return Err(Ok(Reply::Error(ReplyError::TooLarge)));
            }
            let key = then.iter().find_map(Command::first_key);
            let waiver = key.filter(|_| self.waives_space).map(space_waiver);
            let compares = match waiver.as_ref().and_then(|it| it.each().next()) {
                Some((Command::Transaction(waived), _)) => waived.compares,
                _ => Vec::new(),
            };
            let chunk = Box::new(Transaction { compares, then, ..Transaction::default() });
            let add = PartStep::Staged(StagedStep::Add { number, chunk });
            steps.insert(*group, batch_of(&self.id, add));
        }
        // A waiver always holds, so only a delta that does not fit fails a chunk.
        if !steps.is_empty() && self.prepare_all(&steps).await?.contains(&Reply::Integer(0)) {
            return Err(Ok(kv_core::overlay::CONFLICT));
        }
        Ok(())
    }

    /// Ends an attempt that has proposed no commit (presumed abort), and returns its result.
    pub(super) async fn abort(&self, abort: Abort<C>) -> Abort<C> {
        let mut finishing = Vec::new();
        for group in self.parts.keys() {
            finishing.push(self.finish(*group, Decision::Forget));
        }
        // A group that does not answer times out on its part.
        join_all(finishing).await;
        abort
    }

    /// Records the commit, with the reply that a retry gets, and runs all chunks. Returns each
    /// group's replies, which are too few if some were lost.
    pub(super) async fn commit(
        &self,
        reply: &Reply,
    ) -> Result<BTreeMap<GroupId, Vec<Reply>>, Abort<C>> {
        self.decide(reply).await?;
        let mut running = Vec::new();
        for group in self.parts.keys() {
            running.push(self.run(*group));
        }
        let results: Option<_> = join_all(running).await.into_iter().collect();
        // A group that has not finished still needs the decision.
        let results = results.ok_or(Err(C::UNKNOWN))?;
        self.forget_decision();
        Ok(results)
    }

    /// Replaces [`NOT_KEPT`] as the saved reply of an idempotent request.
    pub(super) async fn save(&self, reply: &Reply) {
        let Some(name) = self.terms.name else { return };
        let (slot, answer) = (self.terms.decider, &saved_form(reply));
        let batch = batch_of(&self.id, PartStep::Answer { slot, name, answer });
        if ask_slot(self.coordinator, slot, &batch).await.is_none() {
            self.coordinator.tell(slot, batch);
        }
    }

    async fn decide(&self, reply: &Reply) -> Result<(), Abort<C>> {
        let Terms { name, fence, decider: slot, .. } = self.terms;
        // A stale fencing token must not hide that the same request ran earlier.
        let refusal = match fence {
            Some(fence) => check_fence(self.coordinator, fence).await.err(),
            None => None,
        };
        let decision = if refusal.is_none() { Decision::Then } else { Decision::Forget };
        let answer = &saved_form(reply);
        let step = match name {
            Some(name) => PartStep::Claim { slot, decision, name, answer },
            None => PartStep::Decide { slot, decision },
        };
        let batch = batch_of(&self.id, step);
        let holder = |attempt| self.coordinator.holder(slot, attempt);
        let decided = ask_until(self.coordinator, holder, &batch, |it| !is_moving(it)).await;
        let (decided, retries) = decided.ok_or(Err(C::UNKNOWN))?;
        let abort = match (Decision::of_reply(&decided), decided) {
            (Some(Decision::Then), _) => return Ok(()),
            (Some(Decision::Forget), _) => refusal.unwrap_or(Ok(RETRY)),
            (_, Reply::Value(Some(mut saved))) => Reply::decode(&mut saved).map_err(|_| C::UNKNOWN),
            _ => return Err(Err(C::UNKNOWN)),
        };
        // Otherwise a copy of the proposal may be in flight, and must find the abort recorded.
        if retries == 0 {
            self.forget_decision();
        }
        Err(self.abort(abort).await)
    }

    fn forget_decision(&self) {
        let slot = self.terms.decider;
        self.coordinator.tell_later(slot, batch_of(&self.id, PartStep::Forget { slot }));
    }

    /// Runs a committed part.
    async fn run(&self, group: GroupId) -> Option<(GroupId, Vec<Reply>)> {
        let mut replies = Vec::new();
        for number in 0..self.parts[&group].chunks {
            let run = self.step(StagedStep::Run { number });
            let Reply::Transaction(done) = self.ask(group, &run, &[]).await.ok()? else {
                // The group has timed out and runs the rest itself, or a large reply was lost.
                break;
            };
            replies.extend(done.replies);
        }
        self.finish(group, Decision::Then).await.then_some((group, replies))
    }

    /// Returns false if the group does not answer.
    async fn finish(&self, group: GroupId, decision: Decision) -> bool {
        let slot = self.parts[&group].slot;
        let batch = batch_of(&self.id, PartStep::Finish { slot, decision, keep_ms: KEPT_MS });
        loop {
            match self.ask(group, &batch, &[]).await {
                Ok(Reply::Integer(_)) => {}
                outcome => return outcome.is_ok(),
            }
        }
    }

    async fn prepare(&self, group: GroupId, step: Batch) -> Result<Reply, Abort<C>> {
        self.prepare_all(&BTreeMap::from([(group, step)])).await?.pop().ok_or(Ok(RETRY))
    }

    /// Runs steps before the decision concurrently, and keeps the other parts from timing out.
    async fn prepare_all(&self, steps: &BTreeMap<GroupId, Batch>) -> Result<Vec<Reply>, Abort<C>> {
        let groups = &self.groups();
        let mut asked = Vec::new();
        for &group in groups {
            asked.push(async move {
                let Some(step) = steps.get(&group) else {
                    // A part that times out records an abort, which the decision then finds.
                    drop(self.coordinator.ask(group, self.renewal()).await);
                    return None;
                };
                Some(self.ask(group, step, groups).await)
            });
        }
        let outcomes = join_all(asked).await;
        let replies = outcomes.into_iter().flatten().map(|outcome| match outcome {
            Ok(Reply::Nil) => Err(Ok(RETRY)),
            // Without a decision to commit, nothing runs, whatever became of the step.
            Err(error) if error == C::UNKNOWN => Err(Ok(Reply::Error(ReplyError::NotReached))),
            abort @ (Ok(Reply::Error(_)) | Err(_)) => Err(abort),
            Ok(reply) => Ok(reply),
        });
        let replies: Vec<_> = replies.collect::<Result<_, Abort<C>>>()?;
        // A group without a part would have answered `Nil`.
        if replies.len() == steps.len() { Ok(replies) } else { Err(Ok(RETRY)) }
    }

    /// Repeats a step while it fails or waits for a lock. Each repetition renews some other parts.
    /// Only steps before the decision do that, and a full disk ends those at once, because other
    /// clients wait for their locks.
    async fn ask(
        &self,
        group: GroupId,
        batch: &Batch,
        renewed: &[GroupId],
    ) -> Result<Reply, C::Error> {
        let (mut backoff, mut timeouts) = (self.coordinator.patience(), 0);
        let mut is_repeated = false;
        loop {
            let mut asked = vec![self.coordinator.ask(group, batch.clone())];
            for other in renewed {
                if is_repeated && *other != group {
                    asked.push(self.coordinator.ask(*other, self.renewal()));
                }
            }
            is_repeated = true;
            let replies = join_all(asked).await.swap_remove(0);
            let outcome = replies.and_then(|mut it| it.pop().ok_or(C::UNKNOWN));
            let is_refused = !renewed.is_empty() && outcome.as_ref().is_err_and(C::is_disk_full);
            if is_refused || outcome.as_ref().is_ok_and(|it| *it != RETRY) {
                return outcome;
            }
            if !self.coordinator.wait(&mut backoff).await {
                (backoff, timeouts) = (self.coordinator.patience(), timeouts + 1);
                if timeouts == TIMEOUTS_MAX {
                    return outcome;
                }
            }
        }
    }

    fn step(&self, step: StagedStep<'_>) -> Batch {
        batch_of(&self.id, PartStep::Staged(step))
    }
}

/// A transaction on a key, whose comparison has a leader admit a chunk on a full disk.
fn space_waiver(key: &[u8]) -> Batch {
    let (then, mut batch) = (vec![Command::GetDelete { key }], Batch::new());
    batch.push(&Command::Transaction(Box::new(Transaction { then, ..Transaction::default() })));
    Overlay::waive_space(&batch)
}

/// How many of the first comparisons make a chunk: at least one.
fn fitting(compares: &[Compare<'_>], limits: StagingLimits) -> usize {
    let mut bytes = 0;
    let fitting = compares.iter().take(limits.chunk_steps).take_while(|it| {
        bytes += it.key.len() + if let Operand::Value(value) = it.with { value.len() } else { 0 };
        bytes <= limits.chunk_bytes
    });
    fitting.count().max(1)
}

/// A reply as it is saved for retries.
fn saved_form(reply: &Reply) -> Bytes {
    let is_long = matches!(reply, Reply::Transaction(it) if it.replies.len() > BATCH_COMMANDS_MAX);
    match is_long || Handle::is_in(reply) || reply.payload_bytes() > ANSWER_KEPT_BYTES_MAX {
        true => NOT_KEPT.encoded(),
        false => reply.encoded(),
    }
}
