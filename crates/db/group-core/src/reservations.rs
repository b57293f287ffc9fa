//! Key reservations: the leader delays writes to some keys, so that a transaction that lost a
//! conflict, or the race for a lock, cannot lose again.
//!
//! Reservations only order proposals. They are not replicated, and correctness never depends on
//! them: the transaction still compares versions. Waiting batches proceed in arrival order, so
//! neither a reservation nor a plain write can starve.
//!
//! The prepare step of two-phase commit is refused instead of delayed. Its coordinator may hold
//! locks in other groups, and the owner of the reservation may be waiting for those.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kv_core::overlay::OptimisticCommand;
use kv_core::shards::PartStep;
use kv_core::{Batch, Command};
use stdx::Instant;

/// The longest reservation: well below the time after which the delayed clients give up.
const RESERVATION_MAX: Duration = Duration::from_secs(2);

/// A reservation that has waited this long is proposed without reserving anything. Its sender is
/// about to give up, and a queue of abandoned reservations would block their keys one after another.
const WAIT_MAX: Duration = Duration::from_secs(3);

type Key = Box<[u8]>;

/// The reservations of one group's leader, and the batches that wait for them.
#[derive(Debug)]
pub struct Reservations<W> {
    /// Each reserved key, with the end of its reservation.
    reserved: BTreeMap<Key, Instant>,
    waiting: VecDeque<(W, Batch, Needs)>,
    waiting_bytes: usize,
    /// No reservation ends earlier.
    due: Option<Instant>,
}

/// What a batch means for reservations.
#[derive(Debug, Default)]
struct Needs {
    keys: Vec<Key>,
    reserves_for: Option<Duration>,
    /// When it joined the queue.
    since: Option<Instant>,
    releases: Vec<Key>,
    prepares: bool,
    /// Its sender holds reservations, so it is neither delayed nor refused.
    has_priority: bool,
}

impl Needs {
    fn add(&mut self, command: &Command<'_>) {
        match command {
            Command::Optimistic(OptimisticCommand::Reserve { keys, .. }) if keys.is_empty() => {
                self.has_priority = true;
            }
            Command::Optimistic(OptimisticCommand::Reserve { keys, for_ms }) => {
                self.keys.extend(keys.iter().map(|key| Key::from(*key)));
                self.reserves_for = Some(Duration::from_millis(*for_ms).min(RESERVATION_MAX));
            }
            // The coordinator releases them once the locks are gone. A write that proceeded now
            // would find its key locked, and lose its place to the next reservation.
            Command::Optimistic(OptimisticCommand::Release { .. }) if self.prepares => {}
            Command::Optimistic(OptimisticCommand::Release { key }) => {
                self.releases.push(Key::from(*key));
                self.has_priority = true;
            }
            Command::Transaction(transaction) => transaction.commands().for_each(|it| self.add(it)),
            // Later steps of two-phase commit are never delayed: they release locks.
            Command::Part(step) => {
                if let PartStep::Hold { part, .. } | PartStep::Prepare { part, .. } = &step.step {
                    self.prepares = true;
                    part.commands().for_each(|it| self.add(it));
                }
            }
            // A prepare locks the keys that it reads, too.
            read if read.is_read() && !self.prepares => {}
            other => other.for_each_key(&mut |key| self.keys.push(key.into())),
        }
    }
}

impl<W> Default for Reservations<W> {
    fn default() -> Self {
        Self { reserved: BTreeMap::new(), waiting: VecDeque::new(), waiting_bytes: 0, due: None }
    }
}

impl<W> Reservations<W> {
    /// Returns true if a batch must go through [`Self::submit`].
    #[inline]
    #[must_use]
    pub fn concern(&self, batch: &Batch) -> bool {
        self.due.is_some() || batch.is_reservation()
    }

    /// The number and the bytes of the waiting batches.
    #[must_use]
    pub fn waiting(&self) -> (usize, usize) {
        (self.waiting.len(), self.waiting_bytes)
    }

