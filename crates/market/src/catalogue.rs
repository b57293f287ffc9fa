//! An in-memory cache of all items, refreshed before each read.
//!
//! The database counts item changes and keeps a ring of the most recently changed ids. A search
//! reads the counter, loads what any server has changed since, and then runs in memory.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use market_core::goods::{Catalogue as Count, Category, Edit, Item, Shelf};
use market_core::search::{Found, Index, Query};
use market_core::settings::ShopCurrency;
use market_core::{Entity as _, Money, Party, Refusal};
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tracing::debug;

use crate::counter::now;
use crate::records::Records;

/// Changes behind which all items are read again: that is quicker then.
const FOLLOW_MAX: u64 = 50_000;

/// Items that are read at a time, and that change while nobody can search.
const TOGETHER: usize = 4_096;
const LOCKED: usize = 50;

/// How soon it looks again although nobody asks, so that nobody waits for much: when nothing had changed, and when
/// something had. Who puts many things on sale does so for a while.
const LOOK: Duration = Duration::from_millis(250);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// An item as buyers see it.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    pub(crate) item: Arc<Item>,
    /// How many can be had.
    pub(crate) left: i64,
    pub(crate) price: Money,
}

/// One page of a seller's items.
#[derive(Debug)]
pub(crate) struct OfferPage {
    pub(crate) offers: Vec<Offer>,
    /// The number of items on all pages.
    pub(crate) count: usize,
    /// The id after which the next page starts.
    pub(crate) next: Option<u64>,
}

#[derive(Debug, Default)]
struct Known {
    items: HashMap<u64, Arc<Item>>,
    index: Index,
    stalls: HashMap<Party, Stall>,
    edits: u64,
}

/// What one seller has.
#[derive(Debug, Default)]
struct Stall {
    items: BTreeSet<u64>,
    /// The same items by name; several can share one.
    names: BTreeSet<(Box<str>, u64)>,
}

/// All items that are on sale.
#[derive(Debug)]
pub(crate) struct Catalogue {
    records: Records,
    known: RwLock<Known>,
    looked: Mutex<Option<Look>>,
}

/// The last look at what changed: when it began, and what came of it.
#[derive(Debug)]
struct Look {
    begun: Instant,
    outcome: Result<(), Refusal>,
}

impl Catalogue {
    pub(crate) fn new(records: Records) -> Self {
        Self {
            records,
            known: RwLock::default(),
            looked: Mutex::default(),
        }
    }

    /// Items whose name has this in it, of a category or any: up to `most` by their numbers, and how many there
    /// are.
    pub(crate) async fn find(
        &self,
        name: &str,
        category: Option<Category>,
        most: usize,
    ) -> Result<(Vec<Offer>, usize), Refusal> {
        self.follow().await?;
        let (found, count) = {
            let known = self.known.read();
            let found = known.index.named(name, category);
            (known.entries(found.iter().take(most)), found.len())
        };
        Ok((self.offers(found).await?, count))
    }

    /// What a seller has: up to `most` by their numbers, and how many there are.
    pub(crate) async fn of_seller(
        &self,
        seller: &Party,
        most: usize,
    ) -> Result<(Vec<Offer>, usize), Refusal> {
        self.follow().await?;
        let (found, count) = {
            let known = self.known.read();
            match known.stalls.get(seller) {
                Some(stall) => (
                    known.entries(stall.items.iter().take(most)),
                    stall.items.len(),
                ),
                None => (Vec::new(), 0),
            }
        };
        Ok((self.offers(found).await?, count))
    }

    /// Returns up to `most` of a seller's items with ids above `after`.
    pub(crate) async fn page_of_seller(
        &self,
        seller: &Party,
        after: u64,
        most: usize,
    ) -> Result<OfferPage, Refusal> {
        self.follow().await?;
        let (found, count, has_more) = {
            let known = self.known.read();
            let none = BTreeSet::new();
            let ids = known.stalls.get(seller).map_or(&none, |stall| &stall.items);
            let mut rest = ids.range((Bound::Excluded(after), Bound::Unbounded));
            let found = known.entries(rest.by_ref().take(most));
            (found, ids.len(), rest.next().is_some())
        };
        let next = found.last().map(|item| item.id).filter(|_| has_more);
        let offers = self.offers(found).await?;
        Ok(OfferPage {
            offers,
            count,
            next,
        })
    }

    /// Returns the currency of most of the loaded web shop items.
    pub(crate) fn currency(&self) -> Option<ShopCurrency> {
        ShopCurrency::infer(self.known.read().items.values().map(Arc::as_ref))
    }

    /// A page of items by words, as people type them.
    pub(crate) async fn search(&self, query: &Query) -> Result<(Vec<Offer>, Found), Refusal> {
        self.follow().await?;
        let (found, items) = {
            let known = self.known.read();
            let found = known.index.find(query);
            let items = known.entries(found.items.iter());
            (found, items)
        };
        Ok((self.offers(items).await?, found))
    }

    /// Learns what changed, for ever.
    pub(crate) async fn keep_up(&self) {
        let mut known = 0;
        loop {
            if let Err(refusal) = self.follow().await {
                // Whoever searches tries again.
                debug!(%refusal, "the catalogue can't be read");
            }
            let edits = self.known.read().edits;
            let has_changed = core::mem::replace(&mut known, edits) != edits;
            sleep(if has_changed { LOOK_AGAIN } else { LOOK }).await;
        }
    }

