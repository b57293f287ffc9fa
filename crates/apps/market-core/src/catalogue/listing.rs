//! Variants, SKUs and custom categories of items.
//!
//! Each variant is an [`Item`] with its own price, stock and ledger entries, named like
//! `Linen Shirt - M`. Its [`Listing`] says that `M` is an option, which makes it a variant of the
//! seller's product `Linen Shirt`. Carts, orders and the classic service therefore need not know
//! about variants.
//!
//! Two indexes find a product's variants and the item with a SKU. Their entries are verified when
//! they are read, so withdrawing or renaming an item need not update them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::category::CategoryId;
use crate::edit::{self, Baseline, fields_of};
use crate::goods::{self, Category, Change, Goods, Item, own_item, shelf};
use crate::key::{Key, digits};
use crate::limits::{LABEL_CHARS_MAX, VARIANTS_MAX};
use crate::transaction::{Entity, Halt, Transaction};
use crate::wish::FanId;
use crate::{Party, Refusal, settings, text};

/// Separates a product's name from the option in a variant's name.
pub(crate) const SEPARATOR: &str = " - ";

/// The web shop's additions to an item. An item without this record has the default.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Listing {
    /// Distinguishes a variant from the others of its product, such as `M, Blue`; or empty.
    pub option: Box<str>,
    /// The seller's stock-keeping unit, unique among their items and ignoring case; or empty.
    pub sku: Box<str>,
    /// One of the shop's own categories. `None` stands for [`Item::category`].
    pub category: Option<CategoryId>,
}

impl Entity for Listing {
    type Id = u64;

    fn key(item: &u64) -> Key {
        Key::of("listing", &[&digits(*item)])
    }
}

impl Listing {
    /// Returns the name of the item that is this variant of `product`.
    #[must_use]
    pub fn name(&self, product: &str) -> String {
        if self.option.trim().is_empty() || product.trim().is_empty() {
            return product.to_owned();
        }
        format!("{product}{SEPARATOR}{}", self.option)
    }

    /// Returns the product's name if the item called `name` is a variant.
    #[must_use]
    pub fn product<'a>(&self, name: &'a str) -> Option<&'a str> {
        let name = name.strip_suffix(&*self.option)?;
        name.strip_suffix(SEPARATOR)
    }

    /// The item's category, which may have been removed since.
    #[must_use]
    pub fn category_of(&self, item: &Item) -> CategoryId {
        self.category.unwrap_or_else(|| item.category.into())
    }

    /// Returns the listing with its category spelled out, for an item of the classic `category`.
    #[must_use]
    pub fn explicit(&self, category: Category) -> Self {
        Self { category: Some(self.category.unwrap_or_else(|| category.into())), ..self.clone() }
    }

    /// Sets the category. The item's own must be set to [`CategoryId::classic`].
    pub(crate) fn set_category(&mut self, id: CategoryId) {
        self.category = Some(id).filter(|id| *id != id.classic().into());
    }

    /// Returns the listing with normalized texts.
    ///
    /// # Errors
    ///
    /// When a text is invalid.
    pub fn checked(&self) -> Result<Self, Refusal> {
        Ok(Self {
            option: text::line(&self.option, "the variant", LABEL_CHARS_MAX)?,
            sku: text::line(&self.sku, "the SKU", LABEL_CHARS_MAX)?,
            category: self.category,
        })
    }
}

/// The item that was last given a SKU.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct SkuOwner(u64);

impl Entity for SkuOwner {
    type Id = (Party, Box<str>);

    fn key((seller, sku): &Self::Id) -> Key {
        Key::of("sku", &[seller.id(), &sku.to_lowercase()])
    }
}

/// The items that were made variants of a product.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct Variants(Vec<u64>);

impl Entity for Variants {
    type Id = (Party, Box<str>);

    fn key((seller, product): &Self::Id) -> Key {
        Key::of("variants", &[seller.id(), product])
    }
}

