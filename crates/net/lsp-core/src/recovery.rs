//! RTT-based loss detection, as an alternative to epochs.
//!
//! Version 1 acknowledges each message, which amounts to selective acknowledgement, and a peer
//! accepts any retransmission at any time. So QUIC's sender-side algorithms (RFC 9002) work with an
//! unmodified CMU 15-440 peer, which sees only duplicates and a faster flow.
//!
//! * A message is **lost** once a message sent three transmissions later is acknowledged, or once
//!   any later one is and 9/8 of an RTT has passed. The threshold grows when a duplicate Ack
//!   reveals a spurious retransmission.
//! * If nothing is acknowledged, a **probe timeout** retransmits the oldest message, with
//!   exponential backoff up to an epoch. Some peers are single-threaded and take ten milliseconds
//!   per Ack, so earlier retransmissions would overload them. The timeout is therefore based on the
//!   RTT of Data, not of the Connect, including round trips during which it fired.
//! * A **pacer** spreads transmissions over the round trip, at the rate of the [bandwidth
//!   model](crate::bandwidth).
//!
//! Transmissions are numbered locally in sending order, as a substitute for the packet numbers that
//! LSP lacks. The Ack of a retransmitted message is ambiguous; if it arrives less than the minimum
//! RTT after the last transmission, it is for an earlier one (RACK, RFC 8985).

use core::time::Duration;
use std::collections::BTreeMap;

use stdx::Instant;

use crate::bandwidth::BandwidthModel;
use crate::config::Config;
use crate::message::SeqNum;
use crate::reordering::Reordering;
use crate::rtt::RttEstimator;
use crate::send_window::{SendWindow, Sent};

/// After this many round trips with only Acks faster than the minimum RTT, the path is assumed to
/// have become shorter.
const EARLY_ROUND_TRIPS_MAX: u32 = 8;
/// The pacer's burst allowance.
const BURST: Duration = Duration::from_millis(1);
/// The limit on doublings of the probe timeout.
const PROBE_DOUBLINGS_MAX: u32 = 16;
/// The timeout for the first acknowledgement of Data, unless an epoch is shorter. The peer's
/// processing time is not known yet (RFC 6298, section 2.1).
const FIRST_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum margin of the probe timeout over the smoothed RTT, so that a briefly busy peer is
/// not mistaken for loss.
const SLACK_MIN: Duration = Duration::from_millis(10);
/// This many consecutive Acks of retransmitted messages indicate that the timeout is shorter than
/// the RTT.
const REPEATED_MAX: u32 = 4;

/// Loss recovery and congestion control of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Recovery {
    rtt: RttEstimator,
    model: BandwidthModel,
    /// Transmissions that are neither acknowledged nor declared lost, by transmission number.
    outstanding: BTreeMap<u64, Outstanding>,
    /// Bytes of the outstanding ones.
    in_flight: u64,
    /// The highest acknowledged transmission number.
    answered: Option<u64>,
    reordering: Reordering,
    /// The most recently sent message that the current Ack or `CAck` covers.
    newest: Option<Sent>,
    /// For consecutive Acks faster than the minimum RTT: the arrival of the first, and the longest
    /// sample.
    early: Option<(Instant, Duration)>,
    /// Whether a round trip of Data was measured.
    is_measured: bool,
    /// For consecutive Acks of retransmitted messages: their count, and the longest time since the
    /// first transmission.
    repeated: (u32, Duration),
    /// A lower bound on the probe timeout, until a message is acknowledged without retransmission.
    timeout_min: Duration,
    /// When the oldest outstanding one counts as lost.
    loss_at: Option<Instant>,
    /// When the last probe was due.
    probed_at: Instant,
    probes: u32,
    /// The number of probes that may bypass the congestion window.
    credits: u32,
    /// The pacer's virtual clock: when the data sent so far has drained at the pacing rate.
    paced_until: Instant,
    /// The maximum probe timeout: one epoch, after which the specification retransmits too.
    probe_timeout_max: Duration,
}

/// An unacknowledged transmission.
#[derive(Clone, Copy, Debug)]
struct Outstanding {
    seq: SeqNum,
    /// When it was sent.
    at: Instant,
}

