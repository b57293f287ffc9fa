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

/// The cluster tells of changes that this server made, too, maybe before it answers them. Who hears of some waits so
/// long for the bell that says what it is.
const ANSWER: Duration = Duration::from_millis(20);

/// Rings for people by the number of their last notice. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Bells {
    waiting: Arc<Mutex<HashMap<Party, watch::Sender<Ring>>>>,
    /// People who are called back at their address. If it is full, they are looked for.
    courier: mpsc::Sender<Party>,
    missed: Arc<AtomicBool>,
}

/// What a bell says.
#[derive(Clone, Debug, Default)]
struct Ring {
    /// The number of the last notice.
    last: u64,
    /// The notices up to it, if this server wrote them.
    news: Arc<[Notice]>,
}

/// Signals new notices for a party.
#[derive(Debug)]
pub(crate) struct Bell(watch::Receiver<Ring>);

impl Bell {
    /// Waits for news. It is returned if it is known here; else it is to be read.
    pub(crate) async fn rung(&mut self) -> Arc<[Notice]> {
        // A closed channel also signals; the next read detects it.
        let mut ended = self.0.changed().await.is_err();
        if self.0.borrow_and_update().news.is_empty() && !ended {
            ended = timeout(ANSWER, self.0.changed()).await.is_err();
        }
        if ended {
            return Arc::default();
        }
        Arc::clone(&self.0.borrow_and_update().news)
    }
}

impl Bells {
    pub(crate) fn new(courier: mpsc::Sender<Party>) -> Self {
        Self {
            waiting: Arc::default(),
            courier,
            missed: Arc::default(),
        }
    }

    /// Whether the callback sender has missed a signal since the last call.
    pub(crate) fn was_missed(&self) -> bool {
        self.missed.swap(false, Ordering::Relaxed)
    }

    /// Signals a notice for a party that another server wrote.
    pub(crate) fn ring(&self, party: &Party, last: u64) {
        let news = Arc::default();
        self.say(party, Ring { last, news });
    }

    /// Passes a new notice to a party's subscribers.
    pub(crate) fn tell(&self, party: &Party, news: Vec<Notice>) {
        let last = news.last().map_or(0, |notice| notice.number);
        let news = news.into();
        self.say(party, Ring { last, news });
    }

    fn say(&self, party: &Party, ring: Ring) {
        if party.address().is_some() && self.courier.try_send(party.clone()).is_err() {
            self.missed.store(true, Ordering::Relaxed);
        }
        let mut waiting = self.waiting.lock();
        let Some(bell) = waiting.get(party) else {
            return;
        };
        if bell.receiver_count() == 0 {
            waiting.remove(party);
            return;
        }
        bell.send_if_modified(|known| {
            let is_news = ring.last > known.last
                || (ring.last == known.last && known.news.is_empty() && !ring.news.is_empty());
            if is_news {
                *known = ring;
            }
            is_news
        });
    }

    /// Wakes all subscribers, because a signal may have been missed.
    pub(crate) fn ring_all(&self) {
        self.missed.store(true, Ordering::Relaxed);
        for bell in self.waiting.lock().values() {
            bell.send_modify(|known| known.news = Arc::default());
        }
    }

    /// Whether a party has a subscriber at this server.
    pub(crate) fn is_heard(&self, party: &Party) -> bool {
        let waiting = self.waiting.lock();
        let bell = waiting.get(party);
        bell.is_some_and(|bell| bell.receiver_count() > 0)
    }

    /// Subscribes to a party's notices.
    pub(crate) fn of(&self, party: &Party) -> Bell {
        let mut waiting = self.waiting.lock();
        let bell = waiting.entry(party.clone());
        Bell(
            bell.or_insert_with(|| watch::Sender::new(Ring::default()))
                .subscribe(),
        )
    }
}
