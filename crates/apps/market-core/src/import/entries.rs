//! Turns rows into entries: resolves variants, skips what is not on sale, and collects notes.

use core::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use super::columns::Column;
use super::export::UNLIMITED;
use super::identity::{Known, Untouched, identify, product_name};
use super::table::{Row, read};
use super::{Entry, Options, Plan, TableError, cells, pictures};
use crate::goods::Category;
use crate::limits::LABEL_CHARS_MAX;
use crate::listing::Listing;
use crate::stock::UNCOUNTED;
use crate::text::{is_same, name_key};

/// Names of the summary rows below a table.
const SUMS: [&str; 5] = ["total", "totals", "grand total", "sum", "subtotal"];

/// Examples that one note lists.
const EXAMPLES_MAX: usize = 10;

const OPTIONS: [Column; 3] = [Column::Option1, Column::Option2, Column::Option3];

const NOTE_CATEGORY: &str =
    "unknown category, so new items go under Others (--create-categories adds it)";
const NOTE_SKU: &str = "a repeated or overlong SKU is left out";
const NOTE_NEGATIVE: &str = "negative stock is imported as 0";
const NOTE_NO_STOCK: &str = "no stock count, so new items are sold out unless --quantity gives one";
const NOTE_UNCOUNTED: &str = "the stock is not counted, so these never sell out (--quantity gives new items a count instead)";
const NOTE_TITLE: &str =
    "another product has the same title, so the handle or id is added to the name";
const NOTE_CONTROL: &str = "invisible control characters are left out";
const NOTE_SALE: &str = "the sale price is used (--column sale-price= ignores it)";
const SKIP_DRAFT: &str = "skipped as draft, archived or unpublished";
const SKIP_SELLER: &str = "skipped as another seller's (--column seller= imports them)";
const SKIP_KIND: &str = "skipped as grouped or external products";

/// Reads a table.
///
/// # Errors
///
/// When the text is not a table of items. Errors in single rows are part of the plan.
pub fn plan(text: &str, options: &Options) -> Result<Plan, TableError> {
    plan_update(text, options, &[])
}

/// As [`plan`], for a seller who has the items `known`.
///
/// # Errors
///
/// As [`plan`].
pub fn plan_update(text: &str, options: &Options, known: &[Known]) -> Result<Plan, TableError> {
    let rows = read(text, &options.mappings)?;
    let products = products(&rows);
    let decimal_marks = decimal_marks(&rows, &options.seller);
    let mut notes = Notes::default();
    let outcomes = rows.iter().map(|row| {
        let product = product_key(row).and_then(|key| products.get(&key).copied());
        let decimal_mark = decimal_marks[&row.get(Column::Currency)];
        let reader = Reader { row, product: product.unwrap_or(row), options, decimal_mark };
        (reader.identity(), reader.price_column().ok(), reader.read(&mut notes))
    });
    let outcomes: Vec<_> = outcomes.collect();
    let mut plan = Plan { creates_categories: options.creates_categories, ..Plan::default() };
    plan.columns.extend(rows.first().into_iter().flat_map(Row::mappings));
    let (mut entries, mut parts, mut hidden) = (Vec::new(), Vec::new(), Vec::new());
    for (mut row, (product, price_column, outcome)) in rows.into_iter().zip(outcomes) {
        row.product = product;
        match outcome {
            Ok(Outcome::Part) => parts.push(row),
            Ok(Outcome::Hidden(entry)) => hidden.push((row, *entry)),
            Ok(Outcome::Skipped(why)) => {
                plan.skipped += 1;
                notes.add(why, row.name());
            }
            Ok(Outcome::Entry(entry)) => {
                row.price = price_column.zip(entry.price.clone());
                entries.push((row, *entry));
            }
            Err((column, why)) => plan.refused.push((row.place(), row.error(column, &why))),
        }
    }
    for row in identify(&mut entries, known) {
        notes.add(NOTE_TITLE, row);
    }
    complete_new_products(&mut entries, known);
    let left = Untouched::new(known, &entries);
    for (row, entry) in hidden {
        if let Some(item) = left.find(&row, &entry) {
            let why = format!(
                "the table has it as draft, archived or unpublished, but it is on sale as item {item}: withdraw it on its page"
            );
            plan.refused.push((row.place(), row.error(None, &why)));
        } else {
            plan.skipped += 1;
            notes.add(SKIP_DRAFT, row.name());
        }
    }
    add_distinct(&mut plan, entries, &mut notes);
    pictures::assign(&mut plan.entries, &parts);
    plan.refused.sort_unstable();
    plan.notes = column_notes(&plan, options);
    plan.notes.extend(notes.into_lines());
    Ok(plan)
}

