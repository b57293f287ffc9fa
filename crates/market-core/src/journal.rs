//! The append-only ledger of all movements of goods and money.
//!
//! An item's stock is the sum of its movements, which the audit verifies. Each transaction writes
//! one record with a JSON line per entry. [`Entry`] formats an entry as a sentence.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::draft::read_lines;
use crate::key::Key;
use crate::order::OrderId;
use crate::{Moment, Money, Party, Refusal};

/// What the keys begin with that name the hours of which the ledger has entries.
pub const HOURS: &str = "market/{hour}/";

/// Letters of a moment that name its hour.
const HOUR: usize = "2026-12-20T04".len();

/// The hour of a moment, both as texts.
pub(crate) fn hour(at: &str) -> &str {
    at.get(..HOUR).unwrap_or(at)
}

/// Where it is noted that the ledger has entries of an hour.
pub(crate) fn hour_key(hour: &str) -> Key {
    Key::among("hour", &[hour])
}

/// Where the entries of a transaction stand. `turn` tells it from others of the same moment.
pub(crate) fn key(at: Moment, turn: &str) -> Key {
    let at = at.to_string();
    key_of(hour(&at), &at, turn)
}

pub(crate) fn key_of(hour: &str, at: &str, turn: &str) -> Key {
    Key::tagged(&format!("journal.{hour}"), &[at, turn])
}

/// What the keys of an hour's entries begin with, by the key that names the hour: those of a date, which may have a
/// time, or end early. Nothing if the hour isn't of that date.
#[must_use]
pub fn prefix(hour: &str, date: &str) -> Option<String> {
    let hour = hour.strip_prefix(HOURS)?;
    let prefix = format!("market/{{journal.{hour}}}/");
    if hour.starts_with(date) {
        return Some(prefix);
    }
    date.starts_with(hour).then(|| prefix + date)
}

/// What moved.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum What {
    /// An item was put on sale.
    Listed,
    /// The seller set its quantity or price.
    Updated,
    /// The seller took it off.
    Withdrawn,
    /// Units went to a buyer.
    Sold,
    /// Units came back.
    Returned,
    /// A buyer paid.
    Paid,
    /// A buyer got money back.
    Refunded,
}

/// One movement.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Entry {
    /// When.
    pub at: Moment,
    /// What.
    pub what: What,
    /// The item; 0 where money moved.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub item: u64,
    /// Its name.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub name: Box<str>,
    /// Units that came to the stock, or left it.
    #[serde(default)]
    pub by: i64,
    /// Units there are now.
    #[serde(default)]
    pub left: i64,
    /// The price of a unit, or the money that moved.
    pub money: Money,
    /// Who did it.
    pub who: Party,
    /// With which order.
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
        let Self {
            at,
            item,
            name,
            left,
            money,
            who,
            ..
        } = self;
        let units = self.by.unsigned_abs();
        write!(f, "{at}  ")?;
        match self.what {
            What::Listed => write!(
                f,
                "listed     {units} x {name} (item {item}) by {who} at {money}"
            )?,
            What::Updated => {
                let by = self.by;
                write!(
                    f,
                    "updated    {name} (item {item}) by {who}: {by:+}, {left} left at {money}"
                )?;
            }
            What::Withdrawn => write!(f, "withdrawn  {units} x {name} (item {item}) by {who}")?,
            What::Sold => {
                write!(
                    f,
                    "sold       {units} x {name} (item {item}) to {who} at {money}, {left} left"
                )?;
            }
            What::Returned => {
                write!(
                    f,
                    "returned   {units} x {name} (item {item}) from {who}, {left} left"
                )?;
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
