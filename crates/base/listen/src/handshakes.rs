//! A bound on connections that have not finished their handshake.
//!
//! A listener that stops accepting at such a bound can be blocked by idle connections. This one
//! keeps accepting, and closes the oldest pending connection of the client that has the most.

use core::future::{Future, poll_fn};
use core::pin::{Pin, pin};
use core::task::Poll;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::client_of;

/// Pending handshakes per listener: twice its backlog, so that a full backlog evicts nothing.
const PENDING_MAX: usize = 2_048;

/// The pending handshakes of one listener.
#[derive(Debug, Default)]
pub struct Handshakes(Arc<Mutex<Pending>>);

#[derive(Debug, Default)]
struct Pending {
    last_id: u64,
    count: usize,
    /// Dropping a sender cancels its handshake.
    by_client: HashMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>,
}

/// The registration of one connection in [`Handshakes`]. Dropping it frees the slot.
#[derive(Debug)]
pub struct Handshake {
    pending: Arc<Mutex<Pending>>,
    client: IpAddr,
    id: u64,
    evicted: oneshot::Receiver<()>,
}

impl Handshakes {
    /// Registers a new connection, evicting another one if the limit is reached.
    #[must_use]
    pub fn begin(&self, peer: SocketAddr) -> Handshake {
        let mut pending = self.0.lock();
        if pending.count >= PENDING_MAX {
            pending.evict();
        }
        pending.last_id += 1;
        pending.count += 1;
        let (client, id) = (client_of(peer.ip()), pending.last_id);
        let (sender, evicted) = oneshot::channel();
        let of_client = pending.by_client.entry(client).or_default();
        of_client.insert(id, sender);
        Handshake { pending: Arc::clone(&self.0), client, id, evicted }
    }
}

impl Handshake {
    /// Runs the handshake unless it is evicted first.
    ///
    /// # Errors
    ///
    /// Returns the handshake's own error, or one for the eviction.
    pub async fn run<T>(mut self, handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut handshake = pin!(handshake);
        poll_fn(|context| {
            if let Poll::Ready(outcome) = handshake.as_mut().poll(context) {
                return Poll::Ready(outcome);
            }
            let evicted = Pin::new(&mut self.evicted).poll(context);
            evicted.map(|_| Err(io::Error::other("too many pending handshakes")))
        })
        .await
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.pending.lock().remove(self.client, self.id);
    }
}

impl Pending {
    fn evict(&mut self) {
        let clients = self.by_client.iter();
        let oldest = clients.filter_map(|(client, ids)| {
            let (id, _) = ids.first_key_value()?;
            Some((ids.len(), Reverse(*id), *client))
        });
        if let Some((_, Reverse(id), client)) = oldest.max() {
            self.remove(client, id);
        }
    }

    fn remove(&mut self, client: IpAddr, id: u64) {
        let Some(ids) = self.by_client.get_mut(&client) else {
            return;
        };
        self.count -= usize::from(ids.remove(&id).is_some());
        if ids.is_empty() {
            self.by_client.remove(&client);
        }
    }
}

#[cfg(test)]
mod tests {
    use core::future::pending;

    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[tokio::test]
    async fn the_client_with_most_pending_handshakes_loses_its_oldest() {
        let handshakes = Handshakes::default();
        let from = |host: u8| handshakes.begin(SocketAddr::from(([10, 0, 0, host], 1)));
        let mut slow = from(1);
        let mut flood: Vec<_> = (0..PENDING_MAX).map(|_| from(2)).collect();
        assert_eq!(handshakes.0.lock().count, PENDING_MAX);
        assert_eq!(slow.evicted.try_recv(), Err(TryRecvError::Empty));
        assert_eq!(flood[1].evicted.try_recv(), Err(TryRecvError::Empty));
        let evicted = flood.remove(0).run(pending::<io::Result<()>>());
        evicted.await.unwrap_err();
        slow.run(async { Ok(()) }).await.unwrap();
        drop(flood);
        let pending = handshakes.0.lock();
        assert_eq!((pending.count, pending.by_client.len()), (0, 0));
    }
}
