//! Stratum v1, the pool's side of one miner's connection, as a state machine.
//!
//! Messages are lines of JSON-RPC. A miner subscribes, gets an extranonce that makes its headers
//! unlike any other miner's, authorizes, and then receives jobs and submits shares: headers that
//! meet an easier target than the block's. The session verifies every share, and adjusts the
//! difficulty towards one share every [`SHARE_INTERVAL`]. Version rolling (BIP 310) is supported.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use miner_kernels::{BlockHash, Header, Target, double_sha256};
use serde_json::{Value, json};
use stdx::Instant;

/// The longest line that a miner may send.
pub const LINE_BYTES_MAX: usize = 4_096;
/// The number of a session's latest jobs for which shares are still accepted.
pub const JOBS_MAX: usize = 8;
/// The target interval between shares.
pub(crate) const SHARE_INTERVAL: Duration = Duration::from_secs(10);
/// The lowest share difficulty: about 16 hashes. Below 2^-32 miners miscalculate the target.
pub const DIFFICULTY_MIN: f64 = 1.0 / 268_435_456.0;

/// A new job is sent at least this often; miners reconnect after two silent minutes.
const JOB_INTERVAL: Duration = Duration::from_secs(30);
/// The time that a miner has to subscribe and authorize.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// This many shares trigger an early difficulty adjustment.
const RETARGET_SHARES: f64 = 16.0;
/// The smallest and largest factor of one change.
const RETARGET_FACTORS: (f64, f64) = (0.25, 256.0);
/// The latest shares that are remembered to detect duplicates.
const SHARES_MAX: usize = 4_096;
/// Consecutive refused requests after which the connection is closed. Stale shares do not count:
/// a fast miner has any number in flight when a block is found.
const ERRORS_MAX: u32 = 256;
/// The limits on a connection's worker names, and on the bytes of each.
const WORKERS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;
/// How far a miner may advance a job's time. Nodes accept blocks up to two hours ahead.
const TIME_ROLLING_MAX: u32 = 3_600;
/// The version bits that BIP 320 reserves for miners.
const VERSION_MASK: u32 = 0x1fff_e000;

/// A block to mine. The coinbase has eight bytes between its two parts: four from the pool and four
/// from the miner.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Work {
    /// Identifies it in [`Action::Block`].
    pub id: u64,
    /// The header's version.
    pub version: u32,
    /// The previous block's hash, as it is in the header.
    pub previous: [u8; 32],
    /// The header's time.
    pub time: u32,
    /// The block's target in compact form.
    pub bits: u32,
    /// The coinbase without witness, before and after the extranonce.
    pub coinbase: [Vec<u8>; 2],
    /// The Merkle branch of the coinbase.
    pub branch: Vec<[u8; 32]>,
}

/// An action for the shell.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Send this line, followed by a line feed.
    Send(String),
    /// A valid share was submitted.
    Share {
        /// The name that the miner authorized with.
        worker: String,
        /// The difficulty of its job.
        difficulty: f64,
    },
    /// A share also meets the block's target.
    Block {
        /// The [`Work::id`]: one of the last [`JOBS_MAX`] given to [`Session::on_work`].
        work: u64,
        /// The solved header.
        header: Header,
        /// The eight bytes in the coinbase.
        extranonce: [u8; 8],
    },
    /// Close the connection, for this reason.
    Close(&'static str),
}

/// A Stratum error code and message.
type Refusal = (u8, &'static str);

const MALFORMED: Refusal = (20, "Invalid parameters");
const STALE: Refusal = (21, "Job not found");

/// What a new job means for the earlier ones.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Earlier {
    /// The miner may finish them.
    Continue,
    /// The miner should leave them, because they are too easy. Their shares still count.
    Leave,
    /// They build on another block.
    Stale,
}

#[derive(Debug)]
struct Job {
    id: u64,
    work: Arc<Work>,
    time: u32,
    difficulty: f64,
}

