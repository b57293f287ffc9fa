//! The bodies of this crate's fuzz targets, and their samples.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::change::{Change, Entry, Key, Space};
use crate::codec::{HEAD_BYTES, Record, Writer};
use crate::message::{Data, Hello, Packet, Session};
use crate::stamp::{Origin, Stamp, Time};
use crate::table::Table;
use crate::vector::Vector;

/// Decodes arbitrary bytes. Whatever is accepted must round-trip.
///
/// # Panics
///
/// If it does not.
pub fn fuzz_decode(bytes: &[u8]) {
    let framed = frame(bytes);
    if let Ok((packet, marks)) = Packet::decode_marked(&framed) {
        let again = Packet::decode_marked(&packet.encode_marked(marks));
        assert_eq!(again, Ok((packet, marks)));
    }
    if let Ok(record) = Record::decode(&framed) {
        assert_eq!(Record::decode(&record.encode()), Ok(record));
    }
    if let Ok(session) = Session::decode(&framed) {
        assert_eq!(Session::decode(&session.encode()), Ok(session));
    }
}

/// Packs the changes of a record into segments, in two rounds. The table, and another one that
/// adopts its segments, must hold exactly the winning changes.
///
/// # Panics
///
/// If they do not.
pub fn segments(bytes: &[u8]) {
    let Ok(record) = Record::decode(&frame(bytes)) else {
        return;
    };
    let (mut hub, mut actor) = (Table::new(0), Table::new(0));
    let mut model: BTreeMap<Key, Change> = BTreeMap::new();
    for changes in [record.changes, record.repairs] {
        for change in changes {
            hub.apply(change.clone(), 0);
            actor.apply(change.clone(), 0);
            if model.get(&change.key).is_none_or(|old| change.entry.beats(&old.entry)) {
                model.insert(change.key.clone(), change);
            }
        }
        hub.publish_all();
        let mut adoption = hub.segments().into();
        while actor.adopt(&mut adoption).is_some() {}
        for table in [&hub, &actor] {
            let rows = table.all().map(|row| row.to_change());
            assert!(rows.eq(model.values().cloned()));
            for (key, change) in &model {
                assert_eq!(table.get(key.space, &key.name), Some(&change.entry));
            }
        }
    }
}

/// Adds a valid version and checksum, which a fuzzer would not guess.
#[must_use]
pub fn frame(body: &[u8]) -> Bytes {
    let mut writer = Writer::framed(1);
    writer.raw(body);
    writer.finish()
}

/// A record, a packet and a session token, each without its frame.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let (origin, time) = (Origin::from_raw(7), Time::of_millis);
    let change = |(space, name, ms, length): (Space, &'static str, u64, Option<usize>)| {
        let stamp = Stamp { time: time(ms), origin };
        let value = length.map(|length| vec![b'v'; length].into());
        let (name, seen) = (name.into(), time(1));
        Change::new(Key { space, name }, Entry { stamp, seen, value })
    };
    let changes = [
        (Space::Value, "a", 5, Some(1)),
        (Space::Value, "", 6, None),
        (Space::Value, "a name longer than a fence", 7, Some(0)),
        (Space::Member, "\x01sm", 8, Some(0)),
    ];
    let changes = changes.map(change).to_vec();
    let known: Vector = [(origin, time(8))].into_iter().collect();
    let record = |length| Record {
        changes: changes.clone(),
        repairs: vec![change((Space::Value, "a", 9, Some(length)))],
        known: known.clone(),
        ..Record::default()
    };
    let packet = Packet {
        from: "eu".into(),
        hello: Some(Hello { address: "eu:6000".into(), known: known.clone(), ..Hello::default() }),
        data: Some(Data { changes: changes.clone(), ..Data::default() }),
        ..Packet::default()
    };
    let [small, large] = [3, 3_000].map(|length| record(length).encode());
    let framed = [small, large, packet.encode(), Session { seen: known }.encode()];
    framed.map(|bytes| bytes[HEAD_BYTES..].to_vec()).to_vec()
}
