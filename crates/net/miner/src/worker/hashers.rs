//! A thread pool that hashes ranges in FIFO order.
//!
//! A range is split into slices, which the threads claim in turn. Once all its slices are claimed,
//! idle threads start on the next range instead of waiting for the others. A range finishes early
//! if one of its nonces solves the puzzle. Results of ranges without an id are emitted in the order
//! of the ranges, because an original server identifies them by order.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

use miner_core::Nonces;
use miner_core::limits::PIECES;
use miner_kernels::{Best, Kernel, Puzzle};
use tokio::sync::mpsc;

/// The nonces in a slice: a few milliseconds of work, so that a cancelled range wastes little.
const SLICE_NONCES: u128 = 1 << 18;

/// The limit on unsent results. Beyond it, the threads block.
const RESULTS_MAX: usize = 256;

/// A range to hash.
#[derive(Debug)]
pub(super) struct Work {
    id: Option<u64>,
    puzzle: Arc<Puzzle>,
    /// The unclaimed work: each subrange's index and remaining nonces.
    left: VecDeque<(usize, Nonces)>,
    /// The number of slices being hashed.
    taken: usize,
    /// The best result of each non-empty subrange.
    bests: [Option<Best>; PIECES],
    is_small: bool,
    /// A result that solves the puzzle.
    solution: Option<Best>,
}

/// The result of a range.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) id: Option<u64>,
    pub(super) best: Best,
    /// The smallest hash of each subrange. Empty if the range has fewer nonces than subranges, or
    /// finished early with a solution.
    pub(super) minima: Vec<u64>,
}

impl Work {
    pub(super) fn new(id: Option<u64>, puzzle: Puzzle, nonces: Nonces) -> Self {
        let piece = |at| nonces.piece(at, PIECES).map(|piece| (at, piece));
        Self {
            id,
            puzzle: Arc::new(puzzle),
            left: (0..PIECES).filter_map(piece).collect(),
            taken: 0,
            bests: [None; PIECES],
            is_small: nonces.count() < PIECES as u128,
            solution: None,
        }
    }

    /// The result, once every slice is done or the puzzle is solved.
    fn found(&self) -> Option<Found> {
        let solved = self.solution.map(|best| Found { id: self.id, best, minima: Vec::new() });
        if solved.is_some() {
            return solved;
        }
        if self.taken > 0 || !self.left.is_empty() {
            return None;
        }
        let bests = || self.bests.iter().flatten();
        let minima =
            if self.is_small { Vec::new() } else { bests().map(|best| best.hash).collect() };
        bests().min().map(|best| Found { id: self.id, best: *best, minima })
    }
}

#[derive(Debug, Default)]
struct Queue {
    /// The queued ranges, each with the number by which threads refer to it.
    works: VecDeque<(u64, Work)>,
    next: u64,
    is_closed: bool,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    /// Held from collecting results until they are sent, which keeps them in order across threads.
    sending: Mutex<()>,
}

/// The hashing threads. They exit when this is dropped.
#[derive(Debug)]
pub(super) struct Hashers {
    shared: Arc<Shared>,
}

impl Hashers {
    /// Starts the threads, and returns the receiver for their results.
    pub(super) fn start(
        kernel: Kernel,
        threads: NonZeroUsize,
    ) -> std::io::Result<(Self, mpsc::Receiver<Found>)> {
        let (sender, receiver) = mpsc::channel(RESULTS_MAX);
        let hashers = Self { shared: Arc::default() };
        for number in 0..threads.get() {
            let (shared, sender) = (Arc::clone(&hashers.shared), sender.clone());
            thread::Builder::new()
                .name(format!("hash-{number}"))
                .spawn(move || shared.work(kernel, &sender))?;
        }
        Ok((hashers, receiver))
    }

    /// Appends a range to the queue.
    pub(super) fn push(&self, work: Work) {
        let mut queue = self.shared.lock();
        let number = queue.next;
        queue.next += 1;
        queue.works.push_back((number, work));
        drop(queue);
        self.shared.changed.notify_all();
    }

    /// Cancels a range, unless it is finished.
    pub(super) fn cancel(&self, id: u64) {
        self.shared.lock().works.retain(|(_, work)| work.id != Some(id));
    }
}

impl Drop for Hashers {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.changed.notify_all();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        // A panicking thread leaves one slice unfinished; the others can continue.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A thread's main loop.
    fn work(&self, kernel: Kernel, results: &mpsc::Sender<Found>) {
        while let Some((number, puzzle, at, slice)) = self.take() {
            let best = puzzle.minimum(kernel, slice.first()..=slice.last());
            let sending = self.sending.lock();
            let sending = sending.unwrap_or_else(PoisonError::into_inner);
            for found in self.finish(number, at, best) {
                // The receiver is gone when the server is: `take` ends the thread.
                if results.blocking_send(found).is_err() {
                    return;
                }
            }
            drop(sending);
        }
    }