/// One miner's connection.
#[derive(Debug)]
pub struct Session {
    extranonce: [u8; 4],
    is_subscribed: bool,
    workers: BTreeSet<String>,
    version_mask: u32,
    /// The latest work, and when it arrived.
    work: (Arc<Work>, Instant),
    /// Oldest first.
    jobs: VecDeque<Job>,
    shares: BTreeSet<[u8; 32]>,
    /// The same shares, oldest first.
    share_order: VecDeque<[u8; 32]>,
    difficulty: f64,
    difficulty_min: f64,
    /// The start of the current measurement, and the summed difficulty of the shares since.
    window: (Instant, f64),
    deadline: Instant,
    errors: u32,
    actions: VecDeque<Action>,
}

impl Session {
    /// A new connection. `extranonce` must differ from that of every other one. `difficulty` is the
    /// first and the lowest that the miner gets.
    #[must_use]
    pub fn new(now: Instant, extranonce: [u8; 4], difficulty: f64, work: Arc<Work>) -> Self {
        let difficulty = difficulty.max(DIFFICULTY_MIN);
        Self {
            extranonce,
            is_subscribed: false,
            workers: BTreeSet::new(),
            version_mask: 0,
            work: (work, now),
            jobs: VecDeque::new(),
            shares: BTreeSet::new(),
            share_order: VecDeque::new(),
            difficulty,
            difficulty_min: difficulty,
            window: (now, 0.0),
            deadline: now.after(HANDSHAKE_TIMEOUT),
            errors: 0,
            actions: VecDeque::new(),
        }
    }

    /// Handles new work. If it builds on another block, shares of earlier jobs are stale.
    pub fn on_work(&mut self, now: Instant, work: Arc<Work>) {
        let earlier =
            if work.previous == self.work.0.previous { Earlier::Continue } else { Earlier::Stale };
        self.work = (work, now);
        if !self.jobs.is_empty() {
            self.notify(now, earlier);
        }
    }

    /// Handles a line from the miner.
    pub fn on_line(&mut self, now: Instant, line: &[u8]) {
        if line.strip_suffix(b"\n").unwrap_or(line).len() > LINE_BYTES_MAX {
            return self.actions.push_back(Action::Close("a line is too long"));
        }
        if line.trim_ascii().is_empty() {
            return;
        }
        let request = serde_json::from_slice::<Value>(line).unwrap_or_default();
        let Some(method) = request["method"].as_str() else {
            return self.actions.push_back(Action::Close("a line is not a Stratum request"));
        };
        let params = &request["params"];
        let result = match method {
            "mining.subscribe" => Ok(self.subscribe()),
            "mining.authorize" => self.authorize(params),
            "mining.configure" => Ok(self.configure(params)),
            "mining.submit" => self.submit(params),
            // The extranonce never changes, and the difficulty follows the measured rate.
            "mining.extranonce.subscribe" | "mining.suggest_difficulty" => Ok(json!(true)),
            _ => Err((20, "Unknown method")),
        };
        self.errors = match result {
            Ok(_) => 0,
            Err(STALE) => self.errors,
            Err(_) => self.errors.saturating_add(1),
        };
        let (result, error) = match result {
            Ok(result) => (result, Value::Null),
            Err((code, message)) => (Value::Null, json!([code, message, null])),
        };
        self.send(&json!({"id": request["id"], "result": result, "error": error}));
        if self.errors >= ERRORS_MAX {
            self.actions.push_back(Action::Close("too many requests were refused"));
        } else if self.jobs.is_empty() {
            if self.is_subscribed && !self.workers.is_empty() {
                self.window = (now, 0.0);
                self.notify(now, Earlier::Stale);
            }
        } else if self.window.1 >= RETARGET_SHARES * self.difficulty && self.retarget(now) {
            self.notify(now, Earlier::Leave);
        }
    }

    /// When to call [`Self::on_timeout`].
    #[must_use]
    pub const fn poll_timeout(&self) -> Instant {
        self.deadline
    }

    /// Fires the timers that are due.
    pub fn on_timeout(&mut self, now: Instant) {
        if now < self.deadline {
            return;
        }
        if self.jobs.is_empty() {
            return self.actions.push_back(Action::Close("it did not subscribe and authorize"));
        }
        self.notify(now, Earlier::Continue);
    }

