//! Writes items as CSV or JSON lines that the importer reads back unchanged.

use serde_json::{Map, Value};

use crate::Currency;

/// The columns of every export.
pub(super) const HEADINGS: [&str; 6] = [
    "name",
    "category",
    "price",
    "quantity",
    "description",
    "seller",
];

/// A spreadsheet evaluates cells that start with one of these, unless an apostrophe precedes it.
const FORMULAS: [char; 4] = ['=', '+', '-', '@'];

/// One exported item.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Exported {
    /// The name.
    pub name: String,
    /// The category's name.
    pub category: String,
    /// The unit price as a decimal number.
    pub price: String,
    /// The stock.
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
/// A `currency` column is added unless all prices are in USD, the default.
#[must_use]
pub fn write(items: &[Exported], as_json: bool) -> String {
    let has_currency = items
        .iter()
        .any(|it| it.currency.is_some_and(|it| it != Currency::USD));
    let headings = HEADINGS
        .into_iter()
        .chain(has_currency.then_some("currency"));
    let headings: Vec<&str> = headings.collect();
    let mut text = if as_json {
        String::new()
    } else {
        headings.join(",") + "\n"
    };
    for item in items {
        let values: [Value; 7] = [
            item.name.as_str().into(),
            item.category.as_str().into(),
            item.price.as_str().into(),
            item.quantity.into(),
            item.description.as_str().into(),
            item.seller.as_str().into(),
            item.currency.map(String::from).unwrap_or_default().into(),
        ];
        let fields = headings.iter().map(|it| (*it).to_owned()).zip(values);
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
