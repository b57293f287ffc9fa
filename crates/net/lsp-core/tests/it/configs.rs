//! Every limit of a configuration, at its boundary.

use core::time::Duration;

use lsp_core::limits::{
    DATAGRAM_BYTES_BASE, LENGTH_BYTES_MAX, PAYLOAD_BYTES_MAX, UDP_BYTES_MAX, WINDOW_MESSAGES_MAX,
};
use lsp_core::{Config, ConfigError, Protocol};

/// The field, its setter, and its minimum and maximum.
type Case = (&'static str, fn(&mut Config, usize), usize, usize);

const CASES: [Case; 14] = [
    ("epoch_limit", |it, value| it.epoch_limit = u32::try_from(value).unwrap(), 1, 1_000_000),
    ("window_size", |it, value| it.window_size = value, 1, WINDOW_MESSAGES_MAX),
    ("max_unacked_messages", |it, value| it.max_unacked_messages = value, 1, usize::MAX),
    ("payload_bytes_max", |it, value| it.payload_bytes_max = value, 1, PAYLOAD_BYTES_MAX),
    ("send_messages_max", |it, value| it.send_messages_max = value, 1, usize::MAX),
    ("receive_messages_max", |it, value| it.receive_messages_max = value, 1, usize::MAX),
    ("reorder_messages_max", |it, value| it.reorder_messages_max = value, 1, WINDOW_MESSAGES_MAX),
    ("connections_max", |it, value| it.connections_max = value, 1, usize::MAX),
    ("endpoint_bytes_max", |it, value| it.endpoint_bytes_max = value, 1, usize::MAX),
    (
        "message_bytes_max",
        |it, value| it.message_bytes_max = value,
        1,
        (4 << 20) - LENGTH_BYTES_MAX,
    ),
    (
        "datagram_bytes_max",
        |it, value| it.datagram_bytes_max = value,
        DATAGRAM_BYTES_BASE,
        UDP_BYTES_MAX,
    ),
    ("key_update_packets", |it, value| it.key_update_packets = value as u64, 16, 1 << 48),
    // Version 1 limits, with version 2's constraints out of the way.
    ("send_bytes_max", |it, value| plain(it).send_bytes_max = value, 1, usize::MAX),
    ("receive_bytes_max", |it, value| plain(it).receive_bytes_max = value, 1, usize::MAX),
];

fn plain(config: &mut Config) -> &mut Config {
    config.protocol = Protocol::V1;
    config
}

#[test]
fn numbers_hold_to_the_last_value() {
    for (name, set, least, most) in CASES {
        let outcome = |value| {
            let mut config = Config { protocol: Protocol::Auto, ..Config::default() };
            set(&mut config, value);
            config.validate().map(drop)
        };
        let refused = |value: usize| ConfigError::OutOfBounds {
            field: name,
            value: value as u64,
            min: least as u64,
            max: most as u64,
        };
        assert_eq!((outcome(least), outcome(most)), (Ok(()), Ok(())), "{name}");
        assert_eq!(outcome(least - 1), Err(refused(least - 1)));
        if let Some(more) = most.checked_add(1) {
            assert_eq!(outcome(more), Err(refused(more)));
        }
    }
}

#[test]
fn durations_range_from_a_millisecond_to_an_hour() {
    type Span = (&'static str, fn(&mut Config, Duration));
    const TICK: Duration = Duration::from_nanos(1);
    let (least, most) = (Duration::from_millis(1), Duration::from_secs(3_600));
    let cases: [Span; 3] = [
        ("epoch", |it, span| it.epoch = span),
        ("initial_rtt", |it, span| it.initial_rtt = span),
        ("ack_delay_max", |it, span| it.ack_delay_max = span),
    ];
    for (field, set) in cases {
        for (span, is_right) in
            [(least, true), (most, true), (least - TICK, false), (most + TICK, false)]
        {
            let mut config = Config::default();
            set(&mut config, span);
            let expected = if is_right { Ok(()) } else { Err(ConfigError::Span { field, span }) };
            assert_eq!(config.validate().map(drop), expected);
        }
    }
}
