//! Loss detection, probes and pacing: RFC 9002, with BBR instead of a loss-based window.
//!
//! Packet numbers are never reused, so acknowledgements are unambiguous. A lost packet is never
//! retransmitted as such: its contents are sent in new packets.

use core::ops::Range;
use core::time::Duration;
use std::collections::VecDeque;

use stdx::Instant;

use crate::bandwidth::BandwidthModel;
use crate::recovery::Path;
use crate::reordering::Reordering;
use crate::rtt::RttEstimator;
use crate::send_window::{Sent, Stamp};
use crate::v2::frame::Ack;

/// How far the sender may run ahead of the pacer: the granularity of operating system timers.
const BURST: Duration = Duration::from_millis(1);
/// The limit on a late sender's catch-up burst, or the data of one [`BURST`] if that is more: ten
/// datagrams, the initial window (RFC 9002, section 7.7).
///
/// A busy machine wakes a sender later than timer granularity explains, and unused capacity is
/// otherwise lost.
const ARREARS_BYTES: u64 = 15_000;
/// The acknowledgement delay that the model does not attribute to queueing: the timers and batching
/// of both ends.
const SLACK: Duration = Duration::from_millis(2);
/// The limit on doublings of the probe timeout.
const PROBE_DOUBLINGS_MAX: u32 = 16;
/// The limit on stream frames in one packet.
pub(crate) const PIECES_MAX: usize = 3;
/// The round trips for which a lost packet is remembered, to detect a spurious loss.
const LOST_ROUNDS: u32 = 4;

/// The record of a sent packet, as needed to handle its loss or acknowledgement.
#[derive(Clone, Debug)]
pub(crate) struct Flight {
    pub(crate) at: Instant,
    pub(crate) bytes: usize,
    /// Ranges of the stream; unused ones are empty.
    pub(crate) pieces: [Range<u64>; PIECES_MAX],
    pub(crate) limit: bool,
    pub(crate) close: bool,
    /// Whether it is a path MTU probe.
    pub(crate) probe: bool,
    stamp: Stamp,
}

impl Flight {
    pub(crate) fn new(at: Instant) -> Self {
        Self {
            at,
            bytes: 0,
            pieces: [const { 0..0 }; PIECES_MAX],
            limit: false,
            close: false,
            probe: false,
            stamp: Stamp::default(),
        }
    }

    /// Whether it carries retransmittable frames.
    fn is_worth_repeating(&self) -> bool {
        let data = self.pieces.iter().any(|piece| !piece.is_empty());
        data || self.limit || self.close
    }
}

#[derive(Debug)]
enum Slot {
    /// Acknowledged, or not ack-eliciting.
    Done,
    Flying(Flight),
    /// Declared lost at this time, because later packets were acknowledged or to resend its data.
    Lost {
        at: Instant,
        overtaken: bool,
    },
}

/// Packets in flight.
#[derive(Debug)]
pub(crate) struct Recovery {
    rtt: RttEstimator,
    model: BandwidthModel,
    reordering: Reordering,
    /// By packet number, from `first` on.
    slots: VecDeque<Slot>,
    first: u64,
    /// No earlier packet is in flight.
    flying_from: u64,
    in_flight: u64,
    largest_acked: Option<u64>,
    loss_at: Option<Instant>,
    probes: u32,
    probed_at: Instant,
    /// The number of probes that may bypass congestion control.
    credits: u32,
    paced_until: Instant,
    /// The peer's maximum acknowledgement delay.
    ack_delay: Duration,
    /// The maximum probe timeout.
    probe_timeout_max: Duration,
    /// Packets lost and delivered in this round of the model.
    lost: u64,
    delivered: u64,
    round: u64,
    /// The smoothed loss rate, per mille.
    loss: u64,
}

impl Recovery {
    pub(crate) fn new(now: Instant, initial_rtt: Duration, probe_timeout_max: Duration) -> Self {
        Self {
            rtt: RttEstimator::new(initial_rtt),
            model: BandwidthModel::with_slack(now, SLACK),
            reordering: Reordering::new(),
            slots: VecDeque::new(),
            first: 0,
            flying_from: 0,
            in_flight: 0,
            largest_acked: None,
            loss_at: None,
            probes: 0,
            probed_at: now,
            credits: 0,
            paced_until: now,
            ack_delay: Duration::ZERO,
            probe_timeout_max,
            lost: 0,
            delivered: 0,
            round: 0,
            loss: 0,
        }
    }

