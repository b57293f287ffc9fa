//! Pub/sub connections, and the one that tracks the keys which change in the target.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use resp::{Value, ValueDecoder};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::changes::Changes;
use crate::client::Client;
use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::error::Result;
use crate::request::{Request, items, string, unsigned};

const PING_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Subscription {
    pub(crate) connection: Connection,
    decoder: ValueDecoder,
    /// The time for which pings have gone unanswered, and its limit.
    silence: Duration,
    timeout: Duration,
}

/// Notes every key that changes in the target, whichever client writes it. If its connection
/// fails, it notes that any key may have changed, and ends.
pub(crate) struct Tracker {
    target: Client,
    /// A key that is written only to see its invalidation arrive.
    probe: Bytes,
    has_seen_probe: watch::Receiver<bool>,
    _task: JoinSet<()>,
}

impl Subscription {
    pub(crate) fn new(connection: Connection, timeout: Duration) -> Self {
        Self { connection, decoder: ValueDecoder::new(), silence: Duration::ZERO, timeout }
    }

    /// The next frame, or `None` after a short silence.
    pub(crate) async fn next(&mut self) -> Result<Option<Value>> {
        loop {
            let decoded = self.decoder.decode(&mut self.connection.input);
            let peer = &self.connection.peer;
            if let Some(frame) = decoded.map_err(|it| peer.error(format!("invalid RESP: {it}")))? {
                return Ok(Some(frame));
            }
            if self.silence > self.timeout {
                return Err(peer.transient("it stopped responding"));
            }
            let Ok(received) = timeout(PING_INTERVAL, self.connection.receive()).await else {
                self.silence += PING_INTERVAL;
                self.connection.send(&Request::of("PING")).await?;
                return Ok(None);
            };
            received?;
            self.silence = Duration::ZERO;
        }
    }
}

impl Tracker {
    /// Keys that begin with `marker` are the importer's own, and are left out.
    pub(crate) async fn start(
        target: &Endpoint,
        marker: &Bytes,
        changes: &Arc<Changes>,
    ) -> Result<Self> {
        let mut connection = Client::connect(target).await?.into_connection().await?;
        let id = unsigned(&connection.call(Request::of("CLIENT ID")).await?).unwrap_or(0);
        connection.call(Request::of("CLIENT TRACKING ON BCAST REDIRECT").number(id)).await?;
        connection.call(Request::of("SUBSCRIBE __redis__:invalidate")).await?;
        let mut subscription = Subscription::new(connection, target.timeout);
        let probe = Bytes::from([&marker[..], b":probe"].concat());
        let ((seen, has_seen_probe), mut task) = (watch::channel(false), JoinSet::new());
        let (marker, own_probe, changes) = (marker.clone(), probe.clone(), Arc::clone(changes));
        task.spawn(async move {
            // The next comparison starts another tracker, which reports a lasting error.
            while let Ok(frame) = subscription.next().await {
                match frame.as_ref().map(items) {
                    Some([_, _, Value::Array(keys)]) => {
                        let keys: Vec<_> = keys.iter().map(string).collect();
                        let others = keys.iter().filter(|it| !it.starts_with(&marker));
                        others.for_each(|it| changes.note(it));
                        if keys.contains(&own_probe) {
                            seen.send_replace(true);
                        }
                    }
                    Some([_, _, _]) => changes.note_all(),
                    _ => {}
                }
            }
            changes.note_all();
        });
        Ok(Self { target: Client::new(target), probe, has_seen_probe, _task: task })
    }

    /// Waits for the invalidations of earlier writes. Returns false if they may be incomplete.
    pub(crate) async fn finish(mut self) -> Result<bool> {
        self.target.call(0, Request::of("SET").key(&self.probe).arg("1")).await?;
        let seen = self.has_seen_probe.wait_for(|it| *it);
        let is_complete = matches!(timeout(self.target.endpoint.timeout, seen).await, Ok(Ok(_)));
        self.target.call(0, Request::of("DEL").key(&self.probe)).await?;
        Ok(is_complete)
    }
}
