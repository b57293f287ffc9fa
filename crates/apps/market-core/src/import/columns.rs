//! Maps a table's headings to the columns that the importer understands.

use core::fmt;
use core::str::FromStr;
use std::collections::BTreeMap;

use super::TableError;
use crate::goods::normal_name;

/// A column that the importer understands.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum Column {
    /// The item's name.
    Name,
    /// The category, or a path such as `Clothing > Hats`.
    Category,
    /// The unit price.
    Price,
    /// The stock.
    Quantity,
    /// The description, as text or HTML.
    Description,
    /// Used where the description is empty.
    ShortDescription,
    /// Replaces the price where it is not empty.
    SalePrice,
    /// The date on which the sale price starts.
    SaleStart,
    /// The date on which the sale price ends.
    SaleEnd,
    /// The price's currency code.
    Currency,
    /// The seller's name.
    Seller,
    /// Whether the product is published.
    Published,
    /// Active, draft or archived.
    Status,
    /// Whether a product without a stock count is available.
    InStock,
    /// `WooCommerce`'s product type; elsewhere a fallback for the category.
    Type,
    /// Groups the rows of one Shopify product.
    Handle,
    /// The id by which a `WooCommerce` variation can name its parent.
    Id,
    /// The SKU. A `WooCommerce` variation can name its parent by it.
    Sku,
    /// A `WooCommerce` variation's parent.
    Parent,
    /// A variant's first option, such as its size.
    Option1,
    /// A variant's second option.
    Option2,
    /// A variant's third option.
    Option3,
    /// Whether buyers see the product.
    Visible,
    /// Whether the product is hidden from buyers.
    Hidden,
    /// What counts the stock in Shopify; empty if nothing does.
    Tracker,
    /// Whether the item stays on sale without stock.
    Backorders,
    /// The file names or addresses of the product's pictures.
    Pictures,
    /// The file name or address of one variant's picture.
    VariantPicture,
}

/// The headings of each column, best first. The first one is also the column's name. `cost` and
/// `amount` are missing, because they often mean what the seller paid.
const HEADINGS: &[(Column, &[&str])] = &[
    (Column::Name, &["name", "title", "product", "product name"]),
    (Column::Category, &["category", "categories", "product category", "kind"]),
    (
        Column::Price,
        &[
            "price",
            "regular price",
            "variant price",
            "retail price",
            "selling price",
            "sales price",
            "unit price",
        ],
    ),
    (
        Column::Quantity,
        &["quantity", "stock", "qty", "inventory quantity", "variant inventory qty", "inventory"],
    ),
    (Column::Description, &["description", "body (html)", "body html", "text", "details", "body"]),
    (Column::ShortDescription, &["short description"]),
    (Column::SalePrice, &["sale price"]),
    (Column::SaleStart, &["sale start", "date sale price starts"]),
    (Column::SaleEnd, &["sale end", "date sale price ends"]),
    (Column::Currency, &["currency", "currency code"]),
    (Column::Seller, &["seller"]),
    (Column::Published, &["published", "published on online store"]),
    (Column::Status, &["status"]),
    (Column::InStock, &["in stock", "in stock?"]),
    (Column::Type, &["type"]),
    (Column::Handle, &["handle", "url handle", "handleid"]),
    (Column::Id, &["id"]),
    (Column::Sku, &["sku", "variant sku"]),
    (Column::Parent, &["parent"]),
    (Column::Option1, &["option1", "variant", "option1 value", "attribute 1 value(s)"]),
    (Column::Option2, &["option2", "option2 value", "attribute 2 value(s)"]),
    (Column::Option3, &["option3", "option3 value", "attribute 3 value(s)"]),
    (Column::Visible, &["visible", "visibility", "visibility in catalog", "product visible"]),
    (Column::Hidden, &["hidden"]),
    (Column::Tracker, &["tracker", "variant inventory tracker", "inventory tracker"]),
    (
        Column::Backorders,
        &[
            "backorders",
            "backorders allowed?",
            "variant inventory policy",
            "inventory policy",
            "continue selling when out of stock",
        ],
    ),
    (
        Column::Pictures,
        &[
            "pictures",
            "picture",
            "images",
            "image",
            "photos",
            "photo",
            "image src",
            "image url",
            "product image url",
            "productimageurl",
            "image1",
            "image 1",
        ],
    ),
    (Column::VariantPicture, &["variant picture", "variant image", "variant image url"]),
];

