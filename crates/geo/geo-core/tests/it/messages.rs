//! Packets and session tokens survive encoding unchanged.

use geo_core::{
    Change, Data, Entry, Hello, Incarnation, Key, Listing, Note, Origin, Packet, Session, Space,
    Stamp, Time, Vector,
};

fn stamp(ms: u64, origin: u64) -> Stamp {
    Stamp { time: Time::of_millis(ms), origin: Origin::from_raw(origin) }
}

fn entry(ms: u64, value: Option<&'static str>) -> Entry {
    Entry {
        stamp: stamp(ms, ms % 3 + 1),
        seen: Time::of_millis(ms / 2),
        value: value.map(Into::into),
    }
}

fn key(name: &'static str) -> Key {
    let (space, name) = (Space::Value, name.into());
    Key { space, name }
}

fn vector(origins: u64) -> Vector {
    let known = (1..=origins).map(|origin| (Origin::from_raw(origin), Time::of_millis(origin)));
    known.collect()
}

fn data(gives: Option<Vec<Incarnation>>) -> Data {
    Data {
        session: 300,
        number: 4,
        full: gives.is_none(),
        knows: vector(3),
        gives,
        changes: vec![Change::new(key("a"), entry(1_000, Some("x")))],
        repairs: vec![Change::new(key("b"), entry(7, None))],
        notes: vec![Note {
            key: key("c"),
            winner: entry(9, Some("new")),
            loser: entry(8, Some("old")),
        }],
        leaves: vec![1, u64::MAX],
        listings: [false, true]
            .map(|answers| Listing { leaf: 1_023, answers, items: vec![(5, stamp(6, 7))] })
            .into(),
    }
}

#[test]
fn a_packet_comes_back_and_every_damage_is_noticed() {
    let hello = Hello {
        address: "10.0.0.1:1".into(),
        dialed: "eu:1".into(),
        reached: "us:1".into(),
        known: vector(2),
    };
    // Each part is optional independently of the others.
    for parts in 0..8 {
        let has = |part: u32| parts & 1 << part != 0;
        let packet = Packet {
            from: "eu".into(),
            life: Incarnation::new(1 << 40),
            to: Incarnation::new(2),
            wall_ms: 1_800_000_000_000,
            echo: has(0).then_some((5, 6)),
            ack: (7, 8),
            asks: has(0),
            hello: has(1).then(|| hello.clone()),
            hears: vec![Incarnation::new(3), Incarnation::new(4)],
            behind: (9, 10),
            root: 11,
            data: has(2).then(|| data(has(0).then(|| vec![Incarnation::new(12)]))),
        };
        let bytes = packet.encode();
        assert_eq!(Packet::decode(&bytes), Ok(packet));
        for at in 0..bytes.len() {
            Packet::decode(&bytes[..at]).unwrap_err();
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 4;
            Packet::decode(&damaged).unwrap_err();
        }
    }
}

#[test]
fn a_session_has_a_bounded_number_of_writers() {
    assert_eq!(Session::default().encode(), "");
    assert_eq!(Session::decode(b""), Ok(Session::default()));
    for (origins, is_read) in [(1, true), (4_096, true), (4_097, false)] {
        let seen = vector(origins);
        let session = Session { seen };
        assert_eq!(session.latest(), Time::of_millis(origins));
        let read = Session::decode(&session.encode());
        assert_eq!(read.ok(), is_read.then_some(session));
    }
    Session::decode(b"session").unwrap_err();
}
