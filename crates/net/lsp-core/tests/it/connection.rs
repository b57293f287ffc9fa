//! One scripted connection: its counters, measurements and state.

use bytes::Bytes;
use lsp_core::limits::ACKS_PENDING_MAX;
use lsp_core::{Config, ConnId, Connection, Event, Message, Phase, SeqNum, Stats, WriteError};
use stdx::Instant;

use crate::net::ms;

const ID: ConnId = ConnId::new(1);
const ISN: SeqNum = SeqNum::new(7);

/// An open client connection.
fn connected(config: Config) -> Connection {
    let now = Instant::EPOCH;
    let mut client = Connection::connect(config.validate().unwrap(), ISN, now);
    client.on_message(now, ack(7));
    assert_eq!(client.poll_event(), Some(Event::Connected));
    client
}

fn ack(seq: u64) -> Message {
    let seq = SeqNum::new(seq);
    Message::Ack { id: ID, seq }
}

fn data(seq: u64) -> Message {
    Message::Data { id: ID, seq: SeqNum::new(seq), payload: Bytes::from_static(b"x") }
}

fn write(connection: &mut Connection, messages: usize) {
    for _ in 0..messages {
        connection.write(Bytes::from_static(b"x")).unwrap();
    }
}

fn sends(connection: &mut Connection, now: Instant) -> Vec<String> {
    let sent = core::iter::from_fn(|| connection.poll_transmit(now));
    sent.map(|message| format!("{message:?}")).collect()
}

#[test]
fn what_arrives_is_counted_by_what_becomes_of_it() {
    let config = Config { receive_messages_max: 2, reorder_messages_max: 3, ..Config::default() };
    let (id, now) = (ConnId::new(1), Instant::EPOCH);
    let config = config.validate().unwrap();
    let mut connection = Connection::accept(config, id, SeqNum::new(7), now);
    // The Ack of the last new message is withheld; then come three duplicates and two invalid
    // numbers.
    for seq in [8, 9, 10, 10, 8, 9, 7, 13] {
        let payload = Bytes::from_static(b"x");
        let seq = SeqNum::new(seq);
        assert_eq!(connection.is_withholding(), connection.stats().data_received > 2);
        connection.on_message(now, Message::Data { id, seq, payload });
    }
    let (isn, offer) = (SeqNum::new(9), Bytes::new());
    connection.on_message(now, Message::Connect { isn, offer });
    connection.on_message(now, Message::heartbeat(ConnId::new(2)));
    let expected =
        Stats { data_received: 3, duplicates: 3, data_dropped: 2, strays: 2, ..Stats::default() };
    assert_eq!(connection.stats(), expected);
}

// spec: LSP-3.6
#[test]
fn who_acknowledges_nothing_is_given_up_one_epoch_after_the_limit() {
    let config = Config::default();
    let (epoch, limit) = (config.epoch, config.epoch_limit);
    let mut now = Instant::EPOCH;
    let mut connection = Connection::connect_unnumbered(config.validate().unwrap(), now);
    let id = ConnId::new(1);
    connection.on_message(now, Message::heartbeat(id));
    assert_eq!(connection.phase(), Phase::Open);
    connection.write(Bytes::from_static(b"x")).unwrap();
    while connection.poll_transmit(now).is_some() {}
    for count in 1..=limit + 1 {
        assert_eq!(connection.phase(), Phase::Open, "{count}");
        assert!(!connection.is_misunderstood());
        connection.on_message(now, Message::heartbeat(id));
        now = now.after(epoch);
        connection.on_timeout(now);
        while connection.poll_transmit(now).is_some() {}
    }
    assert!(connection.phase() == Phase::Lost && connection.is_misunderstood());
    let stats = connection.stats();
    assert_eq!((stats.data_sent, stats.data_resent), (1, limit.into()));
}

// spec: LSP-3.6
#[test]
fn who_was_sent_nothing_need_not_acknowledge_anything() {
    let config = Config::default();
    let (epoch, mut now) = (config.epoch, Instant::EPOCH);
    let mut connection = Connection::connect_unnumbered(config.validate().unwrap(), now);
    for _ in 0..10 {
        connection.on_message(now, Message::heartbeat(ID));
        now = now.after(epoch);
        connection.on_timeout(now);
        assert_eq!(connection.phase(), Phase::Open);
    }
}

// spec: LSP-8.2
#[test]
fn a_reader_may_owe_all_of_its_bytes_before_an_ack_is_withheld() {
    let config = Config { receive_bytes_max: 3, ..Config::default() };
    let now = Instant::EPOCH;
    let mut server = Connection::accept(config.validate().unwrap(), ID, ISN, now);
    let withholds = [8, 9, 10, 11].map(|seq| {
        server.on_message(now, data(seq));
        server.is_withholding()
    });
    assert_eq!(withholds, [false, false, false, true]);
}

#[test]
fn what_came_early_is_forgotten_with_the_connection() {
    let config = Config::default();
    let end = Instant::EPOCH.after(config.epoch * (config.epoch_limit + 1));
    let (id, mut now) = (ConnId::new(1), Instant::EPOCH);
    let config = config.validate().unwrap();
    let mut connection = Connection::accept(config, id, SeqNum::new(7), now);
    for (seq, held) in [(8, 1), (10, 2)] {
        let payload = Bytes::from_static(b"x");
        let seq = SeqNum::new(seq);
        connection.on_message(now, Message::Data { id, seq, payload });
        assert_eq!(connection.received_bytes(), held);
    }
    while now < end {
        now = connection.poll_timeout(now).unwrap();
        connection.on_timeout(now);
    }
    assert_eq!(connection.phase(), Phase::Lost);
    assert_eq!(connection.received_bytes(), 1, "the first can be read");
}

