//! Congestion control: a model of the path's bandwidth and minimum round trip.
//!
//! Loss is a poor congestion signal on a radio link: at 10 % random loss, a sender that halves its
//! rate at every loss stalls. This one follows BBR (Cardwell et al., 2016): it measures the
//! *delivery* rate and the minimum round trip, and keeps about their product in flight. It doubles
//! its rate until delivery stops growing (`Startup`), drains the resulting queue (`Drain`), then
//! cycles its gain around 1 (`Cruise`), and periodically sends almost nothing to measure the
//! minimum round trip again (`Probe`).
//!
//! It is BBR version 1 without its refinements. In version 1 of LSP the window caps its errors, and
//! it is reasonably fair, since it never has more than two bandwidth-delay products in flight.
//! Arithmetic is in integer bytes and nanoseconds, so every machine computes the same.

use core::time::Duration;

use stdx::Instant;

use crate::send_window::{Sent, Stamp};

/// The nominal datagram size, in which the window limits are expressed.
const DATAGRAM_BYTES: u64 = 1_500;
/// The initial congestion window. RFC 9002 has 10 datagrams; this one fits a batch of small
/// messages.
const INITIAL_BYTES: u64 = 32 * DATAGRAM_BYTES;
/// The minimum congestion window.
const LEAST_BYTES: u64 = 4 * DATAGRAM_BYTES;
/// Gains in percent: 2/ln 2 doubles the rate every round trip.
const STARTUP_GAIN: u64 = 289;
const DRAIN_GAIN: u64 = 35;
const CRUISE_WINDOW_GAIN: u64 = 200;
const CRUISE_GAINS: [u64; 8] = [125, 75, 100, 100, 100, 100, 100, 100];
/// The lifetime of a minimum RTT sample.
const MIN_RTT_AGE_MAX: Duration = Duration::from_secs(10);
/// The duration of the minimum RTT probe.
const PROBE_DURATION: Duration = Duration::from_millis(200);
/// The highest loss rate, per mille, that is treated as random loss.
const LOSS_MAX: u64 = 300;
/// The window of the bandwidth max filter, in round trips.
const RATE_ROUNDS: usize = 10;

/// The BBR state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Mode {
    Startup,
    Drain,
    Cruise { step: usize, since: Instant },
    Probe { until: Instant },
}

/// The sender's model of the path.
#[derive(Clone, Debug)]
pub(crate) struct BandwidthModel {
    mode: Mode,
    /// The highest delivery rate of each recent round that had a sample, in bytes per second.
    rates: [u64; RATE_ROUNDS],
    /// The index of the latest one in `rates`, and its round.
    rate_slot: usize,
    rate_round: u64,
    round: u64,
    /// The round ends when a message is acknowledged that was sent after this many bytes
    /// were delivered.
    round_ends: u64,
    min_rtt: Option<Duration>,
    min_rtt_at: Instant,
    delivered: u64,
    delivered_at: Instant,
    first_sent_at: Instant,
    /// Samples are application-limited until this many bytes are delivered.
    limited_until: u64,
    /// The highest rate when it last grew by a quarter, and the number of rounds since.
    full_rate: u64,
    full_rounds: u32,
    /// The allowance for acknowledgement delay, on top of the path's RTT.
    slack: Duration,
    /// The rate of random loss, per mille.
    loss: u64,
}