    /// Returns the ids of a seller's items with this name, oldest first.
    pub(crate) async fn named(&self, seller: &Party, name: &str) -> Result<Vec<u64>, Refusal> {
        self.follow().await?;
        let known = self.known.read();
        let stall = known.stalls.get(seller).into_iter();
        let found = stall.flat_map(|stall| {
            stall
                .names
                .range((name.into(), 0)..=(name.into(), u64::MAX))
        });
        Ok(found.map(|(_, id)| *id).collect())
    }

    /// An item as it is now, and how many can be had.
    pub(crate) async fn offer(&self, id: u64) -> Result<Option<Offer>, Refusal> {
        self.follow().await?;
        let Some(item) = self.item(id).await? else {
            return Ok(None);
        };
        Ok(self.offers(vec![item]).await?.pop())
    }

    /// An item by its number, also one that is gone.
    pub(crate) async fn item(&self, id: u64) -> Result<Option<Arc<Item>>, Refusal> {
        if let Some(item) = self.known.read().items.get(&id) {
            return Ok(Some(Arc::clone(item)));
        }
        Ok(self.records.get::<Item>(&id).await?.map(Arc::new))
    }

    async fn offers(&self, items: Vec<Arc<Item>>) -> Result<Vec<Offer>, Refusal> {
        let keys = items.iter().map(|item| Shelf::key(&item.id));
        let shelves = self.records.many::<Shelf>(keys.collect()).await?;
        let shelves: HashMap<_, _> = shelves.into_iter().collect();
        let now = now();
        let offers = items.into_iter().map(|item| Offer {
            left: shelves
                .get(&Shelf::key(&item.id))
                .map_or(0, |shelf| shelf.free(now)),
            price: item.price,
            item,
        });
        Ok(offers.collect())
    }

    /// Learns what changed. Of many who ask at the same time one looks, and the others hear of it.
    pub(crate) async fn follow(&self) -> Result<(), Refusal> {
        let asked = Instant::now();
        let mut looked = self.looked.lock().await;
        if let Some(look) = &*looked
            && look.begun >= asked
        {
            return look.outcome.clone();
        }
        let begun = Instant::now();
        let outcome = self.look().await;
        *looked = Some(Look {
            begun,
            outcome: outcome.clone(),
        });
        outcome
    }

    async fn look(&self) -> Result<(), Refusal> {
        let count = self.records.get::<Count>(&()).await?;
        let count = count.unwrap_or_default();
        let edits = count.edits;
        let known = self.known.read().edits;
        if edits == known {
            return Ok(());
        }
        if edits < known || edits - known > FOLLOW_MAX {
            return self.read_all(&count).await;
        }
        let keys = (known + 1..=edits).map(|edit| Edit::key(&edit));
        let last = self.records.many::<Edit>(keys.collect()).await?;
        if last.iter().any(|(_, edit)| edit.edit > edits) {
            // Others took their places meanwhile.
            return self.read_all(&count).await;
        }
        let changed: BTreeSet<u64> = last.iter().map(|(_, edit)| edit.item).collect();
        let keys = changed.iter().map(Item::key);
        let items = self.records.many::<Item>(keys.collect()).await?;
        let mut items = items.into_iter().map(|(_, item)| item);
        while items.len() > 0 {
            // Searches get their turn in between.
            self.known.write().take(items.by_ref().take(LOCKED));
        }
        self.known.write().edits = edits;
        Ok(())
    }

    async fn read_all(&self, count: &Count) -> Result<(), Refusal> {
        let mut known = Known::default();
        // By their numbers: a list would look at all records that changed lately, again for each page.
        let ids: Vec<u64> = (1..=count.items).collect();
        for ids in ids.chunks(TOGETHER) {
            let keys = ids.iter().map(Item::key).collect();
            let items = self.records.many::<Item>(keys).await?;
            known.take(items.into_iter().map(|(_, item)| item));
        }
        known.edits = count.edits;
        *self.known.write() = known;
        Ok(())
    }
}

impl Known {
    fn entries<'a>(&self, ids: impl Iterator<Item = &'a u64>) -> Vec<Arc<Item>> {
        ids.filter_map(|id| self.items.get(id).cloned()).collect()
    }

    fn take(&mut self, items: impl IntoIterator<Item = Item>) {
        for item in items {
            let was = self.items.remove(&item.id);
            if let Some(was) = &was {
                self.clear(was);
            }
            let is_found_as_before = was.as_ref().is_some_and(|was| {
                (&was.name, &was.description) == (&item.name, &item.description)
                    && (was.category, was.price) == (item.category, item.price)
                    && !item.gone
            });
            if !is_found_as_before && let Some(was) = was {
                self.index.remove(&was);
            }
            if item.gone {
                continue;
            }
            if !is_found_as_before {
                self.index.insert(&item);
            }
            let stall = self.stalls.entry(item.seller.clone()).or_default();
            stall.items.insert(item.id);
            stall.names.insert((item.name.clone(), item.id));
            self.items.insert(item.id, Arc::new(item));
        }
    }

    /// Takes an item off its seller's stall.
    fn clear(&mut self, item: &Item) {
        let Some(stall) = self.stalls.get_mut(&item.seller) else {
            return;
        };
        stall.items.remove(&item.id);
        stall.names.remove(&(item.name.clone(), item.id));
        if stall.items.is_empty() {
            self.stalls.remove(&item.seller);
        }
    }
}
