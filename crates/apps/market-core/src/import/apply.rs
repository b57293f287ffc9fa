//! The rule that imports one entry.

use super::{Column, Entry, Fault, resolve};
use crate::category::CategoryId;
use crate::edit::{checked_or_sold_out, fields_of};
use crate::goods::{self, Category, Goods, shelf};
use crate::listing::{self, Listed, Listing};
use crate::text::{is_same, name_key, normal_name};
use crate::transaction::{Halt, Transaction};
use crate::wish::FanId;
use crate::{Currency, Party, Refusal, settings};

/// Where and how an entry is imported.
#[derive(Clone, Debug)]
pub struct Target {
    /// The seller.
    pub seller: Party,
    /// The seller's items that have the entry's name.
    pub named: Vec<u64>,
    /// The shop's currency.
    pub currency: Currency,
    /// Add the entry's category to the shop if it is unknown.
    pub creates_category: bool,
    /// Validate, but write nothing.
    pub is_dry_run: bool,
}

/// The item that results from an entry.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The item's id; 0 for a new item in a dry run.
    pub id: u64,
    /// Set if the seller had no such item.
    pub is_new: bool,
    /// The item's fields.
    pub goods: Goods,
    /// Its option and SKU.
    pub listing: Listing,
    /// The name of its category.
    pub category: String,
    /// The task that notifies wishers.
    pub fan: Option<FanId>,
}

/// Why an attempt ended: as a [`Halt`], or with the column at fault.
enum Stop {
    Missing,
    Fault(Fault),
}

impl From<Halt> for Stop {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Missing => Self::Missing,
            Halt::Refused(refusal) => Self::Fault(refusal.into()),
        }
    }
}

impl<F: Into<Fault>> From<F> for Stop {
    fn from(fault: F) -> Self {
        Self::Fault(fault.into())
    }
}

/// Updates the seller's item that has the entry's SKU or else its name, or lists a new one. A
/// refused entry changes nothing.
///
/// # Errors
///
/// Only [`Halt::Missing`].
pub fn apply(
    txn: &mut Transaction<'_>,
    entry: &Entry,
    target: &Target,
) -> Result<Result<Applied, Fault>, Halt> {
    match attempt(txn, entry, target) {
        Ok(applied) if target.is_dry_run => {
            txn.discard();
            Ok(Ok(Applied {
                id: if applied.is_new { 0 } else { applied.id },
                fan: None,
                ..applied
            }))
        }
        Ok(applied) => Ok(Ok(applied)),
        Err(Stop::Missing) => Err(Halt::Missing),
        Err(Stop::Fault(fault)) => {
            txn.discard();
            Ok(Err(fault))
        }
    }
}

/// As [`apply()`], but refuses an entry whose SKU contradicts its name: the item of that name has
/// another SKU, or the name is that of a product with variants (`has_variants`) and none has it.
///
/// # Errors
///
/// Only [`Halt::Missing`].
pub fn apply_checked(
    txn: &mut Transaction<'_>,
    entry: &Entry,
    target: &Target,
    has_variants: bool,
) -> Result<Result<Applied, Fault>, Halt> {
    let named = match target.named[..] {
        [id] => listing::listed(txn, id)?,
        _ => None,
    };
    Ok(apply(txn, entry, target)?.and_then(|applied| {
        let (name, sku) = (&entry.name, &applied.listing.sku);
        let why = match named {
            Some((_, old)) if !old.sku.is_empty() && !is_same(&old.sku, sku) => format!(
                "{name} has the SKU {}, not {sku}: give a new item another name, or change the \
                 SKU on the item's page",
                old.sku
            ),
            _ if has_variants && applied.listing.option.is_empty() => format!(
                "{name} has variants, and none has the SKU {sku}: correct it, or give a new \
                 variant an option"
            ),
            _ => return Ok(applied),
        };
        txn.discard();
        Err(Fault::invalid(Column::Sku, why))
    }))
}

