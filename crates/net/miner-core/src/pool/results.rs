//! Verification of the results that workers claim.

use std::sync::Arc;

use miner_kernels::Best;
use stdx::Instant;

use crate::limits::{CHECKS_MAX, PIECES};
use crate::nonces::Nonces;
use crate::planted::planted;
use crate::pool::worker::Range;
use crate::pool::{Action, CheckId, Claim, DropReason, JobId, Pool, RangeId, WorkerId};

/// A claim that counts once a check has passed.
#[derive(Clone, Debug)]
pub(crate) struct PendingClaim {
    pub(crate) job: JobId,
    pub(crate) worker: WorkerId,
    nonces: Nonces,
    best: Best,
    expected: Expected,
}

/// The expected result of a check.
#[derive(Clone, Copy, Debug)]
enum Expected {
    /// Exactly this hash, which the worker claimed for the subrange.
    Exactly(u64),
    /// Nothing better than this.
    NothingBelow(Best),
}

impl Pool {
    /// Handles a worker's result.
    ///
    /// # Panics
    ///
    /// Only if an invariant is violated, never because of a worker's input.
    pub fn on_result(&mut self, now: Instant, worker: WorkerId, claim: &Claim) {
        let Some(found) = self.workers.get_mut(&worker) else {
            return;
        };
        let at = if let Some(id) = claim.range {
            found.queue.iter().position(|range| *range == id)
        } else {
            // An original worker doesn't say which range it answers, and may work on several at
            // once.
            let mut held = found.queue.iter().map(|range| &self.ranges[range]);
            let at = held.position(|range| range.explains(claim.best));
            if at.is_none() && !planted!(self.config, NoRehash) {
                let reason = self.unexplained(worker, claim.best);
                self.distrust(now, worker, reason);
                return;
            }
            Some(at.unwrap_or(0))
        };
        let at = if planted!(self.config, LateResultCredited) { at.or(Some(0)) } else { at };
        let Some(id) = at.and_then(|at| found.queue.remove(at)) else {
            // The range was cancelled while its result was in flight, but the worker is responsive.
            self.counters.late += 1;
            if core::mem::take(&mut found.is_suspect) {
                self.schedule(now);
            }
            return;
        };
        let range = self.ranges.remove(&id).expect("what is queued is known");
        found.learn(now, &self.config, &range);
        let Some((job, chunk)) = range.work else {
            self.counters.late += 1;
            self.schedule(now);
            return;
        };
        if let Err(reason) = self.judge(&range, job, claim) {
            self.release(&range);
            self.distrust(now, worker, reason);
            return;
        }
        self.finish_chunk(now, id, job, chunk);
        self.counters.accepted += 1;
        let puzzle = &self.jobs[&job].puzzle;
        let is_any_taken = planted!(self.config, UnsolvedAnswered)
            && puzzle.problem() == miner_kernels::Problem::Bitcoin;
        if is_any_taken || puzzle.is_solved_by(claim.best.nonce) {
            self.solve(now, worker, job, range.nonces, claim.best);
        } else {
            self.accept(now, worker, job, range.nonces, claim);
        }
        self.schedule(now);
    }

    /// Classifies a result that matches none of a worker's ranges.
    fn unexplained(&self, worker: WorkerId, best: Best) -> DropReason {
        let mut held = self.workers[&worker].queue.iter().peekable();
        if held.peek().is_none() {
            DropReason::Unasked
        } else if held.any(|range| self.ranges[range].nonces.contains(best.nonce)) {
            DropReason::FalseHash
        } else {
            DropReason::OutsideRange
        }
    }

    /// Answers a job that this nonce solves, even if other ranges remain. The nonce was already
    /// rehashed, so no spot check is needed.
    fn solve(&mut self, now: Instant, worker: WorkerId, id: JobId, nonces: Nonces, best: Best) {
        let job = self.jobs.get_mut(&id).expect("it was looked up before");
        job.credits.entry(worker).or_default().add(nonces, best);
        self.counters.solved += 1;
        self.take_back(now, id);
        self.answer(now, id, best);
    }

    /// Rehashes the claimed nonce, and checks that the rest of the claim is consistent with it.
    fn judge(&self, range: &Range, job: JobId, claim: &Claim) -> Result<(), DropReason> {
        let Best { hash, nonce } = claim.best;
        if planted!(self.config, NoRehash) {
            return Ok(());
        }
        if !range.nonces.contains(nonce) {
            return Err(DropReason::OutsideRange);
        }
        if self.jobs[&job].puzzle.hash(nonce) != hash {
            return Err(DropReason::FalseHash);
        }
        let minima = &claim.minima;
        let consistent = minima.len() == PIECES && minima.iter().min() == Some(&hash);
        if minima.is_empty() || (consistent && range.nonces.count() >= PIECES as u128) {
            return Ok(());
        }
        Err(DropReason::Contradiction)
    }

    /// Removes a finished chunk from all its holders.
    fn finish_chunk(&mut self, now: Instant, winner: RangeId, job: JobId, chunk: u64) {
        let job = self.jobs.get_mut(&job).expect("a live range is of a job");
        let chunk = job.chunks.remove(&chunk).expect("a live range is of a chunk");
        for holder in chunk.holders {
            if holder != winner {
                self.cancel(now, holder);
            }
        }
    }

