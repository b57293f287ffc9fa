//! Applies the replication streams of a running source, one for each shard.

use std::convert::Infallible;
use std::mem::take;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use resp::{Value, ValueDecoder};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;

use crate::client::Backoff;
use crate::cluster::{Shard, resharded};
use crate::compare::{Scope, Sides};
use crate::deadlines::{Holds, now_ms};
use crate::dump::Dump;
use crate::error::{Error, Result};
use crate::keys::Keys;
use crate::migration::is_migration;
use crate::plan::Plan;
use crate::replica::{RECEIVED, Replica};
use crate::report::Report;
use crate::request::{Request, info, string};
use crate::spool::{Spool, Successor, temporary_file};
use crate::target::Target;
use crate::translate::Translator;

/// A transaction of the source stays in one plan up to this multiple of a plan's usual size.
const TRANSACTION_FACTOR: usize = 16;

/// The target, and what is known about the writes that it has had.
pub(crate) struct Replay {
    pub(crate) target: Target,
    pub(crate) holds: Holds,
    /// The target may differ although it has refused nothing.
    pub(crate) is_inexact: bool,
    /// The cut-over is past its last write. The keys of further commands are only noted.
    pub(crate) is_closed: bool,
}

/// Every write to the target holds this lock. So its holder may cancel all other writers.
pub(crate) type SharedReplay = Mutex<Replay>;

/// The replication stream that follows a dump. It is received in the background until this is
/// dropped.
pub(crate) struct Stream {
    shard: Shard,
    spool: Arc<Spool>,
    report: Report,
    pub(crate) translator: Translator,
    input: BytesMut,
    decoder: ValueDecoder,
    /// The offsets of the end of `input`, and of the last decoded command.
    input_end: u64,
    decoded: u64,
    applied: watch::Sender<Position>,
    /// The offset that is reported to the source.
    acknowledged: watch::Sender<u64>,
    /// The last decoded command asks for that offset.
    is_asked: bool,
    plan: Plan,
    /// The writes of the plan that precede an open transaction.
    complete: usize,
    /// `input` has no complete command.
    is_drained: bool,
    /// A command could not be applied, so none after it may be.
    is_broken: bool,
    _receiver: JoinSet<()>,
}

/// The end of the last applied command. Offsets of different primaries are not comparable.
#[derive(Clone, Copy)]
struct Position {
    failovers: u64,
    offset: u64,
}

/// Tells how far the streams have been applied.
pub(crate) struct Positions(Vec<(Shard, Keys, watch::Receiver<Position>)>);

impl Replay {
    pub(crate) fn shared(target: Target) -> SharedReplay {
        Mutex::new(Self { target, holds: Holds::default(), is_inexact: false, is_closed: false })
    }

    /// The keys whose differences the import itself may have caused.
    pub(crate) fn repair_scope(&self, sides: &Sides, report: &Report) -> Option<Scope> {
        let is_inexact = self.is_inexact || !sides.has_dates() || report.progress().refusals > 0;
        if is_inexact || self.holds.may_have_expired(now_ms()) {
            return Some(Scope::All);
        }
        self.holds.has_fields.then_some(Scope::Hashes)
    }
}

/// Applies writes until `stop` is ready or a stream fails. It is never interrupted within a
/// transaction, and returns while no other future is writing.
pub(crate) async fn follow(
    streams: &mut [Stream],
    replay: &SharedReplay,
    stop: impl Future<Output = Result>,
) -> Result {
    let run = async |stream: &mut Stream| {
        let Err(error) = stream.run(replay).await;
        drop(replay.lock().await);
        error
    };
    let mut runs: FuturesUnordered<_> = streams.iter_mut().map(run).collect();
    let outcome = tokio::select! {
        Some(error) = runs.next() => Err(error),
        outcome = when_idle(replay, stop) => outcome,
    };
    drop(runs);
    // The streams are no longer applied, so the source must not wait for that.
    for stream in streams.iter().filter(|it| outcome.is_err() && it.shard.slots.is_some()) {
        stream.acknowledged.send_replace(RECEIVED);
    }
    outcome
}

