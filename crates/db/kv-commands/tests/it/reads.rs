//! Every read of the table, from a local view and from the replies of a state machine.

use std::borrow::Cow;

use bytes::BytesMut;
use kv_commands::{CommandError, CommandTable, Context, Handler, Source, Spec};
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::opcode::{Found, Records};
use kv_core::{
    Batch, ClusterTime, Command, Deadline, Expiry, MapTable, Put, Reply, StateMachine,
    begin_payload,
};
use resp::{Encoder, Protocol, Request};
use stdx::Prng;

use crate::with_request;

const NOW_MS: u64 = 1_000;
const LARGE_BYTES: usize = 100_000;

#[derive(Default)]
struct Replica(StateMachine, MapTable);

impl Replica {
    fn filled() -> Self {
        let (mut replica, large) = (Self::default(), vec![b'x'; LARGE_BYTES]);
        let expiring = Put {
            expiry: Expiry::Set(Deadline::After(5_400)),
            ..Put::new(b"expiring", b"soon gone")
        };
        let puts = [
            Put::new(b"number", b"-17"),
            Put::new(b"empty", b""),
            Put::new(b"large", &large),
            expiring,
        ];
        replica.apply(&puts.map(Command::Put));
        replica
    }

    /// Runs commands through the log, and their replies through the codec.
    fn apply(&mut self, commands: &[Command<'_>]) -> Vec<Reply> {
        let (mut batch, mut entry, mut replies) = (Batch::new(), BytesMut::new(), Vec::new());
        commands.iter().for_each(|command| batch.push(command));
        begin_payload(&mut entry, NOW_MS);
        entry.extend_from_slice(batch.bytes());
        let applied = self.0.apply_entry(&mut self.1, &entry, Some(&mut replies));
        applied.expect("it was encoded here");
        let decode = |reply: &Reply| Reply::decode(&mut reply.encoded()).expect("so were they");
        replies.iter().map(decode).collect()
    }

    /// The reply, and the bytes of values that the state machine returned for it.
    fn read(&mut self, words: &[&[u8]], is_routed: bool) -> (String, usize) {
        with_request(words, |spec, request| {
            let Handler::Read(read) = spec.handler else {
                unreachable!("{} is a read", spec.name);
            };
            if !is_routed {
                return (answer(spec, request, Source::Local(self)), 0);
            }
            match read.commands(spec, request) {
                Ok(commands) => {
                    let replies = self.apply(&commands);
                    let bytes = replies.iter().map(Reply::payload_bytes).sum();
                    (answer(spec, request, Source::Replies(&replies)), bytes)
                }
                Err(error) => (error.text().to_owned(), 0),
            }
        })
    }
}

impl Records for Replica {
    type Error = CommandError;

    fn time(&self) -> ClusterTime {
        self.0.time()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        let record = self.1.0.get(key);
        Ok(record.map(|(meta, value)| (*meta, Cow::Borrowed(&value[..]))))
    }
}

fn answer(spec: &Spec, request: &Request<'_>, source: Source<'_>) -> String {
    let Handler::Read(read) = spec.handler else {
        unreachable!("{} is a read", spec.name);
    };
    let mut bytes = BytesMut::new();
    let mut out = Encoder::new(&mut bytes, Protocol::Resp3);
    match read.answer(spec, request, source, &mut Context::new(&|| NOW_MS), &mut out) {
        Ok(()) => String::from_utf8_lossy(&bytes).replace("\r\n", " "),
        Err(error) => {
            assert!(bytes.is_empty(), "{request:?}");
            error.text().to_owned()
        }
    }
}

#[test]
fn every_read_replies_the_same_wherever_it_runs() {
    let (mut replica, mut prng) = (Replica::filled(), Prng::from_seed(26));
    let too_long = "k".repeat(KEY_BYTES_MAX + 1);
    let keys = ["number", "empty", "large", "expiring", "absent", &too_long];
    let others = ["0", "2", "-1", "-3", "x", "LEN", "SAMPLES"];
    let table = CommandTable::new();
    let reads = table.all().iter();
    for spec in reads.filter(|it| {
        matches!(it.handler, Handler::Read(_))
            && (it.op.is_none() || it.name.contains('|') && !it.name.starts_with('x'))
    }) {
        let mut successes = 0;
        for _ in 0..100 {
            let mut words: Vec<_> = spec.name.split('|').map(str::as_bytes).collect();
            let extra = if spec.arity < 0 { prng.index(3) } else { 0 };
            let count = spec.arity.unsigned_abs() as usize + extra;
            for at in words.len()..count {
                let is_key = spec.keys.positions(count).any(|it| it == at);
                let choices = if is_key { &keys[..] } else { &others };
                words.push(prng.choose(choices).unwrap().as_bytes());
            }
            let (local, _) = replica.read(&words, false);
            let (remote, _) = replica.read(&words, true);
            assert!(remote == local, "{}: {remote:.80}", spec.name);
            successes += usize::from(!local.starts_with("ERR"));
        }
        assert!(successes > 0, "{} always failed", spec.name);
    }
}

#[test]
fn a_read_returns_its_result_and_not_the_value() {
    let mut replica = Replica::filled();
    for (request, expected) in [
        ("STRLEN large", ":100000 "),
        ("STRLEN absent", ":0 "),
        ("GETRANGE large -2 -1", "$2 xx "),
        ("GETRANGE absent 0 -1", "$0  "),
        ("DIGEST empty", "$16 2d06800538d394c2 "),
        ("OBJECT ENCODING large", "$3 raw "),
        ("OBJECT ENCODING number", "$3 int "),
        ("MEMORY USAGE large", ":100061 "),
        ("EXISTS large large absent", ":2 "),
        ("TYPE large", "+string "),
        ("TTL expiring", ":5 "),
    ] {
        let words: Vec<_> = request.split(' ').map(str::as_bytes).collect();
        let (reply, bytes) = replica.read(&words, true);
        assert_eq!(reply, expected, "{request}");
        assert!(bytes <= 16, "{request} moved {bytes} bytes");
    }
}

#[test]
fn a_saved_reply_of_another_request_is_an_error() {
    for replies in [&[][..], &[Reply::Integer(1)]] {
        let reply = with_request(&[b"MGET", b"a", b"b"], |spec, request| {
            answer(spec, request, Source::Replies(replies))
        });
        assert_eq!(reply, CommandError::NO_REPLY.text());
    }
}