    /// The next action for the shell.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn subscribe(&mut self) -> Value {
        self.is_subscribed = true;
        let id = hex::encode(self.extranonce);
        json!([[["mining.set_difficulty", id], ["mining.notify", id]], id, 4])
    }

    fn authorize(&mut self, params: &Value) -> Result<Value, Refusal> {
        let name = params[0].as_str().filter(|name| name.len() <= NAME_BYTES_MAX);
        let name = name.ok_or(MALFORMED)?;
        if self.workers.len() >= WORKERS_MAX && !self.workers.contains(name) {
            return Err((24, "Too many workers"));
        }
        self.workers.insert(name.to_owned());
        Ok(json!(true))
    }

    fn configure(&mut self, params: &Value) -> Value {
        let mut result = serde_json::Map::new();
        for extension in params[0].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let is_rolling = extension == "version-rolling";
            result.insert(extension.to_owned(), json!(is_rolling));
            if is_rolling {
                self.version_mask =
                    VERSION_MASK & word(&params[1]["version-rolling.mask"]).unwrap_or(u32::MAX);
                result.insert(
                    "version-rolling.mask".to_owned(),
                    json!(format!("{:08x}", self.version_mask)),
                );
            }
        }
        Value::Object(result)
    }

    fn submit(&mut self, params: &Value) -> Result<Value, Refusal> {
        if !self.is_subscribed {
            return Err((25, "Not subscribed"));
        }
        let worker = params[0].as_str().filter(|name| self.workers.contains(*name));
        let worker = worker.ok_or((24, "Unauthorized worker"))?;
        let mut jobs = self.jobs.iter();
        let job = jobs.find(|job| params[1] == format!("{:x}", job.id)).ok_or(STALE)?;
        let [own, time, nonce] = [2, 3, 4].map(|at| word(&params[at]).ok_or(MALFORMED));
        let (own, time, nonce) = (own?, time?, nonce?);
        if time.checked_sub(job.time).is_none_or(|ahead| ahead > TIME_ROLLING_MAX) {
            return Err((20, "Time out of range"));
        }
        let versions = match params.get(5) {
            None => [job.work.version; 2],
            Some(bits) => {
                let bits = word(bits).filter(|bits| bits & !self.version_mask == 0);
                let bits = bits.ok_or((20, "Invalid version bits"))?;
                // BIP 310 replaces the job's bits within the mask; cgminer and ESP-Miner keep them.
                [job.work.version & !self.version_mask, job.work.version].map(|it| it | bits)
            }
        };
        let mut extranonce = [0; 8];
        extranonce[..4].copy_from_slice(&self.extranonce);
        extranonce[4..].copy_from_slice(&own.to_be_bytes());
        let [replaced, kept] =
            versions.map(|it| job.work.header(extranonce, it, time).with_nonce(nonce));
        let is_kept =
            replaced != kept && difficulty_of(kept.hash()) > difficulty_of(replaced.hash());
        let header = if is_kept { kept } else { replaced };
        let hash = header.hash();
        let is_block = Target::from_bits(job.work.bits).is_ok_and(|target| target.is_met_by(hash));
        if !is_block && difficulty_of(hash) < job.difficulty {
            return Err((23, "Low difficulty share"));
        }
        if !self.shares.insert(hash.0) {
            return Err((22, "Duplicate share"));
        }
        self.share_order.push_back(hash.0);
        if self.share_order.len() > SHARES_MAX
            && let Some(oldest) = self.share_order.pop_front()
        {
            self.shares.remove(&oldest);
        }
        self.window.1 += job.difficulty;
        self.actions
            .push_back(Action::Share { worker: worker.to_owned(), difficulty: job.difficulty });
        if is_block {
            self.actions.push_back(Action::Block { work: job.work.id, header, extranonce });
        }
        Ok(json!(true))
    }

    /// Ends the current measurement. Returns whether the difficulty has changed.
    fn retarget(&mut self, now: Instant) -> bool {
        let (since, done) = core::mem::replace(&mut self.window, (now, 0.0));
        let seconds = now.since(since).as_secs_f64().max(1e-3);
        let factor = done / self.difficulty * SHARE_INTERVAL.as_secs_f64() / seconds;
        // Shares are a Poisson process, so smaller deviations are mostly noise.
        if (0.5..=2.0).contains(&factor) {
            return false;
        }
        let factor = factor.clamp(RETARGET_FACTORS.0, RETARGET_FACTORS.1);
        let next = (self.difficulty * factor).max(self.difficulty_min);
        core::mem::replace(&mut self.difficulty, next) != next
    }

    /// Sends a new job.
    fn notify(&mut self, now: Instant, earlier: Earlier) {
        if now.since(self.window.0) >= JOB_INTERVAL {
            self.retarget(now);
        }
        let (work, arrived) = self.work.clone();
        let age = u32::try_from(now.since(arrived).as_secs()).unwrap_or(u32::MAX);
        let mut time = work.time.saturating_add(age);
        let last = self.jobs.back();
        // Miners restart their extranonce with each job, so only the time keeps headers apart.
        if let Some(last) = last.filter(|last| last.work.previous == work.previous) {
            time = time.max(last.time.saturating_add(1));
        }
        let (id, difficulty) = (last.map_or(1, |last| last.id + 1), self.difficulty);
        if last.is_none_or(|last| last.difficulty != difficulty) {
            self.send(
                &json!({"id": null, "method": "mining.set_difficulty", "params": [difficulty]}),
            );
        }
        let mut previous = work.previous;
        // Stratum sends this hash with the bytes of each 32-bit word reversed.
        previous.chunks_exact_mut(4).for_each(<[u8]>::reverse);
        let branch: Vec<String> = work.branch.iter().map(hex::encode).collect();
        let [first, second] = work.coinbase.each_ref().map(hex::encode);
        let [version, bits, shown] = [work.version, work.bits, time].map(|it| format!("{it:08x}"));
        let params = json!([
            format!("{id:x}"),
            hex::encode(previous),
            first,
            second,
            branch,
            version,
            bits,
            shown,
            earlier != Earlier::Continue
        ]);
        self.send(&json!({"id": null, "method": "mining.notify", "params": params}));
        if earlier == Earlier::Stale {
            self.jobs.clear();
        } else if self.jobs.len() == JOBS_MAX {
            self.jobs.pop_front();
        }
        self.jobs.push_back(Job { id, work, time, difficulty });
        self.deadline = now.after(JOB_INTERVAL);
    }

    fn send(&mut self, message: &Value) {
        self.actions.push_back(Action::Send(message.to_string()));
    }
}

