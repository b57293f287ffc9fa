//! The steps of importing from a running server.

use std::mem::take;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use resp::{Value, ValueDecoder};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::client::Client;
use crate::deadlines::now_ms;
use crate::dump::Dump;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::replica::Replica;
use crate::report::Report;
use crate::request::{Request, info, string};
use crate::spool::{Spool, temporary_file};
use crate::target::Target;
use crate::translate::Translator;

/// A transaction of the source stays in one plan up to this multiple of a plan's usual size.
const TRANSACTION_FACTOR: usize = 16;

/// The replication stream that follows a dump. It is received in the background until this is
/// dropped.
pub(crate) struct Stream {
    source: Client,
    spool: Arc<Spool>,
    report: Report,
    input: BytesMut,
    decoder: ValueDecoder,
    /// The offsets of the end of `input`, of the last decoded command, and of the last applied one.
    input_end: u64,
    decoded: u64,
    applied: u64,
    /// The offset that is reported to the source.
    acknowledged: watch::Sender<u64>,
    /// The last decoded command asks for that offset.
    is_asked: bool,
    plan: Plan,
    /// The writes of the plan that precede an open transaction.
    complete: usize,
    /// `input` has no complete command.
    is_drained: bool,
    _receiver: JoinSet<()>,
}

impl Stream {
    /// Becomes a replica of the source, and receives its dump.
    pub(crate) async fn open(
        endpoint: &Endpoint,
        spool_dir: &Path,
        report: &Report,
    ) -> Result<(Self, Dump)> {
        let mut source = Client::connect(endpoint).await?;
        require_all_slots(&mut source).await?;
        let (mut file, spool) = (temporary_file(spool_dir)?, Arc::new(Spool::new(spool_dir)?));
        let replica = Replica::start(endpoint, &mut file, report).await?;
        let (offset, acknowledged, mut receiver) =
            (replica.offset, watch::Sender::new(0), JoinSet::new());
        receiver.spawn(replica.run(Arc::clone(&spool), acknowledged.subscribe()));
        let stream = Self {
            source,
            spool,
            report: report.clone(),
            input: BytesMut::new(),
            decoder: ValueDecoder::new(),
            input_end: offset,
            decoded: offset,
            applied: 0,
            acknowledged,
            is_asked: false,
            plan: Plan::default(),
            complete: 0,
            is_drained: false,
            _receiver: receiver,
        };
        Ok((stream, Dump::new(file, "the source's dump".to_owned(), report)))
    }

    /// Applies writes until `stop` is ready. It is never interrupted within a transaction.
    pub(crate) async fn follow(
        &mut self,
        (translator, target): (&mut Translator, &mut Target),
        stop: impl Future<Output = ()>,
    ) -> Result {
        let mut stop = std::pin::pin!(stop);
        loop {
            self.apply(translator, target).await?;
            tokio::select! {
                biased;
                () = &mut stop => return Ok(()),
                filled = self.fill() => filled?,
            }
        }
    }

    /// Applies every write that the source has accepted so far. If the source does not answer, it
    /// applies those that were received, and fails.
    pub(crate) async fn drain(
        &mut self,
        translator: &mut Translator,
        target: &mut Target,
    ) -> Result {
        let reply = self.source.call(0, Request::of("INFO replication")).await;
        let end = reply.and_then(|reply| {
            if info(&reply, "master_link_status").is_some_and(|it| it != "up") {
                return Err(Error::new("the source is a replica that has lost its primary"));
            }
            let offset = info(&reply, "master_repl_offset").and_then(|it| it.parse().ok());
            offset.ok_or_else(|| Error::new("the source's INFO has no master_repl_offset"))
        });
        let received = self.report.progress().received;
        loop {
            self.apply(translator, target).await?;
            let is_done = match &end {
                Ok(end) => self.applied >= *end,
                Err(_) => self.is_drained && self.input_end >= received,
            };
            if is_done {
                return end.map(drop);
            }
            self.fill().await?;
        }
    }

    /// Ends the stream. If it broke off inside a transaction, applies the writes before that.
    pub(crate) async fn close(mut self, target: &mut Target) -> Result {
        let mut plan = take(&mut self.plan);
        plan.writes.truncate(self.complete);
        self.report.progress().done += plan.writes.len() as u64;
        drop(self);
        target.apply(plan).await
    }

    /// Waits until there may be a command to decode. It is safe to cancel.
    async fn fill(&mut self) -> Result {
        if self.is_drained {
            self.input_end += self.spool.read(&mut self.input).await?;
        }
        Ok(())
    }

    /// Applies one plan of the commands in the input.
    async fn apply(&mut self, translator: &mut Translator, target: &mut Target) -> Result {
        let (now_ms, mut is_full) = (now_ms(), false);
        while !is_full && let Some(request) = self.next_command()? {
            translator.translate(request, now_ms, &mut self.plan);
            let is_open = translator.is_in_transaction;
            if !is_open {
                self.complete = self.plan.writes.len();
            }
            is_full = self.plan.is_full(if is_open { TRANSACTION_FACTOR } else { 1 });
        }
        self.is_drained = !is_full;
        if is_full || !translator.is_in_transaction {
            let count = self.plan.writes.len() as u64;
            self.complete = 0;
            target.apply(take(&mut self.plan)).await?;
            self.applied = self.decoded;
            // `FAILOVER` promotes the first replica that has acknowledged everything. `WAIT` and
            // `SHUTDOWN` need the exact offset too, but they ask for it.
            let withheld = u64::from(!self.is_asked);
            self.acknowledged.send_replace(self.applied.saturating_sub(withheld));
            let mut progress = self.report.progress();
            (progress.done, progress.applied) = (progress.done + count, self.decoded);
        }
        Ok(())
    }

    fn next_command(&mut self) -> Result<Option<Request>> {
        let cause = match self.decoder.decode(&mut self.input) {
            Ok(None) => return Ok(None),
            Ok(Some(Value::Array(words))) if !words.is_empty() => {
                self.decoded = self.input_end - self.input.len() as u64;
                let request = Request(words.iter().map(string).collect());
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

/// A node of a Redis Cluster has only the keys of its own slots.
async fn require_all_slots(source: &mut Client) -> Result {
    let mode = source.call(0, Request::of("INFO cluster")).await?;
    if info(&mode, "cluster_enabled").is_none_or(|it| it != "1") {
        return Ok(());
    }
    let cluster = source.call(0, Request::of("CLUSTER INFO")).await?;
    if info(&cluster, "cluster_size").is_some_and(|it| it == "1") {
        return Ok(());
    }
    let error = Error::new("the source is one shard of a Redis Cluster, and lacks the other keys");
    Err(error.with_hint("stop the writers, and import each primary's dump with --merge"))
}
