//! Every listing by every method, against a model of a keyspace.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use kv_commands::{Handler, Method};
use kv_core::slot::cursor_of_slot;
use kv_core::view::key_only;
use kv_core::{
    ClusterTime, Command, Kind, ListPage, Meta, Reply, Seen, SlotSet, TransactionReply, glob_match,
    hash_slot,
};
use resp::{Encoder, Protocol, Value, ValueDecoder};

use crate::with_request;

const METHODS: [Method; 2] = [Method::Any, Method::OneRead];

/// Keys in the order of a scan, each with its cursor.
struct Keyspace(Vec<(u64, Bytes)>);

/// A user who may not list the keys that end in 7.
fn is_visible(key: &[u8]) -> bool {
    !key.ends_with(b"7")
}

/// The keys that contain a 2 are sorted sets, in either stored form.
fn meta_of(key: &[u8]) -> Meta {
    let kind = if key.contains(&b'2') {
        [Kind::SortedSet, Kind::LazySortedSet][key.len() % 2]
    } else {
        Kind::String
    };
    Meta { kind, ..key_only(Bytes::new()).meta }
}

impl Keyspace {
    /// `count` keys spread over many slots, and `count` more in a single slot.
    fn of(count: usize) -> Self {
        let names = (0..count).flat_map(|it| [format!("key{it}"), format!("{{tag}}{it}")]);
        let position =
            |(key, at): (String, u64)| (cursor_of_slot(hash_slot(key.as_bytes())) + at, key.into());
        let mut keys: Vec<_> = names.zip(1..).map(position).collect();
        keys.sort();
        Self(keys)
    }

    fn keys(&self, wanted: impl Fn(&[u8]) -> bool) -> BTreeSet<Bytes> {
        let keys = self.0.iter().map(|(_, key)| key.clone());
        keys.filter(|key| wanted(key)).collect()
    }

    fn run(&self, command: &Command<'_>, slots: &SlotSet) -> Reply {
        let page = |keys: BTreeSet<Bytes>| {
            Reply::Listing(Box::new(ListPage {
                items: keys.into_iter().map(key_only).collect(),
                ..ListPage::default()
            }))
        };
        let is_here = |key: &[u8]| slots.contains(hash_slot(key));
        let replies = match command {
            Command::Count => {
                let count = self.keys(is_here).len().try_into();
                return Reply::Integer(count.expect("there are few keys"));
            }
            Command::Keys { pattern } => {
                return page(self.keys(|key| is_here(key) && glob_match(pattern, key)));
            }
            Command::Read(read) => vec![self.run(&read.reads[0], &read.slots)],
            Command::Scan { cursor, count, .. } => {
                let mut rest = self.0.iter().skip_while(|(at, _)| at < cursor);
                let step = (0..*count).zip(&mut rest).map(|(_, it)| it.1.clone());
                let step = page(step.collect());
                vec![Reply::Version(rest.next().map_or(0, |it| it.0)), step]
            }
            Command::List(query) => {
                let keys = self.keys(|_| true);
                let records = keys.iter().map(|key| (&key[..], meta_of(key), &b""[..]));
                return Reply::Listing(Box::new(ListPage::new(query, records)));
            }
            Command::Transaction(looks) => looks
                .then
                .iter()
                .map(|look| {
                    let record = look.first_key().map(|key| (meta_of(key), Bytes::new()));
                    let time = ClusterTime::default();
                    Reply::Seen(Box::new(Seen { time, record }))
                })
                .collect(),
            other => unreachable!("{other:?} is no listing"),
        };
        let succeeded = true;
        Reply::Transaction(Box::new(TransactionReply { succeeded, replies }))
    }

    fn list(&self, request: &str, slots: &SlotSet, method: Method, random: u64) -> Value {
        let words: Vec<_> = request.split(' ').map(str::as_bytes).collect();
        let listing = with_request(&words, |spec, request| match spec.handler {
            Handler::Listing(parse) => parse(request).expect("the request is valid"),
            _ => unreachable!("{} is a listing", spec.name),
        });
        let (mut walk, mut reads) = (listing.walk(slots.clone(), method, random), 0);
        while let Some(command) = walk.next_read() {
            let is_scan = matches!(command, Command::Scan { .. } | Command::Transaction(_));
            assert!(method == Method::Any || !is_scan);
            let reply = self.run(&command, &SlotSet::all());
            walk.feed(&reply, &is_visible).expect("the reply fits");
            reads += 1;
        }
        assert!(method != Method::OneRead || reads == 1, "{request}");
        let mut bytes = BytesMut::new();
        walk.write(&mut Encoder::new(&mut bytes, Protocol::Resp3));
        let reply = ValueDecoder::new().decode(&mut bytes).ok().flatten();
        reply.expect("it is one whole reply")
    }
}

