//! Keeps products apart that have one title, and recognizes them in later imports.
//!
//! Other shops identify a product by a handle or an id. This one groups variants by their product's
//! name, so a product whose title is taken is named `Title (handle)`. The server remembers the
//! handle of each item, so names depend neither on the order of the rows nor on which rows a later
//! table has.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Entry;
use super::table::Row;
use crate::Party;
use crate::goods::normal_name;
use crate::key::{Key, digits};
use crate::listing::{Listing, listed};
use crate::text::name_key;
use crate::transaction::{Entity, Halt, Transaction};

/// The handle of the product that an item was imported from.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Handle(pub Box<str>);

impl Entity for Handle {
    /// The item.
    type Id = u64;

    fn key(item: &u64) -> Key {
        Key::of("handle", &[&digits(*item)])
    }
}

impl Handle {
    /// Stores the handle of an item that the same transaction has imported.
    ///
    /// # Errors
    ///
    /// Only [`Halt::Missing`], and when the record is damaged.
    pub fn store(self, txn: &mut Transaction<'_>, item: u64, is_new: bool) -> Result<(), Halt> {
        // The catalogue's counter guarantees that a new id is new.
        if is_new || txn.get::<Self>(&item)?.as_deref() != Some(&self) {
            txn.put_counted(&item, self);
        }
        Ok(())
    }
}

/// The item that an import last gave a name which no item had.
///
/// A server looks names up in its cache, outside the transaction. This record makes imports of one
/// new name conflict, so that overlapping imports list it once.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NameOwner(pub u64);

impl Entity for NameOwner {
    /// The seller and the name.
    type Id = (Party, Box<str>);

    fn key((seller, name): &Self::Id) -> Key {
        Key::of("name", &[seller.id(), &name_key(name)])
    }
}

impl NameOwner {
    /// Finds the item, if it is still on sale under that name.
    ///
    /// # Errors
    ///
    /// Only [`Halt::Missing`], and when a record is damaged.
    pub fn find(txn: &mut Transaction<'_>, id: &(Party, Box<str>)) -> Result<Option<u64>, Halt> {
        let Some(owner) = txn.get::<Self>(id)? else { return Ok(None) };
        let item =
            listed(txn, owner.0)?.filter(|(item, _)| name_key(&item.name) == name_key(&id.1));
        Ok(item.map(|(item, _)| item.id))
    }
}

/// An item that the importing seller has on sale.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// Its id.
    pub id: u64,
    /// Its name, including the option.
    pub name: String,
    /// Its option, or empty.
    pub option: String,
    /// Its SKU, or empty.
    pub sku: String,
    /// Its handle, or empty.
    pub handle: String,
}

/// The name of an item's product.
pub(super) fn product_name(name: &str, option: &str) -> String {
    let listing = Listing { option: option.into(), ..Listing::default() };
    normal_name(listing.product(name).unwrap_or(name))
}

/// Which product has which name and which items. A product is identified by [`Row::product`].
#[derive(Default)]
struct Owners {
    /// `None` if the product has no handle and none of the table's SKUs.
    by_name: BTreeMap<String, Option<String>>,
    /// The products that have items.
    products: BTreeSet<String>,
    /// By product and option.
    items: BTreeMap<(String, String), u64>,
}

impl Owners {
    fn new(entries: &[(Row, Entry)], known: &[Known]) -> Self {
        let in_table: BTreeSet<_> = entries.iter().filter_map(|it| it.0.product.as_ref()).collect();
        let by_sku = entries.iter().rev().filter_map(|(row, entry)| {
            Some((entry.sku.as_ref()?.to_lowercase(), row.product.as_ref()?))
        });
        let by_sku: BTreeMap<_, _> = by_sku.collect();
        let mut owners = Self::default();
        for item in known {
            let stored = Some(&item.handle).filter(|it| !it.is_empty());
            // The SKU recognizes an item that has no handle yet, or whose handle has changed.
            let current = stored.filter(|it| in_table.contains(it));
            let product = current.or_else(|| by_sku.get(&item.sku.to_lowercase()).copied());
            let product = product.or(stored);
            let name = product_name(&item.name, &item.option);
            let owner = owners.by_name.entry(name_key(&name)).or_default();
            *owner = owner.take().or_else(|| product.cloned());
            if let Some(product) = product {
                owners.products.insert(product.clone());
                owners.items.entry((product.clone(), name_key(&item.option))).or_insert(item.id);
            }
        }
        owners
    }