impl Recovery {
    pub(crate) fn new(now: Instant, config: &Config) -> Self {
        Self {
            rtt: RttEstimator::new(config.initial_rtt),
            model: BandwidthModel::new(now),
            outstanding: BTreeMap::new(),
            in_flight: 0,
            answered: None,
            reordering: Reordering::new(),
            newest: None,
            early: None,
            is_measured: false,
            repeated: (0, Duration::ZERO),
            timeout_min: Duration::ZERO,
            loss_at: None,
            probed_at: now,
            probes: 0,
            credits: 0,
            paced_until: now,
            probe_timeout_max: config.epoch,
        }
    }

    /// Records an RTT sample from the Connect.
    pub(crate) fn on_handshake(&mut self, rtt: Duration) {
        self.rtt.update(rtt);
    }

    /// Whether a datagram of this length may be sent now.
    // spec: LSP-9.5
    pub(crate) fn permits(&self, now: Instant, bytes: u64) -> bool {
        if self.credits > 0 {
            return true;
        }
        let fits = self.in_flight == 0 || self.in_flight + bytes <= self.model.window_bytes();
        fits && self.paced_until <= now.after(BURST)
    }

    /// Records a transmission. Call it after the send window has recorded it.
    pub(crate) fn on_sent(&mut self, now: Instant, seq: SeqNum, window: &mut SendWindow) {
        let Some(&Sent { order, bytes, .. }) = window.sent(seq) else {
            return;
        };
        let stamp = self.model.on_sent(now, self.in_flight);
        window.set_stamp(seq, stamp);
        self.outstanding.insert(order, Outstanding { seq, at: now });
        self.in_flight += bytes;
        self.credits = self.credits.saturating_sub(1);
        if let Some(rate) = self.model.pacing_rate(self.rtt.smoothed()) {
            let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(rate);
            let duration = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
            self.paced_until = self.paced_until.max(now).after(duration);
        }
    }

    /// Marks the flow as application-limited.
    pub(crate) fn on_idle(&mut self) {
        if self.in_flight < self.model.window_bytes() {
            self.model.on_idle(self.in_flight);
        }
    }

    /// Handles the acknowledgement of one message. A `CAck` causes several calls, followed by one
    /// of [`on_answer`](Self::on_answer).
    pub(crate) fn on_acked(&mut self, now: Instant, sent: &Sent) {
        if self.outstanding.remove(&sent.order).is_some() {
            self.in_flight -= sent.bytes;
        }
        self.probes = 0;
        self.model.on_delivered(now, sent.bytes);
        if self.newest.is_none_or(|newest| newest.order < sent.order) {
            self.newest = Some(*sent);
        }
    }

    /// Completes an Ack or `CAck`: takes a sample from the most recently sent message that it
    /// covers.
    ///
    /// Only that message can have triggered it. The others may have arrived long ago and had their
    /// Acks lost, so they are not valid RTT samples.
    // spec: LSP-9.1
    pub(crate) fn on_answer(&mut self, now: Instant) {
        let Some(sent) = self.newest.take() else {
            return;
        };
        let elapsed = now.since(sent.at);
        let once = sent.transmissions == 1;
        let possible = self.rtt.min().is_none_or(|min| elapsed >= min);
        if once {
            self.rtt.update(elapsed);
            self.is_measured = true;
            self.repeated = (0, Duration::ZERO);
            self.timeout_min = Duration::ZERO;
        } else {
            self.on_repeated(now.since(sent.first_at));
        }
        if once || possible || self.is_shorter(now, elapsed) {
            self.early = None;
            self.answered = self.answered.max(Some(sent.order));
        }
        let rtt = once.then_some(elapsed);
        self.model.on_answer(now, &sent, rtt, self.in_flight);
    }

    /// Handles the ambiguous Ack of a retransmitted message. If every message is retransmitted,
    /// there is never an RTT sample, so the timeout is raised to the longest time since a first
    /// transmission.
    // spec: LSP-9.1
    fn on_repeated(&mut self, since_first: Duration) {
        let (count, longest) = self.repeated;
        self.repeated = (count + 1, longest.max(since_first));
        if self.repeated.0 >= REPEATED_MAX {
            self.timeout_min = self.repeated.1;
            self.repeated = (0, Duration::ZERO);
        }
    }

