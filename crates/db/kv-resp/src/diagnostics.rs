//! The records behind `COMMANDLOG` and `LATENCY`, and the receivers of `MONITOR`. All are per node.

use core::fmt::Write as _;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use kv_commands::{Flags, Role, Spec};
use kv_core::database::split;
use kv_node::api::push::{Mailbox, Notice};
use parking_lot::{Mutex, RwLock};
use resp::Request;

/// Arguments of a slow command that are kept, and bytes of each, as in Redis.
const ARGUMENTS_MAX: usize = 32;
const ARGUMENT_BYTES_MAX: usize = 128;

/// The length of each log, as in Redis.
const DEFAULT_ENTRIES: usize = 128;

/// A full log keeps the highest entry of each command for this long.
const KEPT_SECONDS: u64 = 600;

/// Samples of one latency event that are kept, as in Redis.
const SAMPLES_MAX: usize = 160;

/// The slow commands and latency spikes of one node.
#[derive(Debug)]
pub(super) struct Timings {
    /// The lower of the two thresholds, so that a quick command takes no lock.
    threshold_us: AtomicU64,
    /// The threshold of [`Records::large`], likewise.
    threshold_bytes: AtomicU64,
    /// The threshold of [`Records::replies`], likewise.
    threshold_reply_bytes: AtomicU64,
    pub(super) records: Mutex<Records>,
}

/// The settings and contents of [`Timings`].
#[derive(Debug)]
pub(super) struct Records {
    /// Commands by their microseconds. This is also the slow log.
    pub(super) slow: CommandLog,
    /// Requests by their bytes.
    pub(super) large: CommandLog,
    /// Commands by the bytes of their replies.
    pub(super) replies: CommandLog,
    /// Zero if no latency is recorded.
    pub(super) latency_threshold_ms: u64,
    pub(super) latencies: BTreeMap<&'static str, Latencies>,
}

/// The latest commands that have reached a threshold.
#[derive(Debug)]
pub(super) struct CommandLog {
    /// Negative if no command is logged.
    pub(super) threshold: i64,
    pub(super) count_max: usize,
    /// The latest first.
    pub(super) entries: VecDeque<LoggedCommand>,
    next_id: u64,
}

/// An entry of a [`CommandLog`].
#[derive(Debug)]
pub(super) struct LoggedCommand {
    pub(super) id: u64,
    pub(super) at_seconds: u64,
    /// Its microseconds or bytes.
    pub(super) amount: u64,
    pub(super) arguments: Vec<Vec<u8>>,
    pub(super) peer: SocketAddr,
    pub(super) name: Vec<u8>,
    pub(super) user: Vec<u8>,
    command: &'static str,
}

/// The spikes of one event.
#[derive(Debug, Default)]
pub(super) struct Latencies {
    /// A second and the highest latency in it, in milliseconds. The oldest first.
    pub(super) samples: VecDeque<(u64, u64)>,
    pub(super) max_ms: u64,
}

/// The time and the sender of a command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source<'a> {
    pub(super) now: Duration,
    pub(super) peer: SocketAddr,
    pub(super) name: &'a [u8],
    pub(super) user: &'a [u8],
}

impl Default for Timings {
    fn default() -> Self {
        let log = |threshold| CommandLog {
            threshold,
            count_max: DEFAULT_ENTRIES,
            entries: VecDeque::new(),
            next_id: 0,
        };
        let timings = Self {
            threshold_us: AtomicU64::new(0),
            threshold_bytes: AtomicU64::new(0),
            threshold_reply_bytes: AtomicU64::new(0),
            records: Mutex::new(Records {
                slow: log(10_000),
                large: log(1 << 20),
                replies: log(1 << 20),
                latency_threshold_ms: 0,
                latencies: BTreeMap::new(),
            }),
        };
        timings.configure(|_| {});
        timings
    }
}

impl Timings {
    /// Whether a duration reaches either threshold.
    #[inline]
    pub(super) fn is_notable(&self, spent: Duration) -> bool {
        spent.as_micros() >= u128::from(self.threshold_us.load(Ordering::Relaxed))
    }

    /// Whether a request of this size is logged.
    #[inline]
    pub(super) fn is_large(&self, bytes: usize) -> bool {
        bytes as u64 >= self.threshold_bytes.load(Ordering::Relaxed)
    }

    /// Whether a reply of this size is logged. One without bytes has yet to be streamed.
    #[inline]
    pub(super) fn is_large_reply(&self, bytes: usize) -> bool {
        bytes as u64 >= self.threshold_reply_bytes.load(Ordering::Relaxed)
    }

    /// Changes the settings.
    pub(super) fn configure(&self, change: impl FnOnce(&mut Records)) {
        let records = &mut *self.records.lock();
        change(records);
        for log in [&mut records.slow, &mut records.large, &mut records.replies] {
            log.entries.truncate(log.count_max);
        }
        let latency_us = match records.latency_threshold_ms {
            0 => u64::MAX,
            millis => millis.saturating_mul(1_000),
        };
        self.threshold_us.store(records.slow.amount_min().min(latency_us), Ordering::Relaxed);
        self.threshold_bytes.store(records.large.amount_min(), Ordering::Relaxed);
        self.threshold_reply_bytes.store(records.replies.amount_min().max(1), Ordering::Relaxed);
    }

    /// Records a command's duration wherever it reaches the threshold.
    pub(super) fn record(
        &self,
        spec: &Spec,
        request: &Request<'_>,
        spent: Duration,
        source: Source<'_>,
    ) {
        let micros = u64::try_from(spent.as_micros()).unwrap_or(u64::MAX);
        let (records, millis) = (&mut *self.records.lock(), micros / 1_000);
        records.slow.add(spec, request, micros, source);
        if (1..=millis).contains(&records.latency_threshold_ms) {
            let event = if spec.flags.has(Flags::FAST) { "fast-command" } else { "command" };
            records.latencies.entry(event).or_default().add(source.now.as_secs(), millis);
        }
    }

