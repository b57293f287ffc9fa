//! Applies commands to the cluster exactly once, across leader changes and lost connections.
//!
//! Commands go in transactions, one at a time. Each also stores its sequence number in a *marker*
//! key, which it has watched. After an unknown outcome the marker tells whether it committed, and
//! the watch keeps a delayed attempt from committing beside its retry.
//!
//! Idempotency tokens would do the same, but the cluster saves their replies for ten minutes, and
//! following a busy queue would exhaust the room for them.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::database::{DATABASES, DatabaseSet};
use kv_core::limits::STRING_BYTES_MAX;
use kv_core::{SlotSet, hash_slot};
use resp::Value;

use crate::changes::Changes;
use crate::client::{Backoff, Client};
use crate::deadlines::HOLD_KEY;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::keys::SCAN_COUNT;
use crate::plan::Plan;
use crate::report::{Report, counted};
use crate::request::{Request, error_of, is_too_large, items, page, string, unsigned};
use crate::selection::Selection;

/// The size of a transaction. A larger command has one of its own.
const TRANSACTION_COMMANDS_MAX: usize = 16 << 10;
const TRANSACTION_BYTES_AIM: usize = 8 << 20;

/// Commands on whole databases. They would affect the marker, so they get an idempotency token.
const WIDE: [&str; 3] = ["FLUSHALL", "FLUSHDB", "SWAPDB"];

/// Commands that change nothing if their own reply is too large. For any other, that error comes
/// from the transaction's total, and the write has run.
const POPS: [&str; 4] = ["LPOP", "RPOP", "ZPOPMIN", "ZPOPMAX"];

/// A node closes the connection on a request with more arguments.
const ARGUMENTS_MAX: usize = 1 << 20;

/// Commands that a transaction cannot contain. They are safe to repeat.
const CODE: [&str; 2] = ["FUNCTION", "SCRIPT"];

/// Commands that may use a database besides the selected one.
const CROSSING: [&str; 4] = ["MOVE", "EVAL", "EVALSHA", "FCALL"];

/// The start of the refusal of an atomic `FLUSHDB` in a large cluster.
const TOO_MANY_KEYS: &str = "ERR SWAPDB, and FLUSHDB";

pub(crate) struct Target {
    client: Client,
    report: Report,
    /// Gets the keys of each command once it has been applied.
    pub(crate) changes: Option<Arc<Changes>>,
    /// One bit for each database that a command may have put a key in.
    databases: u16,
    /// The comparison will copy the keys of a refused command again.
    pub(crate) expects_repair: bool,
    /// [`HOLD_KEY`] must exist.
    is_holding: bool,
    marker: Bytes,
    sequence: u64,
    /// The commands that wait for a transaction, by database, and their bytes. Collecting them
    /// keeps transactions large when the source alternates between databases.
    waiting: [Vec<Request>; DATABASES as usize],
    waiting_bytes: usize,
    /// A waiting command uses another database, so only one database may have waiting commands.
    has_crossing: bool,
}

/// The result of a transaction.
enum Outcome {
    /// It committed. These are the replies, unless they were lost with a connection.
    Committed(Vec<Value>),
    /// It did not run, because some of these replies to queuing its commands are errors.
    Rejected(Vec<Value>),
    /// It failed as a whole.
    Failed(String),
}

impl Target {
    /// The name of a new import's marker.
    pub(crate) fn new_marker() -> Result<String> {
        let random = ring::rand::generate(&ring::rand::SystemRandom::new());
        let random = random.map_err(|_| Error::new("the system's random source failed"))?;
        Ok(format!("kontiki:import:{:016x}", u64::from_le_bytes(random.expose())))
    }

    pub(crate) async fn connect(
        endpoint: &Endpoint,
        marker: &str,
        report: &Report,
    ) -> Result<Self> {
        Ok(Self {
            client: Client::connect(endpoint).await?,
            report: report.clone(),
            changes: None,
            databases: 0,
            expects_repair: false,
            is_holding: false,
            marker: marker.to_owned().into(),
            sequence: 0,
            waiting: Default::default(),
            waiting_bytes: 0,
            has_crossing: false,
        })
    }

    pub(crate) const fn marker(&self) -> &Bytes {
        &self.marker
    }

