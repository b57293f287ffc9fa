//! Tests of loss detection and retransmission.

use super::*;
use crate::v2::frame::{self, Frame};
use crate::v2::ranges::Ranges;

const ROUND: Duration = Duration::from_millis(40);

fn send(recovery: &mut Recovery, now: Instant) {
    let mut flight = Flight::new(now);
    flight.bytes = 100;
    recovery.on_sent(now, flight);
}

/// Acknowledges one packet, and returns the number of losses that this reveals.
fn acknowledge(recovery: &mut Recovery, now: Instant, packet: u64) -> u64 {
    let mut ranges = Ranges::new();
    ranges.insert(packet..packet + 1);
    let mut bytes = Vec::new();
    frame::put_ack(&mut bytes, &ranges, 0, 100);
    let Ok(Frame::Ack(ack)) = frame::take(&mut bytes.as_slice()) else {
        panic!("an ack was written");
    };
    assert_eq!(recovery.on_ack(now, &ack, |_, _| {}), Some(()));
    recovery.detect_losses(now, |_| {})
}

/// On a steady path, one packet's loss timer and the probe timeout of the next but one expire
/// together: 9/8 of an RTT after both were sent.
// spec: LSP2-10.1 LSP2-10.2
#[test]
fn a_probe_that_is_due_with_a_loss_goes_with_it() {
    let start = Instant::EPOCH;
    let mut recovery = Recovery::new(start, ROUND, Duration::from_secs(1));
    for _ in 0..100 {
        recovery.rtt.update(ROUND);
    }
    for _ in 0..3 {
        send(&mut recovery, start);
    }
    assert_eq!(acknowledge(&mut recovery, start.after(ROUND), 1), 0);
    let at = start.after(ROUND + ROUND / 8);
    assert_eq!(recovery.poll_timeout(), Some(at));
    assert_eq!(recovery.on_timeout(at, |_| {}), 2, "the loss and the probe");
    assert_eq!((recovery.probes(), recovery.credits), (1, 1));
    assert_eq!(recovery.poll_timeout(), None, "nothing flies");
    recovery.check_invariants();
}

fn send_packet(recovery: &mut Recovery, now: Instant) {
    let mut flight = Flight::new(now);
    flight.bytes = 1_500;
    recovery.on_sent(now, flight);
}

/// A sender with a rate estimate: one packet per millisecond.
fn learnt(now: &mut Instant) -> Recovery {
    let mut recovery = Recovery::new(*now, ROUND, Duration::from_secs(1));
    for sent in 1..=200 {
        send_packet(&mut recovery, *now);
        *now = now.after(Duration::from_millis(1));
        if sent > 40 {
            acknowledge(&mut recovery, *now, sent - 41);
        }
    }
    recovery
}

/// A sender that wakes late catches up by at most ten datagrams.
// spec: LSP2-10.3
#[test]
fn a_late_sender_catches_up_within_bounds() {
    let mut now = Instant::EPOCH.after(Duration::from_secs(1));
    let mut recovery = learnt(&mut now);
    let rate = recovery.model.pacing_rate(ROUND).unwrap();
    let mut burst_after = |idle: Duration| {
        now = now.after(idle);
        let mut burst = 0_u128;
        while recovery.paced_until <= now.after(BURST) {
            send_packet(&mut recovery, now);
            burst += 1;
        }
        burst
    };
    burst_after(Duration::ZERO);
    let interval = Duration::from_nanos(1_500 * 1_000_000_000 / rate);
    let on_time = burst_after(interval);
    assert_eq!(on_time, 1, "at {rate} bytes a second");
    let ahead = 1 + BURST.as_nanos() / interval.as_nanos();
    let late = burst_after(interval * 1_000);
    assert!(late >= 10 && late <= 11 + ahead, "{late} at once");
}

// spec: LSP2-10.3
#[test]
fn a_sender_blocked_only_by_pacing_gets_a_deadline() {
    let mut now = Instant::EPOCH.after(Duration::from_secs(1));
    let mut recovery = learnt(&mut now);
    while recovery.permits(now, 1_500) {
        assert_eq!(recovery.paced_until(now, 1_500), None);
        send_packet(&mut recovery, now);
    }
    let until = recovery.paced_until(now, 1_500).expect("the window is open");
    assert!(!recovery.permits(Instant::from_nanos(until.as_nanos() - 1), 1_500));
    assert!(recovery.permits(until, 1_500));
    assert_eq!(recovery.paced_until(until, 1_500), None);
    let window = usize::try_from(recovery.model.window_bytes()).unwrap();
    assert_eq!(recovery.paced_until(now, window), None, "it has no room either");
}

// spec: LSP2-10.2
#[test]
fn a_probe_goes_even_where_nothing_more_fits() {
    let mut now = Instant::EPOCH.after(Duration::from_secs(1));
    let mut recovery = learnt(&mut now);
    now = now.after(Duration::from_micros(1));
    while recovery.fits(1_500) {
        let mut data = Flight::new(now);
        data.bytes = 1_500;
        data.pieces[0] = 0..50;
        recovery.on_sent(now, data);
    }
    let later = now.after(Duration::from_secs(9));
    assert!(!recovery.permits(later, 1_500));
    let due = recovery.poll_timeout().unwrap();
    assert!(recovery.on_timeout(due, |_| {}) > 0);
    assert!(recovery.permits(due, 1_000_000), "one packet, whatever its length");
    send_packet(&mut recovery, due);
    assert!(!recovery.permits(due, 1_000_000));
}