    /// The time at which [`Self::expire`] must be called.
    #[must_use]
    pub const fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Takes a batch, and passes those that may now be proposed to `ready`, in order.
    ///
    /// # Errors
    ///
    /// Returns the batch if it would lock a reserved key.
    pub fn submit(
        &mut self,
        now: Instant,
        (writer, batch): (W, Batch),
        ready: &mut dyn FnMut(W, Batch),
    ) -> Result<(), (W, Batch)> {
        let mut needs = Needs::default();
        batch.each().for_each(|(command, _)| needs.add(&command));
        if needs.has_priority {
            for key in &needs.releases {
                self.reserved.remove(key);
            }
            ready(writer, batch);
            self.advance(now, ready);
            return Ok(());
        }
        let is_reservation = needs.reserves_for.is_some();
        if !is_reservation && !self.is_any_reserved(&needs.keys) {
            ready(writer, batch);
            return Ok(());
        }
        if needs.prepares {
            return Err((writer, batch));
        }
        needs.since = Some(now);
        self.waiting_bytes += batch.bytes().len();
        self.waiting.push_back((writer, batch, needs));
        if is_reservation {
            self.advance(now, ready);
        }
        Ok(())
    }

    /// Ends the reservations whose time is over.
    pub fn expire(&mut self, now: Instant, ready: &mut dyn FnMut(W, Batch)) {
        if self.due.is_some_and(|due| due <= now) {
            self.reserved.retain(|_, until| *until > now);
            self.advance(now, ready);
        }
    }

    /// Ends all reservations, because this node no longer leads or too many batches wait.
    pub fn clear(&mut self, ready: &mut dyn FnMut(W, Batch)) {
        for (writer, batch, _) in core::mem::take(self).waiting {
            ready(writer, batch);
        }
    }

    pub(crate) fn check_invariants(&self) {
        let bytes: usize = self.waiting.iter().map(|(_, batch, _)| batch.bytes().len()).sum();
        assert_eq!(self.waiting_bytes, bytes, "the delayed batches know their size");
        assert_eq!(self.due, self.reserved.values().min().copied(), "every reservation ends");
        assert!(self.waiting.is_empty() || self.due.is_some(), "a batch waits for a reservation");
    }

    fn is_any_reserved(&self, keys: &[Key]) -> bool {
        keys.iter().any(|key| self.reserved.contains_key(key))
    }

    fn advance(&mut self, now: Instant, ready: &mut dyn FnMut(W, Batch)) {
        // The keys of batches that keep waiting. A later reservation must not overtake them.
        let mut wanted = BTreeSet::<Key>::new();
        for (writer, batch, mut needs) in core::mem::take(&mut self.waiting) {
            let is_late = needs.since.is_some_and(|it| now.since(it) >= WAIT_MAX);
            if is_late && needs.reserves_for.is_some() {
                needs = Needs::default();
            }
            let overtakes =
                needs.reserves_for.is_some() && needs.keys.iter().any(|key| wanted.contains(key));
            if overtakes || self.is_any_reserved(&needs.keys) {
                wanted.extend(needs.keys.iter().cloned());
                self.waiting.push_back((writer, batch, needs));
                continue;
            }
            if let Some(duration) = needs.reserves_for {
                let (keys, until) = (needs.keys.into_iter(), now.after(duration));
                self.reserved.extend(keys.map(|key| (key, until)));
            }
            self.waiting_bytes -= batch.bytes().len();
            ready(writer, batch);
        }
        self.due = self.reserved.values().min().copied();
    }
}

#[cfg(test)]
mod tests {
    use kv_core::Transaction;
    use kv_core::shards::Part;

    use super::*;

