//! Seeded differential testing against a real Redis: replies in RESP2 and RESP3, and keyspace
//! events. Some requests are corrupted first, so errors and their precedence are compared, too.
//!
//! `KONTIKI_DIFFERENTIAL_SEEDS=100` runs that many seeds instead of two.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::PathBuf;

use bytes::BytesMut;
use kv_commands::{CommandTable, Flags};
use resp::{Protocol, encode_request};
use stdx::Prng;
use testkit::{Redis, peers};

use crate::server::Server;

/// The average number of times that one seed sends each template.
const ROUNDS: usize = 30;

/// Arguments that are substituted or inserted to corrupt a request.
const JUNK: [&str; 7] = ["x", "0", "1", "-1", "2", "2.5", ""];

/// Templates, and the choice of their arguments.
pub(crate) struct Suite {
    /// Every command of these groups that does not block needs a template.
    pub(crate) groups: &'static [&'static str],
    /// Requests, separated by `|`. Words are separated by a space, and may follow these marks:
    ///
    /// | Mark | Meaning |
    /// | --- | --- |
    /// | `@7.2` | Only if Redis has at least this version. |
    /// | `!` | Never damaged. |
    /// | `~`, `~~` | The order of the reply's elements, or of its pairs, is unspecified. |
    /// | `?` | Only the reply's shape is specified. A write's key is deleted afterwards. |
    /// | `^` | A stream's times and its radix tree's size are not compared. |
    pub(crate) templates: &'static str,
    /// The arguments for a placeholder; `None` for any other word.
    pub(crate) fill: fn(&str, &mut Prng) -> Option<Vec<String>>,
}

struct Template {
    marks: Vec<&'static str>,
    words: Vec<&'static str>,
}

impl Suite {
    pub(crate) fn run(&self) {
        self.run_against(peers::program("redis-server"));
    }

    /// For the commands that only Valkey has.
    pub(crate) fn run_against_valkey(&self) {
        self.run_against(peers::valkey());
    }

    fn run_against(&self, program: Option<PathBuf>) {
        let (table, mut templates) = (CommandTable::new(), self.parse());
        self.assert_coverage(&table, &templates);
        let Some(program) = program else { return };
        let redis = Redis::start_program(&program, &["--notify-keyspace-events", "EA"]);
        let version = Peer::connect(&redis).version();
        templates.retain(|template| template.version() <= version);
        for seed in 0..seed_count() {
            let (mut prng, mut pair) = (Prng::from_seed(seed), Pair::new(&redis, seed, version));
            for _ in 0..ROUNDS * templates.len() {
                let template = &templates[prng.index(templates.len())];
                let request = self.request(template, &table, &mut prng);
                let command = table.find(request[0].as_bytes()).expect("a known command");
                let is_call = command.spec.op.is_some() || !command.spec.subcommands().is_empty();
                pair.compare(&request, &template.marks, is_call);
                if template.marks.contains(&"?") && !command.spec.is_read() && request.len() > 1 {
                    pair.compare(&["DEL".to_owned(), request[1].clone()], &[], false);
                }
            }
        }
    }

    fn parse(&self) -> Vec<Template> {
        let parse = |text: &'static str| {
            let mut marks: Vec<_> = text.split(' ').collect();
            let name = marks.iter().position(|it| it.starts_with(char::is_alphabetic));
            let words = marks.split_off(name.expect("a template names a command"));
            Template { marks, words }
        };
        self.templates.split('|').map(parse).collect()
    }

    fn assert_coverage(&self, table: &CommandTable, templates: &[Template]) {
        let names = templates.iter().flat_map(|it| it.words.chunks(2).next());
        let names = names.flat_map(|it| [it[0].to_lowercase(), it.join("|").to_lowercase()]);
        let names: BTreeSet<_> = names.collect();
        for group in self.groups {
            let specs: Vec<_> = table.all().iter().filter(|it| it.group == *group).collect();
            assert!(!specs.is_empty(), "no command is in the group {group}");
            let specs = specs.iter().filter(|it| !it.name.ends_with("|help"));
            for spec in specs.filter(|it| !it.flags.has(Flags::BLOCKING)) {
                assert!(names.contains(spec.name), "{} has no template", spec.name);
            }
        }
    }

    fn request(&self, template: &Template, table: &CommandTable, prng: &mut Prng) -> Vec<String> {
        let mut words = vec![template.words[0].to_owned()];
        for word in &template.words[1..] {
            words.extend((self.fill)(word, prng).unwrap_or_else(|| vec![(*word).to_owned()]));
        }
        let command = table.find(words[0].as_bytes());
        let name_words =
            1 + usize::from(command.is_some_and(|it| !it.spec.subcommands().is_empty()));
        if !template.marks.contains(&"!") && prng.chance(1, 6) {
            let at = name_words + prng.index(words.len() + 1 - name_words);
            let removed = at..words.len().min(at + prng.index(2));
            let added = prng.chance(2, 3).then(|| pick(prng, &JUNK));
            words.splice(removed, added);
        }
        words
    }
}

