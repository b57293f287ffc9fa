//! Assignment of ranges to workers.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use miner_kernels::Problem;
use stdx::Instant;

use crate::limits::OUTSTANDING_MAX;
use crate::planted::planted;
use crate::pool::job::{Chunk, Owner, weight};
use crate::pool::worker::{Range, Worker, as_number, hashes_in};
use crate::pool::{Action, JobId, Pool, RangeId, WorkerId};

/// The limit on workers that hold one hedged chunk, while other work remains.
const HOLDERS_MAX: usize = 4;

impl Pool {
    /// Assigns ranges until every worker has enough or none are left.
    pub(crate) fn schedule(&mut self, now: Instant) {
        if self.workers.is_empty() || self.jobs.is_empty() {
            return;
        }
        let order = self.order();
        self.hedge(now, &order, HOLDERS_MAX);
        self.hand_out(now, &order);
        // Workers that are still idle may hedge without limit. No timer covers the ranges that
        // suspects hold.
        self.hedge(now, &order, usize::MAX);
        self.try_suspects(now, &order);
    }

    /// Assigns the unassigned chunks.
    fn hand_out(&mut self, now: Instant, order: &[JobId]) {
        let mut order = order.iter().copied().peekable();
        let mut no_header_worker = false;
        while let Some(job) = order.peek().copied() {
            let is_header = self.jobs[&job].puzzle.problem() == Problem::Bitcoin;
            if is_header && no_header_worker || self.jobs[&job].todo.is_empty() {
                order.next();
                continue;
            }
            let Some(worker) = self.hungriest(now, job) else {
                if !self.workers.values().any(|worker| self.is_hungry(worker)) {
                    return;
                }
                no_header_worker |= is_header;
                order.next();
                continue;
            };
            let count = self.chunk_nonces(worker, job);
            let job_state = self.jobs.get_mut(&job).expect("it was looked up before");
            let nonces = job_state.todo.take(count).expect("it is not empty");
            let chunk = job_state.next_chunk;
            job_state.next_chunk += 1;
            let holders = Vec::new();
            job_state.chunks.insert(chunk, Chunk { nonces, holders });
            self.assign(now, worker, job, chunk);
        }
    }

    /// The active jobs, the most urgent first.
    fn order(&self) -> Vec<JobId> {
        let speed = self.speed();
        let mut queues: BTreeMap<(u8, u64), Vec<(f64, JobId)>> = BTreeMap::new();
        for (id, job) in self.jobs.iter().filter(|(_, job)| job.is_active()) {
            let queue = match job.owner {
                Owner::Client(client) => (0, client.get()),
                Owner::Away { .. } | Owner::Restored { .. } => (1, id.get()),
            };
            let seconds = as_number(job.left() * job.weight()) / speed;
            queues.entry(queue).or_default().push((seconds, *id));
        }
        let mut ranked = Vec::new();
        for mut queue in queues.into_values() {
            queue.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
            let mut before = 0.0;
            for (seconds, id) in queue {
                before += seconds;
                // A job that arrives one second later must be shorter by `ageing` to rank equal.
                // The rank does not depend on the current time, so a later job never catches up by
                // waiting.
                let arrived = self.jobs[&id].arrived.since(Instant::EPOCH).as_secs_f64();
                ranked.push((arrived.mul_add(self.config.ageing, before), id));
            }
        }
        ranked.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
        ranked.into_iter().map(|(_, id)| id).collect()
    }

    /// Hashes per second of all workers.
    fn speed(&self) -> f64 {
        let speeds = self.workers.values().map(|worker| worker.speed_or(&self.config));
        speeds.sum::<f64>().max(1.0)
    }

    /// The size of a worker's next range: enough for the target duration, but smaller near the end
    /// of the job, so that all workers finish together.
    fn chunk_nonces(&self, worker: WorkerId, job: JobId) -> u128 {
        let weight = self.jobs[&job].weight();
        let todo = self.jobs[&job].todo.count();
        let Some(speed) = self.workers[&worker].speed else {
            let share = todo / self.workers.len() as u128;
            return u128::from(self.config.first_range_nonces).min(share.max(1));
        };
        let end = as_number(todo * weight) / self.speed() / 2.0;
        let min = self.config.range_span_min;
        let max = if self.workers[&worker].is_suspect { min } else { self.config.range_span };
        let hashes = hashes_in(speed, end.clamp(min.as_secs_f64(), max.as_secs_f64()));
        hashes.div_ceil(weight)
    }

    /// Of the workers that need more work, the one that runs out first. Suspects come last.
    fn hungriest(&self, now: Instant, job: JobId) -> Option<WorkerId> {
        let job = &self.jobs[&job];
        let hungry = self.workers.iter().filter(|(_, worker)| {
            self.takes(worker, job.puzzle.problem())
                && self.is_hungry(worker)
                && !worker.confuses(&self.ranges, &job.message, job.todo.ranges())
        });
        let left =
            |worker: &Worker| self.seconds_held(worker) - worker.seconds_at_it(now, &self.ranges);
        let first = hungry.min_by(|(_, a), (_, b)| {
            let sooner = left(a).total_cmp(&left(b));
            a.is_suspect.cmp(&b.is_suspect).then(sooner)
        });
        first.map(|(id, _)| *id)
    }