impl Column {
    fn headings(self) -> &'static [&'static str] {
        let found = HEADINGS.iter().find(|(column, _)| *column == self);
        found.expect("every column has headings").1
    }
}

/// The column's name, as in `--column sale-price=..`.
impl fmt::Display for Column {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.headings()[0].replace(' ', "-"))
    }
}

impl FromStr for Column {
    type Err = TableError;

    fn from_str(name: &str) -> Result<Self, TableError> {
        let columns = || HEADINGS.iter().map(|(column, _)| *column);
        let found = columns().find(|column| column.headings()[0] == fold(name));
        found.ok_or_else(|| {
            let names: Vec<String> = columns().map(|column| column.to_string()).collect();
            TableError(format!("unknown column {name:?}: use one of {}", names.join(", ")))
        })
    }
}

/// Assigns a heading to a column, written as `price=Preis`. An empty heading ignores the column.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Mapping {
    /// The column.
    pub column: Column,
    /// Its heading in the table.
    pub heading: String,
}

impl fmt::Display for Mapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.column, self.heading)
    }
}

impl FromStr for Mapping {
    type Err = TableError;

    fn from_str(text: &str) -> Result<Self, TableError> {
        let expected = || TableError("expected COLUMN=HEADING, such as price=Preis".to_owned());
        let (column, heading) = text.split_once('=').ok_or_else(expected)?;
        Ok(Self { column: column.parse()?, heading: heading.trim().to_owned() })
    }
}

/// Makes headings comparable: case, separators and Unicode normalization do not count.
fn fold(heading: &str) -> String {
    normal_name(&heading.replace(['_', '-'], " ")).to_lowercase()
}

/// Returns the position of each column among the headings.
pub(super) fn locate(headings: &[String], mappings: &[Mapping]) -> BTreeMap<Column, usize> {
    let headings: Vec<String> = headings.iter().map(|heading| fold(heading)).collect();
    let position = |name: &str| headings.iter().position(|it| it == name && !it.is_empty());
    let is_taken = |name: &str| mappings.iter().any(|it| fold(&it.heading) == name);
    let mapping = |column| mappings.iter().rfind(|it| it.column == column);
    let mut found = BTreeMap::new();
    for (column, names) in HEADINGS {
        let mut free = names.iter().filter(|name| !is_taken(name));
        let at = match mapping(*column) {
            Some(mapping) => position(&fold(&mapping.heading)),
            None => free.find_map(|name| position(name)),
        };
        found.extend(at.map(|at| (*column, at)));
    }
    let has_no_better_price =
        mapping(Column::Price).is_none() && !found.contains_key(&Column::Price);
    if has_no_better_price && let Some(at) = found.remove(&Column::SalePrice) {
        found.insert(Column::Price, at);
    }
    found
}

/// The positions of `Image2`, `Image3` and so on, if the heading at `first` is `Image1`.
pub(super) fn continuations(headings: &[String], first: usize) -> Vec<usize> {
    let Some(stem) = headings[first].trim().strip_suffix('1') else {
        return Vec::new();
    };
    let position =
        |number: u32| headings.iter().position(|it| it.trim() == format!("{stem}{number}"));
    (2..).map_while(position).collect()
}

/// Checks that the headings include every mapped one, a name or a SKU, and a price or a quantity.
pub(super) fn check(headings: &[String], mappings: &[Mapping]) -> Result<(), TableError> {
    let found = locate(headings, mappings);
    let has = |column| found.contains_key(&column);
    let mut mapped = mappings.iter().filter(|it| !it.heading.is_empty());
    if let Some(Mapping { heading, .. }) = mapped.find(|it| !has(it.column)) {
        return Err(TableError(format!("there is no heading {heading:?} among {headings:?}")));
    }
    // `WooCommerce` does not translate ID and SKU, but its export needs its name column mapped.
    let is_price_list = has(Column::Sku) && !has(Column::Id);
    let missing = if !has(Column::Name) && !is_price_list {
        Column::Name
    } else if !has(Column::Price) && !has(Column::Quantity) {
        Column::Price
    } else {
        return Ok(());
    };
    Err(TableError(format!(
        "there is no column \"{missing}\" (or {}) among {headings:?}: choose one with \
         --column {missing}=HEADING",
        missing.headings()[1..].join(", ")
    )))
}
