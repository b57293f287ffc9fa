//! Watches: one stream of changes that resumes at another node after a failure.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use kv_proto::kv::v1::{Change, WatchRequest, WatchResponse};
use kv_proto::reason;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, Streaming};

use super::channels::Target;
use super::{BACKOFF, Client, Failed, kv_client};

/// The idle timeout. Nodes send a message at least every 5 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// The changes of keys with a prefix, see [`Client::watch`].
#[derive(Debug)]
pub struct Watch {
    client: Client,
    prefix: Bytes,
    /// The position in each group, by group number. Empty: start with the next change.
    places: BTreeMap<u64, GroupPosition>,
    /// Identifies the cluster that `places` belong to; empty before the first answer.
    origin: Bytes,
    call: Option<(Target, Streaming<WatchResponse>)>,
    gone: HistoryMisses,
    /// The last node had no leader. The timeout does not apply until one responds again.
    is_outage: bool,
    /// A node has responded.
    is_running: bool,
}

/// The consecutive calls that lacked the needed history.
#[derive(Debug, Default)]
struct HistoryMisses {
    count: usize,
    /// The last one's error message.
    message: String,
    /// A response has arrived since. That ends the series, unless the same error follows: a call
    /// may deliver changes of other groups before it fails.
    has_response: bool,
}

impl HistoryMisses {
    /// Counts a call, and returns the length of the series.
    fn add(&mut self, message: &str) -> usize {
        if core::mem::take(&mut self.has_response) && self.message != message {
            self.count = 0;
        }
        message.clone_into(&mut self.message);
        self.count += 1;
        self.count
    }
}

/// The watch's position in one group.
#[derive(Clone, Copy, Debug)]
struct GroupPosition {
    /// The first revision that has not been fully delivered.
    from: u64,
    /// The number of that revision's changes already delivered.
    known: usize,
    /// The number of duplicate changes to skip at the start of the current call.
    skip: usize,
}

impl GroupPosition {
    const fn new(from: u64) -> Self {
        let (known, skip) = (0, 0);
        Self { from, known, skip }
    }
}

/// The home group, which has all slots in an unsharded cluster.
const HOME: u64 = 1;

impl Client {
    /// Watches the keys with a prefix, from a revision or from now. If a node fails, the watch
    /// resumes at another without gaps or duplicates. In a sharded cluster the revision refers to
    /// group 1; the other groups are watched from their beginning.
    pub fn watch(&self, prefix: impl Into<Bytes>, from: Option<u64>) -> Watch {
        self.watch_groups(prefix, from.map(|from| (HOME, from)))
    }

    /// The same with a start revision for each group, as returned by [`Watch::places`].
    pub fn watch_groups(
        &self,
        prefix: impl Into<Bytes>,
        places: impl IntoIterator<Item = (u64, u64)>,
    ) -> Watch {
        let places = places.into_iter().filter(|(_, from)| *from > 0);
        Watch {
            client: self.clone(),
            prefix: prefix.into(),
            places: places.map(|(group, from)| (group, GroupPosition::new(from))).collect(),
            origin: Bytes::new(),
            call: None,
            gone: HistoryMisses::default(),
            is_outage: false,
            is_running: false,
        }
    }
}