    /// Handles an Ack that arrived less than the minimum RTT after the last transmission.
    ///
    /// Either it is for an earlier transmission, or the path has become shorter, which no sample
    /// would show if every message is retransmitted. So after several round trips with only such
    /// Acks, the longest of them restarts the estimator. A short run proves nothing: when Acks are
    /// lost, each `CAck` that replaces them covers messages that were just retransmitted.
    fn is_shorter(&mut self, now: Instant, elapsed: Duration) -> bool {
        let (since, longest) = self.early.unwrap_or((now, elapsed));
        let longest = longest.max(elapsed);
        self.early = Some((since, longest));
        if now.since(since) < self.rtt.smoothed() * EARLY_ROUND_TRIPS_MAX {
            return false;
        }
        self.rtt.restart(longest);
        true
    }

    /// Handles a duplicate Ack of a sent message. It reveals a spurious retransmission: reordering
    /// was mistaken for loss.
    // spec: LSP-9.2
    pub(crate) fn on_needless(&mut self) {
        self.reordering.on_needless();
    }

    /// Queues the messages past a loss threshold for retransmission, and returns their number.
    // spec: LSP-9.2
    pub(crate) fn detect_losses(&mut self, now: Instant, window: &mut SendWindow) -> u64 {
        let mut losses = 0;
        self.loss_at = None;
        let Some(answered) = self.answered else {
            return losses;
        };
        let delay = self.rtt.loss_delay() + self.reordering.extra_delay(self.rtt.smoothed());
        while let Some((&order, &Outstanding { seq, at })) = self.outstanding.first_key_value() {
            if order >= answered {
                break;
            }
            let Some(sent) = window.sent(seq) else {
                self.outstanding.remove(&order);
                continue;
            };
            let lost_at = at.after(delay);
            let few = order + self.reordering.packets() > answered;
            if few && lost_at > now {
                self.loss_at = Some(lost_at);
                break;
            }
            self.in_flight -= sent.bytes;
            self.outstanding.remove(&order);
            window.resend(seq);
            losses += 1;
        }
        self.reordering.on_losses(losses);
        losses
    }

    /// Fires the timers that are due, and returns the number of messages queued for retransmission.
    // spec: LSP-9.3
    pub(crate) fn on_timeout(&mut self, now: Instant, window: &mut SendWindow) -> u64 {
        let mut losses = 0;
        if self.loss_at.is_some_and(|at| at <= now) {
            losses = self.detect_losses(now, window);
        }
        // The loss timer suppressed the probe timer, so a probe may be due by now.
        if self.probe_at().is_none_or(|at| at > now) {
            return losses;
        }
        let seq = self.probe_target(window);
        if let Some(sent) = window.sent(seq)
            && self.outstanding.remove(&sent.order).is_some()
        {
            self.in_flight -= sent.bytes;
        }
        window.resend(seq);
        // A lone probe's rate sample reflects the timer, not the path.
        self.model.on_idle(self.in_flight);
        self.credits = 1;
        self.probes = (self.probes + 1).min(PROBE_DOUBLINGS_MAX);
        self.probed_at = now;
        losses + 1
    }

    /// The message that a probe retransmits: first the oldest outstanding transmission and, if that
    /// gets no Ack, the first message of the window.
    ///
    /// The peer's reader is waiting for that one, and a peer that drops out-of-order messages
    /// accepts no other. Its Ack is for the latest transmission, so it also reveals earlier losses.
    fn probe_target(&self, window: &SendWindow) -> SeqNum {
        let (first, _) = window.span();
        match self.outstanding.first_key_value() {
            Some((_, oldest)) if self.probes == 0 => oldest.seq,
            _ => first,
        }
    }

