//! `DUMP` and `RESTORE`: payloads are interchangeable with a real Redis, and errors are the same.

use bytes::Bytes;
use rdb::{Element, Id, Writer};
use resp::{Value, ValueDecoder};
use testkit::{Client, Redis};

use crate::server::Server;

const OK: Value = Value::Simple(Bytes::from_static(b"OK"));

enum Peer {
    Ours(Box<Server>),
    Theirs(Client),
}

impl Peer {
    /// Runs a command line; `$` stands for the payload.
    fn run(&mut self, line: &str, payload: &[u8]) -> Value {
        let words = line.split(' ').map(|it| if it == "$" { payload } else { it.as_bytes() });
        let words: Vec<_> = words.collect();
        match self {
            Self::Ours(server) => {
                let reply = ValueDecoder::new().decode(&mut server.call(&words));
                reply.expect("a valid reply").expect("a complete reply")
            }
            Self::Theirs(client) => client.call_bytes(&words),
        }
    }

    fn dump(&mut self, key: &str) -> Bytes {
        match self.run(&format!("DUMP {key}"), b"") {
            Value::Bulk(payload) => payload,
            other => unreachable!("DUMP {key}: {other:?}"),
        }
    }
}

fn ours() -> Peer {
    Peer::Ours(Box::default())
}

/// Redis checks every detail of a payload.
fn both() -> Option<(Redis, [Peer; 2])> {
    let redis = Redis::start_with(&["--sanitize-dump-payload", "yes"])?;
    let client = Client::connect(redis.address());
    Some((redis, [ours(), Peer::Theirs(client)]))
}