    /// Records a request if its size reaches the threshold.
    pub(super) fn record_size(&self, spec: &Spec, request: &Request<'_>, source: Source<'_>) {
        self.records.lock().large.add(spec, request, request.consumed() as u64, source);
    }

    /// Records a command if the size of its reply reaches the threshold.
    pub(super) fn record_reply(
        &self,
        spec: &Spec,
        request: &Request<'_>,
        bytes: usize,
        source: Source<'_>,
    ) {
        self.records.lock().replies.add(spec, request, bytes as u64, source);
    }
}

impl CommandLog {
    fn amount_min(&self) -> u64 {
        u64::try_from(self.threshold).unwrap_or(u64::MAX)
    }

    fn add(&mut self, spec: &Spec, request: &Request<'_>, amount: u64, source: Source<'_>) {
        if amount >= self.amount_min() {
            self.entries.push_front(LoggedCommand {
                id: self.next_id,
                at_seconds: source.now.as_secs(),
                amount,
                arguments: abridge(original(spec, request)),
                peer: source.peer,
                name: source.name.to_vec(),
                user: source.user.to_vec(),
                command: spec.name,
            });
            self.next_id += 1;
            if self.entries.len() > self.count_max {
                self.entries.remove(self.dispensable(source.now.as_secs()));
            }
        }
    }

    /// The oldest entry that is not the recent maximum of its command. One slow command makes many
    /// others wait, and their entries must not displace its own. A log that was made much
    /// shorter or longer is a plain queue.
    fn dispensable(&self, now_seconds: u64) -> usize {
        let is_kept = |entry: &LoggedCommand| {
            (DEFAULT_ENTRIES..=8 * DEFAULT_ENTRIES).contains(&self.count_max)
                && entry.at_seconds + KEPT_SECONDS > now_seconds
                && !self.entries.iter().any(|it| {
                    it.command == entry.command && (it.amount, it.id) > (entry.amount, entry.id)
                })
        };
        self.entries.iter().rposition(|it| !is_kept(it)).unwrap_or(self.count_max)
    }
}

impl Latencies {
    fn add(&mut self, at_seconds: u64, millis: u64) {
        self.max_ms = self.max_ms.max(millis);
        match self.samples.back_mut() {
            Some((second, highest)) if *second == at_seconds => *highest = millis.max(*highest),
            _ => self.samples.push_back((at_seconds, millis)),
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }
}

/// The arguments as the client sent them, before its keys were qualified by their database.
fn original<'a>(spec: &Spec, request: &Request<'a>) -> Vec<&'a [u8]> {
    let mut arguments: Vec<_> = request.iter().collect();
    if spec.role == Role::FlushDatabase {
        arguments.pop_if(|last| split(last).0 != 0);
    }
    arguments.into_iter().map(|it| split(it).1).collect()
}

fn abridge(request: Vec<&[u8]>) -> Vec<Vec<u8>> {
    let kept = match request.len() {
        count @ ..=ARGUMENTS_MAX => count,
        _ => ARGUMENTS_MAX - 1,
    };
    let shorten = |argument: &[u8]| match argument.split_at_checked(ARGUMENT_BYTES_MAX) {
        Some((front, rest @ [_, ..])) => {
            [front, format!("... ({} more bytes)", rest.len()).as_bytes()].concat()
        }
        _ => argument.to_vec(),
    };
    let omitted = request.len() - kept;
    let mut arguments: Vec<_> = request.into_iter().take(kept).map(shorten).collect();
    arguments.extend((omitted > 0).then(|| format!("... ({omitted} more arguments)").into_bytes()));
    arguments
}

/// The clients that have sent `MONITOR`.
#[derive(Debug, Default)]
pub(super) struct Monitors {
    is_active: AtomicBool,
    mailboxes: RwLock<BTreeMap<u64, Arc<Mailbox>>>,
}

impl Monitors {
    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Adds a client, or removes it if there is no mailbox.
    pub(super) fn set(&self, client: u64, mailbox: Option<Arc<Mailbox>>) {
        let mut mailboxes = self.mailboxes.write();
        match mailbox {
            Some(mailbox) => mailboxes.insert(client, mailbox),
            None => mailboxes.remove(&client),
        };
        let is_active = !mailboxes.is_empty();
        self.is_active.store(is_active, Ordering::Relaxed);
    }

    /// Sends a request to all monitors, quoted as Redis does.
    pub(super) fn show(
        &self,
        now: Duration,
        (database, peer): (u8, SocketAddr),
        spec: &Spec,
        request: &Request<'_>,
    ) {
        let (seconds, micros) = (now.as_secs(), now.subsec_micros());
        let mut line = format!("+{seconds}.{micros:06} [{database} {peer}]");
        for argument in original(spec, request) {
            line.push_str(" \"");
            argument.iter().for_each(|byte| escape(*byte, &mut line));
            line.push('"');
        }
        let line = Bytes::from(line + "\r\n");
        for mailbox in self.mailboxes.read().values() {
            mailbox.send(Notice::Command(line.clone()));
        }
    }
}

fn escape(byte: u8, line: &mut String) {
    let written = match byte {
        b'\'' => line.write_char('\''),
        0x07 => line.write_str("\\a"),
        0x08 => line.write_str("\\b"),
        _ => write!(line, "{}", byte.escape_ascii()),
    };
    debug_assert!(written.is_ok(), "writing to a string cannot fail");
}