impl BandwidthModel {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            mode: Mode::Startup,
            rates: [0; RATE_ROUNDS],
            rate_slot: 0,
            rate_round: 0,
            round: 0,
            round_ends: 0,
            min_rtt: None,
            min_rtt_at: now,
            delivered: 0,
            delivered_at: now,
            first_sent_at: now,
            limited_until: 0,
            full_rate: 0,
            full_rounds: 0,
            slack: Duration::ZERO,
            loss: 0,
        }
    }

    /// A model for a peer that delays acknowledgements by up to `slack` to batch them.
    pub(crate) const fn with_slack(now: Instant, slack: Duration) -> Self {
        let mut model = Self::new(now);
        model.slack = slack;
        model
    }

    /// Sets the loss rate, per mille. The delivery rate excludes lost data, so without compensation
    /// a path with 20 % loss would be used at 80 %, then at 80 % of that, and so on.
    // spec: LSP2-10.3
    pub(crate) fn set_loss(&mut self, permille: u64) {
        self.loss = permille.min(LOSS_MAX);
    }

    /// The number of round trips so far.
    pub(crate) const fn round(&self) -> u64 {
        self.round
    }

    /// Records a transmission, and returns its stamp. `in_flight` excludes it.
    pub(crate) fn on_sent(&mut self, now: Instant, in_flight: u64) -> Stamp {
        if in_flight == 0 {
            self.delivered_at = now;
            self.first_sent_at = now;
        }
        Stamp {
            delivered: self.delivered,
            delivered_at: self.delivered_at,
            first_sent_at: self.first_sent_at,
            limited: self.limited_until > self.delivered,
        }
    }

    /// Marks the flow as application-limited: the model allowed more than there was to send, so
    /// current samples understate the path's rate.
    pub(crate) fn on_idle(&mut self, in_flight: u64) {
        self.limited_until = (self.delivered + in_flight).max(1);
    }

    /// Records delivered bytes.
    pub(crate) const fn on_delivered(&mut self, now: Instant, bytes: u64) {
        self.delivered += bytes;
        self.delivered_at = now;
    }

    /// Updates the model from the most recently sent message that an acknowledgement covers. `rtt`
    /// is `None` if that message was retransmitted.
    // spec: LSP-9.5
    pub(crate) fn on_answer(
        &mut self,
        now: Instant,
        sent: &Sent,
        rtt: Option<Duration>,
        in_flight: u64,
    ) {
        self.first_sent_at = self.first_sent_at.max(sent.at);
        if let Some(rtt) = rtt {
            self.update_min_rtt(now, rtt);
        }
        let new_round = sent.stamp.delivered >= self.round_ends;
        if new_round {
            self.round += 1;
            self.round_ends = self.delivered;
        }
        self.update_rate(now, sent);
        self.advance(now, new_round, sent.stamp.limited, in_flight);
    }

    fn update_min_rtt(&mut self, now: Instant, rtt: Duration) {
        let expired = now.since(self.min_rtt_at) > MIN_RTT_AGE_MAX;
        if self.min_rtt.is_none_or(|min| rtt <= min || expired) {
            self.min_rtt = Some(rtt);
            self.min_rtt_at = now;
            if expired && !matches!(self.mode, Mode::Startup | Mode::Probe { .. }) {
                let until = now.after(PROBE_DURATION.max(rtt));
                self.mode = Mode::Probe { until };
            }
        }
    }

    fn update_rate(&mut self, now: Instant, sent: &Sent) {
        let stamp = &sent.stamp;
        let ack_elapsed = now.since(stamp.delivered_at);
        let send_elapsed = sent.at.since(stamp.first_sent_at);
        let duration = ack_elapsed.max(send_elapsed);
        // A duration shorter than a round trip means that the Ack was for an earlier transmission
        // of the same message.
        if duration.is_zero() || self.min_rtt.is_some_and(|min| duration < min) {
            return;
        }
        let rate = per_second(self.delivered - stamp.delivered, duration);
        if stamp.limited && rate <= self.rate() {
            return;
        }
        // Rounds without samples don't age the filter: an idle flow must keep its bandwidth
        // estimate.
        if self.rate_round != self.round {
            self.rate_round = self.round;
            self.rate_slot = (self.rate_slot + 1) % RATE_ROUNDS;
            self.rates[self.rate_slot] = 0;
        }
        self.rates[self.rate_slot] = self.rates[self.rate_slot].max(rate);
    }

    fn advance(&mut self, now: Instant, new_round: bool, limited: bool, in_flight: u64) {
        match self.mode {
            Mode::Startup if new_round && !limited => self.check_full(),
            Mode::Drain if in_flight <= self.product(100) => {
                self.mode = Mode::Cruise { step: 2, since: now };
            }
            Mode::Cruise { step, since }
                if now.since(since) >= self.min_rtt.unwrap_or_default() =>
            {
                self.mode = Mode::Cruise { step: (step + 1) % CRUISE_GAINS.len(), since: now };
            }
            Mode::Probe { until } if now >= until => {
                self.min_rtt_at = now;
                self.mode = Mode::Cruise { step: 2, since: now };
            }
            Mode::Startup | Mode::Drain | Mode::Cruise { .. } | Mode::Probe { .. } => {}
        }
    }

    /// The pipe is full once the rate has grown by less than a quarter for three consecutive
    /// rounds.
    fn check_full(&mut self) {
        let rate = self.rate();
        if rate >= self.full_rate + self.full_rate / 4 {
            self.full_rate = rate;
            self.full_rounds = 0;
            return;
        }
        self.full_rounds += 1;
        if self.full_rounds >= 3 {
            self.mode = Mode::Drain;
        }
    }

    /// The highest delivery rate of recent rounds, in bytes per second; zero before the first
    /// sample.
    pub(crate) fn rate(&self) -> u64 {
        self.rates.iter().copied().max().unwrap_or(0)
    }

    /// The pacing rate in bytes per second; `None` before there is an estimate.
    ///
    /// It is at least one minimum window per round trip. Otherwise the window could not be filled,
    /// and a higher rate would never be measured.
    // spec: LSP-9.5
    pub(crate) fn pacing_rate(&self, round_trip: Duration) -> Option<u64> {
        let rate = self.rate();
        if rate == 0 {
            return None;
        }
        let least = per_second(LEAST_BYTES, round_trip.max(Duration::from_nanos(1)));
        let gain = match self.mode {
            Mode::Startup => STARTUP_GAIN,
            Mode::Drain => DRAIN_GAIN,
            Mode::Cruise { step, .. } => CRUISE_GAINS[step],
            Mode::Probe { .. } => 100,
        };
        let sent = rate.saturating_mul(1_000) / (1_000 - self.loss);
        Some((sent.saturating_mul(gain) / 100).max(least))
    }

    /// The congestion window, in bytes.
    // spec: LSP-9.5
    pub(crate) fn window_bytes(&self) -> u64 {
        match self.mode {
            Mode::Probe { .. } => LEAST_BYTES,
            Mode::Startup => self.product(STARTUP_GAIN).max(INITIAL_BYTES),
            Mode::Drain | Mode::Cruise { .. } => self.product(CRUISE_WINDOW_GAIN).max(LEAST_BYTES),
        }
    }

    /// The bandwidth-delay product, times a gain in percent.
    fn product(&self, gain: u64) -> u64 {
        let nanos = (self.min_rtt.unwrap_or_default() + self.slack).as_nanos();
        let bytes = u128::from(self.rate()) * nanos / 1_000_000_000;
        let gained = bytes * u128::from(gain) / 100;
        u64::try_from(gained).unwrap_or(u64::MAX)
    }
}

