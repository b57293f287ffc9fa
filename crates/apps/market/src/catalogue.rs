//! An in-memory cache of all items and the settings, refreshed before each read.
//!
//! The database counts item changes and keeps a ring of the most recently changed ids. A search
//! reads the counter, loads what any server has changed since, and then runs in memory.

mod cache;

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use market_core::category::CategoryId;
use market_core::goods::{Catalogue as Count, Category, Edit, Item, Shelf};
use market_core::import::name_key;
use market_core::listing::Listing;
use market_core::picture::{Gallery, LOGO, Picture};
use market_core::search::{Counts, Found, Query};
use market_core::settings::{SETTINGS_EDIT, Settings, ShopCurrency};
use market_core::{Currency, Entity as _, Money, Party, Refusal};
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tracing::debug;

use self::cache::Cache;
use crate::counter::now;
use crate::records::Records;

/// If the cache lags by more changes than this, reloading all items is faster.
const FOLLOW_MAX: u64 = 50_000;

/// The number of items that are read at once, and indexed while searches are blocked.
const TOGETHER: usize = 4_096;
const LOCKED: usize = 50;

/// The interval of background refreshes, which keep searches from waiting long: after no change,
/// and after a change. Listings tend to come in bursts.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// An item as buyers see it.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    pub(crate) item: Arc<Item>,
    /// The available units.
    pub(crate) left: i64,
    pub(crate) price: Money,
    listing: Option<Arc<Listing>>,
}

impl Offer {
    /// The item's option, SKU and own category.
    pub(crate) fn listing(&self) -> Arc<Listing> {
        self.listing.clone().unwrap_or_default()
    }

    /// The item's name without its option.
    pub(crate) fn product(&self) -> &str {
        let (name, listing) = (&self.item.name, self.listing.as_ref());
        listing.and_then(|it| it.product(name)).unwrap_or(name)
    }
}

/// The variants of a product, oldest first, or one item that has none. Never empty.
pub(crate) type Product = Vec<Offer>;

/// One page of a seller's items.
#[derive(Debug)]
pub(crate) struct OfferPage {
    pub(crate) offers: Vec<Offer>,
    /// The number of items on all pages.
    pub(crate) count: usize,
    /// The id after which the next page starts.
    pub(crate) next: Option<u64>,
}

/// All items that are on sale.
#[derive(Debug)]
pub(crate) struct Catalogue {
    records: Records,
    known: RwLock<Cache>,
    last_refresh: Mutex<Option<Refresh>>,
}

/// The start time and outcome of the last refresh.
#[derive(Debug)]
struct Refresh {
    begun: Instant,
    outcome: Result<(), Refusal>,
}

impl Catalogue {
    pub(crate) fn new(records: Records) -> Self {
        Self { records, known: RwLock::default(), last_refresh: Mutex::default() }
    }

    /// Finds items by a substring of their name, optionally in one category. Returns up to `most`
    /// in id order, and the total count.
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

