//! `COPY` of a large collection, and its `RENAME` to another slot.
//!
//! The coordinator locks both keys, and stages the pages as it reads them, so its memory does not
//! depend on their number.

use kv_core::collections::{CopiedRecord, PageCopy, is};
use kv_core::overlay::{OptimisticCommand, Stored};
use kv_core::staging::StagingLimits;
use kv_core::{Batch, Command, Compare, Reply, Transaction, hash_slot};

use super::footprint::Footprint;
use super::session::{Abort, Session, Terms};
use crate::cross_shard::{Coordinator, RETRY, is_moving, reserved_key};

/// The pages of the first read. Later reads adapt to their size.
const FIRST_PAGES: usize = 64;

/// The copies of one transaction that are measured. Each takes at least one read.
const MEASURED_MAX: usize = 64;

/// Runs a batch in stages if it is one command that copies many pages. `None` if nothing ran, and
/// the batch must be routed.
pub async fn copy_if_large<C: Coordinator>(
    coordinator: &C,
    batch: &Batch,
) -> Option<Result<Reply, C::Error>> {
    let limits = coordinator.staging_limits();
    let (command, _) = batch.each().next().filter(|_| batch.len() == 1)?;
    let (terms, command) = Terms::of(&command, false);
    let transfer = Transfer::of(coordinator, limits, command)?;
    transfer.is_large().await?.then_some(())?;
    let footprint = Footprint::of_keys(&[transfer.source, transfer.target]);
    let earlier = match terms.recall(coordinator).await {
        Ok(earlier) => earlier,
        Err(abort) => return Some(abort),
    };
    let terms = terms.with_earlier(earlier.as_ref());
    let (mut backoff, mut attempts) = (coordinator.patience(), 0);
    loop {
        let mut session = Session::new(coordinator, limits, terms, &footprint, attempts)?;
        let outcome = match transfer.upload(&mut session).await {
            Ok(true) => match session.commit(&transfer.reply).await {
                Ok(_) => Ok(transfer.reply.clone()),
                Err(abort) => abort,
            },
            Ok(false) => {
                drop(session.abort(Ok(RETRY)).await);
                return None;
            }
            Err(abort) => session.abort(abort).await,
        };
        if !outcome.as_ref().is_ok_and(is_moving) || !coordinator.wait_for_keys(&mut backoff).await
        {
            return Some(outcome);
        }
        attempts += 1;
    }
}

/// Whether some commands include one that [`copy_if_large`] would stage.
pub async fn has_large_copy<C: Coordinator>(coordinator: &C, commands: &Batch) -> bool {
    let limits = coordinator.staging_limits();
    let transfers = commands.each().filter_map(|(it, _)| Transfer::of(coordinator, limits, &it));
    for transfer in Vec::from_iter(transfers.take(MEASURED_MAX)) {
        if transfer.is_large().await == Some(true) {
            return true;
        }
    }
    false
}

struct Transfer<'a, C> {
    coordinator: &'a C,
    limits: StagingLimits,
    source: &'a [u8],
    target: &'a [u8],
    replaces: bool,
    is_rename: bool,
    /// The command's reply if it takes effect.
    reply: Reply,
}

impl<'a, C: Coordinator> Transfer<'a, C> {
    fn of(coordinator: &'a C, limits: StagingLimits, command: &Command<'a>) -> Option<Self> {
        let (source, target, replaces, is_rename) = match command {
            Command::Rename { source, target, only_if_absent }
                if hash_slot(source) != hash_slot(target) =>
            {
                (*source, *target, !only_if_absent, true)
            }
            Command::Call(call) if call.op().copies_key => {
                let (&[source, target], [_, _, _, options @ ..]) = (call.keys(), call.args())
                else {
                    return None;
                };
                options.iter().all(|it| is(it, "REPLACE")).then_some(())?;
                (source, target, !options.is_empty(), false)
            }
            _ => return None,
        };
        let reply = if is_rename && replaces { Reply::Ok } else { Reply::Integer(1) };
        let is_valid = source != target && reserved_key(command).is_none();
        is_valid.then_some(Self { coordinator, limits, source, target, replaces, is_rename, reply })
    }

    /// Measures the source without locks, since its head does not tell the size of the elements.
    async fn is_large(&self) -> Option<bool> {
        let mut copy = self.begin(self.peek(&[Vec::new()]).await?)?;
        let (mut count, mut bytes) = (FIRST_PAGES, 0);
        while bytes <= self.limits.copy_bytes_max {
            let pages = copy.wanted(count);
            if pages.is_empty() {
                return Some(false);
            }
            // If it changes meanwhile, it is read again under a lock.
            let Some(records) = copy.take(self.peek(&pages).await?) else { break };
            bytes += size(&records);
            count = self.next_count(&records);
        }
        Some(true)
    }