fn attempt(txn: &mut Transaction<'_>, entry: &Entry, target: &Target) -> Result<Applied, Stop> {
    let seller = &target.seller;
    let given = Listing {
        option: entry.option.as_deref().unwrap_or_default().into(),
        sku: entry.sku.as_deref().unwrap_or_default().into(),
        category: None,
    };
    let given = given.checked()?;
    let existing = find(txn, entry, &given, target)?;
    let (mut listing, mut fields) = (Listing::default(), None);
    if let Some((item, old)) = &existing {
        listing = Listing::clone(old);
        fields = Some(fields_of(item, shelf(txn, item.id)?.stock));
    }
    let (mut goods, mut change) = resolve(entry, fields, target.currency)?;
    if existing.is_none()
        && let Some(product) = entry.product()
        && let Some((first, its)) =
            listing::variants_named(txn, seller, &normal_name(product))?.first()
    {
        // A new variant starts with its product's description and category.
        let category = settings::current(txn)?.categories.resolve(its.category_of(first));
        listing.set_category(category);
        goods.category = category.classic();
        goods.description = first.description.to_string();
    }
    // A row that is matched by its SKU renames the item, unless it lacks the variant's option, or
    // differs only in case and spacing.
    let name = entry.stored_name();
    let is_complete = !given.option.is_empty() || listing.option.is_empty();
    let is_respelt =
        existing.as_ref().is_some_and(|(item, _)| name_key(&item.name) == name_key(&name))
            && given.option.is_empty() == listing.option.is_empty();
    if !name.is_empty() && is_complete && !is_respelt {
        change.name = Some(name);
        if !given.option.is_empty() {
            listing.option = given.option;
        }
    }
    if !given.sku.is_empty() {
        listing.sku = given.sku;
    }
    if let Some(id) = category(txn, entry, target)? {
        listing.set_category(id);
        change.category = Some(id.classic());
    }
    goods = checked_or_sold_out(&change.applied_to(goods))?;
    let (id, fan) = if let Some((item, _)) = &existing {
        let fan = goods::update(txn, seller, item.id, &change)?;
        listing::store(txn, item.id, &listing)?;
        (item.id, fan)
    } else {
        (listing::create(txn, seller, &goods, &listing)?, None)
    };
    let category = listing.category.unwrap_or_else(|| goods.category.into());
    Ok(Applied {
        id,
        is_new: existing.is_none(),
        category: settings::current(txn)?.categories.name(category).into(),
        goods,
        listing,
        fan,
    })
}

fn find(
    txn: &mut Transaction<'_>,
    entry: &Entry,
    given: &Listing,
    target: &Target,
) -> Result<Option<Listed>, Stop> {
    let (sku, named) = (&given.sku, &target.named);
    if let Some(found) = listing::with_sku(txn, &target.seller, sku)? {
        if !named.is_empty() && !named.contains(&found.0.id) {
            let why = format!("{} already has the SKU {sku}", found.0.name);
            return Err(Fault::invalid(Column::Sku, why).into());
        }
        return Ok(Some(found));
    }
    match named[..] {
        [] if entry.name.is_empty() && !sku.is_empty() => {
            let why = format!("no item has the SKU {sku}, and a new item needs a name");
            Err(Fault::invalid(Column::Sku, why).into())
        }
        [] => Ok(None),
        [id] => Ok(listing::listed(txn, id)?),
        _ => {
            let why = format!("items {named:?} all have this name: rename them first");
            Err(Fault::invalid(Column::Name, why).into())
        }
    }
}

fn category(
    txn: &mut Transaction<'_>,
    entry: &Entry,
    target: &Target,
) -> Result<Option<CategoryId>, Stop> {
    let Some(name) = &entry.own_category else {
        return Ok(entry.category.map(CategoryId::from));
    };
    if target.creates_category {
        return Ok(Some(settings::change(txn, |it| it.categories.add(name))?));
    }
    let categories = &settings::current(txn)?.categories;
    let found = categories.named(name);
    let found = found.or_else(|| Category::named(name).map(CategoryId::from));
    found.map(Some).ok_or_else(|| {
        let names: Vec<&str> = categories.iter().map(|(_, name)| name).collect();
        let why = format!("{name:?} is not one of {}", names.join(", "));
        let (column, refusal) = (Some(Column::Category), Refusal::invalid(why));
        Fault { column, refusal }.into()
    })
}
