//! Listing of records in key order.

use bytes::Bytes;

use crate::glob::{Glob, glob_match};
use crate::limits::{LIST_BYTES_AIM, LIST_ITEMS_MAX};
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::time::ClusterTime;
use crate::value::{Kind, Meta};

/// The memory of a key in the reply to `KEYS`, besides its name.
pub(crate) const MATCHED_KEY_BYTES: usize = 96;

/// A listing's parameters.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ListQuery<'a> {
    /// The key prefix; empty lists all keys.
    pub prefix: &'a [u8],
    /// Only keys greater than this one.
    pub after: Option<&'a [u8]>,
    /// The maximum number of records.
    pub limit: usize,
    /// Leave the values out.
    pub keys_only: bool,
}

impl<'a> ListQuery<'a> {
    /// Records with their values.
    #[must_use]
    pub const fn new(prefix: &'a [u8], after: Option<&'a [u8]>, limit: usize) -> Self {
        Self { prefix, after, limit, keys_only: false }
    }

    /// The only slot that matching keys can be in, if the prefix contains a whole hash tag.
    #[must_use]
    pub fn slot(&self) -> Option<u16> {
        let open = self.prefix.iter().position(|&byte| byte == b'{')?;
        let close = self.prefix[open..].iter().position(|&byte| byte == b'}')?;
        (close > 1).then(|| hash_slot(self.prefix))
    }

    /// Whether a key belongs to the listing, on this page or a later one.
    #[must_use]
    pub fn wants(&self, key: &[u8]) -> bool {
        key.starts_with(self.prefix) && self.after.is_none_or(|after| key > after)
    }
}

/// The keys that `KEYS` returns: those that match a glob pattern, outside some slots.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KeyPattern {
    pattern: Box<[u8]>,
    excluded: Option<SlotSet>,
}

impl KeyPattern {
    /// See [`glob_match`] for the syntax.
    #[must_use]
    pub fn new(pattern: &[u8], excluded: Option<&SlotSet>) -> Self {
        Self { pattern: pattern.into(), excluded: excluded.filter(|it| !it.is_empty()).cloned() }
    }

    /// A prefix of every matching key.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        let mut literals = self.pattern.split(|byte| b"*?[\\".contains(byte));
        literals.next().unwrap_or_default()
    }

    /// Whether a key matches.
    #[must_use]
    pub fn matches(&self, key: &[u8]) -> bool {
        glob_match(&self.pattern, key) && self.covers(key)
    }

    /// [`Self::matches`] for many keys. It takes up to 32 times the pattern's memory.
    pub fn compile(&self) -> impl Fn(&[u8]) -> bool {
        let glob = Glob::for_keys(&self.pattern);
        move |key| glob.matches(key) && self.covers(key)
    }

    fn covers(&self, key: &[u8]) -> bool {
        self.excluded.as_ref().is_none_or(|it| !it.contains(hash_slot(key)))
    }
}

/// One page of an ordered listing.
///
/// It ends early, after [`crate::limits::LIST_BYTES_AIM`] bytes of values.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ListPage {
    /// The records in the order of their keys.
    pub items: Vec<ListItem>,
    /// Whether more records follow.
    pub more: bool,
    /// The cluster time of the page, which converts its deadlines to dates.
    pub time: ClusterTime,
}

impl ListPage {
    /// The page of `query` from records in the order of their keys.
    pub fn new<'r>(
        query: &ListQuery<'_>,
        records: impl IntoIterator<Item = (&'r [u8], Meta, &'r [u8])>,
    ) -> Self {
        let mut page = Self::default();
        let mut bytes = 0;
        for (key, meta, value) in records {
            if !query.wants(key) {
                continue;
            }
            if page.items.len() == query.limit || bytes >= LIST_BYTES_AIM {
                page.more = true;
                break;
            }
            let value = if query.keys_only { &[] } else { meta.kind.visible(value) };
            bytes += value.len();
            page.items.push(ListItem {
                key: Bytes::copy_from_slice(key),
                meta,
                value: Bytes::copy_from_slice(value),
            });
        }
        page
    }

    /// The page of `query` without the keys of some slots, from as many pages as that takes.
    ///
    /// # Errors
    ///
    /// The first error of `fetch`.
    pub fn excluding<E>(
        query: &ListQuery<'_>,
        excluded: &SlotSet,
        mut fetch: impl FnMut(&ListQuery<'_>) -> Result<Self, E>,
    ) -> Result<Self, E> {
        if excluded.is_empty() || query.slot().is_some_and(|slot| !excluded.contains(slot)) {
            return fetch(query);
        }
        Self::filtered(query, |it| !excluded.contains(hash_slot(&it.key)), fetch)
    }

    /// The page of `query` with only the `wanted` items, from as many pages as that takes.
    ///
    /// # Errors
    ///
    /// The first error of `fetch`.
    pub fn filtered<E>(
        query: &ListQuery<'_>,
        wanted: impl Fn(&ListItem) -> bool,
        mut fetch: impl FnMut(&ListQuery<'_>) -> Result<Self, E>,
    ) -> Result<Self, E> {
        let mut limit = query.limit.max(1);
        let mut items = Vec::new();
        let mut after = query.after.map(Bytes::copy_from_slice);
        loop {
            let page = fetch(&ListQuery { after: after.as_deref(), limit, ..*query })?;
            limit = limit.max(limit.saturating_mul(2).min(LIST_ITEMS_MAX));
            after = page.items.last().map(|item| item.key.clone());
            items.extend(page.items.into_iter().filter(&wanted));
            let whole = Self::of_items(query, &items);
            if whole.more || !page.more {
                return Ok(whole);
            }
        }
    }

    /// The page of `query` from items in key order.
    #[must_use]
    pub fn of_items(query: &ListQuery<'_>, items: &[ListItem]) -> Self {
        let records = items.iter().map(|it| (&*it.key, it.meta, &*it.value));
        Self::new(query, records)
    }
}

/// A record of a listing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ListItem {
    /// The key.
    pub key: Bytes,
    /// Version, type, deadline.
    pub meta: Meta,
    /// The value; empty if only keys were asked for.
    pub value: Bytes,
}

impl ListItem {
    pub(crate) const fn of_key(key: Bytes) -> Self {
        let meta = Meta { kind: Kind::String, version: 0, expires_ms: 0 };
        Self { key, meta, value: Bytes::new() }
    }
}
