//! Whether a row is on sale, and whether its stock is counted, in the terms of each shop's export.

use super::cells;
use super::columns::Column;
use super::table::Row;

/// Spreadsheets translate the values that they take for booleans.
const YES: [&str; 10] =
    ["1", "true", "yes", "wahr", "vrai", "verdadero", "verdadeiro", "vero", "waar", "prawda"];
const NO: [&str; 8] = ["0", "false", "no", "falsch", "faux", "falso", "onwaar", "fa\u{142}sz"];

/// Values of the status column for products that are not on sale.
const NOT_ON_SALE: [&str; 8] =
    ["draft", "archived", "unlisted", "inactive", "disabled", "private", "pending", "hidden"];

impl Row {
    /// Whether a cell is one of these words or whole numbers.
    pub(super) fn is(&self, column: Column, words: &[&str]) -> bool {
        self.get(column).is_some_and(|text| {
            let text = match cells::negated(text) {
                Some(number) => format!("-{}", cells::whole(number)),
                None => cells::whole(text).to_lowercase(),
            };
            words.contains(&&*text)
        })
    }

    /// Recognizes `WooCommerce`'s export, in whose Type column the values stay English.
    pub(super) fn is_woocommerce(&self) -> bool {
        // A list of books has a year there.
        let flags: [&[&str]; 3] = [&YES, &NO, &["-1", "2"]];
        let is_flag = || flags.iter().any(|words| self.is(Column::Published, words));
        self.has(Column::Id)
            && self.has(Column::Published)
            && !self.has(Column::Handle)
            && (self.get(Column::Published).is_none() || is_flag())
    }

    pub(super) fn is_shop_export(&self) -> bool {
        self.has(Column::Handle) || self.is_woocommerce()
    }

    /// Whether it is a draft, or hidden from buyers.
    pub(super) fn is_hidden(&self) -> bool {
        // In other tables the column may hold a year of publication.
        let is_unpublished = match self.is_shop_export() {
            true => self.get(Column::Published).is_some() && !self.is(Column::Published, &YES),
            false => self.is(Column::Published, &NO) || self.is(Column::Published, &["-1"]),
        };
        is_unpublished
            || self.is(Column::Status, &NOT_ON_SALE)
            || self.is(Column::Visible, &NO)
            || self.is(Column::Visible, &NOT_ON_SALE)
            || self.is(Column::Hidden, &YES)
    }

    /// Whether it is sold out, although it has no count.
    pub(super) fn is_sold_out(&self) -> bool {
        self.is(Column::Quantity, &["outofstock", "out of stock"])
            || self.get(Column::Quantity).is_none_or(|it| it == "parent")
                && self.is(Column::InStock, &NO)
    }

    /// Whether it stays on sale whatever is sold.
    pub(super) fn is_uncounted(&self) -> bool {
        let has_no_count = self.get(Column::Quantity).is_none();
        self.is(Column::Quantity, &["instock", "in stock"])
            || self.has(Column::Tracker) && self.get(Column::Tracker).is_none()
            || self.is(Column::Tracker, &NO)
            || self.is(Column::Backorders, &YES)
            || self.is(Column::Backorders, &["continue", "notify"])
            || self.is_woocommerce() && self.has(Column::Quantity) && has_no_count
    }
}