impl Template {
    fn version(&self) -> (u32, u32) {
        let mark = self.marks.iter().find_map(|it| it.strip_prefix('@'));
        mark.map_or((0, 0), parse_version)
    }
}

pub(crate) fn pick(prng: &mut Prng, choices: &[&str]) -> String {
    choices[prng.index(choices.len())].to_owned()
}

#[expect(clippy::disallowed_methods, reason = "a test, not the core")]
fn seed_count() -> u64 {
    let count = std::env::var("KONTIKI_DIFFERENTIAL_SEEDS");
    count.map_or(2, |count| count.parse().expect("a number of seeds"))
}

fn parse_version(text: &str) -> (u32, u32) {
    let mut numbers = text.split('.').map(|it| it.parse().expect("a number"));
    numbers.next().zip(numbers.next()).expect("a version")
}

/// Both servers, in the same state.
struct Pair {
    ours: Server,
    theirs: Peer,
    subscriber: Peer,
    seed: u64,
    /// Before 7.2, Redis prints doubles with 17 digits.
    has_long_doubles: bool,
    /// Before 7.2, Redis creates a stream's consumer only when it receives something.
    has_lazy_consumers: bool,
}

impl Pair {
    /// Odd seeds use RESP3.
    fn new(redis: &Redis, seed: u64, version: (u32, u32)) -> Self {
        let (mut ours, mut theirs) = (Server::default(), Peer::connect(redis));
        theirs.call(&["FLUSHALL"]);
        if seed % 2 == 1 {
            ours.protocol = Protocol::Resp3;
            theirs.call(&["HELLO", "3"]);
        }
        let mut subscriber = Peer::connect(redis);
        subscriber.call(&["PSUBSCRIBE", "__keyevent@0__:*"]);
        Self {
            ours,
            theirs,
            subscriber,
            seed,
            has_long_doubles: version < (7, 2),
            has_lazy_consumers: version < (7, 2),
        }
    }

    fn compare(&mut self, request: &[String], marks: &[&str], compares_events: bool) {
        self.ours.now_ms += 1;
        let mut ours = Frame::read(&mut &self.ours.call(request)[..]);
        let mut theirs = self.theirs.call(request);
        for frame in [&mut ours, &mut theirs] {
            frame.normalize_doubles(self.has_long_doubles);
            marks.iter().for_each(|mark| frame.relax(mark));
        }
        let context = || format!("seed {}: {:.400}", self.seed, request.join(" "));
        assert!(
            ours == theirs,
            "{}\n ours: {:.900}\nRedis: {:.900}",
            context(),
            ours.show(),
            theirs.show()
        );
        let mut events = self.subscriber.events();
        if self.has_lazy_consumers {
            for events in [&mut events, &mut self.ours.storage.events] {
                events.retain(|(name, _)| !name.ends_with("consumer"));
            }
        }
        if compares_events {
            assert_eq!(self.ours.storage.events, events, "{}", context());
        }
    }
}

/// A reply, with the distinctions that `resp::Value` drops, such as the kinds of null.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
struct Frame {
    kind: u8,
    /// A string's content, or else the rest of the line.
    text: Vec<u8>,
    items: Vec<Self>,
}