    /// Returns false if the command copies no page after all.
    async fn upload(&self, session: &mut Session<'_, C>) -> Result<bool, Abort<C>> {
        let Self { source, target, .. } = *self;
        let (from, to) = (session.group_of(source), session.group_of(target));
        session.open().await?;
        session.compare(&[Compare::anchor(source), Compare::anchor(target)]).await?;
        session.end_if_repeated().await?;
        let copy = self.begin(session.read(from, self.fetches(&[Vec::new()])).await?);
        let look = vec![Command::Look { key: target, with_value: false }];
        let (Some(mut copy), Some(Reply::Seen(old))) = (copy, session.read(to, look).await?.pop())
        else {
            return Ok(false);
        };
        if old.record.is_some() && !self.replaces {
            return Ok(false);
        }
        session.push(to, &discard(target)).await?;
        let mut pages = copy.wanted(FIRST_PAGES);
        while !pages.is_empty() {
            let replies = session.read(from, self.fetches(&pages)).await?;
            // The command itself reports a damaged collection.
            let Some(records) = copy.take(replies) else { return Ok(false) };
            for record in &records {
                session.push(to, &store(target, record)).await?;
            }
            pages = copy.wanted(self.next_count(&records));
        }
        for record in copy.finish(target, old.time) {
            session.push(to, &store(target, &record)).await?;
        }
        if self.is_rename {
            session.push(from, &discard(source)).await?;
            session.push(from, &notify(source, "rename_from")).await?;
        }
        let event = if self.is_rename { "rename_to" } else { "copy_to" };
        session.push(to, &notify(target, event)).await?;
        session.flush().await.map(|()| true)
    }

    fn begin(&self, mut head: Vec<Reply>) -> Option<PageCopy> {
        let Reply::Seen(seen) = head.pop()? else { return None };
        PageCopy::new(&seen, self.target, self.coordinator.unique())
    }

    /// The number of pages like these that fill a chunk.
    fn next_count(&self, records: &[CopiedRecord]) -> usize {
        let count = self.limits.chunk_bytes * records.len() / size(records).max(1);
        count.clamp(1, self.limits.chunk_steps)
    }

    /// The reads of some of the source's pages. An empty key means its head.
    fn fetches<'p>(&'p self, pages: &'p [Vec<u8>]) -> Vec<Command<'p>> {
        let fetches = pages.iter().map(|page| OptimisticCommand::Fetch { key: self.source, page });
        fetches.map(Command::Optimistic).collect()
    }

    /// Reads pages without locks. `None` if that fails.
    async fn peek(&self, pages: &[Vec<u8>]) -> Option<Vec<Reply>> {
        let (coordinator, mut batch) = (self.coordinator, Batch::new());
        let reads = Transaction { then: self.fetches(pages), ..Transaction::default() };
        batch.push(&Command::Transaction(Box::new(reads)));
        let (mut backoff, mut attempts) = (coordinator.patience(), 0);
        loop {
            let group = coordinator.holder(hash_slot(self.source), attempts);
            let reply = coordinator.ask(group, batch.clone()).await.ok()?.pop()?;
            if let Reply::Transaction(done) = reply {
                return Some(done.replies);
            }
            if !is_moving(&reply) || !coordinator.wait_for_keys(&mut backoff).await {
                return None;
            }
            attempts += 1;
        }
    }
}

fn size(records: &[CopiedRecord]) -> usize {
    records.iter().map(|it| it.value.len()).sum()
}

fn store<'a>(key: &'a [u8], record: &'a CopiedRecord) -> Command<'a> {
    let CopiedRecord { page, meta, value } = record;
    let (kind, expires_ms) = (meta.kind, meta.expires_ms);
    let record = Stored { kind, expires_ms, counted_from_ms: 0, clock: None, value };
    Command::Optimistic(OptimisticCommand::Store { key, page, record: Some(Box::new(record)) })
}

const fn discard(key: &[u8]) -> Command<'_> {
    Command::Optimistic(OptimisticCommand::Discard { key })
}

const fn notify<'a>(key: &'a [u8], name: &'a str) -> Command<'a> {
    Command::Optimistic(OptimisticCommand::Notify { key, class: b'g', name })
}
