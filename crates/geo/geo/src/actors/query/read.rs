//! Reads of the native protocol.

use bytes::Bytes;
use geo_core::{Row, Session, Space, text_of};

use crate::actors::{Answer, Collection, Operation, Query};

/// One page of a list.
const PAGE_KEYS: usize = 10_000;
const PAGE_BYTES: usize = 2 << 20;

/// A page never ends at the empty name: continuing after that would start again.
pub(super) fn is_full(page: &[(Bytes, Bytes)], limit: usize, bytes: usize) -> bool {
    (page.len() >= limit.min(PAGE_KEYS) || bytes >= PAGE_BYTES)
        && !page.last().is_some_and(|(name, _)| name.is_empty())
}

impl Query {
    pub(super) fn read(&self, operation: Operation, session: &mut Session) -> Answer {
        let replica = &self.replica;
        let mut see = |row: &Row<'_>| {
            session.seen.raise(row.stamp.origin, row.stamp.time);
        };
        match operation {
            Operation::Get(key) => {
                let row = replica.row(&key).inspect(&mut see);
                Answer::Value(row.and_then(|row| row.to_value()).map(text_of))
            }
            Operation::List(prefix, after, limit)
            | Operation::ListStrings(prefix, after, limit) => {
                let rows = replica.table().rows(Space::Value, &prefix, after.as_deref());
                let (mut page, mut bytes) = (Vec::new(), 0);
                // The session has also seen the deletions that a page leaves out.
                let rows = rows.inspect(&mut see);
                for (row, value) in rows.filter_map(|row| Some((row, row.to_value()?))) {
                    if is_full(&page, limit, bytes) {
                        return Answer::Entries(page, true);
                    }
                    bytes += row.name.len() + value.len();
                    page.push((row.to_name(), text_of(value)));
                }
                Answer::Entries(page, false)
            }
            Operation::Members(set, after) => {
                let (mut page, mut bytes) = (Vec::new(), 0);
                let rows = replica.member_rows_with_tombstones(&set, after.as_deref());
                let rows = rows.inspect(|(_, row)| see(row));
                for (name, _) in rows.filter(|(_, row)| row.value.is_some()) {
                    if is_full(&page, PAGE_KEYS, bytes) {
                        return Answer::Entries(page, true);
                    }
                    bytes += name.len();
                    page.push((Bytes::copy_from_slice(name), Bytes::new()));
                }
                Answer::Entries(page, false)
            }
            Operation::Names(collection, after) => self.names(collection, after.as_deref()),
            Operation::Count(counter) => Answer::Number(replica.count(&counter)),
            Operation::Balance(account) => Answer::Balance(replica.balance(&account)),
            Operation::Put(..)
            | Operation::Add(..)
            | Operation::Member(..)
            | Operation::Deposit(..)
            | Operation::Spend(..)
            | Operation::Transfer(..) => unreachable!("writes were stamped before"),
        }
    }

    fn names(&self, collection: Collection, after: Option<&[u8]>) -> Answer {
        let space = match collection {
            Collection::Counters => Space::Count,
            Collection::Sets => Space::Member,
            Collection::Accounts => Space::Account,
        };
        let (mut page, mut bytes) = (Vec::new(), 0);
        for name in self.replica.names(space, after) {
            if is_full(&page, PAGE_KEYS, bytes) {
                return Answer::Entries(page, true);
            }
            bytes += name.len();
            page.push((name, Bytes::new()));
        }
        Answer::Entries(page, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_does_not_end_at_the_empty_name() {
        let page = ["", "a"].map(|name| (Bytes::from(name), Bytes::new()));
        assert!(!is_full(&page[..1], 1, PAGE_BYTES));
        assert!(is_full(&page, 1, 0));
        assert!(is_full(&page[1..], 1, 0));
    }
}