/// The decimal mark that a seller's prices show, for each text of the currency column.
fn decimal_marks<'a>(rows: &'a [Row], seller: &str) -> BTreeMap<Option<&'a str>, Option<char>> {
    let mut prices = BTreeMap::<_, Vec<_>>::new();
    for row in rows {
        let is_own = row.get(Column::Seller).is_none_or(|it| is_same(it, seller));
        let columns = [Column::Price, Column::SalePrice].into_iter();
        let written =
            columns.filter(|it| is_own && !row.is_number(*it)).filter_map(|it| row.get(it));
        prices.entry(row.get(Column::Currency)).or_default().extend(written);
    }
    prices
        .into_iter()
        .map(|(currency, it)| (currency, cells::decimal_mark(it.into_iter())))
        .collect()
}

/// Gives each variant of a new product the first category and description that any of them has.
fn complete_new_products(entries: &mut [(Row, Entry)], known: &[Known]) {
    let old =
        BTreeSet::from_iter(known.iter().map(|it| name_key(&product_name(&it.name, &it.option))));
    let mut products = BTreeMap::<_, Vec<&mut Entry>>::new();
    for (_, entry) in entries {
        if let Some(name) = entry.product().map(name_key).filter(|it| !old.contains(it)) {
            products.entry(name).or_default().push(entry);
        }
    }
    let has_category = |it: &Entry| it.own_category.is_some() || it.category.is_some();
    for variants in products.into_values() {
        let description = variants.iter().find_map(|it| it.description.clone());
        let first = variants.iter().find(|it| has_category(it));
        let category = first.map(|it| (it.own_category.clone(), it.category)).unwrap_or_default();
        for entry in variants {
            entry.description = entry.description.take().or_else(|| description.clone());
            if !has_category(entry) {
                (entry.own_category, entry.category) = category.clone();
            }
        }
    }
}

/// Adds entries to a plan, and refuses those that name the item of an earlier one.
fn add_distinct(plan: &mut Plan, entries: Vec<(Row, Entry)>, notes: &mut Notes) {
    let (mut names, mut skus) = (BTreeMap::new(), BTreeMap::new());
    for (row, mut entry) in entries {
        let name = entry.stored_name();
        let sku = entry.sku.as_deref().unwrap_or_default().to_lowercase();
        let (column, text, first) = if name.is_empty() {
            (Column::Sku, entry.sku.as_ref(), skus.get(&sku))
        } else {
            (Column::Name, Some(&name), names.get(&name_key(&name)))
        };
        if let Some((text, first)) = text.zip(first) {
            let why = format!("{text:?} is a duplicate of {first}");
            plan.refused.push((row.place(), row.error(Some(column), &why)));
            continue;
        }
        // Shopify allows several variants to share a SKU.
        if skus.contains_key(&sku) && entry.sku.take().is_some() {
            notes.add(NOTE_SKU, row.name());
        }
        skus.entry(sku).or_insert_with(|| row.name());
        names.insert(name_key(&name), row.name());
        plan.entries.push((row, entry));
    }
}

fn column_notes(plan: &Plan, options: &Options) -> Vec<String> {
    let is_mapped = |column| options.mappings.iter().any(|it| it.column == column);
    let mut notes = Vec::new();
    let has = |column| plan.columns.iter().any(|it| it.column == column);
    // WooCommerce translates all headings but ID.
    if has(Column::Id) && is_mapped(Column::Name) && !has(Column::Published) {
        let note = "no published column, so drafts go on sale (--column published=HEADING)";
        notes.push(note.to_owned());
    }
    if !has(Column::Price) && !is_mapped(Column::Price) && !plan.columns.is_empty() {
        notes.push(
            "no price column, so prices stay (--column price=HEADING chooses one)".to_owned(),
        );
    }
    notes
}

/// The rows that describe a product with variants, by the key that [`product_key`] returns.
fn products(rows: &[Row]) -> BTreeMap<String, &Row> {
    let mut products = BTreeMap::new();
    for row in rows.iter().filter(|row| row.get(Column::Name).is_some()) {
        let mut keys = vec![row.get(Column::Handle).map(str::to_owned)];
        if has_type(row, "variable") {
            keys.push(row.get(Column::Sku).map(str::to_owned));
            keys.push(row.get(Column::Id).map(|id| format!("id:{}", cells::whole(id))));
        }
        for key in keys.into_iter().flatten() {
            products.entry(key).or_insert(row);
        }
    }
    products
}