fn payload(elements: &[Element<'_>]) -> Vec<u8> {
    let mut writer = Writer::default();
    elements.iter().for_each(|it| writer.push(*it));
    writer.take().expect("there are elements")
}

/// Writes that give the key `k` `count` elements, and reads that return all of them.
fn cases(count: usize) -> Vec<(Vec<String>, Vec<String>)> {
    // The longest makes a listpack item of 16,383 bytes, where its trailing size changes width.
    let lengths = [0, 1, 63, 64, 4_095, 4_096, 16_378];
    let item = |at: usize| match lengths.get(at).filter(|_| count > 100) {
        Some(length) => "x".repeat(*length),
        None => (at * at * at * 1_001).to_string(),
    };
    let each = |line: &dyn Fn(usize) -> String| (0..count).map(line).collect::<Vec<_>>();
    let all = |lines: &str| lines.split('|').map(str::to_owned).collect::<Vec<_>>();
    let counted = |name: &str, lines| [all(&format!("{name} k")), lines].concat();
    // Servers disagree about a stream with the longest item, which has a test of its own.
    let entries = each(&|at| {
        format!("XADD k {}-{} f{} {:.16377}", at / 3 + 1, at % 3 * 40_000, at / 50, item(at))
    });
    let groups = all(
        "XGROUP CREATE k idle 1-0|XGROUP CREATE k g 0|XREADGROUP GROUP g a COUNT 3 STREAMS k >\
         |XCLAIM k g b 0 1-40000 RETRYCOUNT 9|XDEL k 1-0",
    );
    vec![
        (each(&|at| format!("APPEND k {}", item(at))), all("GET k")),
        (each(&|at| format!("PFADD k {}", item(at))), all("PFCOUNT k")),
        (each(&|at| format!("RPUSH k {}", item(at))), all("LRANGE k 0 -1")),
        (
            each(&|at| format!("SADD k {}", item(at))),
            counted("SCARD", each(&|at| format!("SISMEMBER k {}", item(at)))),
        ),
        (
            each(&|at| format!("ZADD k {} {}", ["-inf", "0.5", "7"][at % 3], item(at))),
            all("ZRANGE k 0 -1 WITHSCORES"),
        ),
        (
            each(&|at| format!("HSET k f{at} {}", item(at))),
            counted("HLEN", each(&|at| format!("HGET k f{at}"))),
        ),
        (
            [entries, groups].concat(),
            all("XRANGE k - +|XREVRANGE k + -|XPENDING k g|XPENDING k idle|XADD k 1-* f v\
                 |XREADGROUP GROUP g a STREAMS k 0|XREADGROUP GROUP idle c COUNT 1 STREAMS k >"),
        ),
        (all("XGROUP CREATE k g 5-5 MKSTREAM"), all("XLEN k|XPENDING k g")),
    ]
}

#[test]
fn payloads_are_interchangeable_with_redis() {
    let Some((_redis, mut peers)) = both() else {
        return;
    };
    for (writes, reads) in [5, 300].into_iter().flat_map(cases) {
        let (mut payloads, mut originals) = (Vec::new(), Vec::new());
        for peer in &mut peers {
            peer.run("DEL k", b"");
            for line in &writes {
                assert!(!matches!(peer.run(line, b""), Value::Error(_)), "{line:.80}");
            }
            payloads.push(peer.dump("k"));
            originals.push(reads.iter().map(|it| peer.run(it, b"")).collect::<Vec<_>>());
        }
        for (from, to) in [(0, 0), (0, 1), (1, 0)] {
            let context = format!("{:.20} from {from} to {to}", writes[0]);
            assert_eq!(peers[to].run("RESTORE k 0 $ REPLACE", &payloads[from]), OK, "{context}");
            for (read, original) in reads.iter().zip(&originals[to]) {
                assert!(peers[to].run(read, b"") == *original, "{context}: {read:.80}");
            }
        }
    }
}

#[test]
fn a_stream_with_two_layouts_is_restored_whole_or_refused() {
    let Some((_redis, mut peers)) = both() else {
        return;
    };
    let payloads = peers.each_mut().map(|peer| {
        peer.run("XADD k 1-0 f $ g h", &[b'x'; 16_378]);
        peer.dump("k")
    });
    let original = peers[0].run("XRANGE k - +", b"");
    for (from, to) in [(0, 0), (1, 0), (0, 1)] {
        let reply = peers[to].run("RESTORE k 0 $ REPLACE", &payloads[from]);
        let is_too_new =
            matches!(&reply, Value::Error(it) if it.starts_with(b"ERR DUMP payload v"));
        assert!(reply == OK || (to == 1 && is_too_new), "from {from} to {to}: {reply:?}");
        assert!(peers[to].run("XRANGE k - +", b"") == original, "from {from} to {to}");
    }
}

#[test]
fn options_and_errors_match_redis() {
    const LINES: &str = "DUMP k|DUMP|RESTORE k 0|RESTORE k 0 $|RESTORE k 0 $|RESTORE k x $\
        |RESTORE k x $ REPLACE|RESTORE k -1 $ REPLACE|RESTORE k 0 $ replace IDLETIME 5\
        |RESTORE k 0 $ REPLACE FREQ 255|RESTORE k 0 $ FREQ 256|RESTORE k 0 $ FREQ -1\
        |RESTORE k 0 $ IDLETIME -1|RESTORE k 0 $ IDLETIME x|RESTORE k 0 $ IDLETIME\
        |RESTORE k 0 $ IDLETIME 1 FREQ 1|RESTORE k 0 $ FREQ 1 IDLETIME 1|RESTORE k 0 $ OTHER\
        |RESTORE k 4102444800000 $ ABSTTL REPLACE|PEXPIRETIME k|RESTORE k 0 $ REPLACE|PTTL k\
        |RESTORE k 1 $ REPLACE ABSTTL|EXISTS k|RESTORE k 1 $ ABSTTL|EXISTS k|DEL k";
    let Some((_redis, [mut ours, mut theirs])) = both() else {
        return;
    };
    let valid = payload(&[Element::Member(b"a")]);
    let twice = payload(&[Element::Member(b"a"), Element::Member(b"a")]);
    let (damaged, empty) = ([b"\x01", &valid[1..]].concat(), rdb::write_functions([]));
    for payload in [&valid[..], &twice, &damaged, &empty, &valid[..5], b""] {
        for line in LINES.split('|') {
            assert_eq!(ours.run(line, payload), theirs.run(line, payload), "{line}: {payload:?}");
        }
    }
}

#[test]
fn deadlines_of_keys_and_fields_are_restored() {
    let mut server = Server::default();
    let now_ms = server.now_ms;
    let field =
        |name, after_ms: Option<u64>| Element::Field(name, b"v", after_ms.map(|it| now_ms + it));
    let fields = [field(b"due", Some(0)), field(b"soon", Some(50)), field(b"kept", None)];
    server.call(&[&b"RESTORE"[..], b"h", b"900", &payload(&fields)]);
    assert_eq!(server.storage.events, [("restore".to_owned(), b"h".to_vec())]);
    server.expect("PTTL h => :900\nHPTTL h FIELDS 3 due soon kept => *3 :-2 :50 :-1");
    let dump = server.call(&["DUMP", "h"]);
    assert!(dump.ends_with(&[&payload(&fields[1..])[..], b"\r\n"].concat()));
    server.now_ms += 50;
    server.expect("HKEYS h => *1 kept");
    server.call(&[&b"RESTORE"[..], b"h", b"0", &payload(&fields[..1]), b"REPLACE"]);
    assert_eq!(server.storage.events, [("del".to_owned(), b"h".to_vec())]);
    server.expect("EXISTS h => :0");
}

#[test]
fn append_extends_a_value_and_a_failure_changes_nothing() {
    let mut peer = ours();
    let entry = |ms| payload(&[Element::Entry(Id(ms, 0), &[b"f", b"v"])]);
    let item = payload(&[Element::Item(b"a")]);
    for (line, payload, expected) in [
        ("RESTORE l 5000 $ APPEND", &item, "OK"),
        ("RESTORE l 0 $ APPEND", &item, "OK"),
        ("RESTORE l 0 $ APPEND REPLACE", &item, "syntax"),
        ("RESTORE l 0 $ APPEND", &entry(1), "WRONGTYPE"),
        ("RESTORE l 9223372036854775807 $ REPLACE", &item, "invalid expire time"),
        ("RESTORE l 0 $ REPLACE", &rdb::write_functions([&b"x"[..]]), "Bad data format"),
        ("LLEN l", &item, "Integer(2)"),
        ("PTTL l", &item, "Integer(5000)"),
        ("RESTORE s 0 $", &entry(2), "OK"),
        ("RESTORE s 0 $ APPEND", &entry(2), "smaller than the target stream top item"),
        ("RESTORE s 0 $ APPEND", &entry(3), "OK"),
        ("XLEN s", &item, "Integer(2)"),
    ] {
        let reply = format!("{:?}", peer.run(line, payload));
        assert!(reply.contains(expected), "{line}: {reply}");
    }
}

#[test]
fn a_dump_may_exceed_the_limit_on_the_replies_of_a_view() {
    let (mut peer, item) = (ours(), vec![7; 12 << 20]);
    (0..3).for_each(|_| drop(peer.run("RPUSH k $", &item)));
    let reply = peer.run("DUMP k", b"");
    assert!(matches!(reply, Value::Bulk(it) if it.len() > 36 << 20));
}
