//! `WATCH`: the versions of keys, to be compared when the transaction runs.

use core::time::Duration;
use std::collections::BTreeSet;

use engine::ReadView;
use kv_commands::arguments::{from, is_key};
use kv_core::{Command, Compare, Operand, Reply};
use kv_node::api::{Database, Freshness};
use resp::Request;
use tokio::time::{Instant, sleep};

use super::Connection;
use crate::error::CommandError;
use crate::{limits, query};

/// About the time of one step of a sorted set's background cleanup.
const CLEANUP_CHECK_PERIOD: Duration = Duration::from_millis(5);

/// Keys that a transaction depends on, each with the state that it had.
#[derive(Clone, Debug, Default)]
pub(super) struct Watched {
    pub(super) keys: Vec<(Vec<u8>, Operand<'static>)>,
    bytes: usize,
}

impl Watched {
    /// The comparisons that must hold for the transaction to run.
    pub(super) fn compares(&self) -> Vec<Compare<'_>> {
        let keys = self.keys.iter();
        keys.map(|(key, state)| Compare::unchanged(key, *state)).collect()
    }

    /// Whether no key has changed, as seen in a view; `None` if that refuses a key.
    pub(super) fn holds(&self, view: &ReadView<'_>) -> Result<Option<bool>, CommandError> {
        for compare in self.compares() {
            let holds = compare.holds_for(&answer(view, &compare.read())?);
            if holds != Some(true) {
                return Ok(holds);
            }
        }
        Ok(Some(true))
    }

    /// Watches a key that is not watched yet.
    fn add(&mut self, key: &[u8], reply: &Reply) -> Result<(), CommandError> {
        if self.keys.len() == limits::WATCHED_KEYS_MAX
            || self.bytes + key.len() > limits::WATCHED_BYTES_MAX
        {
            return Err(CommandError::fixed(
                "ERR more than 32,768 keys or 2 MiB of their names are watched",
            ));
        }
        self.bytes += key.len();
        let state = Operand::watched(reply).ok_or_else(|| match reply {
            Reply::Error(error) => CommandError::of_reply(*error, "watch"),
            _ => CommandError::NO_REPLY,
        })?;
        self.keys.push((key.to_vec(), state));
        Ok(())
    }
}

fn answer(view: &ReadView<'_>, read: &Command<'_>) -> Result<Reply, CommandError> {
    view.answer(read).map_err(CommandError::storage)?.ok_or(CommandError::NO_REPLY)
}

/// The keys of a `WATCH`. One that is too long never changes, and no replica could decode it.
fn watchable<'a>(request: &Request<'a>) -> impl Iterator<Item = &'a [u8]> {
    from(request, 1).filter(|key| is_key(key))
}

impl Connection {
    /// Runs the `WATCH` that the input begins with.
    pub(super) async fn watch(&mut self) {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return;
        };
        let mut distinct = BTreeSet::<&[u8]>::new();
        for key in watchable(&request) {
            distinct.insert(key);
            // One key beyond the limit is enough for the error.
            if distinct.len() > limits::WATCHED_KEYS_MAX {
                break;
            }
        }
        // A key that is already watched keeps its state.
        for (key, _) in &self.watched.keys {
            distinct.remove(&key[..]);
        }
        let keys: Vec<Vec<u8>> = distinct.into_iter().map(<[u8]>::to_vec).collect();
        self.done += request.consumed();
        let result =
            read_states(self.frontend.handle.database(), &keys).await.and_then(|replies| {
                keys.iter().zip(&replies).try_for_each(|(key, reply)| self.watched.add(key, reply))
            });
        if let (Err(_), Some(key)) = (&result, keys.into_iter().next()) {
            // A change could go unnoticed now. No key has this version, so the transaction aborts.
            self.watched.keys = vec![(key, Operand::Version(u64::MAX))];
        }
        match result {
            Ok(()) => self.output.encoder(self.protocol).ok(),
            Err(error) => self.refuse(error),
        }
    }
}

/// Reads the keys, with one reply for each.
async fn read_states(database: &Database, keys: &[Vec<u8>]) -> Result<Vec<Reply>, CommandError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let reads: Vec<_> = keys.iter().map(|key| Compare::watch(key)).collect();
    let mut replies = query::read_all(database, &reads, Freshness::Linearizable).await?.0;
    // Background cleanup must change a version, by which scripts validate pages. So the watch
    // begins after it; only a write can start another.
    let mut began = None;
    for (read, reply) in reads.iter().zip(&mut replies) {
        while matches!(reply, Reply::Seen(_))
            && began.get_or_insert_with(Instant::now).elapsed() < limits::CLEANUP_WAIT_MAX
        {
            sleep(CLEANUP_CHECK_PERIOD).await;
            *reply = query::read(database, read).await?;
        }
    }
    Ok(replies)
}