    /// Waits for the next slice; `None` at shutdown.
    fn take(&self) -> Option<(u64, Arc<Puzzle>, usize, Nonces)> {
        let mut queue = self.lock();
        loop {
            if queue.is_closed {
                return None;
            }
            let open = queue.works.iter_mut().find(|(_, work)| !work.left.is_empty());
            if let Some((number, work)) = open {
                let (at, piece) = work.left.pop_front().expect("it is not empty");
                let (slice, rest) = piece.split(SLICE_NONCES);
                if let Some(rest) = rest {
                    work.left.push_front((at, rest));
                }
                work.taken += 1;
                return Some((*number, Arc::clone(&work.puzzle), at, slice));
            }
            let waiting = self.changed.wait(queue);
            queue = waiting.unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Records a slice's best result, and returns the results that are ready to send.
    fn finish(&self, number: u64, at: usize, best: Option<Best>) -> Vec<Found> {
        let mut queue = self.lock();
        let works = &mut queue.works;
        if let Some((_, work)) = works.iter_mut().find(|(found, _)| *found == number) {
            work.taken -= 1;
            work.bests[at] = work.bests[at].into_iter().chain(best).min();
            let solution = best.filter(|best| work.puzzle.is_solved_by(best.nonce));
            work.solution = work.solution.or(solution);
        }
        let (mut done, mut at) = (Vec::new(), 0);
        while let Some((_, work)) = works.get(at) {
            match work.found().filter(|found| found.id.is_some() || at == 0) {
                Some(found) => {
                    works.remove(at);
                    done.push(found);
                }
                None => at += 1,
            }
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use miner_kernels::{Header, Message};

    use super::*;

    fn text() -> Puzzle {
        Puzzle::Message(Message::new(b"m"))
    }

    #[tokio::test]
    async fn ranges_are_done_in_order_by_any_number_of_threads() {
        for threads in [1, 3] {
            let threads = NonZeroUsize::new(threads).unwrap();
            let (hashers, mut results) = Hashers::start(Kernel::PORTABLE, threads).unwrap();
            let ranges: Vec<Nonces> = [(0, 0), (5, 700_000), (7, 20), (100, 100_000)]
                .map(|(first, last)| Nonces::new(first, last).unwrap())
                .to_vec();
            for nonces in &ranges {
                hashers.push(Work::new(None, text(), *nonces));
            }
            for nonces in &ranges {
                let found = results.recv().await.unwrap();
                let all = nonces.first()..=nonces.last();
                let best = Message::new(b"m").minimum(Kernel::PORTABLE, all);
                assert_eq!(Some(found.best), best);
                let pieces = if nonces.count() < 16 { 0 } else { 16 };
                assert_eq!(found.minima.len(), pieces);
                let least = found.minima.iter().min().copied();
                assert_eq!(least.unwrap_or(found.best.hash), found.best.hash);
            }
        }
    }

    /// Several threads finish ranges this small at the same moment.
    #[tokio::test]
    async fn many_small_ranges_are_answered_in_their_order() {
        let threads = NonZeroUsize::new(4).unwrap();
        let (hashers, mut results) = Hashers::start(Kernel::PORTABLE, threads).unwrap();
        let all = 0..5_000;
        for nonce in all.clone() {
            let nonces = Nonces::new(nonce, nonce).unwrap();
            hashers.push(Work::new(None, text(), nonces));
        }
        for nonce in all {
            assert_eq!(results.recv().await.unwrap().best.nonce, nonce);
        }
    }

    #[tokio::test]
    async fn a_range_that_is_taken_back_is_not_answered() {
        let one = NonZeroUsize::new(1).unwrap();
        let (hashers, mut results) = Hashers::start(Kernel::PORTABLE, one).unwrap();
        let range = |first, last| Nonces::new(first, last).unwrap();
        hashers.push(Work::new(Some(1), text(), range(0, u64::MAX)));
        hashers.push(Work::new(Some(2), text(), range(0, u64::MAX - 5)));
        hashers.push(Work::new(Some(3), text(), range(0, 9)));
        hashers.cancel(2);
        hashers.cancel(1);
        assert_eq!(results.recv().await.unwrap().id, Some(3));
    }

    #[tokio::test]
    async fn a_solved_header_ends_its_range() {
        let one = NonZeroUsize::new(1).unwrap();
        let (hashers, mut results) = Hashers::start(Kernel::PORTABLE, one).unwrap();
        let mut bytes = [9; 80];
        bytes[72..76].copy_from_slice(&0x207f_ffff_u32.to_le_bytes());
        let puzzle = Puzzle::header(Header::new(bytes)).unwrap();
        let all = Nonces::new(0, u64::from(u32::MAX)).unwrap();
        hashers.push(Work::new(Some(1), puzzle.clone(), all));
        hashers.push(Work::new(Some(2), text(), Nonces::new(0, 0).unwrap()));
        let found = results.recv().await.unwrap();
        assert_eq!(found.id, Some(1));
        assert!(puzzle.is_solved_by(found.best.nonce) && found.minima.is_empty());
        assert_eq!(results.recv().await.unwrap().id, Some(2));
    }
}