    pub(crate) const fn is_holding(&self) -> bool {
        self.is_holding
    }

    pub(crate) const fn may_have_keys_in(&self, database: u8) -> bool {
        self.databases & (1 << database) != 0
    }

    /// Notes the keys of these commands as changed.
    pub(crate) fn note(&self, writes: &[(u8, Request)]) {
        if let Some(changes) = &self.changes {
            writes.iter().for_each(|(database, it)| changes.note_command(*database, it));
        }
    }

    pub(crate) fn note_all(&self) {
        self.changes.iter().for_each(|it| it.note_all());
    }

    /// The databases that may have got keys.
    pub(crate) fn written(&self) -> DatabaseSet {
        let targets = self.selection().targets().fold(0, |bits, it| bits | 1 << it);
        DatabaseSet(self.databases & targets)
    }

    const fn selection(&self) -> Selection {
        self.client.endpoint.selection
    }

    pub(crate) async fn require_empty(&mut self) -> Result {
        let mut keys = 0;
        for database in self.selection().targets() {
            let size = self.client.call(database, Request::of("DBSIZE")).await?;
            keys += unsigned(&size).unwrap_or(0);
        }
        let (place, libraries) = match self.selection() {
            Selection::All => {
                let libraries = self.client.call(0, Request::of("FUNCTION LIST")).await?;
                ("the target".to_owned(), items(&libraries).len())
            }
            Selection::One { target, .. } => (format!("database {target} of the target"), 0),
        };
        let content = match (keys, libraries) {
            (0, 0) => return Ok(()),
            (0, _) => "function libraries".to_owned(),
            _ => counted(keys, "key"),
        };
        let message = format!("{place} is not empty: it has {content}; nothing was changed");
        Err(Error::new(message).with_hint(
            "--flush deletes its data first, and --database copies one database into an empty one; \
             for a file, --merge replaces only keys of the same name",
        ))
    }

    /// Deletes all keys and libraries, or the keys of the only database that is imported.
    pub(crate) async fn flush(&mut self) -> Result {
        if self.selection() != Selection::All {
            return self.run_once(&Request::of("FLUSHDB")).await;
        }
        self.run_once(&Request::of("FLUSHALL")).await?;
        self.client.call(0, Request::of("FUNCTION FLUSH")).await.map(drop)
    }

    /// Runs a command on whole databases exactly once.
    pub(crate) async fn run_once(&mut self, request: &Request) -> Result {
        let request = self.with_token(request);
        self.client.call(0, request).await.map(drop)
    }

    /// Applies a plan, and reports each command that the cluster refuses.
    pub(crate) async fn apply(&mut self, plan: Plan) -> Result {
        // A comparison that takes a name must find the write in the target.
        let writes = if self.changes.is_some() { plan.writes.clone() } else { Vec::new() };
        let applied = self.write(plan).await;
        self.note(&writes);
        applied
    }

    async fn write(&mut self, plan: Plan) -> Result {
        self.report.count(&plan);
        for (database, request) in plan.writes {
            let (bytes, crosses) = (request.bytes(), crosses_databases(&request));
            let reaches_all = crosses || request.has(0, &["SWAPDB"]);
            if !request.has(0, &CODE) {
                self.databases |= if reaches_all { u16::MAX } else { 1 << database };
            }
            let is_alone = request.has(0, &WIDE) || request.has(0, &CODE);
            if request.0.iter().map(Bytes::len).sum::<usize>() > STRING_BYTES_MAX + (1 << 20)
                || request.0.iter().any(|it| it.len() > STRING_BYTES_MAX)
            {
                self.lose(database, &request, "the command exceeds 512 MiB");
                continue;
            }
            if request.0.len() > ARGUMENTS_MAX {
                self.lose(database, &request, "the command has over 1,048,576 arguments");
                continue;
            }
            let is_full = self.waiting_bytes + bytes > TRANSACTION_BYTES_AIM
                || self.waiting[usize::from(database)].len() >= TRANSACTION_COMMANDS_MAX;
            let needs_order = (crosses || self.has_crossing) && self.waits_beside(database);
            if is_alone || needs_order || is_full {
                self.commit_waiting().await?;
            }
            if is_alone {
                // A flush would delete the note, and a swap would move it.
                let hides_note = self.is_holding && request.has(0, &WIDE);
                if hides_note {
                    self.client.call(0, Request::of("DEL").arg(HOLD_KEY)).await?;
                }
                match plan.slots.as_deref().filter(|_| request.has(0, &["FLUSHALL", "FLUSHDB"])) {
                    Some(slots) => self.flush_slots(database, &request, slots).await?,
                    None => self.run_alone(database, &request).await?,
                }
                if hides_note {
                    self.note_hold(true).await?;
                }
                continue;
            }
            self.waiting[usize::from(database)].push(request);
            self.waiting_bytes += bytes;
            self.has_crossing |= crosses;
        }
        self.commit_waiting().await
    }

