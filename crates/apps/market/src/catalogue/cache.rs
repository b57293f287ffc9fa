//! The cached items and settings, with their indexes by word, seller, name and product.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use market_core::Party;
use market_core::goods::Item;
use market_core::import::name_key;
use market_core::listing::Listing;
use market_core::picture::Picture;
use market_core::search::{Index, Placement};
use market_core::settings::Settings;

/// Everything that is on sale, as of one position in the change log.
#[derive(Debug, Default)]
pub(super) struct Cache {
    pub(super) settings: Arc<Settings>,
    pub(super) logo: Option<Arc<Picture>>,
    pub(super) items: HashMap<u64, Arc<Item>>,
    /// Only the listings that are stored.
    pub(super) listings: HashMap<u64, Arc<Listing>>,
    pub(super) index: Index,
    pub(super) sellers: HashMap<Party, SellerItems>,
    pub(super) edits: u64,
    last_product: u64,
}

/// One seller's items.
#[derive(Debug, Default)]
pub(super) struct SellerItems {
    pub(super) items: BTreeSet<u64>,
    /// The same items by [`name_key`]; several can share one.
    pub(super) names: BTreeSet<(Box<str>, u64)>,
    /// Each product's number in the search index, and its variants.
    pub(super) products: HashMap<Box<str>, (u64, BTreeSet<u64>)>,
}

impl Cache {
    pub(super) fn entries<'a>(&self, ids: impl Iterator<Item = &'a u64>) -> Vec<Arc<Item>> {
        ids.filter_map(|id| self.items.get(id).cloned()).collect()
    }

    /// Returns all variants of an item's product, oldest first; only the item if it has none.
    pub(super) fn variants(&self, item: &Arc<Item>) -> Vec<Arc<Item>> {
        let listing = self.listings.get(&item.id);
        let product = listing.and_then(|listing| listing.product(&item.name));
        let found = product.and_then(|name| self.sellers.get(&item.seller)?.products.get(name));
        found.map_or_else(|| vec![Arc::clone(item)], |it| self.entries(it.1.iter()))
    }

    /// Adds, replaces or removes an item.
    pub(super) fn put(&mut self, item: Item, listing: Option<Listing>) {
        let is_indexed = self.items.get(&item.id).is_some_and(|was| {
            (&was.name, &was.description) == (&item.name, &item.description)
                && (was.category, was.price) == (item.category, item.price)
                && self.listings.get(&item.id).map(Arc::as_ref) == listing.as_ref()
                && !item.gone
        });
        if !is_indexed {
            self.remove(item.id);
            if item.gone {
                return;
            }
            self.insert(&item, listing);
        }
        self.items.insert(item.id, Arc::new(item));
    }

    fn insert(&mut self, item: &Item, listing: Option<Listing>) {
        let seller = self.sellers.entry(item.seller.clone()).or_default();
        seller.items.insert(item.id);
        seller.names.insert((name_key(&item.name).into(), item.id));
        let none = Listing::default();
        let known = listing.as_ref().unwrap_or(&none);
        let product = known.product(&item.name).map(|name| {
            self.last_product += 1;
            let new = (self.last_product, BTreeSet::new());
            let (number, variants) = seller.products.entry(name.into()).or_insert(new);
            variants.insert(item.id);
            *number
        });
        let placement = Placement {
            category: known.category_of(item),
            product,
            sku: known.sku.clone(),
            is_hidden: !self.settings.admits(&item.seller),
        };
        self.index.insert_at(item, &placement);
        self.listings.extend(listing.map(|it| (item.id, Arc::new(it))));
    }

    fn remove(&mut self, id: u64) {
        let Some(item) = self.items.remove(&id) else {
            return;
        };
        self.index.remove(&item);
        let listing = self.listings.remove(&id);
        let Some(seller) = self.sellers.get_mut(&item.seller) else {
            return;
        };
        seller.items.remove(&id);
        seller.names.remove(&(name_key(&item.name).into(), id));
        if let Some(name) = listing.and_then(|listing| listing.product(&item.name))
            && let Some((_, variants)) = seller.products.get_mut(name)
        {
            variants.remove(&id);
            if variants.is_empty() {
                seller.products.remove(name);
            }
        }
        if seller.items.is_empty() {
            self.sellers.remove(&item.seller);
        }
    }
}
