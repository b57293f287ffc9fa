//! The first attempt at a batch of single-key commands, which needs no plan.
//!
//! Such a batch runs in all its groups concurrently. Its commands are distributed to their groups
//! without re-encoding, and the replies are interleaved. The router keeps state for each command
//! only once a group has refused one or failed.
//!
//! In strict order, a batch that writes needs no plan either if all its keys are in one group. It is
//! sent as a [chain](Command::Chain).

use kv_core::{Batch, Command, Reply};
use stdx::GroupId;

use super::enqueues::Enqueues;
use super::plan::{BUNDLE_BYTES_MAX, group_in_chain, group_of_single_key};
use super::{Answer, Item, Order, Router};
use crate::cross_shard::is_moving;
use crate::join::join_all;

/// The room for a [`Command::Chain`].
const CHAIN_BYTES: usize = 4;

/// A batch whose commands each run in one group.
pub(super) struct Split<'a> {
    /// The group and the encoding of each command.
    commands: Vec<(GroupId, &'a [u8])>,
    /// One for each of those groups, in ascending order.
    shares: Vec<Share>,
    is_chain: bool,
}

/// The size of the batch that a group gets.
struct Share {
    group: GroupId,
    count: usize,
    bytes: usize,
}

impl<'a> Split<'a> {
    /// `None` if the batch needs a plan. The router observes every command in either case.
    pub(super) fn new(router: &impl Router, batch: &'a Batch, order: Order) -> Option<Self> {
        let is_chain = order == Order::Strict;
        let may_chain = || {
            router.may_chain() && batch.bytes().len() <= BUNDLE_BYTES_MAX && !batch.is_read_only()
        };
        let known = router.known().filter(|_| !is_chain || batch.len() > 1 && may_chain());
        let mut split =
            Self { commands: Vec::with_capacity(batch.len()), shares: Vec::new(), is_chain };
        let mut configuration = known.as_ref().map(|known| known.at(0));
        let (mut enqueues, mut has_waiting) = (Enqueues::default(), false);
        for Item { command, encoded } in batch.each().map(Item::new) {
            router.observe(&command);
            has_waiting |= enqueues.must_wait(&command);
            let group = configuration.and_then(|it| match is_chain {
                true => group_in_chain(&command, it, router)
                    .filter(|it| split.shares.iter().all(|share| share.group == *it)),
                false => group_of_single_key(&command, it, router),
            });
            match group.zip(encoded) {
                Some((group, encoded)) => split.push(group, encoded),
                None => configuration = None,
            }
        }
        let is_one_round = !has_waiting || split.shares.len() == 1;
        (configuration.is_some() && is_one_round).then_some(split)
    }

    /// Sends each group its commands, concurrently. Returns the replies in the batch's order.
    ///
    /// # Errors
    ///
    /// The answer of each group, if any has refused a command or failed.
    pub(super) async fn run<R: Router>(
        self,
        router: &R,
    ) -> Result<Vec<Reply>, Vec<Answer<R::Error>>> {
        let asked = self.shares.iter().zip(self.batches());
        let asked = asked.map(|(share, batch)| router.ask(share.group, batch));
        let mut outcomes = join_all(asked.collect()).await;
        if self.is_chain
            && let [Ok(replies)] = &mut outcomes[..]
            && !replies.is_empty()
        {
            replies.remove(0);
        }
        let is_done = self.shares.iter().zip(&outcomes).all(|(share, outcome)| {
            outcome.as_ref().is_ok_and(|it| it.len() == share.count && !it.iter().any(is_moving))
        });
        if is_done {
            Ok(self.interleave(outcomes.into_iter().flatten()))
        } else {
            Err(self.answers(outcomes))
        }
    }

    fn push(&mut self, group: GroupId, encoded: &'a [u8]) {
        let at = self.position(group);
        if self.shares.get(at).is_none_or(|it| it.group != group) {
            let (count, bytes) = (0, 0);
            let share = Share { group, count, bytes };
            self.shares.insert(at, share);
        }
        self.shares[at].count += 1;
        self.shares[at].bytes += encoded.len();
        self.commands.push((group, encoded));
    }

    fn position(&self, group: GroupId) -> usize {
        self.shares.partition_point(|share| share.group < group)
    }

    fn batches(&self) -> Vec<Batch> {
        let batches = self.shares.iter().map(|it| Batch::with_capacity(it.bytes + CHAIN_BYTES));
        let mut batches: Vec<_> = batches.collect();
        if self.is_chain {
            batches[0].push(&Command::Chain { count: self.commands.len() as u64 });
        }
        for (group, encoded) in &self.commands {
            batches[self.position(*group)].push_encoded(encoded);
        }
        batches
    }

    fn interleave(&self, of_shares: impl Iterator<Item = Vec<Reply>>) -> Vec<Reply> {
        let mut of_shares: Vec<_> = of_shares.map(Vec::into_iter).collect();
        let replies = self.commands.iter().map(|(group, _)| {
            let reply = of_shares[self.position(*group)].next();
            reply.expect("each group sent one reply per command")
        });
        replies.collect()
    }

    fn answers<E>(&self, outcomes: Vec<Result<Vec<Reply>, E>>) -> Vec<Answer<E>> {
        let answers = self.shares.iter().zip(outcomes);
        let answers = answers.map(|(share, outcome)| Answer {
            group: share.group,
            members: Vec::with_capacity(share.count),
            outcome,
        });
        let mut answers: Vec<_> = answers.collect();
        for (nth, (group, _)) in self.commands.iter().enumerate() {
            answers[self.position(*group)].members.push(nth);
        }
        answers
    }
}

/// Sends the rest of a broken chain as a new one. `None` if it needs a plan: it only reads, or its
/// keys are no longer in one group.
pub(super) async fn chain_again<R: Router>(
    router: &R,
    items: &[Item<'_>],
    first: usize,
) -> Option<Vec<Answer<R::Error>>> {
    let (known, rest) = (router.known()?, &items[first..]);
    let group_of = |it: &Item<'_>| group_in_chain(&it.command, known.at(0), router);
    let group = group_of(rest.first()?)?;
    let writes = rest.iter().any(|it| !it.command.is_read_only());
    if !writes || rest.iter().any(|it| group_of(it) != Some(group)) {
        return None;
    }
    let mut batch = Batch::new();
    batch.push(&Command::Chain { count: rest.len() as u64 });
    rest.iter().for_each(|it| batch.push(&it.command));
    let outcome = router.ask(group, batch).await.map(|it| it.into_iter().skip(1).collect());
    Some(vec![Answer { group, members: Vec::from_iter(first..items.len()), outcome }])
}