    /// Returns true if commands for another database are waiting.
    fn waits_beside(&self, database: u8) -> bool {
        let mut all = (0..DATABASES).zip(&self.waiting);
        all.any(|(other, requests)| other != database && !requests.is_empty())
    }

    /// Records in the cluster whether deadlines are held.
    pub(crate) async fn note_hold(&mut self, is_holding: bool) -> Result {
        self.is_holding |= is_holding;
        let request = match is_holding {
            true => Request::of("SET").arg(HOLD_KEY).key(&self.marker),
            false => Request::of("DEL").arg(HOLD_KEY),
        };
        self.client.call(0, request).await?;
        self.is_holding = is_holding;
        Ok(())
    }

    /// Whether the import of this marker has left its deadlines held.
    pub(crate) async fn has_left_holds(&mut self) -> Result<bool> {
        Ok(string(&self.client.call(0, Request::of("GET").arg(HOLD_KEY)).await?) == self.marker)
    }

    /// Deletes the markers. `SWAPDB` may have moved one to any database.
    pub(crate) async fn finish(&mut self) -> Result {
        for database in self.selection().targets() {
            let request = Request::of("DEL").key(&self.marker);
            self.client.call(database, request).await?;
        }
        Ok(())
    }

    fn with_token(&mut self, request: &Request) -> Request {
        self.sequence += 1;
        let token = [&self.marker[..], format!(":{}", self.sequence).as_bytes()].concat();
        Request::of("KONTIKI.ONCE").arg(token).args(&request.0)
    }

    async fn run_alone(&mut self, database: u8, request: &Request) -> Result {
        let with_token = request.has(0, &WIDE).then(|| self.with_token(request));
        let sent = with_token.as_ref().unwrap_or(request);
        let replies = self.client.pipeline(database, &[sent]).await?;
        // A repeated `FUNCTION DELETE` finds nothing, and has the wanted result.
        match error_of(&replies[0]).filter(|it| it != "ERR Library not found") {
            Some(text) if request.has(0, &["FLUSHDB"]) && text.starts_with(TOO_MANY_KEYS) => {
                self.delete_all(database, &SlotSet::all()).await?;
            }
            Some(text) => self.lose(database, request, &text),
            None => {}
        }
        Ok(())
    }

    /// Applies the flush of one shard of the source.
    async fn flush_slots(&mut self, selected: u8, request: &Request, slots: &SlotSet) -> Result {
        for database in
            self.selection().targets().filter(|it| *it == selected || request.has(0, &["FLUSHALL"]))
        {
            if self.client.call(database, Request::of("DBSIZE")).await? != Value::Integer(0) {
                self.delete_all(database, slots).await?;
            }
        }
        Ok(())
    }

    async fn delete_all(&mut self, database: u8, slots: &SlotSet) -> Result {
        let mut next = Some(Bytes::from_static(b"0"));
        while let Some(cursor) = next {
            let scan = Request::of("SCAN").arg(cursor).arg("COUNT");
            let keys;
            (next, keys) = page(&self.client.call(database, scan.number(SCAN_COUNT)).await?);
            let keys = keys.iter().filter(|key| slots.contains(hash_slot(key)));
            let deletions = keys.map(|key| Request::of("DEL").key(key));
            self.waiting[usize::from(database)].extend(deletions);
            self.commit_waiting().await?;
        }
        Ok(())
    }

