//! The reads of a view while a [remap](kv_core::remap) has old records. Listings then look up every
//! key, because neither the key index nor the order of a scan knows where it belongs.

use core::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::limits::LIST_BYTES_AIM;
use kv_core::remap::{Location, Remap};
use kv_core::{ListItem, ListPage, ListQuery, Meta};

use super::ReadView;
use crate::cursor::Position;
use crate::error::EngineError;
use crate::found::{Found, ScanPage};

type Filter<'f> = &'f dyn Fn(&[u8]) -> bool;

#[cold]
pub(super) fn get<'v>(
    view: &'v ReadView<'_>,
    remap: &Remap,
    key: &[u8],
) -> Result<Option<Found<'v>>, EngineError> {
    let moved = |it: Found<'v>| Found { meta: Meta { version: remap.version(), ..it.meta }, ..it };
    let found = match view.locate(key)? {
        Location::Settled => view.get_page(key)?,
        Location::Old(source) => view.get_page(&source)?.map(moved),
        Location::Absent => None,
    };
    Ok(found.filter(|it| it.is_visible(key, view.machine())))
}

/// Runs a search for stored records, and returns the keys that they belong to.
pub(super) fn search(
    view: &ReadView<'_>,
    filter: Filter<'_>,
    search: impl FnOnce(Filter<'_>) -> Result<Vec<Bytes>, EngineError>,
) -> Result<Vec<Bytes>, EngineError> {
    let Some(remap) = view.machine().remap() else {
        return view.unexpired(filter, search);
    };
    let (keys, failure) = (RefCell::new(Vec::new()), Cell::new(None));
    search(&|stored| {
        let found = view.get_page(stored).map_err(|error| failure.set(Some(error)));
        let Ok(Some(found)) = found else { return false };
        let key = remap.owner_of(stored, found.meta);
        let key = key.filter(|key| found.is_visible(key, view.machine()) && filter(key));
        keys.borrow_mut().extend(key.as_deref().map(Bytes::copy_from_slice));
        key.is_some()
    })?;
    failure.into_inner().map_or_else(|| Ok(keys.into_inner()), Err)
}

/// Returns whole slots: a record that moves stays in its slot, but changes its position there.
pub(super) fn scan(
    view: &ReadView<'_>,
    cursor: u64,
    count: usize,
    filter: Filter<'_>,
) -> Result<ScanPage, EngineError> {
    let (mut at, mut left, mut keys) = (Position::from_cursor(cursor), count.max(1), Vec::new());
    while let Some(position) = at.filter(|_| left > 0) {
        if view.stored_in_slot(position.slot) > 0 {
            let found = view.keys_in_slot(position.slot, usize::MAX)?;
            left = left.saturating_sub(found.len().max(1));
            keys.extend(found.into_iter().filter(|key| filter(key)));
        }
        at = position.next_slot();
    }
    Ok(ScanPage { cursor: at.map_or(0, Position::cursor), keys })
}

pub(super) fn list(view: &ReadView<'_>, query: &ListQuery<'_>) -> Result<ListPage, EngineError> {
    let first = RefCell::new(BTreeSet::new());
    view.keys(1, &|key| {
        let mut first = first.borrow_mut();
        first.extend(query.wants(key).then(|| Bytes::copy_from_slice(key)));
        if first.len() > query.limit.saturating_add(1) {
            first.pop_last();
        }
        false
    })?;
    let (mut page, mut bytes) = (ListPage { time: view.time(), ..ListPage::default() }, 0);
    for key in first.into_inner() {
        page.more = page.items.len() == query.limit || bytes >= LIST_BYTES_AIM;
        let Some(Found { meta, value }) = view.get(&key)?.filter(|_| !page.more) else { break };
        let value = if query.keys_only { &[] } else { meta.kind.visible(&value) };
        bytes += value.len();
        page.items.push(ListItem { key, meta, value: Bytes::copy_from_slice(value) });
    }
    Ok(page)
}