/// A rate in bytes per second.
fn per_second(bytes: u64, duration: Duration) -> u64 {
    let rate = u128::from(bytes) * 1_000_000_000 / duration.as_nanos();
    u64::try_from(rate).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RTT: Duration = Duration::from_millis(40);

    fn answer(model: &mut BandwidthModel, now: Instant, stamp: Stamp) {
        let sent = Sent { first_at: now, at: now, order: 0, transmissions: 1, bytes: 1_000, stamp };
        let now = now.after(RTT);
        model.on_delivered(now, 1_000);
        model.on_answer(now, &sent, Some(RTT), 0);
    }

    #[test]
    fn a_round_ends_with_what_was_sent_after_the_last() {
        let mut now = Instant::EPOCH;
        let mut model = BandwidthModel::new(now);
        for round in 1..=3 {
            let together = [(); 2].map(|()| model.on_sent(now, 0));
            for stamp in together {
                answer(&mut model, now, stamp);
                assert_eq!(model.round(), round);
            }
            now = now.after(RTT);
        }
    }

    #[test]
    fn a_path_is_full_after_three_rounds_that_bring_less_than_a_quarter_more() {
        for (rate, mode) in [(1_249, Mode::Drain), (1_250, Mode::Startup)] {
            let mut model = BandwidthModel::new(Instant::EPOCH);
            model.rates[0] = 1_000;
            model.check_full();
            model.rates[0] = rate;
            for _ in 0..2 {
                model.check_full();
                assert_eq!(model.mode, Mode::Startup);
            }
            model.check_full();
            assert_eq!(model.mode, mode, "{rate}");
        }
    }

    // spec: LSP2-10.3
    #[test]
    fn what_gets_lost_is_sent_on_top() {
        let mut model = BandwidthModel::new(Instant::EPOCH);
        let since = Instant::EPOCH;
        model.mode = Mode::Cruise { step: 2, since };
        model.rates[0] = 1_000_000;
        for (permille, rate) in [(0, 1_000_000), (200, 1_250_000), (900, 1_428_571)] {
            model.set_loss(permille);
            assert_eq!(model.pacing_rate(RTT), Some(rate), "{permille}");
        }
    }

    /// A model in `Cruise`, with an estimate of the path.
    fn cruising() -> BandwidthModel {
        let since = Instant::EPOCH;
        let mut model = BandwidthModel::new(since);
        model.mode = Mode::Cruise { step: 0, since };
        model.rates[0] = 1_000_000;
        model.min_rtt = Some(RTT);
        model
    }

    // spec: LSP-9.5
    #[test]
    fn the_pace_changes_once_a_round_trip() {
        let mut model = cruising();
        let mut now = Instant::EPOCH;
        for percent in [125, 75, 100, 100, 100, 100, 100, 100, 125] {
            let next = now.after(RTT);
            for at in [now, Instant::from_nanos(next.as_nanos() - 1)] {
                model.advance(at, false, false, 0);
                assert_eq!(model.pacing_rate(RTT), Some(10_000 * percent));
            }
            model.advance(next, false, false, 0);
            now = next;
        }
    }

    // spec: LSP-9.5
    #[test]
    fn a_shortest_round_trip_is_believed_for_ten_seconds() {
        let at = Instant::EPOCH.after(MIN_RTT_AGE_MAX);
        for (at, believed) in [(at, true), (at.after(Duration::from_nanos(1)), false)] {
            let mut model = cruising();
            model.update_min_rtt(at, 2 * RTT);
            let expected = if believed { RTT } else { 2 * RTT };
            assert_eq!(model.min_rtt, Some(expected));
            // The minimum RTT is probed with almost nothing in flight.
            assert_eq!(model.window_bytes() == LEAST_BYTES, !believed);
        }
    }

    // spec: LSP-9.5
    #[test]
    fn a_rate_is_forgotten_after_ten_rounds_that_show_less() {
        let mut now = Instant::EPOCH;
        let mut model = BandwidthModel::new(now);
        for stamp in [(); 2].map(|()| model.on_sent(now, 0)) {
            answer(&mut model, now, stamp);
        }
        for round in 0..10 {
            assert_eq!(model.rate(), 50_000, "{round}");
            now = now.after(RTT);
            let stamp = model.on_sent(now, 0);
            answer(&mut model, now, stamp);
        }
        assert_eq!(model.rate(), 25_000);
    }

    // spec: LSP-9.5
    #[test]
    fn a_queue_is_drained_and_a_probe_is_over_before_it_cruises() {
        let mut model = cruising();
        let now = Instant::EPOCH;
        let cruises = |model: &BandwidthModel| matches!(model.mode, Mode::Cruise { .. });
        model.mode = Mode::Drain;
        for (in_flight, done) in [(40_001, false), (40_000, true)] {
            model.advance(now, false, false, in_flight);
            assert_eq!(cruises(&model), done);
        }
        let until = now.after(PROBE_DURATION);
        model.mode = Mode::Probe { until };
        for (at, done) in [(now, false), (until, true)] {
            model.advance(at, false, false, 0);
            assert_eq!(cruises(&model), done);
        }
    }
}