fn set_of(value: &Value) -> BTreeSet<Bytes> {
    let Value::Array(keys) = value else {
        unreachable!("{value:?} is an array");
    };
    let keys = keys.iter().map(|key| match key {
        Value::Bulk(key) => key.clone(),
        other => unreachable!("{other:?} is a key"),
    });
    keys.collect()
}

/// All slots, some, and none.
fn scopes() -> [SlotSet; 3] {
    let some = "100-5000,9000-12000".parse().expect("they are slots");
    [SlotSet::all(), some, SlotSet::default()]
}

#[test]
fn keys_scan_and_dbsize_cover_exactly_their_slots() {
    let keyspace = Keyspace::of(300);
    for (slots, method) in scopes().iter().flat_map(|it| METHODS.map(|by| (it, by))) {
        let list = |request: &str| keyspace.list(request, slots, method, 0);
        let is_here = |key: &[u8]| slots.contains(hash_slot(key));
        let count = keyspace.keys(is_here).len();
        assert_eq!(list("DBSIZE"), Value::Integer(count.try_into().unwrap()));
        let expected = keyspace.keys(|key| is_here(key) && is_visible(key) && key.contains(&b'1'));
        assert_eq!(set_of(&list("KEYS *1*")), expected, "{method:?}");

        let sets = expected.iter().filter(|key| key.contains(&b'2')).cloned();
        for (options, expected) in [
            ("MATCH *1* TYPE zset", sets.collect()),
            ("MATCH *1*", expected),
            ("TYPE unknown", BTreeSet::new()),
        ] {
            let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
            for _ in 0..100 {
                let Value::Array(page) = list(&format!("SCAN {cursor} {options} COUNT 20")) else {
                    panic!("SCAN replies with an array");
                };
                let Value::Bulk(next) = &page[0] else {
                    panic!("{page:?}");
                };
                cursor = String::from_utf8_lossy(next).into_owned();
                found.extend(set_of(&page[1]));
                if cursor == "0" {
                    break;
                }
            }
            assert_eq!((&*cursor, found), ("0", expected), "{method:?}");
        }
    }
}

#[test]
fn a_scan_with_a_costly_pattern_returns_after_one_step() {
    let (keyspace, pattern) = (Keyspace::of(50), format!("*{}*", "a?".repeat(12_000)));
    let reply = keyspace.list(&format!("SCAN 0 MATCH {pattern}"), &SlotSet::all(), Method::Any, 0);
    let third_key = Value::Bulk(keyspace.0[2].0.to_string().into());
    assert_eq!(reply, Value::Array(vec![third_key, Value::Array(Vec::new())]));
}

#[test]
fn the_keys_of_a_slot_are_counted_and_listed() {
    let (keyspace, slot) = (Keyspace::of(300), hash_slot(b"tag"));
    let all = keyspace.keys(|key| hash_slot(key) == slot);
    let visible = keyspace.keys(|key| hash_slot(key) == slot && is_visible(key));
    for (slots, method) in scopes().iter().flat_map(|it| METHODS.map(|by| (it, by))) {
        let list = |request: String| keyspace.list(&request, slots, method, 0);
        let count = list(format!("CLUSTER COUNTKEYSINSLOT {slot}"));
        assert_eq!(count, Value::Integer(all.len().try_into().unwrap()));
        for count_max in [0, 1, 64, 65, 1_000] {
            let found = set_of(&list(format!("CLUSTER GETKEYSINSLOT {slot} {count_max}")));
            assert_eq!(found.len(), visible.len().min(count_max), "{method:?}");
            assert!(found.is_subset(&visible));
        }
    }
}

#[test]
fn a_random_key_is_any_visible_one_and_null_only_without_any() {
    for (slots, method) in scopes().iter().flat_map(|it| METHODS.map(|by| (it, by))) {
        for keyspace in [0, 1, 8].map(Keyspace::of) {
            let (mut prng, mut found) = (stdx::Prng::from_seed(7), BTreeSet::new());
            let expected = keyspace.keys(|key| slots.contains(hash_slot(key)) && is_visible(key));
            for _ in 0..300 {
                match keyspace.list("RANDOMKEY", slots, method, prng.below(u64::MAX)) {
                    Value::Bulk(key) => drop(found.insert(key)),
                    other => assert!(other == Value::Null && expected.is_empty(), "{method:?}"),
                }
            }
            assert_eq!(found, expected, "{method:?}");
        }
    }
}
