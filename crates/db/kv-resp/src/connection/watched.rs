//! `WATCH`: the versions of keys, to be compared when the transaction runs.

use std::collections::BTreeSet;

use engine::ReadView;
use kv_commands::arguments::{from, is_key};
use kv_core::{Batch, Command, Compare, Reply};
use resp::Request;

use super::Connection;
use crate::error::{CommandError, FromNode as _};
use crate::limits;

/// Keys that a transaction depends on, each with the version that it had; 0 if it didn't exist.
#[derive(Debug, Default)]
pub(super) struct Watched {
    pub(super) keys: Vec<(Vec<u8>, u64)>,
    bytes: usize,
}

impl Watched {
    /// The comparisons that must hold for the transaction to run.
    pub(super) fn compares(&self) -> Vec<Compare<'_>> {
        let keys = self.keys.iter();
        keys.map(|(key, version)| Compare::version(key, *version)).collect()
    }

    /// Whether no key has changed, as seen in a view.
    pub(super) fn holds(&self, view: &ReadView<'_>) -> Result<bool, CommandError> {
        for (key, version) in &self.keys {
            if version_of(view, key)? != *version {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Watches one more key. A key that is already watched keeps its version.
    fn add(
        &mut self,
        key: &[u8],
        version: impl FnOnce() -> Result<u64, CommandError>,
    ) -> Result<(), CommandError> {
        if self.keys.iter().any(|(watched, _)| watched == key) {
            return Ok(());
        }
        if self.keys.len() == limits::WATCHED_KEYS_MAX
            || self.bytes + key.len() > limits::WATCHED_BYTES_MAX
        {
            return Err(CommandError::fixed(
                "ERR more than 1,024 keys or 1 MiB of their names are watched",
            ));
        }
        self.bytes += key.len();
        self.keys.push((key.to_vec(), version()?));
        Ok(())
    }
}

fn version_of(view: &ReadView<'_>, key: &[u8]) -> Result<u64, CommandError> {
    let meta = view.meta(key).map_err(CommandError::storage)?;
    Ok(meta.map_or(0, |meta| meta.version))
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
        let mut distinct = BTreeSet::new();
        let keys = watchable(&request).filter(|key| distinct.insert(*key));
        // One key beyond the limit is enough for the error.
        let keys = keys.take(limits::WATCHED_KEYS_MAX + 1);
        let keys: Vec<Vec<u8>> = keys.map(<[u8]>::to_vec).collect();
        self.done += request.consumed();
        let result = if self.frontend.handle.database().is_sharded() {
            self.ask_for_versions(&keys).await
        } else {
            self.note_versions(&keys).await
        };
        if let (Err(_), Some(key)) = (&result, keys.into_iter().next()) {
            // A change could go unnoticed now. No key has this version, so the transaction aborts.
            self.watched.keys = vec![(key, u64::MAX)];
        }
        match result {
            Ok(()) => self.output.extend_from_slice(b"+OK\r\n"),
            Err(error) => self.refuse(error),
        }
    }

    async fn note_versions(&mut self, keys: &[Vec<u8>]) -> Result<(), CommandError> {
        // A stale view can only cause a spurious abort: the transaction compares versions when it
        // is applied, and versions are never reused.
        let database = self.frontend.handle.database();
        database.read_barrier().await.map_err(CommandError::of_read)?;
        let view = database.view();
        for key in keys {
            self.watched.add(key, || version_of(&view, key))?;
        }
        Ok(())
    }

    /// Reads the watched keys' versions in a sharded cluster.
    async fn ask_for_versions(&mut self, keys: &[Vec<u8>]) -> Result<(), CommandError> {
        let mut looks = Batch::new();
        for key in keys {
            let with_value = false;
            looks.push(&Command::Look { key, with_value });
        }
        let replies = self.frontend.handle.database().execute(looks).await;
        let replies = replies.map_err(CommandError::of_execute)?;
        for (key, reply) in keys.iter().zip(replies) {
            self.watched.add(key, || match reply {
                Reply::Seen(seen) => Ok(seen.record.map_or(0, |(meta, _)| meta.version)),
                Reply::Error(error) => Err(CommandError::of_reply(error, "watch")),
                _ => Err(CommandError::NO_REPLY),
            })?;
        }
        Ok(())
    }
}