/// An item on sale, and its listing.
pub type Listed = (Arc<Item>, Arc<Listing>);

/// Reads an item that is on sale.
pub(crate) fn listed(txn: &mut Transaction<'_>, id: u64) -> Result<Option<Listed>, Halt> {
    txn.need([Item::key(&id), Listing::key(&id)])?;
    let listing = txn.get::<Listing>(&id)?.unwrap_or_default();
    let item = txn.get::<Item>(&id)?.filter(|item| !item.gone);
    Ok(item.map(|item| (item, listing)))
}

/// Finds the seller's item that has a SKU.
pub(crate) fn with_sku(
    txn: &mut Transaction<'_>,
    seller: &Party,
    sku: &str,
) -> Result<Option<Listed>, Halt> {
    if sku.is_empty() {
        return Ok(None);
    }
    let Some(owner) = txn.get::<SkuOwner>(&(seller.clone(), sku.into()))? else {
        return Ok(None);
    };
    Ok(listed(txn, owner.0)?.filter(|(_, it)| text::is_same(&it.sku, sku)))
}

fn variants(txn: &mut Transaction<'_>, id: &(Party, Box<str>)) -> Result<Vec<Listed>, Halt> {
    let ids = txn.get::<Variants>(id)?.unwrap_or_default();
    txn.need(ids.0.iter().flat_map(|id| [Item::key(id), Listing::key(id)]))?;
    let mut variants = Vec::new();
    for item in &ids.0 {
        let found = listed(txn, *item)?;
        variants.extend(found.filter(|(item, it)| it.product(&item.name) == Some(&id.1)));
    }
    Ok(variants)
}

/// Reads the variants of a seller's product, oldest first.
pub(crate) fn variants_named(
    txn: &mut Transaction<'_>,
    seller: &Party,
    product: &str,
) -> Result<Vec<Listed>, Halt> {
    let mut found = variants(txn, &(seller.clone(), product.into()))?;
    found.sort_by_key(|(item, _)| item.id);
    Ok(found)
}

/// Returns the ids of an item and of the other variants of its product.
pub(crate) fn product_items(txn: &mut Transaction<'_>, item: &Item) -> Result<Vec<u64>, Halt> {
    let mut ids = vec![item.id];
    // Classic items have no listing.
    if item.seller.address().is_none()
        && let Some(product) = txn.get::<Listing>(&item.id)?.unwrap_or_default().product(&item.name)
    {
        ids.extend(variants_named(txn, &item.seller, product)?.iter().map(|it| it.0.id));
    }
    Ok(ids)
}

/// Stores the listing of an item that already has its final name, and indexes it.
pub(crate) fn store(txn: &mut Transaction<'_>, id: u64, listing: &Listing) -> Result<(), Halt> {
    let (item, old) = listed(txn, id)?.ok_or_else(|| Refusal::no_item(id))?;
    let seller = &item.seller;
    if let Some((other, _)) = with_sku(txn, seller, &listing.sku)? {
        if other.id != id {
            let why = format!("{} already has the SKU {}", other.name, listing.sku);
            return Err(Refusal::Exists(why.into()).into());
        }
    } else if !listing.sku.is_empty() {
        txn.put(&(seller.clone(), listing.sku.clone()), SkuOwner(id));
    }
    if let Some(product) = listing.product(&item.name) {
        let key = (seller.clone(), product.into());
        let mut others = variants(txn, &key)?;
        others.retain(|(other, _)| other.id != id);
        if others.iter().any(|it| it.1.option == listing.option) {
            let why = format!("{product} already has the variant {}", listing.option);
            return Err(Refusal::Exists(why.into()).into());
        }
        if others.len() >= VARIANTS_MAX {
            let why = format!("a product has at most {VARIANTS_MAX} variants");
            return Err(Refusal::Limit(why.into()).into());
        }
        let ids = others.iter().map(|(other, _)| other.id).chain([id]);
        txn.put(&key, Variants(ids.collect()));
    }
    if *old != *listing {
        if let Some(category) = listing.category.filter(|_| old.category != listing.category) {
            settings::current(txn)?.categories.existing(category)?;
        }
        txn.put(&id, listing.clone());
        goods::log_edit(txn, id)?;
    }
    Ok(())
}