    /// Credits a claim that passed the rehash, or holds it for a spot check.
    fn accept(&mut self, now: Instant, worker: WorkerId, id: JobId, nonces: Nonces, claim: &Claim) {
        let unproven = self.workers.get(&worker).is_some_and(|worker| !worker.is_proven);
        let one_in = u64::from(self.config.check_one_in);
        let is_drawn = one_in > 0 && self.prng.chance(1, one_in);
        let is_checked = unproven || (is_drawn && self.checks.len() < CHECKS_MAX);
        if is_checked {
            self.check(worker, id, nonces, claim);
        }
        let job = self.jobs.get_mut(&id).expect("it was looked up before");
        job.is_dirty = job.key.is_some();
        if is_checked {
            job.held.insert(nonces);
        } else {
            job.credits.entry(worker).or_default().add(nonces, claim.best);
        }
        self.complete(now, id);
    }

    /// Starts a spot check of one of a range's sixteen subranges.
    fn check(&mut self, worker: WorkerId, job: JobId, nonces: Nonces, claim: &Claim) {
        let at = self.prng.index(PIECES);
        let is_small = nonces.count() <= u128::from(self.config.check_whole_nonces);
        let piece = nonces.piece(at, PIECES).filter(|_| !is_small).unwrap_or(nonces);
        let max = u128::from(self.config.check_nonces_max);
        let is_whole = piece.count() <= max;
        let (piece, _) = piece.split(max);
        let expected = match claim.minima.get(at) {
            Some(hash) if is_whole && !is_small => Expected::Exactly(*hash),
            _ => Expected::NothingBelow(claim.best),
        };
        let check = CheckId::new(self.fresh_id());
        let held = PendingClaim { job, worker, nonces, best: claim.best, expected };
        self.checks.insert(check, held);
        let puzzle = Arc::clone(&self.jobs[&job].puzzle);
        self.actions.push_back(Action::Check { check, puzzle, nonces: piece });
    }

    /// Handles the result of a spot check.
    ///
    /// # Panics
    ///
    /// Only if an invariant is violated.
    pub fn on_checked(&mut self, now: Instant, check: CheckId, found: Best) {
        // A check whose job or worker is gone is no longer known.
        let Some(held) = self.checks.remove(&check) else {
            return;
        };
        let PendingClaim { job: id, worker, nonces, best, expected } = held;
        let passed = match expected {
            Expected::Exactly(hash) => found.hash == hash,
            Expected::NothingBelow(best) => found >= best,
        };
        let job = self.jobs.get_mut(&id).expect("a check is of a job");
        let rest = job.held.ranges().collect::<Vec<_>>();
        job.held = without(&rest, nonces);
        if !passed {
            job.todo.insert(nonces);
            self.distrust(now, worker, DropReason::FailedCheck);
            return;
        }
        self.counters.checked += 1;
        let is_proof = nonces.count() >= u128::from(self.config.proof_nonces);
        if let Some(worker) = self.workers.get_mut(&worker) {
            worker.is_proven |= is_proof;
        }
        job.credits.entry(worker).or_default().add(nonces, best);
        let is_held = self.checks.values().any(|held| held.job == id && held.worker == worker);
        if !self.workers.contains_key(&worker) && !is_held {
            job.settle(worker);
        }
        self.complete(now, id);
        self.schedule(now);
    }

    /// Drops a worker, and revokes all its credit in unfinished jobs.
    fn distrust(&mut self, now: Instant, worker: WorkerId, reason: DropReason) {
        self.counters.caught += 1;
        if self.remove_worker(worker).is_some() {
            self.actions.push_back(Action::Drop { worker, reason });
        }
        let suspended = self.checks.extract_if(.., |_, held| held.worker == worker);
        for (_, held) in suspended.collect::<Vec<_>>() {
            let job = self.jobs.get_mut(&held.job).expect("a check is of a job");
            let rest = job.held.ranges().collect::<Vec<_>>();
            job.held = without(&rest, held.nonces);
            job.todo.insert(held.nonces);
        }
        for job in self.jobs.values_mut() {
            if planted!(self.config, LiarKeepsCredit) || job.answer.is_some() {
                job.settle(worker);
            } else if let Some(credit) = job.credits.remove(&worker) {
                job.todo.absorb(&credit.done);
                job.is_dirty = job.key.is_some();
            }
        }
        let ids: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in ids {
            self.complete(now, id);
        }
        self.schedule(now);
    }

    /// Answers a job if all of it is done.
    fn complete(&mut self, now: Instant, id: JobId) {
        let Some(job) = self.jobs.get_mut(&id) else {
            return;
        };
        if job.answer.is_some() || !job.is_complete() {
            return;
        }
        let best = job.best().expect("a job has at least one nonce");
        self.answer(now, id, best);
    }

    fn answer(&mut self, now: Instant, id: JobId, best: Best) {
        let Some(job) = self.jobs.get_mut(&id) else {
            return;
        };
        job.answer = Some(best);
        self.counters.answered += 1;
        if job.key.is_some() {
            job.is_dirty = false;
            let record = job.record(&self.config);
            self.actions.extend(record.map(Action::Save));
        }
        self.deliver(now, id, best);
    }
}

/// The set of `ranges` minus `gone`, which lies within one of them.
fn without(ranges: &[Nonces], gone: Nonces) -> crate::nonces::NonceSet {
    let mut parts = Vec::new();
    for range in ranges {
        if !range.contains(gone.first()) {
            parts.push(*range);
            continue;
        }
        parts.extend(gone.first().checked_sub(1).and_then(|last| Nonces::new(range.first(), last)));
        parts.extend(gone.last().checked_add(1).and_then(|first| Nonces::new(first, range.last())));
    }
    parts.into_iter().collect()
}
