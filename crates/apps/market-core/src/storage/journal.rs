//! The append-only ledger of all movements of goods and money.
//!
//! An item's stock is the sum of its movements, which the audit verifies. Each transaction writes
//! one record with a JSON line per entry. [`Entry`] formats an entry as a sentence.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::order::OrderId;
use crate::transaction::read_lines;
use crate::{Moment, Money, Party, Refusal, stock};

/// The key prefix of the markers for the hours that have ledger entries.
pub const HOURS: &str = "market/{hour}/";

/// The length of a timestamp's prefix up to the hour.
const HOUR: usize = "2026-12-20T04".len();

/// Truncates a timestamp to the hour.
pub(crate) fn hour(at: &str) -> &str {
    at.get(..HOUR).unwrap_or(at)
}

/// The key of an hour's marker.
pub(crate) fn hour_key(hour: &str) -> Key {
    Key::among("hour", &[hour])
}

/// The key of a transaction's entries. `turn` distinguishes transactions with one timestamp.
pub(crate) fn key(at: Moment, turn: &str) -> Key {
    let at = at.to_string();
    Key::tagged(&format!("journal.{}", hour(&at)), &[&at, turn])
}

/// Returns the key prefix of the entries whose timestamp starts with `date`, in the hour whose
/// marker has the key `hour`; `None` if that hour has none.
#[must_use]
pub fn prefix(hour: &str, date: &str) -> Option<String> {
    let hour = hour.strip_prefix(HOURS)?;
    let prefix = format!("market/{{journal.{hour}}}/");
    if hour.starts_with(date) {
        return Some(prefix);
    }
    date.starts_with(hour).then(|| prefix + date)
}

/// The kind of a movement.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum What {
    /// An item was put on sale.
    Listed,
    /// The seller set its quantity or price.
    Updated,
    /// The seller withdrew it.
    Withdrawn,
    /// Units went to a buyer.
    Sold,
    /// Units were returned.
    Returned,
    /// A buyer paid. A negative amount corrects an earlier entry.
    Paid,
    /// Money went back to a buyer. A negative amount corrects an earlier entry.
    Refunded,
}

/// One movement.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Entry {
    /// The time.
    pub at: Moment,
    /// The kind.
    pub what: What,
    /// The item; 0 where money moved.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub item: u64,
    /// Its name.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub name: Box<str>,
    /// The change in stock.
    #[serde(default)]
    pub by: i64,
    /// The resulting stock.
    #[serde(default)]
    pub left: i64,
    /// The price of a unit, or the money that moved.
    pub money: Money,
    /// The seller or the buyer.
    pub who: Party,
    /// The order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<OrderId>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands it over so")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Entry {
    /// Reads the entries of one transaction.
    ///
    /// # Errors
    ///
    /// When they are damaged.
    pub fn read(key: &str, bytes: &[u8]) -> Result<Vec<Self>, Refusal> {
        read_lines(key, bytes)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, item, name, money, who, .. } = self;
        let left = stock::describe(self.left, "left");
        let (units, taken_back) =
            (self.by.unsigned_abs(), Money::new(-money.minor, money.currency));
        write!(f, "{at}  ")?;
        match self.what {
            What::Listed if !stock::is_counted(self.left) => {
                write!(f, "listed     {name} (item {item}) by {who} at {money}, {left}")?;
            }
            What::Listed => {
                write!(f, "listed     {units} x {name} (item {item}) by {who} at {money}")?;
            }
            What::Updated => {
                let by = self.by;
                write!(f, "updated    {name} (item {item}) by {who}: {by:+}, {left} at {money}")?;
            }
            What::Withdrawn => write!(f, "withdrawn  {units} x {name} (item {item}) by {who}")?,
            What::Sold => {
                write!(f, "sold       {units} x {name} (item {item}) to {who} at {money}, {left}")?;
            }
            What::Returned => {
                write!(f, "returned   {units} x {name} (item {item}) from {who}, {left}")?;
            }
            What::Paid if money.minor < 0 => {
                write!(f, "corrected  {taken_back} not paid by {who}")?;
            }
            What::Refunded if money.minor < 0 => {
                write!(f, "corrected  {taken_back} not refunded to {who}")?;
            }
            What::Paid => write!(f, "paid       {money} by {who}")?,
            What::Refunded => write!(f, "refunded   {money} to {who}")?,
        }
        match &self.order {
            Some(order) => write!(f, ", order {order}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_found_by_their_date_or_a_part_of_it() {
        let at = Moment::from_millis(1_766_179_801_123);
        let (hour, key) = (hour_key(hour(&at.to_string())), key(at, "a-1"));
        for (date, is_found) in [
            ("", true),
            ("2025", true),
            ("2025-12-19T21", true),
            ("2025-12-19T21:30:01.1", true),
            ("2025-12-18", false),
            ("2025-12-19T21:31", false),
            ("x/", false),
        ] {
            let prefix = prefix(hour.as_str(), date);
            let found = prefix.is_some_and(|prefix| key.as_str().starts_with(&prefix));
            assert_eq!(found, is_found, "{date}");
        }
    }
}