    /// Returns up to `most` of a seller's items in id order, and the total count.
    pub(crate) async fn of_seller(
        &self,
        seller: &Party,
        most: usize,
    ) -> Result<(Vec<Offer>, usize), Refusal> {
        self.follow().await?;
        let (found, count) = {
            let known = self.known.read();
            match known.sellers.get(seller) {
                Some(stall) => (known.entries(stall.items.iter().take(most)), stall.items.len()),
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
            let ids = known.sellers.get(seller).map_or(&none, |stall| &stall.items);
            let mut rest = ids.range((Bound::Excluded(after), Bound::Unbounded));
            let found = known.entries(rest.by_ref().take(most));
            (found, ids.len(), rest.next().is_some())
        };
        let next = found.last().map(|item| item.id).filter(|_| has_more);
        let offers = self.offers(found).await?;
        Ok(OfferPage { offers, count, next })
    }

    /// Returns the currencies in which loaded items have prices in hundredths of the smallest unit.
    pub(crate) fn currencies_in_hundredths(&self) -> BTreeSet<Currency> {
        let known = self.known.read();
        let currencies = known.items.values().map(|item| item.price.currency);
        currencies.filter(|it| it.is_in_hundredths()).collect()
    }

    /// Returns the currency of most of the loaded web shop items.
    pub(crate) fn currency(&self) -> Option<ShopCurrency> {
        ShopCurrency::infer(self.known.read().items.values().map(Arc::as_ref))
    }

    /// The settings as of the last refresh.
    pub(crate) fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.known.read().settings)
    }

    /// The shop's logo as of the last refresh.
    pub(crate) fn logo(&self) -> Option<Arc<Picture>> {
        self.known.read().logo.clone()
    }

    /// Returns the id of the first variant of each product that the web shop shows, in order.
    pub(crate) async fn product_ids(&self) -> Result<Vec<u64>, Refusal> {
        self.follow().await?;
        let (known, mut ids) = (self.known.read(), Vec::new());
        for (_, own) in known.sellers.iter().filter(|(seller, _)| known.settings.admits(seller)) {
            let later = own.products.values().flat_map(|(_, variants)| variants.iter().skip(1));
            ids.extend(own.items.difference(&later.copied().collect()));
        }
        drop(known);
        ids.sort_unstable();
        Ok(ids)
    }

    pub(crate) fn item_count(&self) -> usize {
        self.known.read().items.len()
    }

    /// Searches for a page of products, in one category or in all.
    pub(crate) async fn search(
        &self,
        query: &Query,
        category: Option<&str>,
    ) -> Result<(Vec<Product>, Found, Counts), Refusal> {
        self.follow().await?;
        let (found, counts, items) = {
            let known = self.known.read();
            let categories = &known.settings.categories;
            let only = category.and_then(|name| categories.named(name));
            let is_wanted = |id: CategoryId| only.is_none_or(|it| it == categories.resolve(id));
            let (found, stored) = known.index.find_in(query, &is_wanted);
            let mut counts = Counts::new();
            for (id, count) in stored {
                *counts.entry(categories.resolve(id)).or_default() += count;
            }
            let items = known.entries(found.items.iter());
            (found, counts, items)
        };
        Ok((self.products(&items).await?, found, counts))
    }

    /// Returns all variants of an item's product, oldest first; only the item if it has none.
    pub(crate) fn variants(&self, item: &Arc<Item>) -> Vec<Arc<Item>> {
        self.known.read().variants(item)
    }

    /// Returns an offer's product. An item without variants needs no further read.
    pub(crate) async fn product(&self, offer: &Offer) -> Result<Product, Refusal> {
        let variants = self.variants(&offer.item);
        if variants.len() == 1 {
            return Ok(vec![offer.clone()]);
        }
        self.offers(variants).await
    }

    /// Returns the product of each item.
    pub(crate) async fn products(&self, items: &[Arc<Item>]) -> Result<Vec<Product>, Refusal> {
        let variants: Vec<_> = items.iter().map(|item| self.variants(item)).collect();
        let mut offers = self.offers(variants.concat()).await?.into_iter();
        let products = variants.iter();
        let products = products.map(|it| offers.by_ref().take(it.len()).collect());
        Ok(products.collect())
    }

    /// Refreshes the cache periodically. Never returns.
    pub(crate) async fn keep_up(&self) {
        let mut known = 0;
        loop {
            if let Err(refusal) = self.follow().await {
                // The next search retries.
                debug!(%refusal, "cannot read the catalogue");
            }
            let edits = self.known.read().edits;
            let has_changed = core::mem::replace(&mut known, edits) != edits;
            sleep(if has_changed { RECHECK_INTERVAL } else { CHECK_INTERVAL }).await;
        }
    }

    /// Returns the ids of a seller's items with this name, oldest first. Case and spacing count
    /// only if an item has exactly this name.
    pub(crate) async fn named(&self, seller: &Party, name: &str) -> Result<Vec<u64>, Refusal> {
        self.follow().await?;
        let known = self.known.read();
        let stall = known.sellers.get(seller).into_iter();
        let key: Box<str> = name_key(name).into();
        let found =
            stall.flat_map(|stall| stall.names.range((key.clone(), 0)..=(key.clone(), u64::MAX)));
        let (exact, alike): (Vec<u64>, _) =
            found.map(|(_, id)| *id).partition(|id| *known.items[id].name == *name);
        Ok(if exact.is_empty() { alike } else { exact })
    }

    /// Returns the name of a seller's product with variants, given it in any case and spacing.
    pub(crate) fn product_named(&self, seller: &Party, name: &str) -> Option<String> {
        let known = self.known.read();
        let stall = known.sellers.get(seller)?;
        if stall.products.contains_key(name) {
            return Some(name.to_owned());
        }
        // The names of its variants continue with a dash.
        let (key, prefix) = (name_key(name), name_key(&format!("{name}-")));
        let names = stall.names.range((prefix.as_str().into(), 0)..);
        let variants = names.take_while(|(name, _)| name.starts_with(&prefix));
        let mut products =
            variants.filter_map(|(_, id)| known.listings.get(id)?.product(&known.items[id].name));
        products.find(|product| name_key(product) == key).map(str::to_owned)
    }

    /// Returns an item's current state and available units.
    pub(crate) async fn offer(&self, id: u64) -> Result<Option<Offer>, Refusal> {
        self.follow().await?;
        let Some(item) = self.item(id).await? else {
            return Ok(None);
        };
        Ok(self.offers(vec![item]).await?.pop())
    }

    /// Returns an item by id, even a withdrawn one.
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
        let (now, known) = (now(), self.known.read());
        let offers = items.into_iter().map(|item| Offer {
            left: shelves.get(&Shelf::key(&item.id)).map_or(0, |shelf| shelf.free(now)),
            price: item.price,
            listing: known.listings.get(&item.id).cloned(),
            item,
        });
        Ok(offers.collect())
    }

    /// Refreshes the cache. Concurrent callers share one refresh.
    pub(crate) async fn follow(&self) -> Result<(), Refusal> {
        let asked = Instant::now();
        let mut last_refresh = self.last_refresh.lock().await;
        if let Some(last) = &*last_refresh
            && last.begun >= asked
        {
            return last.outcome.clone();
        }
        let begun = Instant::now();
        let outcome = self.refresh().await;
        *last_refresh = Some(Refresh { begun, outcome: outcome.clone() });
        outcome
    }

    async fn refresh(&self) -> Result<(), Refusal> {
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
            // Newer edits have overwritten these records meanwhile.
            return self.read_all(&count).await;
        }
        let mut changed: BTreeSet<u64> = last.iter().map(|(_, edit)| edit.item).collect();
        if changed.remove(&SETTINGS_EDIT) {
            let settings = self.records.get::<Settings>(&()).await?.unwrap_or_default();
            if settings.owner != self.settings().owner {
                // The owner decides which items the index hides.
                return self.read_all(&count).await;
            }
            let logo = self.read_logo().await?;
            let mut known = self.known.write();
            (known.settings, known.logo) = (Arc::new(settings), logo);
        }
        let mut items = self.load(&Vec::from_iter(changed)).await?.into_iter();
        while items.len() > 0 {
            // Release the lock between chunks, so that searches can run.
            let mut known = self.known.write();
            for (item, listing) in items.by_ref().take(LOCKED) {
                known.put(item, listing);
            }
        }
        self.known.write().edits = edits;
        Ok(())
    }

    async fn read_all(&self, count: &Count) -> Result<(), Refusal> {
        let mut known = Cache::default();
        let settings = self.records.get::<Settings>(&()).await?;
        known.settings = Arc::new(settings.unwrap_or_default());
        known.logo = self.read_logo().await?;
        // By id: a prefix listing would scan all recently changed records again for each page.
        let ids: Vec<u64> = (1..=count.items).collect();
        for ids in ids.chunks(TOGETHER) {
            for (item, listing) in self.load(ids).await? {
                known.put(item, listing);
            }
        }
        known.edits = count.edits;
        *self.known.write() = known;
        Ok(())
    }

    async fn read_logo(&self) -> Result<Option<Arc<Picture>>, Refusal> {
        let mut gallery = self.records.get::<Gallery>(&LOGO).await?.unwrap_or_default();
        Ok(gallery.pictures.pop().map(Arc::new))
    }

    /// Reads items with their listings.
    pub(crate) async fn load(&self, ids: &[u64]) -> Result<Vec<(Item, Option<Listing>)>, Refusal> {
        let keys = ids.iter().map(Item::key).collect();
        let items = self.records.many::<Item>(keys).await?;
        // Classic items have no listing.
        let web = items.iter().filter(|(_, it)| it.seller.address().is_none());
        let keys = web.map(|(_, item)| Listing::key(&item.id)).collect();
        let listings = self.records.many::<Listing>(keys).await?;
        let mut listings: HashMap<_, _> = listings.into_iter().collect();
        let items = items.into_iter().map(|(_, item)| {
            let listing = listings.remove(&Listing::key(&item.id));
            (item, listing)
        });
        Ok(items.collect())
    }
}
