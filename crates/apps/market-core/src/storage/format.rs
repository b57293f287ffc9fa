//! Maps keys of format 1 to the current format.
//!
//! Format 1 had no hash tags in its keys: `market/order/u:Anna/..`. The values are unchanged.

use crate::journal;
use crate::key::{Key, parts};

/// The migration of one record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Move {
    /// It keeps its key.
    Stays,
    /// It moves to this key. A ledger entry also has its hour recorded.
    To(Key, Option<Key>),
    /// The record is obsolete.
    Gone,
}

/// The migration of a record of the first format.
#[must_use]
pub fn of_first(key: &str) -> Move {
    let (kind, parts) = parts(key);
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    if parts.is_empty() || key.starts_with("market/{") {
        return Move::Stays;
    }
    match (kind, &parts[..]) {
        // The marker of a server that has exited.
        ("desk", _) => Move::Gone,
        ("fan" | "refund", parts) => Move::To(Key::among(kind, parts), None),
        ("journal", &[at, turn]) => {
            let hour = journal::hour(at);
            let key = journal::key_of(hour, at, turn);
            Move::To(key, Some(journal::hour_key(hour)))
        }
        (kind, parts) => Move::To(Key::of(kind, parts), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goods::Item;
    use crate::notice::Notice;
    use crate::{Entity as _, Moment, Party};

    #[test]
    fn records_move_to_where_they_would_be_written_today() {
        let to = |key: Key| Move::To(key, None);
        let at = Moment::from_millis(1_766_179_801_123);
        let entry = Move::To(
            journal::key(at, "a-1"),
            Some(journal::hour_key(journal::hour(&at.to_string()))),
        );
        let party = Party::account("a/b%");
        for (key, becomes) in [
            ("market/item/00000000000000000007", to(Item::key(&7))),
            ("market/notice/u:a%2Fb%25/00000000000000000003", to(Notice::key(&party, 3))),
            ("market/journal/2025-12-19T21:30:01.123Z/a-1", entry),
            ("market/desk/0a", Move::Gone),
            ("market/catalogue", Move::Stays),
            (Item::key(&7).as_str(), Move::Stays),
        ] {
            assert_eq!(of_first(key), becomes, "{key}");
        }
    }
}