    /// The probe deadline.
    ///
    /// The first probe is timed from the oldest outstanding transmission, not from the latest as in
    /// RFC 9002. LSP peers do not delay Acks, and at a low message rate, waiting for the next
    /// message's Ack would add the interval between messages.
    fn probe_at(&self) -> Option<Instant> {
        let (_, oldest) = self.outstanding.first_key_value()?;
        if self.loss_at.is_some() {
            return None;
        }
        // A message sent long after a probe gets its own full timeout.
        let from = if self.probes == 0 { oldest.at } else { self.probed_at.max(oldest.at) };
        let timeout = if self.is_measured {
            let least = self.rtt.smoothed() + SLACK_MIN;
            let extra_delay = self.reordering.extra_delay(self.rtt.smoothed());
            let timeout = self.rtt.probe_timeout().max(least) + extra_delay;
            timeout.max(self.timeout_min)
        } else {
            self.rtt.probe_timeout().max(FIRST_TIMEOUT)
        };
        let doubled = timeout.saturating_mul(1 << self.probes);
        Some(from.after(doubled.min(self.probe_timeout_max)))
    }

    /// When to call [`on_timeout`](Self::on_timeout).
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.loss_at.or_else(|| self.probe_at())
    }

    /// When the pacer releases the next message, if the pacer is what blocks it.
    pub(crate) fn paced_until(&self, now: Instant, bytes: u64) -> Option<Instant> {
        let fits = self.in_flight == 0 || self.in_flight + bytes <= self.model.window_bytes();
        let held = self.credits == 0 && self.paced_until > now.after(BURST);
        let burst = u64::try_from(BURST.as_nanos()).expect("a millisecond");
        let nanos = self.paced_until.as_nanos().saturating_sub(burst);
        (fits && held).then_some(Instant::from_nanos(nanos))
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

    /// Checks the invariants.
    pub(crate) fn check_invariants(&self, window: &SendWindow) {
        let bytes: u64 = self
            .outstanding
            .iter()
            .map(|(&order, &Outstanding { seq, .. })| {
                let sent = window.sent(seq).expect("outstanding messages are in the window");
                assert_eq!(sent.order, order, "a message is outstanding once");
                sent.bytes
            })
            .sum();
        assert_eq!(bytes, self.in_flight, "the count of bytes in flight");
    }
}