impl Watch {
    /// The next changes. An empty response means that the watch has just started, or that nothing
    /// changed through the response's revision. Cancel-safe.
    ///
    /// # Errors
    ///
    /// [`Code::OutOfRange`] when no node has the history from that revision on, or the cluster was
    /// replaced. Otherwise when no node answers within [`super::Options::timeout`]. A running watch
    /// waits for as long as the cluster has no leader.
    pub async fn next(&mut self) -> Result<WatchResponse, Failed> {
        // Waiting for changes does not count towards the timeout.
        let mut since = self.call.is_none().then(Instant::now);
        let mut backoff = BACKOFF;
        let mut search = self.client.rpc.channels.search();
        loop {
            let (target, status) = match self.call.as_mut() {
                None => {
                    let target = self.client.rpc.channels.preferred();
                    match self.begin(&target).await {
                        Ok(stream) => {
                            self.call = Some((target, stream));
                            continue;
                        }
                        Err(status) => (target, status),
                    }
                }
                Some((target, stream)) => {
                    let status = match timeout(SILENCE_MAX, stream.message()).await {
                        Ok(Ok(Some(answer))) => {
                            (self.gone.has_response, self.is_outage) = (true, false);
                            self.is_running = true;
                            return Ok(self.take(answer));
                        }
                        Ok(Ok(None)) => Status::unavailable("the node ended the watch"),
                        Ok(Err(status)) => status,
                        Err(_) => Status::unavailable("the node stopped responding"),
                    };
                    let target = target.clone();
                    self.call = None;
                    (target, status)
                }
            };
            // A node with users first finds that it cannot confirm the permissions.
            let reason = reason::of_status(&status);
            self.is_outage |= self.is_running && (reason == "NO_LEADER" || reason == "BEHIND");
            let hopeless = match status.code() {
                Code::OutOfRange => {
                    self.gone.add(status.message()) >= self.client.rpc.channels.count()
                }
                Code::InvalidArgument
                | Code::Internal
                | Code::Unimplemented
                | Code::Unauthenticated
                | Code::PermissionDenied => true,
                _ => false,
            };
            let failing_for = since.get_or_insert_with(Instant::now).elapsed();
            let is_late =
                !self.is_outage && failing_for + backoff.delay() > self.client.rpc.timeout;
            let client = &self.client;
            if let Some(failed) =
                client.rpc.give_up(&mut search, &target, &status, hopeless, is_late).await
            {
                return Err(failed);
            }
            self.client.rpc.move_on(&target, &status, &mut backoff).await;
        }
    }

    /// Each group with its first revision that has not been fully delivered.
    #[must_use]
    pub fn places(&self) -> Vec<(u64, u64)> {
        let places = self.places.iter();
        places.map(|(group, place)| (*group, place.from)).collect()
    }

    /// An opaque token for the cluster that [`Self::places`] belong to; empty before the first
    /// response. Save it with them.
    #[must_use]
    pub const fn origin(&self) -> &Bytes {
        &self.origin
    }

    /// Resumes a watch whose [`Self::origin`] was saved. If that cluster has been replaced,
    /// [`Self::next`] fails instead of continuing in the new one's history.
    #[must_use]
    pub fn with_origin(self, origin: Bytes) -> Self {
        Self { origin, ..self }
    }

    async fn begin(&mut self, target: &Target) -> Result<Streaming<WatchResponse>, Status> {
        let others = self.places.iter().filter(|(group, _)| **group != HOME);
        let request = self.client.rpc.sign(WatchRequest {
            prefix: self.prefix.clone(),
            from_revision: self.places.get(&HOME).map_or(0, |place| place.from),
            several_groups: true,
            origin: self.origin.clone(),
            places: others
                .map(|(group, place)| kv_proto::kv::v1::Place {
                    group: *group,
                    revision: place.from,
                })
                .collect(),
        });
        let mut client = kv_client(target.channel.clone());
        let begun = timeout(self.client.rpc.attempt_timeout, client.watch(request)).await;
        let response = begun.map_err(|_| Status::deadline_exceeded("timed out"))??;
        for place in self.places.values_mut() {
            place.skip = place.known;
        }
        Ok(response.into_inner())
    }

    /// Drops the changes that an earlier call delivered, and advances the position.
    fn take(&mut self, mut answer: WatchResponse) -> WatchResponse {
        if !answer.origin.is_empty() {
            self.origin = answer.origin.clone();
        }
        for begun in &answer.places {
            let place = self.places.entry(begun.group);
            place.or_insert_with(|| GroupPosition::new(begun.revision));
        }
        let place = self.places.entry(answer.group.max(HOME));
        let place = place.or_insert(GroupPosition::new(0));
        let known = place.skip.min(answer.changes.len());
        answer.changes.drain(..known);
        place.skip -= known;
        if answer.revision >= place.from {
            place.from = answer.revision + 1;
            place.known = 0;
        }
        let is_partial = |change: &&Change| change.revision >= place.from;
        let partial = answer.changes.iter().rev().take_while(is_partial);
        place.known += partial.count();
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_ends_a_series_of_missing_history_unless_the_error_repeats() {
        let mut gone = HistoryMisses::default();
        assert_eq!([gone.add("before 7"), gone.add("before 9")], [1, 2]);
        for count in 1..=3 {
            gone.has_response = true;
            assert_eq!(gone.add("no group 4"), count);
        }
    }
}
