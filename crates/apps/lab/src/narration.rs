//! A recorded run as text.

use core::time::Duration;

use sim::replay::{EVENTS_MAX, Event, Operation, Replay, Status, Topic, Transmission};
use sim::{Run, Violation};
use stdx::{Instant, NodeId};

/// The width of wrapped text.
const COLUMNS: usize = 96;

/// A run with at most this many operations and routine steps is narrated in full.
const SHORT_RUN_EVENTS: usize = 40;

/// The number of operations and routine steps that are always narrated before a violation.
const CONTEXT_EVENTS: usize = 25;

/// The shortest interval between two summaries of omitted operations.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(2);

/// Narrates a run. Verbosity 1 adds all operations and routine steps, and 2 all messages.
pub(crate) fn narrate(run: &Run, verbosity: u8) -> String {
    let replay = &run.replay;
    let events = replay.events();
    let routine = events.iter().filter(|(_, it)| is_routine(it)).count();
    let mut omitted = match run.verdict {
        _ if verbosity > 0 || routine <= SHORT_RUN_EVENTS => 0,
        Ok(_) => routine,
        Err(_) => routine - CONTEXT_EVENTS,
    };
    let mut text = format!("{}\n\n", wrap(&run.setup));
    let mut tally = Tally::default();
    for (at, event) in events {
        if omitted > 0 && is_routine(event) {
            omitted -= 1;
            tally.add(event);
            continue;
        }
        let (kind, sentence) = match event {
            Event::Note(topic, node, note) => (kind(*topic), sentence(replay, *node, note)),
            Event::Operation(it) => ("client", operation(replay, it)),
            Event::Message(it) if verbosity > 1 => ("message", message(replay, it)),
            _ => continue,
        };
        if omitted == 0 || at.since(tally.since) >= SUMMARY_INTERVAL {
            text += &tally.take(*at);
        }
        text += &line(*at, kind, &sentence);
    }
    text += &tally.take(run.ended);
    if replay.is_full() {
        text += &format!("The recording stopped at its limit of {EVENTS_MAX} events.\n");
    }
    let verdict = match &run.verdict {
        Ok(held) => format!("OK: {held}"),
        Err(Violation { property, detail }) => {
            format!("VIOLATED at {}s: {property}: {detail}", seconds(run.ended))
        }
    };
    format!("{text}\n{}\n", wrap(&verdict))
}

/// Breaks the lines of a text at spaces.
pub(crate) fn wrap(text: &str) -> String {
    let lines = text.lines().flat_map(|line| fill(line, COLUMNS));
    lines.collect::<Vec<_>>().join("\n")
}

/// The text of a note, with its subject.
pub(crate) fn sentence(replay: &Replay, node: Option<NodeId>, note: &str) -> String {
    node.map_or_else(|| note.to_owned(), |node| format!("{} {note}.", replay.name(node)))
}

fn fill(text: &str, columns: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < columns => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

const fn is_routine(event: &Event) -> bool {
    matches!(event, Event::Operation(_) | Event::Note(Topic::Detail, ..))
}

const fn kind(topic: Topic) -> &'static str {
    match topic {
        Topic::Story => "--",
        Topic::Fault => "fault",
        Topic::Protocol | Topic::Detail => "",
    }
}

fn seconds(at: Instant) -> String {
    let millis = at.as_nanos() / 1_000_000;
    format!("{}.{:03}", millis / 1_000, millis % 1_000)
}

fn line(at: Instant, kind: &str, sentence: &str) -> String {
    let head = format!("{:>7}s  {kind:<7} ", seconds(at));
    // Only commentary is wrapped, so that each event stays one line for grep.
    let is_story = kind == self::kind(Topic::Story);
    let columns = if is_story { COLUMNS } else { usize::MAX } - head.len();
    let lines = fill(sentence, columns).join(&format!("\n{}", " ".repeat(head.len())));
    format!("{head}{lines}\n")
}

fn operation(replay: &Replay, operation: &Operation) -> String {
    let Operation { client, request, reply, .. } = operation;
    let place = operation.node.map(|it| format!(" at {}", replay.name(it)));
    format!("{client}: {request}{} -> {reply}", place.unwrap_or_default())
}

fn message(replay: &Replay, message: &Transmission) -> String {
    let (from, to) = (replay.name(message.from), replay.name(message.to));
    let fate = if message.is_lost { ", lost" } else { "" };
    format!("{from} -> {to}: {}{fate}", message.text)
}

/// Counts the operations that are not narrated.
#[derive(Default)]
struct Tally {
    since: Instant,
    ok: u64,
    failed: u64,
    unknown: u64,
}

impl Tally {
    const fn add(&mut self, event: &Event) {
        if let Event::Operation(operation) = event {
            match operation.status {
                Status::Ok => self.ok += 1,
                Status::Failed => self.failed += 1,
                Status::Unknown => self.unknown += 1,
            }
        }
    }

    /// A line with the counts, if there are any. Counting restarts.
    fn take(&mut self, at: Instant) -> String {
        let counts = [(self.ok, "ok"), (self.failed, "refused"), (self.unknown, "without a reply")];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts: Vec<_> = counts.map(|(count, it)| format!("{count} {it}")).collect();
        if counts.is_empty() {
            return String::new();
        }
        let since = seconds(self.since);
        *self = Self { since: at, ..Self::default() };
        let summary = format!("Operations since {since}s: {}.", counts.join(", "));
        line(at, "client", &summary)
    }
}