/// A connection's round-trip and bandwidth estimates.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Path {
    /// The smoothed round-trip time.
    pub rtt: Duration,
    /// The minimum round-trip time.
    pub rtt_min: Option<Duration>,
    /// The estimated bandwidth in bytes per second; zero if unknown.
    pub rate: u64,
    /// The congestion window.
    pub window_bytes: u64,
    /// Bytes in flight.
    pub in_flight: u64,
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const ROUND: Duration = Duration::from_millis(80);

    struct Sender {
        recovery: Recovery,
        window: SendWindow,
        order: u64,
    }

    impl Sender {
        fn new(now: Instant) -> Self {
            let mut recovery = Recovery::new(now, &Config::adaptive());
            for _ in 0..100 {
                recovery.rtt.update(ROUND);
            }
            recovery.is_measured = true;
            Self { recovery, window: SendWindow::new(SeqNum::new(1)), order: 0 }
        }

        fn write(&mut self, messages: usize) {
            for _ in 0..messages {
                self.window.push(Bytes::from_static(b"x"));
            }
        }

        fn send(&mut self, now: Instant) {
            self.send_datagram(now, 100);
        }

        fn send_datagram(&mut self, now: Instant, bytes: u64) {
            let candidate = self.window.candidate(100, 100).unwrap();
            self.order += 1;
            self.window.on_sent(&candidate, now, self.order, bytes);
            self.recovery.on_sent(now, candidate.seq, &mut self.window);
        }

        fn acknowledge(&mut self, now: Instant, seq: u64) -> u64 {
            let sent = self.window.on_ack(SeqNum::new(seq)).unwrap();
            self.recovery.on_acked(now, &sent);
            self.recovery.on_answer(now);
            self.recovery.detect_losses(now, &mut self.window)
        }

        fn on_timeout(&mut self, now: Instant) -> u64 {
            let again = self.recovery.on_timeout(now, &mut self.window);
            self.recovery.check_invariants(&self.window);
            again
        }
    }

    /// On a steady path, one message's loss timer and the probe timeout of the next but one expire
    /// together: 9/8 of an RTT after both were sent.
    // spec: LSP-9.2 LSP-9.3
    #[test]
    fn a_probe_that_is_due_with_a_loss_goes_with_it() {
        let start = Instant::EPOCH;
        let mut sender = Sender::new(start);
        sender.write(3);
        for _ in 0..3 {
            sender.send(start);
        }
        assert_eq!(sender.acknowledge(start.after(ROUND), 2), 0);
        let at = start.after(ROUND + ROUND / 8);
        assert_eq!(sender.recovery.poll_timeout(), Some(at));
        assert_eq!(sender.on_timeout(at), 2, "the loss and the probe");
        assert_eq!((sender.recovery.probes, sender.recovery.credits), (1, 1));
        assert_eq!(sender.recovery.poll_timeout(), None, "nothing is out");
    }

    /// A full socket buffer may delay a probe for a long time.
    // spec: LSP-9.3
    #[test]
    fn what_leaves_long_after_its_probe_has_its_own_time() {
        let start = Instant::EPOCH;
        let mut sender = Sender::new(start);
        sender.write(1);
        sender.send(start);
        let at = start.after(ROUND + ROUND / 8);
        assert_eq!(sender.on_timeout(at), 1);
        assert_eq!(sender.recovery.poll_timeout(), None, "nothing is out");
        let later = at.after(Duration::from_secs(5));
        sender.send(later);
        assert_eq!(sender.on_timeout(later), 0, "it isn't late");
        let due = later.after((ROUND + ROUND / 8) * 2);
        assert_eq!(sender.recovery.poll_timeout(), Some(due));
    }

    /// A sender with a rate estimate: one datagram per millisecond, with an RTT of 40 ms.
    fn learnt(now: &mut Instant) -> Sender {
        let mut sender = Sender::new(*now);
        for seq in 1..=200 {
            sender.write(1);
            sender.send_datagram(*now, 1_500);
            *now = now.after(Duration::from_millis(1));
            if seq > 40 {
                sender.acknowledge(*now, seq - 40);
            }
        }
        sender
    }

    // spec: LSP-9.5
    #[test]
    fn a_sender_blocked_only_by_pacing_gets_a_deadline() {
        let mut now = Instant::EPOCH.after(Duration::from_secs(1));
        let mut sender = learnt(&mut now);
        sender.write(50);
        while sender.recovery.permits(now, 1_500) {
            assert_eq!(sender.recovery.paced_until(now, 1_500), None);
            sender.send_datagram(now, 1_500);
        }
        let recovery = &sender.recovery;
        let until = recovery.paced_until(now, 1_500).expect("the window is open");
        assert!(!recovery.permits(Instant::from_nanos(until.as_nanos() - 1), 1_500));
        assert!(recovery.permits(until, 1_500));
        assert_eq!(recovery.paced_until(until, 1_500), None);
        let window = recovery.model.window_bytes();
        assert!(!recovery.permits(until, window), "it has no room either");
        assert_eq!(recovery.paced_until(now, window), None);
    }

    /// An application-limited sample does not measure the path's rate.
    // spec: LSP-9.5
    #[test]
    fn who_fills_the_window_is_not_idle() {
        let start = Instant::EPOCH;
        for (last, limited) in [(1_499, true), (1_500, false)] {
            let mut sender = Sender::new(start);
            sender.write(33);
            for _ in 0..31 {
                sender.send_datagram(start, 1_500);
            }
            sender.send_datagram(start, last);
            sender.recovery.on_idle();
            sender.send(start);
            let sent = sender.window.sent(SeqNum::new(33)).unwrap();
            assert_eq!(sent.stamp.limited, limited);
        }
    }

    // spec: LSP-9.1
    #[test]
    fn a_path_is_shorter_when_all_answers_seem_early_for_eight_round_trips() {
        let start = Instant::EPOCH;
        let mut recovery = Sender::new(start).recovery;
        let [short, shorter] = [20, 10].map(Duration::from_millis);
        let until = start.after(ROUND * 8);
        assert!(!recovery.is_shorter(start, short));
        let before = Instant::from_nanos(until.as_nanos() - 1);
        assert!(!recovery.is_shorter(before, shorter));
        assert_eq!(recovery.path().rtt_min, Some(ROUND));
        assert!(recovery.is_shorter(until, shorter));
        assert_eq!(recovery.path().rtt_min, Some(short), "the longest of them");
    }
}
