//! The state that a server's gRPC and HTTP frontends share.

use core::sync::atomic::{AtomicU64, Ordering};
use std::collections::HashMap;
use std::sync::Arc;

use market_core::goods::Shelf;
use market_core::notice::{AckPosition, Inbox, Notice};
use market_core::reserved::{RESERVED, Reserved, is_over, resolve};
use market_core::wish::{FANS, FanId, tell};
use market_core::{Currency, Entity as _, Party, Refusal, Transaction, decode};
use tokio::sync::{mpsc, watch};
use tokio::time::{Duration, MissedTickBehavior, interval, sleep, timeout};
use tracing::{debug, warn};

use crate::catalogue::Catalogue;
use crate::console::Console;
use crate::counter::{Counter, now};
use crate::notifier::{Notifier, Subscription};
use crate::records::{Records, unreadable};

/// Capacity of the queue of fan-out tasks. Tasks that overflow it are found by polling.
pub(crate) const FANS_MAX: usize = 10_000;

/// The heartbeat interval of notification streams: proxies close a connection after an idle minute.
const SILENCE: Duration = Duration::from_secs(40);

/// The interval of polling for fan-out tasks that a server left unfinished.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// How often fully reserved items are checked for holds that have ended.
const HOLD_POLL: Duration = Duration::from_secs(2);

/// A market server's shared state.
#[derive(Debug)]
pub(crate) struct Shop {
    pub(crate) records: Records,
    pub(crate) counter: Counter,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) notifier: Notifier,
    pub(crate) console: Console,
    /// The currency of new web shop items.
    pub(crate) currency: Currency,
    /// A name that no other server has or had.
    pub(crate) name: Arc<str>,
    pub(crate) keys: AtomicU64,
    pub(crate) fans: mpsc::Sender<FanId>,
    pub(crate) closing: watch::Receiver<bool>,
}

impl Shop {
    /// Generates an idempotency key for a request that has none.
    pub(crate) fn new_key(&self) -> String {
        format!("{}-{}", self.name, self.keys.fetch_add(1, Ordering::Relaxed))
    }

    /// Queues the task that notifies an item's wishers.
    pub(crate) fn tell(&self, fan: Option<FanId>) {
        if let Some(fan) = fan {
            // If the queue is full, a later scan finds the task.
            let _queued = self.fans.try_send(fan);
        }
    }

    /// Acknowledges a party's notices up to a number, so that they need no callback.
    pub(crate) async fn acknowledge(&self, party: &Party, last: u64) -> Result<(), Refusal> {
        let known = self.records.get::<AckPosition>(party).await?.unwrap_or_default();
        if last > known.last {
            let party = party.clone();
            let rule = move |txn: &mut Transaction<'_>| {
                let known = txn.get::<AckPosition>(&party)?.map_or(0, |known| known.last);
                // A notice that does not exist yet cannot be acknowledged.
                let said = txn.get::<Inbox>(&party)?.map_or(0, |inbox| inbox.last);
                let last = last.min(said);
                if last > known {
                    txn.put(&party, AckPosition { last });
                }
                Ok(())
            };
            self.counter.run(rule).await?;
        }
        Ok(())
    }

    /// Waits for a party's notices after a number; empty after a timeout.
    pub(crate) async fn news(
        &self,
        party: &Party,
        after: u64,
        subscription: &mut Subscription,
    ) -> Result<Vec<Notice>, Refusal> {
        if let Ok(news) = timeout(SILENCE, subscription.next()).await {
            let is_next = |first: &Notice| first.number <= after + 1;
            if news.first().is_some_and(is_next) {
                let news = news.iter().filter(|notice| notice.number > after);
                let news: Vec<_> = news.cloned().collect();
                if !news.is_empty() {
                    return Ok(news);
                }
            }
        }
        // Notices were missed or went through another server, or there are none: read the store.
        self.records.notices(party, after).await
    }

    /// Returns when the server stops.
    pub(crate) async fn closing(&self) {
        let mut closing = self.closing.clone();
        // The sender lives as long as the server.
        drop(closing.wait_for(|closing| *closing).await);
    }

    /// Runs fan-out tasks: this server's, and those that another left unfinished. Never returns.
    pub(crate) async fn tell_wishers(&self, mut fans: mpsc::Receiver<FanId>) {
        let mut scans = interval(CHECK_INTERVAL);
        scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let due = tokio::select! {
                Some(fan) = fans.recv() => vec![fan],
                _ = scans.tick() => self.left_behind().await,
            };
            for fan in due {
                self.tell_all(fan).await;
            }
        }
    }

    /// Notifies wishers when the holds on a fully reserved item end. Never returns.
    pub(crate) async fn watch_holds(&self) {
        loop {
            if let Err(refusal) = self.resolve_holds().await {
                debug!(%refusal, "cannot check for expired holds; retrying");
            }
            sleep(HOLD_POLL).await;
        }
    }

    async fn resolve_holds(&self) -> Result<(), Refusal> {
        let mut pages = self.records.under([RESERVED.to_owned()]);
        while let Some(page) = pages.next().await? {
            let mut items = HashMap::new();
            for (key, found) in page {
                let Reserved { item } = decode(&String::from_utf8_lossy(&key), &found.value)?;
                items.insert(Shelf::key(&item), item);
            }
            let shelves = self.records.many::<Shelf>(items.keys().cloned().collect());
            for (key, shelf) in shelves.await? {
                if is_over(&shelf, now()) {
                    let item = items[&key];
                    self.tell(self.counter.run(move |txn| resolve(txn, item)).await?);
                }
            }
        }
        Ok(())
    }

    async fn left_behind(&self) -> Vec<FanId> {
        match self.records.store.page(FANS.as_bytes(), None).await {
            Ok((page, _)) => {
                let keys = page.iter().filter_map(|(key, _)| core::str::from_utf8(key).ok());
                keys.filter_map(FanId::of_key).collect()
            }
            Err(error) => {
                warn!(error = %unreadable(&error), "cannot list pending wish list notifications");
                Vec::new()
            }
        }
    }

    async fn tell_all(&self, fan: FanId) {
        loop {
            match self.counter.run(move |txn| tell(txn, fan)).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(refusal) => {
                    // A later scan retries the task.
                    warn!(%refusal, item = fan.item, "cannot send wish list notifications");
                    return;
                }
            }
        }
    }
}