    /// Gives a product its title, unless that is another product's name.
    fn name(&mut self, product: &str, title: String) -> String {
        let distinct = normal_name(&format!("{title} ({product})"));
        let is_taken = match self.by_name.get(&name_key(&title)) {
            Some(Some(owner)) => owner != product,
            // A new product takes over items of its name that were listed without a handle.
            Some(None) => self.products.contains(product),
            None => false,
        };
        if is_taken || self.by_name.contains_key(&name_key(&distinct)) {
            return distinct;
        }
        self.by_name.insert(name_key(&title), Some(product.to_owned()));
        title
    }
}

/// Gives each product a name of its own, and each row the item that it updates, if that is known.
/// Returns the rows that are not named by their title.
pub(super) fn identify(entries: &mut [(Row, Entry)], known: &[Known]) -> Vec<String> {
    let (mut owners, mut renamed) = (Owners::new(entries, known), Vec::new());
    for (row, entry) in entries {
        let Some(product) = row.product.clone() else {
            continue;
        };
        let option = entry.option.as_deref().unwrap_or_default();
        let title = product_name(&entry.name, option);
        let name = owners.name(&product, title.clone());
        if name != title {
            entry.name = Listing { option: option.into(), ..Listing::default() }.name(&name);
            renamed.push(row.name());
        }
        // Without a handle, the SKU finds the item.
        if row.handle().is_some() {
            row.item = owners.items.get(&(product, name_key(option))).copied();
        }
    }
    renamed
}

/// The seller's items on sale that no entry of a table updates.
pub(super) struct Untouched<'a> {
    by_sku: BTreeMap<String, &'a Known>,
    by_name: BTreeMap<String, &'a Known>,
    /// By handle and option.
    by_handle: BTreeMap<(&'a str, String), &'a Known>,
}

impl<'a> Untouched<'a> {
    pub(super) fn new(known: &'a [Known], entries: &[(Row, Entry)]) -> Self {
        let names = BTreeSet::from_iter(entries.iter().map(|it| name_key(&it.1.name)));
        let skus = BTreeSet::from_iter(
            entries.iter().filter_map(|it| Some(it.1.sku.as_ref()?.to_lowercase())),
        );
        let ids = BTreeSet::from_iter(entries.iter().filter_map(|it| it.0.item));
        let is_updated = |it: &Known| {
            ids.contains(&it.id)
                || skus.contains(&it.sku.to_lowercase())
                || names.contains(&name_key(&it.name))
        };
        let left = Vec::from_iter(known.iter().filter(|it| !is_updated(it)));
        Self {
            by_sku: left.iter().map(|it| (it.sku.to_lowercase(), *it)).collect(),
            by_name: left.iter().map(|it| (name_key(&it.name), *it)).collect(),
            by_handle: left.iter().map(|it| ((&*it.handle, name_key(&it.option)), *it)).collect(),
        }
    }

    /// Returns the item that a row describes.
    pub(super) fn find(&self, row: &Row, entry: &Entry) -> Option<u64> {
        let option = name_key(entry.option.as_deref().unwrap_or_default());
        let by_handle =
            row.handle().and_then(|handle| self.by_handle.get(&(handle, option)).copied());
        let by_sku =
            entry.sku.as_ref().and_then(|sku| self.by_sku.get(&sku.to_lowercase()).copied());
        // Products with different handles may have one title.
        let by_name = self.by_name.get(&name_key(&entry.name)).copied();
        let by_name = by_name.filter(|it| row.handle().is_none() || it.handle.is_empty());
        by_handle.or(by_sku).or(by_name).map(|it| it.id)
    }
}
