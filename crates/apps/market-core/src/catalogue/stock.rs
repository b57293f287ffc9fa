//! Goods whose stock is not counted, such as those that are made to order.
//!
//! Their stock is [`UNCOUNTED`] wherever a stock is stored or sent: on the shelf, in the ledger, in
//! notices and in gRPC. It exceeds any purchase, so code that only compares stocks needs no special
//! case. Sales and returns leave it unchanged.

/// The stock of goods that never sell out. A product's variants can add theirs without overflow.
pub const UNCOUNTED: i64 = 1_000_000_000_000_000;

/// Whether a stock, or a sum of stocks, is a count.
#[must_use]
pub const fn is_counted(stock: i64) -> bool {
    stock < UNCOUNTED
}

/// The units that a stock adds to totals.
pub(crate) const fn units(stock: i64) -> i64 {
    if is_counted(stock) { stock } else { 0 }
}

/// The stock after units were added or, if `by` is negative, taken.
pub(crate) const fn moved(stock: i64, by: i64) -> i64 {
    if is_counted(stock) { stock + by } else { stock }
}

/// Describes a stock to its seller: `3 left`, if `word` is `left`.
#[must_use]
pub fn describe(stock: i64, word: &str) -> String {
    if is_counted(stock) { format!("{stock} {word}") } else { "stock not counted".to_owned() }
}
