//! An ordered index of all keys, so that a page of a listing costs its size plus a logarithm.
//!
//! Records are stored by slot and hash, and most databases never list by prefix. So the index is
//! built on first use, in short steps between which entries are applied. From its first step on,
//! writers add the keys that they create and remove those that they delete; overwrites cost nothing.

use std::collections::BTreeSet;
use std::ops::Bound;

use kv_core::ListQuery;
use parking_lot::RwLock;

use crate::error::EngineError;
use crate::view::ScanPage;

/// Memory per key beyond its bytes: a pointer, allocator overhead, and a half-full tree node.
const KEY_OVERHEAD_BYTES: u64 = 48;

/// Readers build it under the engine's read lock, hence a lock of its own. Writers have exclusive
/// access and do not take it.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex(RwLock<State>);

#[derive(Debug, Default)]
enum State {
    #[default]
    Unused,
    Active(Box<Keys>),
    /// It outgrew its limit; listings scan until the store is cleared or reopened.
    Abandoned,
}

#[derive(Debug, Default)]
struct Keys {
    keys: BTreeSet<Box<[u8]>>,
    bytes: u64,
    bytes_max: u64,
    /// The `SCAN` cursor at which building continues; `None` once it is complete.
    cursor: Option<u64>,
}

impl Keys {
    fn insert(&mut self, key: &[u8]) {
        if self.keys.insert(key.into()) {
            self.bytes += key.len() as u64 + KEY_OVERHEAD_BYTES;
        }
    }
}

impl State {
    fn enforce_limit(&mut self) {
        if matches!(self, Self::Active(it) if it.bytes > it.bytes_max) {
            tracing::warn!("the key index exceeds its memory limit; listings scan all keys");
            self.reset(Self::Abandoned);
        }
    }

    /// Freeing millions of keys takes seconds, which the caller's lock must not last.
    fn reset(&mut self, next: Self) {
        if let Self::Active(keys) = core::mem::replace(self, next) {
            let thread = std::thread::Builder::new().name("key-index-drop".to_owned());
            if let Err(error) = thread.spawn(move || drop(keys)) {
                tracing::debug!("the key index was freed in place: {error}");
            }
        }
    }
}

impl KeyIndex {
    /// Notes a new key.
    #[inline]
    pub(crate) fn insert(&mut self, key: &[u8]) {
        let state = self.0.get_mut();
        if let State::Active(keys) = state {
            keys.insert(key);
            state.enforce_limit();
        }
    }

    /// Notes that a key is gone.
    #[inline]
    pub(crate) fn remove(&mut self, key: &[u8]) {
        if let State::Active(keys) = self.0.get_mut()
            && keys.keys.remove(key)
        {
            keys.bytes -= key.len() as u64 + KEY_OVERHEAD_BYTES;
        }
    }

    /// Notes that all keys are gone.
    pub(crate) fn clear(&mut self) {
        self.0.get_mut().reset(State::Unused);
    }

    /// Whether [`Self::build`] has nothing left to do.
    pub(crate) fn is_settled(&self) -> bool {
        match &*self.0.read() {
            State::Unused => false,
            State::Active(keys) => keys.cursor.is_none(),
            State::Abandoned => true,
        }
    }

    /// Adds the keys of one step of `scan`.
    pub(crate) fn build(
        &self,
        bytes_max: u64,
        scan: impl FnOnce(u64) -> Result<ScanPage, EngineError>,
    ) -> Result<(), EngineError> {
        let mut state = self.0.write();
        if matches!(*state, State::Unused) {
            *state = State::Active(Box::new(Keys {
                bytes_max,
                cursor: Some(0),
                ..Keys::default()
            }));
        }
        if let State::Active(keys) = &mut *state
            && let Some(cursor) = keys.cursor
        {
            let page = scan(cursor)?;
            page.keys.iter().for_each(|key| keys.insert(key));
            keys.cursor = Some(page.cursor).filter(|cursor| *cursor != 0);
            state.enforce_limit();
        }
        Ok(())
    }

    /// The first `query.limit + 1` keys of a listing; `None` unless the index is complete.
    pub(crate) fn first_keys(&self, query: &ListQuery<'_>) -> Option<Vec<Vec<u8>>> {
        let state = self.0.read();
        let State::Active(keys) = &*state else {
            return None;
        };
        if keys.cursor.is_some() {
            return None;
        }
        let start = match query.after {
            Some(after) if after >= query.prefix => Bound::Excluded(after),
            _ => Bound::Included(query.prefix),
        };
        let range = keys.keys.range::<[u8], _>((start, Bound::Unbounded));
        let range = range.take_while(|key| key.starts_with(query.prefix));
        let first = range.take(query.limit.saturating_add(1));
        Some(first.map(|key| key.to_vec()).collect())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn step(index: &KeyIndex, bytes_max: u64, keys: &[&'static str], cursor: u64) {
        let keys = keys.iter().map(|key| Bytes::from(*key)).collect();
        let built = index.build(bytes_max, |_| Ok(ScanPage { cursor, keys }));
        built.unwrap();
    }

    #[test]
    fn a_partial_index_answers_nothing_and_follows_writes() {
        let (mut index, all) = (KeyIndex::default(), ListQuery::new(b"", None, 9));
        step(&index, 1_000, &["c", "a"], 7);
        assert_eq!(index.first_keys(&all), None);
        index.remove(b"c");
        index.insert(b"d");
        step(&index, 1_000, &["b", "d"], 0);
        assert_eq!(index.first_keys(&all).unwrap(), [b"a", b"b", b"d"]);
    }

    #[test]
    fn an_index_beyond_its_limit_is_abandoned_until_the_store_is_cleared() {
        let (mut index, all) = (KeyIndex::default(), ListQuery::new(b"", None, 9));
        step(&index, 2 * (1 + KEY_OVERHEAD_BYTES), &["a", "b"], 0);
        assert!(index.first_keys(&all).is_some());
        index.insert(b"c");
        assert!(index.is_settled() && index.first_keys(&all).is_none());
        index.clear();
        assert!(!index.is_settled());
    }
}