    async fn commit_waiting(&mut self) -> Result {
        (self.waiting_bytes, self.has_crossing) = (0, false);
        for (database, requests) in (0..DATABASES).zip(take(&mut self.waiting)) {
            // The parts that are left, the next one last.
            let mut parts = vec![requests];
            while let Some(mut part) = parts.pop() {
                if part.is_empty() {
                    continue;
                }
                match self.commit(database, &part).await? {
                    Outcome::Committed(replies) => drop(self.accepted(database, part, &replies)),
                    Outcome::Rejected(replies) => {
                        parts.push(self.accepted(database, part, &replies));
                    }
                    Outcome::Failed(text) if part.len() == 1 => {
                        self.lose(database, &part[0], &text);
                    }
                    // It may exceed a limit of cross-shard transactions.
                    Outcome::Failed(_) => parts.extend([part.split_off(part.len() / 2), part]),
                }
            }
        }
        Ok(())
    }

    /// Reports the requests whose replies are errors, and returns the others.
    fn accepted(&self, database: u8, requests: Vec<Request>, replies: &[Value]) -> Vec<Request> {
        let pairs = requests.into_iter().zip(replies);
        let accepted = pairs.filter_map(|(request, reply)| {
            let has_run = is_too_large(reply) && !(request.has(0, &POPS) && request.0.len() > 2);
            let Some(text) = error_of(reply).filter(|_| !has_run) else {
                return Some(request);
            };
            self.lose(database, &request, &text);
            None
        });
        accepted.collect()
    }

    async fn commit(&mut self, database: u8, requests: &[Request]) -> Result<Outcome> {
        self.sequence += 1;
        let mut backoff = Backoff::default();
        loop {
            match self.attempt(database, requests).await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => backoff.after(error, self.client.endpoint.timeout).await?,
            }
        }
    }

    async fn attempt(&mut self, database: u8, requests: &[Request]) -> Result<Outcome> {
        let on_marker = |name| Request::of(name).key(&self.marker);
        // Wait for `WATCH` to be acknowledged: a stalled node must not start it after a retry has
        // committed.
        let watch = [Request::of("UNWATCH"), on_marker("WATCH"), on_marker("GET")];
        let watched = self.client.attempt(database, &watch.each_ref()).await?;
        if let Some(text) = watched.iter().find_map(error_of) {
            return Err(Error::new(format!("the target refused WATCH: {text}")));
        }
        if string(&watched[2]) == self.sequence.to_string() {
            return Ok(Outcome::Committed(Vec::new()));
        }
        let (multi, exec) = (Request::of("MULTI"), Request::of("EXEC"));
        let mark = on_marker("SET").number(self.sequence);
        let all: Vec<_> = [&multi].into_iter().chain(requests).chain([&mark, &exec]).collect();
        let mut replies = self.client.attempt(database, &all).await?;
        let queued = &replies[1..=requests.len()];
        if queued.iter().any(|it| matches!(it, Value::Error(_))) {
            return Ok(Outcome::Rejected(queued.to_vec()));
        }
        match replies.pop() {
            Some(Value::Array(replies)) => Ok(Outcome::Committed(replies)),
            last => match last.as_ref().and_then(error_of) {
                Some(text) => Ok(Outcome::Failed(text)),
                None => Err(Error::transient("the import's marker key changed in the target")),
            },
        }
    }

    fn lose(&self, database: u8, request: &Request, reason: &str) {
        let text = format!("{} in database {database}: {reason}", request.summary());
        if let Some(changes) = &self.changes {
            // Its syntax may be unknown, so any argument may be a key.
            request.0[1..].iter().for_each(|it| changes.note(it));
        }
        // The comparison covers only the keys of the cluster's databases. An unknown command may
        // have changed more, such as a module's index.
        let is_repairable = !request.has(0, &CODE)
            && !reason.starts_with("ERR unknown")
            && !reason.starts_with("ERR DB index is out of range");
        if self.expects_repair && is_repairable {
            self.report.refuse(&text);
        } else {
            self.report.lose(&text);
        }
    }
}

fn crosses_databases(request: &Request) -> bool {
    let names_database = || (3..request.0.len()).any(|at| request.has(at, &["DB"]));
    request.has(0, &CROSSING) || request.has(0, &["COPY"]) && names_database()
}