impl Work {
    /// The header with these fields and a nonce of 0.
    #[must_use]
    pub fn header(&self, extranonce: [u8; 8], version: u32, time: u32) -> Header {
        let [first, second] = &self.coinbase;
        let coinbase = double_sha256(&[first, &extranonce[..], second].concat());
        let root = self
            .branch
            .iter()
            .fold(coinbase, |left, right| double_sha256(&[left, *right].concat()));
        let mut bytes = [0; 80];
        bytes[..4].copy_from_slice(&version.to_le_bytes());
        bytes[4..36].copy_from_slice(&self.previous);
        bytes[36..68].copy_from_slice(&root);
        bytes[68..72].copy_from_slice(&time.to_le_bytes());
        bytes[72..76].copy_from_slice(&self.bits.to_le_bytes());
        Header::new(bytes)
    }
}

/// The highest difficulty that a hash meets. Difficulty 1 is the target `0xffff * 2^208`.
fn difficulty_of(hash: BlockHash) -> f64 {
    /// Miners round their targets too.
    const TOLERANCE: f64 = 1.0 + 1e-9;
    let fraction = hash.0.iter().fold(0.0, |sum, byte| (sum + f64::from(*byte)) / 256.0);
    TOLERANCE * 65_535.0 / 281_474_976_710_656.0 / fraction
}

/// A string of exactly eight hexadecimal digits.
fn word(value: &Value) -> Option<u32> {
    let is_word =
        |text: &&str| text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u32::from_str_radix(value.as_str().filter(is_word)?, 16).ok()
}
