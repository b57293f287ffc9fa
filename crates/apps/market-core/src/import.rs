//! Imports items from CSV and JSON tables, including the exports of Shopify, `WooCommerce` and Etsy.
//!
//! The client [`plan`]s a table: each row becomes an [`Entry`], is skipped with a note, or is
//! refused with its line and column. The server then runs [`apply()`] for each entry, which finds the
//! seller's item by handle, SKU or name. Money is never guessed, other guesses are reported in notes, and a field that the table
//! lacks keeps its value.

mod apply;
mod availability;
mod cells;
mod columns;
mod entries;
pub mod export;
mod identity;
mod pictures;
mod table;

use thiserror::Error;

pub use self::apply::{Applied, Target, apply, apply_checked};
pub use self::columns::{Column, Mapping};
pub use self::entries::{plan, plan_update};
pub use self::identity::{Handle, Known, NameOwner};
pub use self::table::{Row, check_file_type};
use crate::edit::checked_or_sold_out;
use crate::goods::{Category, Change, Goods, normal_name};
use crate::listing::SEPARATOR;
pub use crate::text::name_key;
use crate::{Currency, Moment, Money, Refusal};

/// How to read a table.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The importing seller. Rows that name another seller are skipped.
    pub seller: String,
    /// Headings that the user has assigned to columns.
    pub mappings: Vec<Mapping>,
    /// The stock of new items whose row has none.
    pub default_quantity: Option<i64>,
    /// The current time, which decides whether a dated sale price applies.
    pub now: Moment,
    /// The names of the shop's categories.
    pub categories: Vec<String>,
    /// Keep unknown categories, for the server to create them.
    pub creates_categories: bool,
}

/// An item's fields from one row. `None` keeps an existing item's value.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Entry {
    /// The name, including a variant's option. Empty if only the SKU identifies the item.
    pub name: String,
    /// A variant's option.
    pub option: Option<String>,
    /// The SKU, which identifies the item before the name does.
    pub sku: Option<String>,
    /// The name of one of the shop's categories; replaces `category`.
    pub own_category: Option<String>,
    /// The category; Others for a new item without one.
    pub category: Option<Category>,
    /// The description.
    pub description: Option<String>,
    /// The unit price as written. A new item needs one.
    pub price: Option<String>,
    /// The currency code that the row gives for the price.
    pub currency: Option<String>,
    /// The stock; 10^15 if it is not counted.
    pub quantity: Option<i64>,
    /// The stock of a new item if `quantity` is `None`.
    pub default_quantity: i64,
}

/// The result of reading a table.
#[derive(Debug, Default)]
pub struct Plan {
    /// The heading that was used for each column.
    pub columns: Vec<Mapping>,
    /// The rows to import.
    pub entries: Vec<(Row, Entry)>,
    /// The number of rows that were left out on purpose; `notes` says why.
    pub skipped: usize,
    /// The rows that cannot be imported: their [`Row::place`] and the reason.
    pub refused: Vec<(usize, String)>,
    /// Guesses and omissions that the user should know of.
    pub notes: Vec<String>,
    /// Set if entries may name categories that the shop does not have yet.
    pub creates_categories: bool,
}

/// A file that is not a table of items.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{0}")]
pub struct TableError(String);

/// Why an entry is refused.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fault {
    /// The column at fault, if it is known.
    pub column: Option<Column>,
    /// The reason.
    pub refusal: Refusal,
}

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        let column = None;
        Self { column, refusal }
    }
}

impl Fault {
    /// An invalid value in a column.
    #[must_use]
    pub fn invalid(column: Column, why: impl Into<Box<str>>) -> Self {
        Self { column: Some(column), refusal: Refusal::invalid(why) }
    }
}

impl Entry {
    /// The name of its product, if it is a variant.
    #[must_use]
    pub fn product(&self) -> Option<&str> {
        self.name.strip_suffix(self.option.as_deref()?)?.strip_suffix(SEPARATOR)
    }

    /// Makes it a variant of the product with this name.
    pub fn set_product(&mut self, product: &str) {
        self.name = format!("{product}{SEPARATOR}{}", self.option.as_deref().unwrap_or_default());
    }

    /// The name as items store it.
    #[must_use]
    pub fn stored_name(&self) -> String {
        normal_name(&self.name)
    }
}

/// The form in which the names of sellers and files are compared.
#[must_use]
pub fn comparable(name: &str) -> String {
    normal_name(name).to_lowercase()
}

/// Returns the item that results from an entry, and the change that turns `existing` into it.
///
/// The change holds only the fields that the entry gives, so it cannot undo a concurrent sale.
///
/// # Errors
///
/// When a value is invalid, or the entry, the shop and the item do not share one currency.
pub fn resolve(
    entry: &Entry,
    existing: Option<Goods>,
    currency: Currency,
) -> Result<(Goods, Change), Fault> {
    let price = match &entry.price {
        Some(text) => Some(price(entry, text, existing.as_ref(), currency)?),
        None if existing.is_some() => None,
        None => return Err(Fault::invalid(Column::Price, "a new item needs a price")),
    };
    let change = Change {
        name: None,
        category: entry.category,
        description: entry.description.clone(),
        price,
        quantity: entry.quantity,
    };
    let base = existing.unwrap_or_else(|| Goods {
        name: entry.name.clone(),
        category: Category::Others,
        description: String::new(),
        quantity: entry.default_quantity,
        price: Money::new(0, currency),
    });
    Ok((checked_or_sold_out(&change.applied_to(base))?, change))
}

fn price(
    entry: &Entry,
    text: &str,
    existing: Option<&Goods>,
    shop: Currency,
) -> Result<i64, Fault> {
    let stated = entry.currency.as_deref().map(str::parse::<Currency>);
    let stated = stated.transpose();
    let stated = stated.map_err(|why| Fault::invalid(Column::Currency, why.to_string()))?;
    let currency = stated.unwrap_or(shop);
    let (expected, owner) = match existing {
        Some(item) if item.price.currency != shop => (item.price.currency, "the item is listed"),
        _ => (shop, "the shop sells"),
    };
    if currency.code() != expected.code() {
        let why = format!("the price is in {currency}, but {owner} in {expected}");
        return Err(Fault::invalid(Column::Currency, why));
    }
    // Without a minor unit, three digits can only be thousands.
    if expected.digits() > 0 && cells::undecided_mark(text) == Some(',') {
        let why = format!(
            "{text:?} is not a price: its comma could group thousands or begin the decimals; write it like 1250.00 or 12.50"
        );
        return Err(Fault::invalid(Column::Price, why));
    }
    let price = Money::parse(text, expected);
    let price = price.map_err(|why| Fault::invalid(Column::Price, why.to_string()))?;
    if price.minor < 1 {
        let why = format!("{text:?} is not a price: it must be more than 0");
        return Err(Fault::invalid(Column::Price, why));
    }
    Ok(price.minor)
}