impl Frame {
    fn read(input: &mut impl BufRead) -> Self {
        let mut line = Vec::new();
        input.read_until(b'\n', &mut line).expect("a reply");
        let [kind, text @ .., b'\r', b'\n'] = &line[..] else {
            unreachable!("{} is a complete line", line.escape_ascii());
        };
        let (mut kind, mut text, mut items) = (*kind, text.to_vec(), Vec::new());
        match (kind, String::from_utf8_lossy(&text).parse::<usize>().ok()) {
            (b'$' | b'=', Some(length)) => {
                text = vec![0; length + 2];
                Read::read_exact(input, &mut text).expect("a whole string");
                text.truncate(length);
            }
            (b'$', None) => kind = b'!',
            (b'*' | b'~', Some(count)) => items.resize_with(count, || Self::read(input)),
            (b'%', Some(count)) => items.resize_with(2 * count, || Self::read(input)),
            _ => {}
        }
        Self { kind, text, items }
    }

    /// Redis keeps the sign of a zero score in large sorted sets only.
    fn normalize_doubles(&mut self, shortens: bool) {
        let number = String::from_utf8_lossy(&self.text).parse::<f64>().ok();
        let number = number.filter(|_| matches!(self.kind, b'$' | b','));
        if let Some(number) = number.filter(|_| shortens || self.text == b"-0") {
            self.text = (number + 0.0).to_string().into();
        }
        for item in &mut self.items {
            item.normalize_doubles(shortens);
        }
    }

    /// Removes what a mark leaves unspecified.
    fn relax(&mut self, mark: &str) {
        match (mark, &mut self.items[..]) {
            ("?", []) if matches!(self.kind, b'$' | b',' | b':') => self.text.clear(),
            ("?", items) => items.iter_mut().for_each(|item| item.relax(mark)),
            ("^", items) => relax_stream_report(items),
            // A cursor and its page.
            ("~" | "~~", [_, page]) if page.kind == b'*' => page.relax(mark),
            ("~", items) => items.sort(),
            ("~~", items) => items.as_chunks_mut::<2>().0.sort(),
            _ => {}
        }
    }

    fn show(&self) -> String {
        let own = format!("{}{:.200}", char::from(self.kind), self.text.escape_ascii().to_string());
        let parts = [own].into_iter().chain(self.items.iter().map(Self::show));
        parts.collect::<Vec<_>>().join(" ")
    }
}

/// Clears the numbers in a reply of `XPENDING` or `XINFO` that depend on the server.
fn relax_stream_report(items: &mut [Frame]) {
    // A pending entry ends with its time and its delivery count.
    if let [_, .., time, count] = items
        && [time.kind, count.kind] == *b"::"
    {
        time.text.clear();
    }
    let mut is_variable = false;
    for item in items {
        if is_variable && item.text != b"-1" {
            item.text.clear();
        }
        let name = &item.text[..];
        is_variable = matches!(name, b"idle" | b"inactive" | b"seen-time" | b"active-time")
            || name.starts_with(b"radix-tree");
        item.relax("^");
    }
}

#[expect(clippy::disallowed_types, reason = "a test, not the core")]
type Stream = std::net::TcpStream;

/// A connection to Redis.
struct Peer(BufReader<Stream>);

impl Peer {
    fn connect(redis: &Redis) -> Self {
        let stream = Stream::connect(redis.address()).expect("Redis listens");
        Self(BufReader::new(stream))
    }

    fn call<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Frame {
        let mut bytes = BytesMut::new();
        encode_request(&mut bytes, words);
        self.0.get_mut().write_all(&bytes).expect("Redis reads");
        Frame::read(&mut self.0)
    }

    fn version(&mut self) -> (u32, u32) {
        let info = self.call(&["INFO", "server"]).text;
        let info = String::from_utf8_lossy(&info);
        parse_version(info.split_once("redis_version:").expect("a version").1)
    }

    /// The events that a subscriber has been sent so far.
    fn events(&mut self) -> Vec<(String, Vec<u8>)> {
        let (mut events, mut frame) = (Vec::new(), self.call(&["PING"]));
        while let [_, _, channel, key] = &frame.items[..] {
            let name = String::from_utf8_lossy(&channel.text).replace("__keyevent@0__:", "");
            events.push((name, key.text.clone()));
            frame = Frame::read(&mut self.0);
        }
        events
    }
}