    fn prepare(key: &[u8]) -> Command<'_> {
        let release = Command::Optimistic(OptimisticCommand::Release { key });
        hold(vec![release, Command::Delete { keys: vec![key] }])
    }

    fn hold(then: Vec<Command<'_>>) -> Command<'_> {
        let part = Box::new(Transaction { then, ..Transaction::default() });
        let step = PartStep::Hold { decider: 0, part };
        Command::Part(Box::new(Part { id: b"id", step }))
    }

    /// Submits a batch such as `reserve a b` or `put a`, and returns those that may proceed.
    fn submit(all: &mut Reservations<&'static str>, text: &'static str) -> Vec<&'static str> {
        let words: Vec<_> = text.split(' ').map(str::as_bytes).collect();
        let (mut batch, key, keys) = (Batch::new(), words[1], words[1..].to_vec());
        match words[0] {
            b"put" => batch.put(key, b""),
            b"prepare" => batch.push(&prepare(key)),
            b"prepare-read" => batch.push(&hold(vec![Command::Get { key }])),
            b"prepare-with-priority" => {
                batch.push(&OptimisticCommand::priority());
                batch.push(&prepare(key));
            }
            b"release" => batch.push(&Command::Optimistic(OptimisticCommand::Release { key })),
            _ => {
                let for_ms = u64::MAX;
                let reserve = OptimisticCommand::Reserve { keys, for_ms };
                batch.push(&Command::Optimistic(reserve));
            }
        }
        if !all.concern(&batch) {
            return vec![text];
        }
        let mut ready = Vec::new();
        match all.submit(Instant::EPOCH, (text, batch), &mut |it, _| ready.push(it)) {
            Ok(()) => ready,
            Err(_) => vec!["refused"],
        }
    }

    #[test]
    fn a_prepare_never_waits_and_ends_no_reservation() {
        let all = &mut Reservations::default();
        submit(all, "reserve a");
        assert!(submit(all, "put a").is_empty());
        assert_eq!(submit(all, "prepare a"), ["refused"]);
        assert_eq!(submit(all, "prepare-read a"), ["refused"]);
        for passes in ["prepare b", "prepare-with-priority a"] {
            assert_eq!(submit(all, passes), [passes]);
        }
        assert_eq!(submit(all, "release a"), ["release a", "put a"]);
    }

    #[test]
    fn batches_wait_for_reserved_keys_and_proceed_in_arrival_order() {
        let all = &mut Reservations::default();
        assert_eq!(submit(all, "reserve a"), ["reserve a"]);
        assert_eq!(submit(all, "put b"), ["put b"]);
        for waits in ["put a", "reserve a b", "reserve b"] {
            assert!(submit(all, waits).is_empty(), "{waits}");
        }
        let ready = submit(all, "release a");
        assert_eq!(ready, ["release a", "put a", "reserve a b"]);
        assert_eq!(submit(all, "release b"), ["release b", "reserve b"]);
        submit(all, "release a");
        submit(all, "release b");
        assert_eq!((all.due(), all.waiting()), (None, (0, 0)));
    }

    #[test]
    fn an_abandoned_reservation_expires() {
        let (all, mut ready) = (&mut Reservations::default(), Vec::new());
        submit(all, "reserve a");
        submit(all, "put a");
        let due = Instant::EPOCH.after(RESERVATION_MAX);
        assert_eq!(all.due(), Some(due));
        all.expire(due, &mut |it, _| ready.push(it));
        assert_eq!((ready, all.due()), (vec!["put a"], None));
    }

    #[test]
    fn a_queue_of_abandoned_reservations_delays_a_write_for_a_bounded_time() {
        let (all, mut ready) = (&mut Reservations::default(), Vec::new());
        for _ in 0..100 {
            submit(all, "reserve a");
        }
        submit(all, "put a");
        while let Some(due) = all.due() {
            assert!(due <= Instant::EPOCH.after(WAIT_MAX + RESERVATION_MAX));
            all.expire(due, &mut |it, _| ready.push(it));
        }
        assert_eq!((ready.len(), ready.last()), (100, Some(&"put a")));
    }
}