// spec: LSP-8.1
#[test]
fn a_writer_is_called_back_when_half_of_its_bytes_are_acknowledged() {
    let config =
        Config { window_size: 5, max_unacked_messages: 5, send_bytes_max: 10, ..Config::default() };
    let (id, now) = (ConnId::new(1), Instant::EPOCH);
    let mut client = Connection::connect(config.validate().unwrap(), SeqNum::new(7), now);
    let acknowledge = |client: &mut Connection, seq| {
        let seq = SeqNum::new(seq);
        client.on_message(now, Message::Ack { id, seq });
        client.poll_event()
    };
    assert_eq!(acknowledge(&mut client, 7), Some(Event::Connected));
    for _ in 0..5 {
        client.write(Bytes::from_static(b"xx")).unwrap();
    }
    assert_eq!(client.write(Bytes::new()), Ok(()), "no bytes");
    let more = client.write(Bytes::from_static(b"x"));
    assert_eq!(more, Err(WriteError::Full));
    while client.poll_transmit(now).is_some() {}
    let called = [8, 9, 10, 11].map(|seq| acknowledge(&mut client, seq));
    assert_eq!(called, [None, None, Some(Event::Writable), None]);
}

// spec: LSP-9.1
#[test]
fn a_connect_that_was_sent_twice_measures_nothing() {
    for tries in [1, 2] {
        let mut now = Instant::EPOCH;
        let config = Config::adaptive().validate().unwrap();
        let mut client = Connection::connect(config, SeqNum::new(7), now);
        for count in 1..=tries {
            assert!(client.poll_transmit(now).is_some());
            if count < tries {
                now = client.poll_timeout(now).unwrap();
                client.on_timeout(now);
            }
        }
        now = now.after(ms(10));
        let (id, seq) = (ConnId::new(1), SeqNum::new(7));
        client.on_message(now, Message::Ack { id, seq });
        let measured = (tries == 1).then_some(ms(10));
        assert_eq!(client.path().unwrap().rtt_min, measured);
    }
}

// spec: LSP-9.1
#[test]
fn a_cumulative_ack_measures_the_message_that_was_sent_last() {
    let mut client = connected(Config::adaptive());
    for at in [0, 10, 30] {
        write(&mut client, 1);
        sends(&mut client, Instant::EPOCH.after(ms(at)));
    }
    let (id, seq) = (ID, SeqNum::new(10));
    client.on_message(Instant::EPOCH.after(ms(70)), Message::CAck { id, seq });
    assert_eq!(client.path().unwrap().rtt_min, Some(ms(40)));
}

// spec: LSP-9.2 LSP-9.3
#[test]
fn what_is_taken_for_lost_is_counted_whether_overtaken_or_probed_for() {
    let mut client = connected(Config::adaptive());
    write(&mut client, 5);
    sends(&mut client, Instant::EPOCH);
    assert_eq!((client.unacked(), client.window()), (5, (SeqNum::new(8), 5)));
    let mut now = Instant::EPOCH.after(ms(50));
    for seq in [9, 10, 11] {
        client.on_message(now, ack(seq));
    }
    assert_eq!((client.unacked(), client.window()), (2, (SeqNum::new(8), 5)));
    assert_eq!(client.stats().losses, 1);
    assert_eq!(sends(&mut client, now), ["Data c1 s8 1 B"]);
    now = client.poll_timeout(now).unwrap();
    client.on_timeout(now);
    assert_eq!(client.stats().losses, 2);
}

/// Three later Acks signal a loss, as long as no retransmission was spurious.
// spec: LSP-9.2
#[test]
fn an_ack_of_what_was_never_sent_teaches_nothing() {
    let mut client = connected(Config::adaptive());
    client.on_message(Instant::EPOCH, ack(8));
    write(&mut client, 4);
    sends(&mut client, Instant::EPOCH);
    client.on_message(Instant::EPOCH.after(ms(50)), ack(11));
    assert_eq!(client.stats().losses, 1);
}

// spec: LSP-5.1
#[test]
fn an_ack_that_found_no_room_comes_when_the_message_does_again() {
    let config = Config { receive_messages_max: 2 * ACKS_PENDING_MAX, ..Config::default() };
    let now = Instant::EPOCH;
    let mut server = Connection::accept(config.validate().unwrap(), ID, ISN, now);
    let last = 8 + ACKS_PENDING_MAX as u64;
    for seq in 8..=last {
        server.on_message(now, data(seq));
    }
    assert_eq!(server.stats().data_dropped, 1);
    let sent = sends(&mut server, now);
    assert_eq!(sent.len(), 1 + ACKS_PENDING_MAX, "that of the Connect, too");
    server.on_message(now, data(last));
    assert_eq!(sends(&mut server, now), [format!("Ack c1 s{last}")]);
}

// spec: LSP-5.3
#[test]
fn our_own_ends_share_acks() {
    let now = Instant::EPOCH;
    let config = Config::adaptive().validate().unwrap();
    let mut server = Connection::accept(config, ID, ISN, now);
    for seq in [8, 9] {
        server.on_message(now, data(seq));
    }
    assert_eq!(sends(&mut server, now), ["Ack c1 s7", "CAck c1 s9"]);
}