/// Waits for a step, and then for the write in progress.
pub(crate) async fn when_idle<T>(replay: &SharedReplay, step: impl Future<Output = T>) -> T {
    let outcome = Box::pin(step).await;
    drop(replay.lock().await);
    outcome
}

impl Stream {
    /// Becomes a replica of a shard, and receives its dump.
    pub(crate) async fn open(
        shard: &Shard,
        spool_dir: &Path,
        report: &Report,
    ) -> Result<(Self, Dump)> {
        let (mut file, spool) = (temporary_file(spool_dir)?, Arc::new(Spool::new(spool_dir)?));
        let replica = Replica::start(shard, &mut file, report).await?;
        let (offset, acknowledged, mut receiver) =
            (replica.offset, watch::Sender::new(0), JoinSet::new());
        receiver.spawn(replica.run(Arc::clone(&spool), acknowledged.subscribe()));
        let stream = Self {
            shard: shard.clone(),
            spool,
            report: report.clone(),
            translator: Translator::new(Holds::default(), shard.endpoint.selection, 0),
            input: BytesMut::new(),
            decoder: ValueDecoder::new(),
            input_end: offset,
            decoded: offset,
            applied: watch::Sender::new(Position { failovers: 0, offset }),
            acknowledged,
            is_asked: false,
            plan: Plan::default(),
            complete: 0,
            is_drained: false,
            is_broken: false,
            _receiver: receiver,
        };
        Ok((stream, Dump::new(file, "the source's dump".to_owned(), report)))
    }

    /// Applies the writes that have been received, for a source that no longer answers.
    pub(crate) async fn apply_received(&mut self, replay: &mut Replay) -> Result {
        let end = self.input_end + self.spool.unread();
        while !self.is_broken {
            self.apply(replay).await?;
            if self.is_drained && self.input_end >= end {
                break;
            }
            self.fill().await?;
        }
        Ok(())
    }

    /// If the stream broke off inside a transaction, applies the writes before that.
    pub(crate) async fn close(&mut self, replay: &mut Replay) -> Result {
        self.plan.writes.truncate(self.complete);
        self.apply_plan(replay).await
    }

    async fn run(&mut self, replay: &SharedReplay) -> Result<Infallible> {
        loop {
            self.apply(&mut *replay.lock().await).await?;
            if let Err(error) = self.fill().await {
                let mut replay = replay.lock().await;
                self.fail_over(self.spool.take_successor().ok_or(error)?, &mut replay).await?;
            }
        }
    }

    /// Continues with the stream of a promoted replica.
    async fn fail_over(&mut self, successor: Successor, replay: &mut Replay) -> Result {
        let Successor { spool, offset, address, run_id } = successor;
        self.report.say(&format!("following the shard's new primary {address}"));
        if offset < self.input_end {
            // The source has lost the writes that only its old primary and the importer had.
            self.close(replay).await?;
            let skipped = self.input_end - self.applied.borrow().offset;
            self.report.progress().applied += skipped;
            (self.input, self.decoder) = (BytesMut::new(), ValueDecoder::new());
            (self.input_end, self.decoded) = (offset, offset);
            self.applied.send_modify(|it| it.offset = offset);
            self.acknowledged.send_replace(offset.saturating_sub(1));
            (self.translator.is_in_transaction, replay.is_inexact) = (false, true);
            let text = format!("the failover to {address} undid writes that the cluster has");
            match replay.target.expects_repair {
                true => self.report.warn(&format!("{text}; their keys will be copied again")),
                false => self.report.lose(&text),
            }
        }
        // A cursor of `SCAN` is valid only at one server.
        replay.target.note_all();
        self.applied.send_modify(|it| it.failovers += 1);
        // Only now may offsets be asked of the new primary.
        self.shard.endpoint.shared.lock().run_id = run_id;
        self.spool = spool;
        Ok(())
    }

    /// Waits until there may be a command to decode. It is safe to cancel.
    async fn fill(&mut self) -> Result {
        if self.is_drained {
            self.input_end += self.spool.read(&mut self.input).await?;
        }
        Ok(())
    }

