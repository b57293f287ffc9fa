//! The parts of both simulated networks: datagrams in flight, a bottleneck with a queue, and a
//! discrete-event clock.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use stdx::Instant;

/// A bottleneck link with a queue.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    /// Its bandwidth.
    pub bytes_per_second: u64,
    /// The capacity of its queue.
    pub queue_bytes: u64,
}

/// A direction of the bottleneck.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Direction {
    /// From a client to the server.
    ToServer,
    /// From the server to a client.
    FromServer,
}

/// Datagrams in flight, and scheduled wake-ups.
#[derive(Debug)]
pub struct Wires<P> {
    in_flight: BTreeMap<(Instant, u64), P>,
    wishes: BTreeSet<Instant>,
    /// When the bottleneck of each direction is free.
    free_at: [Instant; 2],
    datagrams: u64,
}

impl<P> Default for Wires<P> {
    fn default() -> Self {
        Self::new()
    }
}

impl<P> Wires<P> {
    /// An empty network.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            in_flight: BTreeMap::new(),
            wishes: BTreeSet::new(),
            free_at: [Instant::EPOCH; 2],
            datagrams: 0,
        }
    }

    /// Schedules a datagram's arrival. Ties are delivered in sending order.
    pub fn send(&mut self, arrives_at: Instant, datagram: P) {
        self.datagrams += 1;
        self.in_flight.insert((arrives_at, self.datagrams), datagram);
    }

    /// A datagram that has arrived by now.
    pub fn arrived(&mut self, now: Instant) -> Option<P> {
        let first = self.in_flight.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    /// A datagram's queueing and transmission delay at the bottleneck; `None` if the queue is full.
    pub fn queue(
        &mut self,
        now: Instant,
        link: Option<Link>,
        direction: Direction,
        bytes: u64,
    ) -> Option<Duration> {
        let Some(link) = link else {
            return Some(Duration::ZERO);
        };
        // Include the IP and UDP headers.
        let time_for =
            |bytes: u64| Duration::from_nanos(bytes * 1_000_000_000 / link.bytes_per_second);
        let free_at = &mut self.free_at[usize::from(direction == Direction::FromServer)];
        if free_at.since(now) > time_for(link.queue_bytes) {
            return None;
        }
        *free_at = now.max(*free_at).after(time_for(bytes + 28));
        Some(free_at.since(now))
    }

    /// Schedules a wake-up.
    pub fn wish(&mut self, at: Instant) {
        self.wishes.insert(at);
    }

    /// Removes the wake-ups that are due.
    pub fn fulfil(&mut self, now: Instant) {
        let later = Instant::from_nanos(now.as_nanos() + 1);
        self.wishes = self.wishes.split_off(&later);
    }

    /// The time of the next arrival or wake-up.
    #[must_use]
    pub fn next_at(&self) -> Option<Instant> {
        let arrival = self.in_flight.keys().next().map(|&(at, _)| at);
        let wish = self.wishes.first().copied();
        [arrival, wish].into_iter().flatten().min()
    }

    /// Whether no datagram is in flight.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.in_flight.is_empty()
    }
}

/// A network in virtual time.
pub trait World {
    /// The virtual time.
    fn now(&mut self) -> &mut Instant;
    /// The time of the next event.
    fn next_at(&self) -> Option<Instant>;
    /// Processes the events at that time.
    fn advance(&mut self, at: Instant);
}

/// Advances time until the condition holds or the deadline is reached; returns whether it held. The
/// condition is checked after every event.
pub fn run<W: World>(
    world: &mut W,
    deadline: Instant,
    mut satisfied: impl FnMut(&mut W) -> bool,
) -> bool {
    loop {
        if satisfied(world) {
            return true;
        }
        match world.next_at() {
            Some(at) if at <= deadline => world.advance(at),
            _ => {
                let now = world.now();
                *now = (*now).max(deadline);
                return satisfied(world);
            }
        }
    }
}
