//! Writes items as CSV or JSON lines that the importer reads back unchanged.

use serde_json::{Map, Value};

use crate::Currency;
use crate::listing::Listing;
use crate::stock::is_counted;

/// The columns of every export.
pub(super) const HEADINGS: [&str; 6] =
    ["name", "category", "price", "quantity", "description", "seller"];

/// The quantity of goods whose stock is not counted.
pub(super) const UNLIMITED: &str = "unlimited";

/// A spreadsheet evaluates cells that start with one of these, unless an apostrophe precedes it.
const FORMULAS: [char; 4] = ['=', '+', '-', '@'];

/// One exported item.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Exported {
    /// The name, including a variant's option.
    pub name: String,
    /// A variant's option, or empty.
    pub option: String,
    /// The SKU, or empty.
    pub sku: String,
    /// The category's name.
    pub category: String,
    /// The unit price as a decimal number.
    pub price: String,
    /// The stock; 10^15 if it is not counted.
    pub quantity: i64,
    /// The description.
    pub description: String,
    /// The seller's name.
    pub seller: String,
    /// The price's currency.
    pub currency: Option<Currency>,
}

/// Formats items as CSV with headings, or as one JSON object per line.
///
/// A `currency` column is added unless all prices are in USD, the default. The columns `variant`
/// and `sku` are added if any item has one; `name` is then the product's name.
#[must_use]
pub fn write(items: &[Exported], as_json: bool) -> String {
    let has_currency = items.iter().any(|it| it.currency.is_some_and(|it| it != Currency::USD));
    let optional = [
        has_currency.then_some("currency"),
        items.iter().any(|it| !it.option.is_empty()).then_some("variant"),
        items.iter().any(|it| !it.sku.is_empty()).then_some("sku"),
    ];
    let columns = || HEADINGS.map(Some).into_iter().chain(optional);
    let headings: Vec<&str> = columns().flatten().collect();
    let mut text = if as_json { String::new() } else { headings.join(",") + "\n" };
    for item in items {
        let listing = Listing { option: item.option.as_str().into(), ..Listing::default() };
        let product = listing.product(&item.name);
        let values: [Value; 9] = [
            product.unwrap_or(&item.name).into(),
            item.category.as_str().into(),
            item.price.as_str().into(),
            if is_counted(item.quantity) { item.quantity.into() } else { UNLIMITED.into() },
            item.description.as_str().into(),
            item.seller.as_str().into(),
            item.currency.map(String::from).unwrap_or_default().into(),
            product.map_or("", |_| &item.option).into(),
            item.sku.as_str().into(),
        ];
        let fields = columns().zip(values);
        let fields = fields.filter_map(|(heading, value)| Some((heading?.to_owned(), value)));
        text += &if as_json {
            Value::Object(fields.collect::<Map<_, _>>()).to_string()
        } else {
            let cells = fields.map(|(_, it)| it.as_str().map_or_else(|| it.to_string(), csv_cell));
            cells.collect::<Vec<_>>().join(",")
        };
        text.push('\n');
    }
    text
}

fn is_formula(text: &str) -> bool {
    text.trim_start_matches('\'').starts_with(FORMULAS)
}

fn csv_cell(text: &str) -> String {
    let escape = if is_formula(text) { "'" } else { "" };
    if text.contains([',', '"', '\n', '\r', ';', '\t']) {
        format!("\"{escape}{}\"", text.replace('"', "\"\""))
    } else {
        format!("{escape}{text}")
    }
}

/// Removes the apostrophe that keeps a spreadsheet from evaluating a cell.
pub(super) fn unescape_formula(text: &str) -> &str {
    let bare = text.strip_prefix('\'');
    bare.filter(|bare| is_formula(bare)).unwrap_or(text)
}
