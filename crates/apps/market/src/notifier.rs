//! Wakes the tasks that wait for a party's notifications.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use market_core::Party;
use market_core::notice::Notice;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// The cluster's watch also reports this server's own writes, possibly before their reply. A
/// subscriber waits this long for the notices themselves before it reads them from the database.
const NOTICE_WAIT: Duration = Duration::from_millis(20);

/// Signals parties the number of their last notice. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Notifier {
    waiting: Arc<Mutex<HashMap<Party, watch::Sender<Signal>>>>,
    /// The parties to call back. After an overflow the sender scans for pending notices.
    callbacks: mpsc::Sender<Party>,
    missed: Arc<AtomicBool>,
}

/// The latest state of a subscription.
#[derive(Clone, Debug, Default)]
struct Signal {
    /// The number of the last notice.
    last: u64,
    /// The notices up to it, if this server wrote them.
    news: Arc<[Notice]>,
}

/// Signals new notices for a party.
#[derive(Debug)]
pub(crate) struct Subscription(watch::Receiver<Signal>);

impl Subscription {
    /// Waits for new notices. Returns none if they have to be read from the database.
    pub(crate) async fn next(&mut self) -> Arc<[Notice]> {
        // A closed channel also signals; the next read detects it.
        let mut ended = self.0.changed().await.is_err();
        if self.0.borrow_and_update().news.is_empty() && !ended {
            ended = timeout(NOTICE_WAIT, self.0.changed()).await.is_err();
        }
        if ended {
            return Arc::default();
        }
        Arc::clone(&self.0.borrow_and_update().news)
    }
}

impl Notifier {
    pub(crate) fn new(callbacks: mpsc::Sender<Party>) -> Self {
        Self { waiting: Arc::default(), callbacks, missed: Arc::default() }
    }

    /// Whether the callback sender has missed a signal since the last call.
    pub(crate) fn was_missed(&self) -> bool {
        self.missed.swap(false, Ordering::Relaxed)
    }

    /// Signals a notice for a party that another server wrote.
    pub(crate) fn signal(&self, party: &Party, last: u64) {
        let news = Arc::default();
        self.send(party, Signal { last, news });
    }

    /// Passes a new notice to a party's subscribers.
    pub(crate) fn publish(&self, party: &Party, news: Vec<Notice>) {
        let last = news.last().map_or(0, |notice| notice.number);
        let news = news.into();
        self.send(party, Signal { last, news });
    }

    fn send(&self, party: &Party, signal: Signal) {
        if party.address().is_some() && self.callbacks.try_send(party.clone()).is_err() {
            self.missed.store(true, Ordering::Relaxed);
        }
        let mut waiting = self.waiting.lock();
        let Some(subscription) = waiting.get(party) else {
            return;
        };
        if subscription.receiver_count() == 0 {
            waiting.remove(party);
            return;
        }
        subscription.send_if_modified(|known| {
            let is_news = signal.last > known.last
                || (signal.last == known.last && known.news.is_empty() && !signal.news.is_empty());
            if is_news {
                *known = signal;
            }
            is_news
        });
    }

    /// Wakes all subscribers, because a signal may have been missed.
    pub(crate) fn wake_all(&self) {
        self.missed.store(true, Ordering::Relaxed);
        for subscription in self.waiting.lock().values() {
            subscription.send_modify(|known| known.news = Arc::default());
        }
    }

    /// Whether a party has a subscriber at this server.
    pub(crate) fn has_subscriber(&self, party: &Party) -> bool {
        let waiting = self.waiting.lock();
        let subscription = waiting.get(party);
        subscription.is_some_and(|subscription| subscription.receiver_count() > 0)
    }

    /// Subscribes to a party's notices.
    pub(crate) fn subscribe(&self, party: &Party) -> Subscription {
        let mut waiting = self.waiting.lock();
        let subscription = waiting.entry(party.clone());
        Subscription(
            subscription.or_insert_with(|| watch::Sender::new(Signal::default())).subscribe(),
        )
    }
}