/// Lists an item, which may be sold out. The name of `goods` includes the option, as
/// [`Listing::name`] writes it. Returns the item's id.
///
/// # Errors
///
/// When a value is invalid, the SKU or the variant exists, or the shop has another owner.
pub fn create(
    txn: &mut Transaction<'_>,
    seller: &Party,
    goods: &Goods,
    listing: &Listing,
) -> Result<u64, Halt> {
    settings::current(txn)?.check_seller(seller)?;
    let mut listing = listing.checked()?;
    listing.set_category(listing.category.unwrap_or_else(|| goods.category.into()));
    let id = goods::announce(txn, seller, goods)?;
    if listing != Listing::default() {
        // The catalogue's counter guarantees that the id is new. Loading it would take one round
        // trip for each item of a batch.
        txn.put_counted(&id, Listing::default());
        store(txn, id, &listing)?;
    }
    Ok(id)
}

/// The digest of a seller's last form for a new item, and the item that it created.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Submitted {
    digest: Box<str>,
    item: u64,
}

impl Entity for Submitted {
    type Id = Party;

    fn key(seller: &Party) -> Key {
        Key::of("submitted", &[seller.id()])
    }
}

/// As [`create`], but idempotent: repeating the seller's last form, which `digest` identifies,
/// returns the same item.
///
/// # Errors
///
/// As [`create`].
pub fn create_once(
    txn: &mut Transaction<'_>,
    seller: &Party,
    digest: &str,
    goods: &Goods,
    listing: &Listing,
) -> Result<u64, Halt> {
    if let Some(last) = txn.get::<Submitted>(seller)?
        && *last.digest == *digest
        && listed(txn, last.item)?.is_some()
    {
        return Ok(last.item);
    }
    let (digest, item) = (digest.into(), create(txn, seller, goods, listing)?);
    txn.put(seller, Submitted { digest, item });
    Ok(item)
}

/// A further variant of an existing item.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NewVariant {
    /// The option that the existing item gets if it has none yet.
    pub first_option: String,
    /// The new variant's option.
    pub option: String,
    /// Its SKU, or empty.
    pub sku: String,
    /// Its price, in the existing item's currency.
    pub price: i64,
    /// Its stock.
    pub quantity: i64,
}

/// Adds a variant with the description and category of the item `id`. Returns the new item's id.
///
/// # Errors
///
/// When the item is another seller's, and as [`create`].
pub fn add_variant(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: u64,
    new: &NewVariant,
) -> Result<u64, Halt> {
    let item = own_item(txn, seller, id)?;
    let mut first = Listing::clone(&*txn.get::<Listing>(&id)?.unwrap_or_default());
    let product = first.product(&item.name);
    if product.is_none() {
        let what = "the existing item's variant";
        first.option = text::required(&new.first_option, what, LABEL_CHARS_MAX)?;
        let renamed = Item { name: first.name(&item.name).into(), ..item.clone() };
        fields_of(&renamed, 1).checked()?;
        goods::save(txn, renamed)?;
        store(txn, id, &first)?;
    }
    let categories = &settings::current(txn)?.categories;
    let listing = Listing {
        option: text::required(&new.option, "the new variant", LABEL_CHARS_MAX)?,
        sku: new.sku.as_str().into(),
        category: first.category.filter(|id| categories.resolve(*id) == *id),
    };
    let mut goods = fields_of(&item, new.quantity);
    goods.name = listing.name(product.unwrap_or(&item.name));
    goods.price.minor = new.price;
    create(txn, seller, &goods, &listing)
}