/// How a variant's row refers to its product. Shopify names a product in its first row only.
fn product_key(row: &Row) -> Option<String> {
    let handle = row.get(Column::Handle).filter(|_| row.get(Column::Name).is_none());
    handle.or_else(|| row.get(Column::Parent)).map(str::to_owned)
}

fn has_type(row: &Row, name: &str) -> bool {
    let types = row.get(Column::Type).unwrap_or_default();
    row.is_woocommerce() && types.split(',').any(|it| it.trim() == name)
}

fn is_one_of(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Notes with examples of the rows or values that each applies to.
#[derive(Default)]
struct Notes(BTreeMap<&'static str, (Vec<String>, usize)>);

impl Notes {
    fn add(&mut self, note: &'static str, example: String) {
        let (examples, more) = self.0.entry(note).or_default();
        if examples.contains(&example) {
            return;
        }
        if examples.len() < EXAMPLES_MAX {
            examples.push(example);
        } else {
            *more += 1;
        }
    }

    fn into_lines(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(note, (examples, more))| match more {
            0 => format!("{note}: {}", examples.join(", ")),
            more => format!("{note}: {} and {more} more rows", examples.join(", ")),
        })
    }
}

enum Outcome {
    Entry(Box<Entry>),
    Skipped(&'static str),
    /// A row that is not on sale. The entry has only what identifies its item.
    Hidden(Box<Entry>),
    /// A row that only adds to a product: a Shopify picture, or a `WooCommerce` variable product.
    Part,
}

/// Why a row is refused, and the column at fault.
type RowError = (Option<Column>, String);

struct Reader<'a> {
    row: &'a Row,
    /// The row of the product that `row` is a variant of; otherwise `row` itself.
    product: &'a Row,
    options: &'a Options,
    decimal_mark: Option<char>,
}

impl Reader<'_> {
    fn read(&self, notes: &mut Notes) -> Result<Outcome, RowError> {
        let row = self.row;
        if let Some((cells, headings)) = row.overflow {
            let why = format!(
                "{cells} cells for {headings} headings: put quotes around a value that contains \
                 the delimiter"
            );
            return Err((None, why));
        }
        let own = [Column::Name, Column::Price, Column::Quantity, Column::Option1];
        if row.get(Column::Handle).is_some() && own.iter().all(|it| row.get(*it).is_none()) {
            return Ok(Outcome::Part);
        }
        if row.get(Column::Seller).is_some_and(|seller| !is_same(seller, &self.options.seller)) {
            return Ok(Outcome::Skipped(SKIP_SELLER));
        }
        if row.is_hidden() || self.product.is_hidden() {
            let ((name, option), sku) = (self.name().unwrap_or_default(), self.sku(notes));
            return Ok(Outcome::Hidden(Box::new(Entry { name, option, sku, ..Entry::default() })));
        }
        if has_type(row, "grouped") || has_type(row, "external") {
            return Ok(Outcome::Skipped(SKIP_KIND));
        }
        if has_type(row, "variable") {
            return Ok(Outcome::Part);
        }
        let (name, option) = self.name()?;
        let (own_category, category) = self.category(notes);
        let mut entry = Entry {
            name,
            option,
            sku: self.sku(notes),
            own_category,
            description: self.description()?,
            price: self.price(notes)?,
            quantity: self.quantity(notes)?,
            category,
            currency: self.inherited(Column::Currency).map(str::to_owned),
            default_quantity: self.options.default_quantity.unwrap_or(0),
        };
        let optional =
            [&mut entry.option, &mut entry.sku, &mut entry.own_category, &mut entry.description];
        for text in optional.into_iter().flatten().chain([&mut entry.name]) {
            if cells::remove_controls(text) {
                notes.add(NOTE_CONTROL, row.name());
            }
        }
        Ok(Outcome::Entry(Box::new(entry)))
    }

    fn inherited(&self, column: Column) -> Option<&str> {
        self.row.get(column).or_else(|| self.product.get(column))
    }

    /// What identifies the product in a shop's export, where titles need not be unique.
    fn identity(&self) -> Option<String> {
        let id = self.product.get(Column::Id).filter(|_| self.row.is_woocommerce());
        // A variation whose product is not in the table has only its name.
        let id = id.filter(|_| !has_type(self.product, "variation")).map(cells::whole);
        self.row.handle().or(id).map(str::to_owned)
    }

    /// A text cell; refuses characters that were lost in decoding.
    fn text(&self, column: Column) -> Result<Option<&str>, RowError> {
        let text = self.inherited(column);
        if let Some(text) = text.filter(|text| text.contains('\u{fffd}')) {
            let why = format!("{text:?} has an unreadable character: save the table as UTF-8");
            return Err((Some(column), why));
        }
        Ok(text)
    }

    /// The item's name and, for a variant, its option: `Shirt - M, Blue` and `M, Blue`.
    fn name(&self) -> Result<(String, Option<String>), RowError> {
        let row = self.row;
        let refuse = |why: String| (Some(Column::Name), why);
        let Some(name) = self.text(Column::Name)? else {
            if row.get(Column::Sku).is_some() && !self.row.is_shop_export() {
                return Ok((String::new(), None));
            }
            return Err(refuse("there is no name".to_owned()));
        };
        let details = [Column::Category, Column::Type, Column::Description];
        if is_one_of(name, &SUMS) && details.iter().all(|it| row.get(*it).is_none()) {
            return Err(refuse(format!("{name:?} looks like a summary row, not like an item")));
        }
        let mut values = Vec::new();
        for column in OPTIONS.into_iter().filter(|it| row.get(*it).is_some()) {
            values.extend(self.text(column)?.filter(|it| *it != "Default Title"));
        }
        let values = values.join(", ");
        let (product, option) = if !row.is_woocommerce() || !row.has(Column::Type) {
            (name, &*values)
        } else if !has_type(row, "variation") {
            // A simple product's attributes only describe it.
            (name, "")
        } else {
            // WooCommerce puts the option into a variation's name, unless there are many.
            let parent = self.product.get(Column::Name).unwrap_or(name);
            let rest = name.strip_prefix(parent);
            let dashes = [" - ", " \u{2013} ", " \u{2014} "];
            match rest.and_then(|rest| dashes.iter().find_map(|dash| rest.strip_prefix(dash))) {
                Some(option) => (parent, option),
                None if name == parent && !core::ptr::eq(row, self.product) => (name, &*values),
                None => name.rsplit_once(" - ").unwrap_or((name, &values)),
            }
        };
        let listing = Listing { option: self.decoded(option).into(), ..Listing::default() };
        let option = Some(listing.option.to_string()).filter(|it| !it.is_empty());
        Ok((listing.name(&self.decoded(product)), option))
    }

    /// Decodes HTML character references, except in the market's own export.
    fn decoded(&self, text: &str) -> String {
        if self.row.is_verbatim {
            return text.to_owned();
        }
        cells::without_entities(text)
    }

    fn sku(&self, notes: &mut Notes) -> Option<String> {
        let mut sku = self.row.get(Column::Sku)?;
        if self.row.has(Column::Handle) {
            // Shopify marks a numeric SKU as text for spreadsheets.
            sku = sku.trim_start_matches('\'');
        }
        // Etsy lists the SKUs of all variations in one cell.
        if sku.chars().count() > LABEL_CHARS_MAX {
            notes.add(NOTE_SKU, self.row.name());
            return None;
        }
        Some(sku.to_owned()).filter(|sku| !sku.is_empty())
    }

    fn description(&self) -> Result<Option<String>, RowError> {
        let text = match self.text(Column::Description)? {
            None => self.text(Column::ShortDescription)?,
            text => text,
        };
        Ok(text.map(|text| {
            if self.row.is_verbatim {
                text.to_owned()
            } else if self.row.is_woocommerce() {
                cells::plain_text(&cells::with_line_breaks(text))
            } else {
                cells::plain_text(text)
            }
        }))
    }

    /// The name of one of the shop's categories or of a new one, or else a built-in category.
    fn category(&self, notes: &mut Notes) -> (Option<String>, Option<Category>) {
        let kind = self.inherited(Column::Type).filter(|_| !self.row.is_woocommerce());
        let texts = [self.inherited(Column::Category), kind].into_iter().flatten();
        let texts: Vec<String> = texts.map(|text| self.decoded(text)).collect();
        // Only WooCommerce lists several categories. Elsewhere a comma is part of a name.
        let is_separator = |c: char| c == ',' && self.row.is_woocommerce();
        let paths = texts.iter().flat_map(|text| text.split(is_separator));
        let is_known =
            |name: &&str| self.options.categories.iter().any(|it| name_key(it) == name_key(name));
        let mut names = paths.flat_map(cells::category_names);
        let own = names.find(|name| self.options.creates_categories || is_known(name));
        if let Some(own) = own {
            return (Some(own.to_owned()), None);
        }
        let known = texts.iter().find_map(|text| cells::category(text));
        if let (None, Some(name)) = (known, texts.first()) {
            notes.add(NOTE_CATEGORY, name.clone());
        }
        (None, known)
    }

    /// Whether today is within the sale's dates. An unclear date is refused if it decides that.
    fn is_on_sale(&self) -> Result<bool, RowError> {
        let now = self.options.now.to_string();
        let admits_today = |column: Column, excluded: Ordering| {
            let Some(text) = self.row.get(column) else {
                return Ok(true);
            };
            let days = cells::days(text);
            let admits = days.iter().map(|day| day[..].cmp(&now[..10]) != excluded);
            let why = match admits.collect::<Vec<_>>()[..] {
                [] => "is not a date",
                [one, other] if one != other => "could have the day or the month first",
                [admits, ..] => return Ok(admits),
            };
            Err((Some(column), format!("{text:?} {why}: write it like 2026-01-31")))
        };
        let start = admits_today(Column::SaleStart, Ordering::Greater);
        match (start, admits_today(Column::SaleEnd, Ordering::Less)) {
            (Ok(false), _) | (_, Ok(false)) => Ok(false),
            (start, end) => start.and(end),
        }
    }

    fn price_column(&self) -> Result<Column, RowError> {
        let is_reduced = self.row.get(Column::SalePrice).is_some() && self.is_on_sale()?;
        Ok(if is_reduced { Column::SalePrice } else { Column::Price })
    }

    fn price(&self, notes: &mut Notes) -> Result<Option<String>, RowError> {
        let (row, column) = (self.row, self.price_column()?);
        if column == Column::SalePrice {
            notes.add(NOTE_SALE, row.name());
        }
        if row.has(column) && row.get(column).is_none() {
            let why = "there is no price: write it like 12.50";
            return Err((Some(column), why.to_owned()));
        }
        let mark = if row.is_number(column) { Some('.') } else { self.decimal_mark };
        Ok(row.get(column).map(|price| cells::price(price, mark)))
    }

    fn quantity(&self, notes: &mut Notes) -> Result<Option<i64>, RowError> {
        let row = self.row;
        let parse = |text| cells::quantity(text).map_err(|why| (Some(Column::Quantity), why));
        if let Some(text) = row.get(Column::Quantity).filter(|_| row.is_number(Column::Quantity))
            && cells::undecided_mark(text).is_some()
        {
            return Err((Some(Column::Quantity), format!("{text} is not a whole number")));
        }
        if row.is(Column::Quantity, &[UNLIMITED]) {
            return Ok(Some(UNCOUNTED));
        }
        if row.is_sold_out() {
            return Ok(Some(0));
        }
        // A variation without a count of its own shares its product's, if that has one.
        let is_shared = row.is_woocommerce()
            && row
                .get(Column::Quantity)
                .map_or_else(|| self.product.get(Column::Quantity).is_some(), |it| it == "parent");
        if row.is_uncounted() && !is_shared {
            if self.options.default_quantity.is_some() {
                let count = row.get(Column::Quantity).and_then(|it| cells::quantity(it).ok());
                return Ok(count.filter(|count| *count > 0));
            }
            notes.add(NOTE_UNCOUNTED, row.name());
            return Ok(Some(UNCOUNTED));
        }
        if let Some(text) = row.get(Column::Quantity).filter(|_| !is_shared) {
            if cells::negated(text).is_some_and(|it| cells::quantity(it).is_ok()) {
                notes.add(NOTE_NEGATIVE, row.name());
                return Ok(Some(0));
            }
            return parse(text).map(Some);
        }
        let in_stock = row.get(Column::InStock);
        // In a shop's export, or beside a quantity column, it is a flag.
        let count = in_stock.filter(|_| !self.row.is_shop_export() && !row.has(Column::Quantity));
        if let Some(count) = count.and_then(|text| cells::quantity(text).ok()) {
            return Ok(Some(count));
        }
        if self.options.default_quantity.is_none() {
            // Shops leave the cell empty if they do not count stock. Elsewhere it is a mistake.
            if row.has(Column::Quantity) && !self.row.is_shop_export() {
                return parse("").map(Some);
            }
            notes.add(NOTE_NO_STOCK, row.name());
        }
        Ok(None)
    }
}