    /// Whether a worker supports a problem.
    fn takes(&self, worker: &Worker, problem: Problem) -> bool {
        planted!(self.config, HeadersToAll) || worker.takes.includes(problem)
    }

    /// Whether a worker has fewer than two ranges, or will finish its ranges soon. A suspect gets
    /// one at a time.
    fn is_hungry(&self, worker: &Worker) -> bool {
        if worker.is_suspect {
            return worker.queue.is_empty();
        }
        let ranges = worker.queue.len();
        let span = self.config.range_span.as_secs_f64();
        ranges < 2
            || (ranges < OUTSTANDING_MAX
                && worker.speed.is_some()
                && self.seconds_held(worker) < span)
    }

    /// The estimated time for a worker to finish all its ranges.
    fn seconds_held(&self, worker: &Worker) -> f64 {
        let counts = worker.queue.iter().map(|range| self.ranges[range].hashes);
        as_number(counts.sum()) / worker.speed_or(&self.config)
    }

    /// Assigns a chunk to a worker.
    fn assign(&mut self, now: Instant, worker: WorkerId, job: JobId, chunk: u64) {
        let id = RangeId::new(self.fresh_id());
        let job_state = self.jobs.get_mut(&job).expect("the caller has it");
        let part = job_state.chunks.get_mut(&chunk).expect("the caller has it");
        part.holders.push(id);
        let range = Range {
            worker,
            message: Arc::clone(&job_state.message),
            puzzle: Arc::clone(&job_state.puzzle),
            nonces: part.nonces,
            hashes: part.nonces.count() * weight(job_state.puzzle.problem()),
            work: Some((job, chunk)),
            assigned: now,
        };
        let holder = self.workers.get_mut(&worker).expect("the caller has it");
        if holder.queue.is_empty() {
            holder.begin(now);
        }
        holder.queue.push_back(id);
        self.actions.push_back(Action::Assign {
            worker,
            range: id,
            extended: holder.extended,
            problem: job_state.puzzle.problem(),
            message: Arc::clone(&job_state.message),
            nonces: range.nonces,
        });
        self.ranges.insert(id, range);
        self.counters.assigned += 1;
    }

    /// Revokes a range that is done or no longer needed. The caller updates the chunk.
    pub(crate) fn cancel(&mut self, now: Instant, id: RangeId) {
        let Some(range) = self.ranges.get_mut(&id) else {
            return;
        };
        let worker = range.worker;
        let holder = self.workers.get_mut(&worker).expect("a range is of a worker");
        if holder.extended {
            if holder.queue.front() == Some(&id) {
                if holder.is_suspect {
                    // Lower its speed estimate, or it might never get a range that it finishes
                    // before others do.
                    let elapsed = now.since(range.assigned.max(holder.last_result));
                    let elapsed = elapsed.saturating_sub(self.config.hedge_span_min);
                    holder.did_less_than(range.hashes, elapsed.as_secs_f64());
                }
                holder.begin(now);
            }
            holder.queue.retain(|held| *held != id);
            self.ranges.remove(&id);
            self.actions.push_back(Action::Cancel { worker, range: id });
        } else {
            // An original worker has no cancel message: its result will arrive in order, and be
            // ignored.
            range.work = None;
        }
    }

    /// Releases a worker's hold on a chunk, which becomes unassigned if it has no other holder.
    pub(crate) fn release(&mut self, range: &Range) {
        let Some((job, chunk)) = range.work else {
            return;
        };
        let ranges = &self.ranges;
        let job = self.jobs.get_mut(&job).expect("a live range is of a job");
        let part = job.chunks.get_mut(&chunk).expect("a live range is of a chunk");
        part.holders.retain(|holder| ranges.contains_key(holder));
        if part.holders.is_empty() {
            let nonces = part.nonces;
            job.chunks.remove(&chunk);
            if planted!(self.config, LostRangesForgotten) {
                let hash = job.puzzle.hash(nonces.first());
                let nonce = nonces.first();
                job.settled.add(nonces, miner_kernels::Best { hash, nonce });
            } else {
                job.todo.insert(nonces);
            }
        }
    }

    /// Revokes all ranges of a job.
    pub(crate) fn take_back(&mut self, now: Instant, id: JobId) {
        let Some(job) = self.jobs.get_mut(&id) else {
            return;
        };
        for (_, chunk) in core::mem::take(&mut job.chunks) {
            if let Some(job) = self.jobs.get_mut(&id) {
                job.todo.insert(chunk.nonces);
            }
            for holder in chunk.holders {
                self.cancel(now, holder);
            }
        }
    }