/// The latest round has a weight of one eighth.
// spec: LSP2-10.3
#[test]
fn the_share_of_losses_is_smoothed() {
    let mut now = Instant::EPOCH.after(Duration::from_secs(1));
    let mut recovery = learnt(&mut now);
    let rounds = [
        (4, 28, 15),
        (16, 15, 75),
        // Too few samples.
        (1, 29, 75),
        (2, 20, 75),
        (0, 40, 65),
    ];
    for (next, (lost, delivered, loss)) in (160..).zip(rounds) {
        (recovery.lost, recovery.delivered) = (lost, delivered);
        // Force a round boundary: the loss rate is not updated mid-round.
        recovery.round = 0;
        send_packet(&mut recovery, now);
        now = now.after(Duration::from_millis(1));
        acknowledge(&mut recovery, now, next);
        assert_eq!(recovery.loss, loss);
    }
}

/// The first message after a handshake follows a ping, and must not wait for the ping's probe.
// spec: LSP2-10.2
#[test]
fn a_probe_takes_along_what_was_sent_after_a_ping() {
    let start = Instant::EPOCH;
    let mut recovery = Recovery::new(start, ROUND, Duration::from_secs(1));
    send(&mut recovery, start);
    let mut data = Flight::new(start.after(Duration::from_millis(1)));
    data.bytes = 100;
    data.pieces[0] = 0..50;
    recovery.on_sent(data.at, data);
    send(&mut recovery, start.after(Duration::from_millis(2)));
    let at = start.after(recovery.probe_timeout());
    let mut lost = Vec::new();
    let losses = recovery.on_timeout(at, |flight| lost.push(flight.pieces[0].clone()));
    assert_eq!((losses, lost), (2, vec![0..0, 0..50]));
    assert_eq!((recovery.probes(), recovery.credits), (1, 1));
    recovery.check_invariants();
}

/// The probe's data was acknowledged in another packet, so nothing was retransmitted.
// spec: LSP2-10.2
#[test]
fn a_packet_long_after_a_probe_has_its_own_time() {
    let start = Instant::EPOCH;
    let mut recovery = Recovery::new(start, ROUND, Duration::from_secs(1));
    send(&mut recovery, start);
    let at = start.after(recovery.probe_timeout());
    assert_eq!(recovery.on_timeout(at, |_| {}), 1);
    assert_eq!(recovery.poll_timeout(), None, "nothing flies");
    let later = at.after(Duration::from_secs(5));
    send(&mut recovery, later);
    let due = later.after(recovery.probe_timeout());
    assert_eq!(recovery.poll_timeout(), Some(due));
    assert_eq!(recovery.on_timeout(later, |_| {}), 0, "it isn't late");
    recovery.check_invariants();
}

// spec: LSP2-9.2
#[test]
fn a_datagram_that_was_too_long_is_no_loss_of_the_paths() {
    let start = Instant::EPOCH;
    let mut recovery = Recovery::new(start, ROUND, Duration::from_secs(1));
    for (number, probe, lost) in [(0, false, 1), (1, true, 1), (2, false, 2)] {
        let mut flight = Flight::new(start);
        flight.probe = probe;
        recovery.on_sent(start, flight);
        recovery.give_up(start, number, true);
        assert_eq!(recovery.lost, lost);
    }
}

/// While a lost packet is remembered, its acknowledgement reveals a spurious loss.
// spec: LSP2-10.1
#[test]
fn a_lost_packet_is_remembered_for_four_round_trips() {
    let start = Instant::EPOCH;
    let mut recovery = Recovery::new(start, ROUND, Duration::from_secs(1));
    recovery.rtt.update(ROUND);
    send(&mut recovery, start);
    let at = start.after(recovery.probe_timeout());
    assert_eq!(recovery.on_timeout(at, |_| {}), 1);
    let until = at.after(ROUND * 4);
    for (now, kept) in [(Instant::from_nanos(until.as_nanos() - 1), 1), (until, 0)] {
        recovery.shrink(now);
        assert_eq!(recovery.slots.len(), kept);
    }
    assert_eq!(recovery.next_number(), 1);
}

// spec: LSP2-10.3
#[test]
fn who_fills_the_window_is_not_idle() {
    let start = Instant::EPOCH;
    for (last, limited) in [(1_499, true), (1_500, false)] {
        let mut recovery = Recovery::new(start, ROUND, Duration::from_secs(1));
        for _ in 0..31 {
            send_packet(&mut recovery, start);
        }
        let mut flight = Flight::new(start);
        flight.bytes = last;
        recovery.on_sent(start, flight);
        recovery.on_idle();
        assert_eq!(recovery.model.on_sent(start, 1).limited, limited);
    }
}