    /// Applies one plan of the commands in the input.
    async fn apply(&mut self, replay: &mut Replay) -> Result {
        let (now_ms, mut is_full) = (now_ms(), false);
        (self.is_broken, self.translator.holds) = (true, replay.holds);
        while !is_full && let Some(request) = self.next_command()? {
            self.translator.translate(request, now_ms, &mut self.plan);
            replay.holds = self.translator.holds;
            let is_open = self.translator.is_in_transaction;
            if !is_open {
                self.complete = self.plan.writes.len();
            }
            is_full = self.plan.is_full(if is_open { TRANSACTION_FACTOR } else { 1 });
        }
        replay.is_inexact |= self.translator.is_inexact;
        self.is_drained = !is_full;
        if is_full || !self.translator.is_in_transaction {
            self.apply_plan(replay).await?;
            self.report.progress().applied += self.decoded - self.applied.borrow().offset;
            self.applied.send_modify(|it| it.offset = self.decoded);
            if !replay.is_closed && *self.acknowledged.borrow() != RECEIVED {
                // `FAILOVER` promotes the first replica that has acknowledged everything. `WAIT`
                // and `SHUTDOWN` need the exact offset too, but they ask for it.
                let withheld = u64::from(!self.is_asked);
                self.acknowledged.send_replace(self.decoded.saturating_sub(withheld));
            }
        }
        self.is_broken = false;
        Ok(())
    }

    async fn apply_plan(&mut self, replay: &mut Replay) -> Result {
        let mut plan = take(&mut self.plan);
        (self.complete, plan.slots) = (0, self.shard.slots.clone());
        if replay.is_closed {
            replay.target.note(&plan.writes);
            return Ok(());
        }
        let count = plan.writes.len() as u64;
        replay.target.apply(plan).await?;
        self.report.progress().commands += count;
        Ok(())
    }

    fn next_command(&mut self) -> Result<Option<Request>> {
        let cause = match self.decoder.decode(&mut self.input) {
            Ok(None) => return Ok(None),
            Ok(Some(Value::Array(words))) if !words.is_empty() => {
                self.decoded = self.input_end - self.input.len() as u64;
                let request = Request(words.iter().map(string).collect());
                if self.shard.slots.is_some() && is_migration(&request) {
                    return Err(resharded());
                }
                self.translator.check(&request)?;
                self.is_asked = request.0[0].eq_ignore_ascii_case(b"REPLCONF");
                return Ok(Some(request));
            }
            Ok(Some(_)) => "it is not a command".to_owned(),
            Err(error) => error.to_string(),
        };
        let offset = self.decoded;
        Err(Error::new(format!("the replication stream is invalid after offset {offset}: {cause}")))
    }
}

impl Positions {
    pub(crate) fn of(streams: &[Stream]) -> Self {
        let of = |Stream { shard, applied, .. }: &Stream| {
            (shard.clone(), Keys::open(&shard.endpoint, 0), applied.subscribe())
        };
        Self(streams.iter().map(of).collect())
    }

    /// Waits until [`follow`] has applied every write that the source has accepted so far.
    pub(crate) async fn catch_up(&self) -> Result {
        let shards = self.0.iter().map(|(shard, keys, it)| catch_up(shard, keys, it.clone()));
        try_join_all(shards).await.map(drop)
    }
}

async fn catch_up(shard: &Shard, source: &Keys, mut applied: watch::Receiver<Position>) -> Result {
    let mut backoff = Backoff::default();
    loop {
        let failovers = applied.borrow().failovers;
        let reply = source.call(Request::of("INFO replication")).await?;
        let link = info(&reply, "master_link_status");
        if link.is_some() && shard.slots.is_some() {
            let error = Error::transient("a shard of the source has no known primary");
            backoff.after(error, shard.endpoint.timeout).await?;
            continue;
        }
        if link.is_some_and(|it| it != "up") {
            return Err(Error::new("the source is a replica that has lost its primary"));
        }
        let end: Option<u64> = info(&reply, "master_repl_offset").and_then(|it| it.parse().ok());
        let end = end.ok_or_else(|| Error::new("the source's INFO has no master_repl_offset"))?;
        let reached = applied.wait_for(|it| it.failovers != failovers || it.offset >= end).await;
        if reached.map_err(|_| Error::new("the stream has ended"))?.failovers == failovers {
            return Ok(());
        }
    }
}
