//! Long work in the background lets others have the processor.
//!
//! A write wakes a dozen threads, each of which may find a checkpoint or a backup running and wait for the end of its time slice: that
//! tripled the p99 of writes. A lower priority would do harm, since a checkpoint could lose the processor while it holds the lock of
//! the records. So it offers the processor itself, where it holds none.

use std::thread;
use std::time::{Duration, Instant};

/// Work between two offers.
const SPELL: Duration = Duration::from_micros(100);

/// Others get at most so many times what the work takes. Where the processors are never idle, each offer costs a whole slice.
const PATIENCE: u32 = 3;

/// Offers the processor now and then.
#[derive(Debug)]
pub struct Courtesy {
    /// When the next offer is due.
    due: Instant,
}

impl Default for Courtesy {
    fn default() -> Self {
        Self {
            due: Instant::now() + SPELL,
        }
    }
}

impl Courtesy {
    /// To be called often, without a lock that others need.
    pub fn give_way(&mut self) {
        let offered = Instant::now();
        if offered >= self.due {
            thread::yield_now();
            let back = Instant::now();
            self.due = back + SPELL.max((back - offered) / PATIENCE);
        }
    }
}
