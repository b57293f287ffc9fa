//! The same scripts here and in a real Redis.

use std::cell::RefCell;
use std::rc::Rc;

use kv_script::{Interpreter, KillSwitch};
use resp::{Protocol, ValueDecoder};
use stdx::Prng;
use testkit::{Client, Redis};

use crate::{GENEROUS, Peer, run};

struct Pair {
    ours: Interpreter,
    theirs: Client,
    protocol: Protocol,
    differences: Vec<String>,
    _redis: Redis,
}

impl Pair {
    fn start(protocol: Protocol) -> Option<Self> {
        let redis = Redis::start()?;
        let connect = || Client::connect(redis.address());
        let (host, mut theirs) = (Rc::new(RefCell::new(Peer(connect()))), connect());
        if protocol == Protocol::Resp3 {
            theirs.call_bytes(&[b"HELLO", b"3"]);
        }
        Some(Self {
            ours: Interpreter::new(host, GENEROUS, KillSwitch::default()),
            theirs,
            protocol,
            differences: Vec::new(),
            _redis: redis,
        })
    }

    fn compare(&mut self, source: &str, arguments: &[&[u8]]) {
        self.theirs.call_bytes(&[b"FLUSHALL"]);
        let ours = run(&mut self.ours, (source, None), arguments, self.protocol);
        let ours = ValueDecoder::new().decode(&mut ours.expect("no limit is exceeded"));
        let ours = ours.ok().flatten().expect("one reply");
        self.theirs.call_bytes(&[b"FLUSHALL"]);
        let request: &[&[u8]] = &[b"EVAL", source.as_bytes(), b"1", b"key"];
        let theirs = self.theirs.call_bytes(&[request, arguments].concat());
        if ours != theirs {
            let arguments: Vec<_> = arguments.iter().map(|it| it.escape_ascii()).collect();
            let arguments: Vec<_> = arguments.iter().map(ToString::to_string).collect();
            let difference = format!("{source} {arguments:?}\n  {ours:?}\n  {theirs:?}");
            self.differences.push(difference);
        }
    }

    fn finish(mut self) {
        self.differences.truncate(20);
        assert!(self.differences.is_empty(), "{}", self.differences.join("\n"));
    }
}

#[test]
fn scripts_reply_as_in_redis() {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let Some(mut pair) = Pair::start(protocol) else {
            return;
        };
        let lines = include_str!("scripts.txt").lines();
        for source in lines.filter(|it| !it.is_empty() && !it.starts_with("--")) {
            pair.compare(&source.replace('\u{b6}', "\n"), &[b"a", b"7"]);
        }
        pair.finish();
    }
}

fn text(random: &mut Prng, pieces: &[&str], count_max: u64) -> Vec<u8> {
    let count = random.below(count_max + 1);
    let pieces = (0..count).map(|_| pieces[random.index(pieces.len())]);
    pieces.flat_map(str::bytes).collect()
}

#[test]
fn random_patterns_match_as_in_redis() {
    const SCRIPT: &str = "local s, p, all = ARGV[1], ARGV[2], {}
        for _, f in ipairs{string.find, string.match} do
          all[#all + 1] = {pcall(f, s, p)}
          all[#all + 1] = {pcall(f, s, p, -3)}
        end
        all[#all + 1] = {pcall(string.gsub, s, p, '<%0%1>')}
        all[#all + 1] = {pcall(string.gsub, s, p, function(a, b) return b end, 2)}
        pcall(function() for a, b in s:gmatch(p) do all[#all + 1] = {a, b} end end)
        return all";
    const ITEMS: &[&str] = &[
        "a", "b", ".", "%a", "%d", "%S", "%p", "*", "+", "-", "?", "(", ")", "(.)", "(a*)", "()",
        "^", "$", "[ab]", "[^a]", "[a-c1]", "[%d-]", "[]]", "[", "%", "%1", "%b()", "%f[%w]",
    ];
    let Some(mut pair) = Pair::start(Protocol::Resp2) else {
        return;
    };
    let mut random = Prng::from_seed(1);
    for _ in 0..1_500 {
        let subject = text(&mut random, &["a", "b", "1", " ", "(", ")", "]", "-"], 8);
        pair.compare(SCRIPT, &[&subject, &text(&mut random, ITEMS, 5)]);
    }
    pair.finish();
}

#[test]
fn random_documents_decode_as_in_redis() {
    const JSON: &str = "local ok, it = pcall(cjson.decode, ARGV[1])
        return {ok, ok and {pcall(cjson.encode, it)} or it, ok and cmsgpack.pack(it)}";
    const TOKENS: &[&str] = &[
        "[", "]", "{", "}", ",", ":", "\"k\"", "{\"k\":", "[1,", "\"", "\\", "\\n", "\\u00e9", "1",
        "-", "0", ".5", "e3", "true", "null", " ", "+", "inf", "\\ud83d", "\\ude00", "/",
    ];
    const MSGPACK: &str = "local all = {pcall(cmsgpack.unpack, ARGV[1])}
        return cmsgpack.pack(all[1], all[2], all[3])";
    const BYTES: &[u8] =
        b"\x00\x01\x02\x7f\x81\x90\x91\x92\xa1\xc1\xc3\xcc\xcd\xd0\xd1\xd2\xd9\xff";
    let Some(mut pair) = Pair::start(Protocol::Resp2) else {
        return;
    };
    let mut random = Prng::from_seed(2);
    for _ in 0..1_000 {
        pair.compare(JSON, &[&text(&mut random, TOKENS, 5)]);
        let bytes = (0..random.below(6)).map(|_| BYTES[random.index(BYTES.len())]);
        pair.compare(MSGPACK, &[&bytes.collect::<Vec<_>>()]);
    }
    pair.finish();
}