    /// Revokes the queued ranges of Kontiki workers that are less urgent than a new job. Running
    /// ranges are not preempted.
    pub(crate) fn preempt_for(&mut self, now: Instant, job: JobId) {
        let order = self.order();
        let place = |id: JobId| order.iter().position(|other| *other == id);
        let Some(new) = place(job) else {
            return;
        };
        let problem = self.jobs[&job].puzzle.problem();
        let ours =
            self.workers.values().filter(|worker| worker.extended && self.takes(worker, problem));
        let waiting = ours.flat_map(|worker| worker.queue.iter().skip(1));
        let waiting: Vec<RangeId> = waiting.copied().collect();
        for id in waiting {
            let range = self.ranges[&id].clone();
            let is_later = |job| place(job).is_none_or(|at| at > new);
            // A range that was just assigned is not worth the messages needed to preempt it.
            let is_fresh = now.since(range.assigned) < self.config.range_span_min;
            if !is_fresh && range.work.is_some_and(|(job, _)| is_later(job)) {
                self.cancel(now, id);
                self.release(&range);
                self.counters.preempted += 1;
            }
        }
    }

    /// The time at which a worker becomes suspect, unless it is already: its first awaited range is
    /// overdue then, and the later ones cannot start before it.
    pub(crate) fn suspect_at(&self, worker: &Worker) -> Option<Instant> {
        let started = worker.started(&self.ranges)?;
        let mut ranges = worker.queue.iter().map(|id| &self.ranges[id]);
        let mut hashes = 0;
        let awaited = ranges.find(|range| {
            hashes += range.hashes;
            range.work.is_some()
        });
        if worker.is_suspect || awaited.is_none() {
            return None;
        }
        let seconds = as_number(hashes) / worker.speed_or(&self.config);
        let late = (seconds * self.config.hedge_after)
            .max(seconds + self.config.hedge_span_min.as_secs_f64());
        Some(started.after(Duration::from_secs_f64(late.min(1e9))))
    }

    /// Marks overdue workers as suspect, and lowers their speed estimates.
    pub(crate) fn mark_suspects(&mut self, now: Instant) {
        let due = |worker: &Worker| self.suspect_at(worker).is_some_and(|at| at <= now);
        let late = self.workers.iter().filter(|(_, worker)| due(worker));
        let late: Vec<WorkerId> = late.map(|(id, _)| *id).collect();
        for id in late {
            let elapsed = self.workers[&id].seconds_at_it(now, &self.ranges);
            let worker = self.workers.get_mut(&id).expect("it was listed");
            worker.is_suspect = true;
            if let Some(front) = worker.queue.front() {
                worker.did_less_than(self.ranges[front].hashes, elapsed);
            }
        }
    }

    /// Hedges each chunk that only suspects hold on one more worker, up to `holders_max` holders.
    fn hedge(&mut self, now: Instant, order: &[JobId], holders_max: usize) {
        if !self.workers.values().any(|worker| worker.is_suspect) {
            return;
        }
        let is_late = |id: &RangeId| self.workers[&self.ranges[id].worker].is_suspect;
        let mut late = Vec::new();
        for job in order {
            for (chunk, part) in &self.jobs[job].chunks {
                if part.holders.len() < holders_max && part.holders.iter().all(is_late) {
                    late.push((*job, *chunk));
                }
            }
        }
        for (job, chunk) in late {
            let state = &self.jobs[&job];
            let part = &state.chunks[&chunk];
            let holders = part.holders.iter().map(|id| self.ranges[id].worker);
            let holders: Vec<WorkerId> = holders.collect();
            let free = self.workers.iter().filter(|(id, worker)| {
                !holders.contains(id)
                    && self.takes(worker, state.puzzle.problem())
                    && self.is_hungry(worker)
                    && !worker.confuses(&self.ranges, &state.message, [part.nonces].into_iter())
            });
            let least = free.min_by(|(_, a), (_, b)| {
                let held = self.seconds_held(a).total_cmp(&self.seconds_held(b));
                a.is_suspect.cmp(&b.is_suspect).then(held)
            });
            if let Some(worker) = least.map(|(id, _)| *id) {
                self.counters.hedged += 1;
                self.assign(now, worker, job, chunk);
            }
        }
    }

    /// Gives idle suspects a copy of the range that another worker will reach last. They are not
    /// waited for, and one that answers is trusted again.
    fn try_suspects(&mut self, now: Instant, order: &[JobId]) {
        let idle =
            self.workers.iter().filter(|(_, worker)| worker.is_suspect && worker.queue.is_empty());
        let idle: Vec<WorkerId> = idle.map(|(id, _)| *id).collect();
        for worker in idle {
            let copied = order.iter().find_map(|id| {
                let job = &self.jobs[id];
                let (chunk, part) = job.chunks.last_key_value()?;
                let takes = self.takes(&self.workers[&worker], job.puzzle.problem());
                (takes && part.holders.len() < HOLDERS_MAX).then_some((*id, *chunk))
            });
            if let Some((job, chunk)) = copied {
                self.assign(now, worker, job, chunk);
            }
        }
    }
}