    /// Sets the peer's maximum acknowledgement delay.
    pub(crate) const fn set_ack_delay(&mut self, delay: Duration) {
        self.ack_delay = delay;
    }

    /// Records an RTT sample from the handshake.
    pub(crate) fn on_handshake(&mut self, rtt: Duration) {
        self.rtt.update(rtt);
    }

    /// The number of the next packet.
    pub(crate) fn next_number(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    /// Whether a datagram of this length may be sent now.
    // spec: LSP2-10.3
    pub(crate) fn permits(&self, now: Instant, bytes: usize) -> bool {
        self.credits > 0 || self.fits(bytes) && self.paced_until <= now.after(BURST)
    }

    fn fits(&self, bytes: usize) -> bool {
        self.in_flight == 0 || self.in_flight + bytes as u64 <= self.model.window_bytes()
    }

    /// Records a sent packet that is not ack-eliciting.
    pub(crate) fn on_sent_silent(&mut self) {
        self.slots.push_back(Slot::Done);
        self.trim(None);
    }

    /// Records a sent ack-eliciting packet.
    pub(crate) fn on_sent(&mut self, now: Instant, mut flight: Flight) {
        flight.stamp = self.model.on_sent(now, self.in_flight);
        let bytes = flight.bytes as u64;
        self.in_flight += bytes;
        self.credits = self.credits.saturating_sub(1);
        self.slots.push_back(Slot::Flying(flight));
        if let Some(rate) = self.model.pacing_rate(self.rtt.smoothed()) {
            let time_for = |bytes: u64| {
                let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(rate);
                Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
            };
            let arrears = time_for(ARREARS_BYTES).max(BURST);
            let from = self.paced_until.max(before(now, arrears));
            self.paced_until = from.after(time_for(bytes));
        }
    }

    /// Marks the flow as application-limited.
    pub(crate) fn on_idle(&mut self) {
        if self.in_flight < self.model.window_bytes() {
            self.model.on_idle(self.in_flight);
        }
    }

    /// Handles an ack frame, and calls `delivered` for each newly acknowledged packet. Call
    /// [`detect_losses`](Self::detect_losses) next. Returns `None` if it covers unsent packets.
    // spec: LSP2-5.4 LSP2-10.1
    pub(crate) fn on_ack(
        &mut self,
        now: Instant,
        ack: &Ack<'_>,
        mut delivered: impl FnMut(u64, &Flight),
    ) -> Option<()> {
        if ack.largest >= self.next_number() {
            return None;
        }
        let mut newest: Option<(u64, Flight)> = None;
        for range in ack.ranges() {
            if range.end <= self.first {
                break;
            }
            for number in (range.start.max(self.first)..range.end).rev() {
                let Some(flight) = self.land(number) else {
                    continue;
                };
                self.in_flight -= flight.bytes as u64;
                self.delivered += 1;
                self.model.on_delivered(now, flight.bytes as u64);
                delivered(number, &flight);
                // From the highest down.
                newest.get_or_insert((number, flight));
            }
        }
        self.largest_acked = self.largest_acked.max(Some(ack.largest));
        if let Some((number, flight)) = newest {
            self.probes = 0;
            self.learn(now, ack, number, &flight);
        }
        Some(())
    }

    /// Marks a packet as acknowledged, and returns it if it was in flight.
    fn land(&mut self, number: u64) -> Option<Flight> {
        let index = usize::try_from(number - self.first).expect("within the window");
        let slot = &mut self.slots[index];
        match core::mem::replace(slot, Slot::Done) {
            Slot::Done => None,
            Slot::Flying(flight) => Some(flight),
            Slot::Lost { overtaken, .. } => {
                if overtaken {
                    self.reordering.on_needless();
                }
                None
            }
        }
    }

    /// Updates the estimates from the most recently sent packet that an ack frame covers.
    fn learn(&mut self, now: Instant, ack: &Ack<'_>, number: u64, flight: &Flight) {
        let elapsed = now.since(flight.at);
        let sample = (number == ack.largest).then_some(elapsed);
        if sample.is_some() {
            let delay = Duration::from_micros(ack.delay_micros).min(self.ack_delay);
            let least = self.rtt.min().unwrap_or(elapsed);
            let honest = elapsed >= least + delay;
            self.rtt.update(if honest { elapsed - delay } else { elapsed });
        }
        let sent = Sent {
            first_at: flight.at,
            at: flight.at,
            order: number,
            transmissions: 1,
            bytes: flight.bytes as u64,
            stamp: flight.stamp,
        };
        self.model.on_answer(now, &sent, sample, self.in_flight);
        if self.model.round() != self.round && self.lost + self.delivered >= 32 {
            self.round = self.model.round();
            let share = self.lost * 1_000 / (self.lost + self.delivered);
            self.loss = (self.loss * 7 + share) / 8;
            self.model.set_loss(self.loss);
            self.lost = 0;
            self.delivered = 0;
        }
    }

    /// Declares the packets past a loss threshold lost, and calls `lost` for each. Returns their
    /// number.
    // spec: LSP2-10.1
    pub(crate) fn detect_losses(&mut self, now: Instant, mut lost: impl FnMut(&Flight)) -> u64 {
        let mut losses = 0;
        self.loss_at = None;
        let delay = self.rtt.loss_delay() + self.reordering.extra_delay(self.rtt.smoothed());
        let largest = self.largest_acked;
        while let Some((number, at)) = self.oldest() {
            let Some(largest) = largest.filter(|&largest| largest > number) else {
                break;
            };
            let lost_at = at.after(delay);
            if number + self.reordering.packets() > largest && lost_at > now {
                self.loss_at = Some(lost_at);
                break;
            }
            lost(&self.give_up(now, number, true));
            losses += 1;
        }
        self.reordering.on_losses(losses);
        self.trim(Some(now));
        losses
    }

    /// The oldest packet in flight.
    fn oldest(&mut self) -> Option<(u64, Instant)> {
        self.flying_from = self.flying_from.max(self.first);
        loop {
            let index = usize::try_from(self.flying_from - self.first).expect("within the window");
            match self.slots.get(index)? {
                Slot::Flying(flight) => return Some((self.flying_from, flight.at)),
                Slot::Done | Slot::Lost { .. } => self.flying_from += 1,
            }
        }
    }

    fn give_up(&mut self, now: Instant, number: u64, overtaken: bool) -> Flight {
        let index = usize::try_from(number - self.first).expect("within the window");
        let slot = core::mem::replace(&mut self.slots[index], Slot::Lost { at: now, overtaken });
        let Slot::Flying(flight) = slot else {
            unreachable!("only what flies is given up");
        };
        self.in_flight -= flight.bytes as u64;
        if !flight.probe {
            self.lost += 1;
        }
        flight
    }

    /// Drops the leading packets that are acknowledged, or were declared lost long enough ago.
    fn trim(&mut self, now: Option<Instant>) {
        let memory = self.rtt.smoothed() * LOST_ROUNDS;
        while let Some(slot) = self.slots.front() {
            match slot {
                Slot::Flying(_) => break,
                Slot::Lost { at, .. } if now.is_none_or(|now| now < at.after(memory)) => break,
                Slot::Lost { .. } | Slot::Done => {}
            }
            self.slots.pop_front();
            self.first += 1;
        }
    }

    /// Fires the timers that are due, and returns the number of packets declared lost.
    // spec: LSP2-10.2
    pub(crate) fn on_timeout(&mut self, now: Instant, mut lost: impl FnMut(&Flight)) -> u64 {
        let mut losses = 0;
        if self.loss_at.is_some_and(|at| at <= now) {
            losses += self.detect_losses(now, &mut lost);
        }
        // The loss timer suppressed the probe timer, so a probe may be due by now.
        let mut pings = false;
        loop {
            let due = self.probe_at().is_some_and(|at| at <= now);
            let oldest = self.oldest().filter(|_| due || pings);
            let Some((number, _)) = oldest else {
                if pings {
                    break;
                }
                return losses;
            };
            let flight = self.give_up(now, number, false);
            lost(&flight);
            losses += 1;
            // An oversized MTU probe says nothing about the peer, and retransmitting later data, if
            // there is any, is better than another ping.
            if flight.is_worth_repeating() {
                break;
            }
            pings |= !flight.probe;
        }
        // A lone probe's rate sample reflects the timer, not the path.
        self.model.on_idle(self.in_flight);
        self.credits = 1;
        self.probes = (self.probes + 1).min(PROBE_DOUBLINGS_MAX);
        self.probed_at = now;
        losses
    }

    /// The number of consecutive unanswered probes.
    pub(crate) const fn probes(&self) -> u32 {
        self.probes
    }

    /// The probe deadline, timed from the oldest packet in flight, not from the latest as in RFC
    /// 9002.
    ///
    /// At a low message rate, waiting for the next packet's acknowledgement would add the interval
    /// between messages.
    fn probe_at(&mut self) -> Option<Instant> {
        let (_, oldest_sent_at) = self.oldest()?;
        if self.loss_at.is_some() {
            return None;
        }
        // A probe may leave nothing in flight: a packet sent long after it gets its own full
        // timeout.
        let from =
            if self.probes == 0 { oldest_sent_at } else { self.probed_at.max(oldest_sent_at) };
        Some(from.after(self.probe_timeout()))
    }

    /// The current probe timeout.
    pub(crate) fn probe_timeout(&self) -> Duration {
        let extra_delay = self.reordering.extra_delay(self.rtt.smoothed()) + self.ack_delay;
        let timeout = self.rtt.probe_timeout() + extra_delay;
        timeout.saturating_mul(1 << self.probes).min(self.probe_timeout_max)
    }

    /// When to call [`on_timeout`](Self::on_timeout).
    pub(crate) fn poll_timeout(&mut self) -> Option<Instant> {
        self.loss_at.or_else(|| self.probe_at())
    }

    /// When the pacer releases the next packet, if the pacer is what blocks it.
    pub(crate) fn paced_until(&self, now: Instant, bytes: usize) -> Option<Instant> {
        let held = self.credits == 0 && self.paced_until > now.after(BURST);
        (held && self.fits(bytes)).then(|| before(self.paced_until, BURST))
    }

    /// Resets the probe backoff when the peer is reachable again, so that unacknowledged packets
    /// are probed for promptly.
    // spec: LSP2-7.3
    pub(crate) const fn on_reachable(&mut self) {
        self.probes = 0;
    }

    /// Resets the estimates for a new path. Declares the packets in flight lost, and calls `lost`
    /// for each.
    // spec: LSP2-7.3
    pub(crate) fn restart(
        &mut self,
        now: Instant,
        initial_rtt: Duration,
        mut lost: impl FnMut(&Flight),
    ) {
        while let Some((number, _)) = self.oldest() {
            lost(&self.give_up(now, number, false));
        }
        self.rtt = RttEstimator::new(initial_rtt);
        self.model = BandwidthModel::with_slack(now, SLACK);
        self.round = 0;
        self.lost = 0;
        self.delivered = 0;
        self.loss = 0;
        self.loss_at = None;
        self.probes = 0;
        self.paced_until = now;
    }

    /// Discards all packets when the connection ends.
    pub(crate) fn clear(&mut self) {
        self.first = self.next_number();
        self.slots = VecDeque::new();
        self.in_flight = 0;
        self.loss_at = None;
    }

    /// Releases spare capacity.
    pub(crate) fn shrink(&mut self, now: Instant) {
        self.trim(Some(now));
        if self.slots.is_empty() {
            self.slots = VecDeque::new();
        }
    }

    /// The current path estimates.
    pub(crate) fn path(&self) -> Path {
        Path {
            rtt: self.rtt.smoothed(),
            rtt_min: self.rtt.min(),
            rate: self.model.rate(),
            window_bytes: self.model.window_bytes(),
            in_flight: self.in_flight,
        }
    }

    pub(crate) fn check_invariants(&self) {
        let flying = self.slots.iter().filter_map(|slot| match slot {
            Slot::Flying(flight) => Some(flight.bytes as u64),
            Slot::Done | Slot::Lost { .. } => None,
        });
        assert_eq!(flying.sum::<u64>(), self.in_flight, "the sum of bytes");
    }
}

fn before(at: Instant, duration: Duration) -> Instant {
    let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    Instant::from_nanos(at.as_nanos().saturating_sub(nanos))
}

#[cfg(test)]
mod tests;