/// A submitted edit form.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Form {
    /// What the form showed. Without it, every field is written.
    pub shown: Option<(Baseline, Listing)>,
    /// The item's fields. The name includes the option.
    pub goods: Goods,
    /// The listing's fields, as [`Listing::explicit`] returns them.
    pub listing: Listing,
}

/// The outcome of [`save`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// Holds the tasks that notify wishers.
    Saved(Vec<FanId>),
    /// Nothing was written. Submitting the form overrides the other change.
    Conflict(Refusal, Box<Form>),
}

/// Saves an edit form with a three-way merge, as [`edit::save`] does. A new product name,
/// description or category applies to all variants of the product.
///
/// # Errors
///
/// When the item is another seller's, a value is invalid, or the SKU or the variant exists.
pub fn save(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: u64,
    form: &Form,
) -> Result<Outcome, Halt> {
    let before = own_item(txn, seller, id)?;
    let current = txn.get::<Listing>(&id)?.unwrap_or_default();
    let current = current.explicit(before.category);
    let now = fields_of(&before, shelf(txn, id)?.stock);
    let fresh = (Baseline::of(&now), current.clone());
    let (baseline, shown) = form.shown.clone().unwrap_or_else(|| fresh.clone());
    let typed = form.listing.checked()?.explicit(form.goods.category);
    let (mut listing, conflict) = merge(&shown, &typed, &current);
    let siblings = match current.product(&before.name) {
        Some(product) => variants(txn, &(seller.clone(), product.into()))?,
        None => Vec::new(),
    };
    let (mut change, item_conflict) = edit::merge(baseline, &form.goods, &now)?;
    if let Some(reason) = conflict.or(item_conflict) {
        let mut goods = change.applied_to(now);
        let product = listing.product(&goods.name);
        let product = product.or_else(|| typed.product(&goods.name));
        goods.name = listing.name(product.unwrap_or(&goods.name));
        let shown = Some(fresh);
        let form = Form { shown, goods, listing };
        return Ok(Outcome::Conflict(reason, Box::new(form)));
    }
    let category = listing.category_of(&before);
    listing.set_category(category);
    change.category = Some(category.classic());
    let mut fans = Vec::from_iter(goods::update(txn, seller, id, &change)?);
    store(txn, id, &listing)?;
    let after = own_item(txn, seller, id)?;
    // An item that loses its option leaves the product.
    let Some(product) = listing.product(&after.name) else {
        return Ok(Outcome::Saved(fans));
    };
    let category = (category != current.category_of(&before)).then_some(category);
    for (sibling, listing) in siblings.iter().filter(|(it, _)| it.id != id) {
        let shared = Change {
            name: Some(listing.name(product)).filter(|name| **name != *sibling.name),
            category: category.map(CategoryId::classic),
            description: change.description.clone(),
            ..Change::default()
        };
        if shared != Change::default() {
            let mut listing = Listing::clone(listing);
            if let Some(category) = category {
                listing.set_category(category);
            }
            fans.extend(goods::update(txn, seller, sibling.id, &shared)?);
            store(txn, sibling.id, &listing)?;
        }
    }
    Ok(Outcome::Saved(fans))
}

/// Applies the edited fields to `current`, and reports the first that also changed elsewhere.
fn merge(shown: &Listing, typed: &Listing, current: &Listing) -> (Listing, Option<Refusal>) {
    let option = text::merge("the variant", &shown.option, &typed.option, &current.option);
    let sku = text::merge("the SKU", &shown.sku, &typed.sku, &current.sku);
    let what = "the category";
    let category = text::merge(what, &shown.category, &typed.category, &current.category);
    let conflicts = [option.as_ref().err(), sku.as_ref().err()];
    let conflict = conflicts.into_iter().flatten().next();
    let conflict = conflict.or_else(|| category.as_ref().err()).cloned();
    let listing = Listing {
        option: option.unwrap_or_else(|_| typed.option.clone()),
        sku: sku.unwrap_or_else(|_| typed.sku.clone()),
        category: category.unwrap_or(typed.category),
    };
    (listing, conflict)
}
