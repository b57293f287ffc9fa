//! The keys as one collection command sees them.
//!
//! A command reads records and buffers its writes. `commit` hands the writes to the caller only if
//! the command succeeded.

mod commit;
mod paths;
pub(crate) mod strings;

use core::ops::Range;
use std::collections::BTreeMap;

use smallvec::SmallVec;
use stdx::Prng;

use self::strings::{Content, set_large, with_content, write_large};
use super::failure::{Done, Failure};
use super::head::Head;
use super::lookahead::Lookahead;
use super::pages::{Pages, is_reserved};
use super::tree::{Level, Tree};
use crate::batch::Rules;
use crate::database::qualify;
use crate::limits::{ELEMENT_BYTES_MAX, KEY_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::opcode::Records;
use crate::reply::ReplyError;
use crate::time::ClusterTime;
use crate::value::{Kind, Meta};

pub(crate) use self::commit::Writes;

/// The most maps of one collection.
pub(crate) const MAPS_MAX: u8 = 8;

/// The longest element in a [long leaf](super::long): the longest string, and room for the names
/// of its fields.
const LONG_ELEMENT_BYTES_MAX: usize = STRING_BYTES_MAX + (1 << 20);

/// An open collection. Opening a key twice gives the same handle. After the key is deleted, using
/// its handle is an error until the key is created again.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Collection(usize);

/// One of a collection's maps: a sequence of elements, each a key and a value of any bytes.
///
/// An element is addressed by its *rank*, from 0. If the keys are unique and ascending it can also
/// be addressed by key. Either takes logarithmic time. A list uses ranks only, with empty keys.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Map(Collection, u8);

/// The direction of a scan.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Direction {
    /// From the lowest rank of the range.
    Forward,
    /// From the highest.
    Backward,
}

impl Collection {
    /// The map with this number, below [`MAPS_MAX`]. Every map starts empty. A collection other
    /// than a stream is deleted, with the event `del`, if a command leaves its map 0 empty.
    #[must_use]
    pub const fn map(self, number: u8) -> Map {
        Map(self, number % MAPS_MAX)
    }
}

impl Map {
    pub(super) const fn number(self) -> u8 {
        self.1
    }
}

/// The keys of one replica at one log position.
///
/// Every method that returns a `Result` fails if storage cannot be read; pass that on with `?`.
pub struct Keyspace<'k> {
    pages: Pages<'k>,
    lookahead: Option<Box<Lookahead>>,
    entries: Entries,
    events: SmallVec<[Event; 1]>,
    /// For each command of a run that wrote the key, the number of events before its own.
    run_writes: Vec<usize>,
    /// The number of events before the current command of a run.
    run_events: usize,
    patch: Option<Box<StringPatch>>,
    /// The command copies or computes a collection, so its pages count against the allowance.
    is_copying: bool,
    /// See [`Self::charge`].
    charged_bytes: usize,
    /// The database of the keys that the command names, unless they are qualified.
    pub(super) database: u8,
    seed: u64,
    prng: Option<Prng>,
}

/// A key and its value.
type Element = (Vec<u8>, Vec<u8>);
type Key = SmallVec<[u8; 48]>;
type Event = (u8, &'static str, Key);

/// Up to this many open keys are searched linearly.
const UNINDEXED_MAX: usize = 8;

/// The keys that were opened or written, in the order of their first use.
#[derive(Default)]
struct Entries {
    list: SmallVec<[Entry; 1]>,
    /// Their positions by key, once there are too many for a linear search.
    index: BTreeMap<Vec<u8>, usize>,
}

struct Entry {
    key: Key,
    /// The record before the command.
    stored: Option<Meta>,
    stored_alarm_ms: u64,
    /// The length of the stored value, if it is a string.
    stored_length: usize,
    value: Value,
    expires_ms: u64,
    is_dirty: bool,
}

/// Changes to some bytes of a stored string.
struct StringPatch {
    key: Key,
    stored: Meta,
    stored_length: usize,
    length: usize,
    bytes: BTreeMap<usize, u8>,
}

#[derive(Clone)]
enum Value {
    Absent,
    String(Vec<u8>),
    Collection(Head),
}

impl Value {
    const fn string_length(&self) -> usize {
        match self {
            Self::String(value) => value.len(),
            Self::Absent | Self::Collection(_) => 0,
        }
    }
}

impl core::fmt::Debug for Keyspace<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Keyspace").finish_non_exhaustive()
    }
}

#[expect(clippy::missing_errors_doc, reason = "stated once for the type")]
impl<'k> Keyspace<'k> {
    pub(crate) fn new(records: &'k mut dyn Records<Error = Failure>) -> Self {
        Self {
            pages: Pages::new(records),
            lookahead: None,
            entries: Entries::default(),
            events: SmallVec::new(),
            run_writes: Vec::new(),
            run_events: 0,
            patch: None,
            is_copying: false,
            charged_bytes: 0,
            database: 0,
            seed: 0,
            prng: None,
        }
    }

    /// Begins a command.
    pub(super) const fn begin(&mut self, database: u8, seed: u64) {
        (self.database, self.seed, self.prng) = (database, seed, None);
    }

    /// The replicated time. A key's deadline uses its monotonic clock. Times inside a collection
    /// must be Unix times, because each group has its own monotonic clock, and collections migrate
    /// unchanged.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.pages.records.time()
    }

    /// The rules of the log entry.
    pub(super) fn rules(&self) -> Rules {
        self.pages.records.rules()
    }

    /// Random numbers that are the same on every replica. The row needs [`super::Op::random`].
    pub fn random(&mut self) -> &mut Prng {
        let seed = self.seed ^ self.time().now_ms().rotate_left(32);
        self.prng.get_or_insert_with(|| Prng::from_seed(seed))
    }

    /// Emits a keyspace event if the command succeeds. `class` is its letter in Redis's
    /// `notify-keyspace-events`, such as `b'h'`.
    pub fn notify(&mut self, class: u8, name: &'static str, key: &[u8]) {
        self.events.push((class, name, qualify(self.database, key)));
    }

    /// The type of a key's value, if it exists.
    pub fn kind(&mut self, key: &[u8]) -> Result<Option<Kind>, Failure> {
        let at = self.load(key)?;
        Ok(match &self.entries.list[at].value {
            Value::Absent => None,
            Value::String(_) => Some(Kind::String),
            Value::Collection(head) => Some(head.kind.data_type()),
        })
    }

    /// Opens a collection, if the key exists. Fails with `WRONGTYPE` if it has another type.
    pub fn open(&mut self, key: &[u8], kind: Kind) -> Result<Option<Collection>, Failure> {
        let at = self.load(key)?;
        match &self.entries.list[at].value {
            Value::Absent => Ok(None),
            Value::Collection(head) if head.kind == kind => Ok(Some(Collection(at))),
            _ => Err(Failure::WRONG_TYPE),
        }
    }

    /// Opens a collection, creating an empty one if the key is absent.
    pub(crate) fn open_or_create(&mut self, key: &[u8], kind: Kind) -> Result<Collection, Failure> {
        match self.open(key, kind)? {
            Some(collection) => Ok(collection),
            None => (self.replace(key, Value::Collection(Head::new(kind)))).map(Collection),
        }
    }

    /// Replaces whatever the key holds by an empty collection without a deadline, for a result that
    /// is computed from other keys.
    pub fn create(&mut self, key: &[u8], kind: Kind) -> Result<Collection, Failure> {
        self.is_copying = true;
        let at = self.replace(key, Value::Collection(Head::new(kind)))?;
        Ok(Collection(at))
    }

    /// Deletes a key of any type, and returns true if it existed. Emits no event.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, Failure> {
        let existed = self.kind(key)?.is_some();
        if existed {
            self.replace(key, Value::Absent)?;
        }
        Ok(existed)
    }

    /// Replaces `target` by a copy of `source` and its deadline. Takes time linear in its size.
    pub fn copy(&mut self, source: &[u8], target: &[u8]) -> Done {
        let from = self.load(source)?;
        let Entry { expires_ms, .. } = self.entries.list[from];
        let mut value = self.entries.list[from].value.clone();
        if let Value::Collection(head) = &mut value {
            self.is_copying = true;
            self.pages.duplicate(head, &qualify(self.database, target))?;
        }
        let at = self.replace(target, value)?;
        self.entries.list[at].expires_ms = expires_ms;
        Ok(())
    }

    /// Moves a value and its deadline to another key. Between hash slots it is copied.
    pub fn rename(&mut self, source: &[u8], target: &[u8]) -> Done {
        if crate::slot::hash_slot(source) != crate::slot::hash_slot(target) {
            self.copy(source, target)?;
            return self.delete(source).map(drop);
        }
        let from = self.load(source)?;
        let entry = &mut self.entries.list[from];
        entry.is_dirty = true;
        let value = core::mem::replace(&mut entry.value, Value::Absent);
        let expires_ms = core::mem::take(&mut entry.expires_ms);
        let at = self.replace(target, value)?;
        self.entries.list[at].expires_ms = expires_ms;
        Ok(())
    }

    /// Exchanges the values and deadlines of two different keys of one hash slot.
    pub(crate) fn swap(&mut self, first: &[u8], second: &[u8]) -> Done {
        let positions = [self.load(first)?, self.load(second)?];
        if let Ok([a, b]) = self.entries.list.get_disjoint_mut(positions) {
            core::mem::swap(&mut a.value, &mut b.value);
            core::mem::swap(&mut a.expires_ms, &mut b.expires_ms);
            (a.is_dirty, b.is_dirty) = (true, true);
        }
        Ok(())
    }

    /// A key's deadline on the monotonic clock of [`Self::time`]; 0 if it has none.
    pub fn deadline(&mut self, key: &[u8]) -> Result<u64, Failure> {
        let at = self.load(key)?;
        Ok(self.entries.list[at].expires_ms)
    }

    /// Sets the deadline of an existing key; 0 removes it. One that has passed deletes the key.
    pub fn set_deadline(&mut self, key: &[u8], expires_ms: u64) -> Done {
        if (1..=self.time().now_ms()).contains(&expires_ms) {
            return self.delete(key).map(drop);
        }
        let at = self.load(key)?;
        self.entries.list[at].expires_ms = expires_ms;
        self.entries.list[at].is_dirty = true;
        Ok(())
    }

    /// Calls `read` with a string, or with `None` if the key is absent. Only a large string is
    /// copied. Fails with `WRONGTYPE` for a collection.
    pub fn with_string<T>(
        &mut self,
        key: &[u8],
        read: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Result<T, Failure> {
        with_content(self, key, |content| match content {
            None => Ok(read(None)),
            Some(Content::Plain(bytes)) => Ok(read(Some(bytes))),
            Some(mut large) => Ok(read(Some(&large.copy(0..usize::MAX)?))),
        })
    }

    /// A copy of a string. Fails with `WRONGTYPE` for a collection.
    pub fn string(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        with_content(self, key, |it| it.map(|mut it| it.copy(0..usize::MAX)).transpose())
    }

    /// Replaces whatever the key holds by a string, and keeps its deadline.
    pub(crate) fn set_string(&mut self, key: &[u8], value: Vec<u8>) -> Done {
        if value.len() > VALUE_BYTES_MAX {
            return set_large(self, key, &value).map(drop);
        }
        let expires_ms = self.deadline(key)?;
        let at = self.replace(key, Value::String(value))?;
        self.entries.list[at].expires_ms = expires_ms;
        Ok(())
    }

    /// Pads a string with zeros to `length` bytes and sets some of them, without copying the rest.
    /// It must be the command's last access to the key, and its only patch.
    pub(super) fn patch_string(
        &mut self,
        key: &[u8],
        length: usize,
        bytes: BTreeMap<usize, u8>,
    ) -> Done {
        if length > VALUE_BYTES_MAX {
            let parts = bytes.iter().map(|(at, byte)| (*at, core::slice::from_ref(byte)));
            return write_large(self, key, length, parts);
        }
        let qualified = qualify(self.database, key);
        if self.entries.position(&qualified).is_none()
            && let Some((stored, value)) = self.pages.user_record(&qualified)?
            && stored.kind == Kind::String
        {
            self.patch = Some(Box::new(StringPatch {
                key: qualified,
                stored,
                stored_length: value.len(),
                length,
                bytes,
            }));
            return Ok(());
        }
        let mut value = self.string(key)?.unwrap_or_default();
        value.resize(length.max(value.len()), 0);
        bytes.into_iter().for_each(|(at, byte)| value[at] = byte);
        self.set_string(key, value)
    }

    /// A collection's header, which is empty at first. Its type defines the content.
    #[must_use]
    pub fn header(&self, collection: Collection) -> &[u8] {
        self.entries.head(collection).map_or(&[], |head| &head.header)
    }

    /// Replaces the header. Every write rewrites it, so keep it to a few dozen bytes.
    pub fn set_header(&mut self, collection: Collection, header: &[u8]) -> Done {
        self.entries.head_mut(collection)?.header = SmallVec::from_slice(header);
        Ok(())
    }

    /// Makes the log call `on_alarm` for this collection at a date, in milliseconds since 1970,
    /// or soon if that has passed. This replaces an earlier alarm; 0 cancels it.
    pub(crate) fn set_alarm(&mut self, collection: Collection, at_ms: u64) -> Done {
        if self.alarm(collection) != at_ms {
            self.entries.head_mut(collection)?.alarm_ms = at_ms;
        }
        Ok(())
    }

    /// The time of a collection's alarm; 0 if it has none.
    #[must_use]
    pub fn alarm(&self, collection: Collection) -> u64 {
        self.entries.head(collection).map_or(0, |head| head.alarm_ms)
    }

    /// The number of elements. Takes constant time.
    #[must_use]
    pub fn len(&self, map: Map) -> u64 {
        self.entries.head(map.0).map_or(0, |head| head.len(map.1))
    }

    /// The value of a key.
    pub fn get(&mut self, map: Map, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        let mut found = None;
        let keep = &mut |value: &[u8]| found = Some(value.to_vec());
        self.tree(map)?.get(key, keep)?;
        Ok(found)
    }

    /// The number of smaller keys, and whether the key itself is present.
    pub fn rank(&mut self, map: Map, key: &[u8]) -> Result<(u64, bool), Failure> {
        self.tree(map)?.search(key, &mut |_| {})
    }

    /// Returns true if the key is present.
    pub fn contains(&mut self, map: Map, key: &[u8]) -> Result<bool, Failure> {
        self.tree(map)?.get(key, &mut |_| {})
    }

    /// Inserts or replaces the element with this key. Returns true if it is new.
    pub fn put(&mut self, map: Map, key: &[u8], value: &[u8]) -> Result<bool, Failure> {
        self.check_size(key, value)?;
        self.entries.list[map.0.0].is_dirty = true;
        self.tree(map)?.put(key, value, true)
    }

    /// Inserts a key without a value, unless it is present. Returns true if it is new.
    pub(super) fn add(&mut self, map: Map, key: &[u8]) -> Result<bool, Failure> {
        self.check_size(key, &[])?;
        let is_new = self.tree(map)?.put(key, &[], false)?;
        self.entries.list[map.0.0].is_dirty |= is_new;
        Ok(is_new)
    }

    /// Removes the element with this key. Returns true if it existed.
    pub fn remove(&mut self, map: Map, key: &[u8]) -> Result<bool, Failure> {
        let existed = self.tree(map)?.remove(key)?;
        self.entries.list[map.0.0].is_dirty |= existed;
        Ok(existed)
    }

    /// The key and value at a rank.
    pub fn nth(&mut self, map: Map, rank: u64) -> Result<Option<Element>, Failure> {
        let mut found = None;
        let ranks = rank..rank.saturating_add(1);
        self.scan(map, ranks, Direction::Forward, |key, value| {
            found = Some((key.to_vec(), value.to_vec()));
            false
        })?;
        Ok(found)
    }

    /// Visits the key and value of the elements in a range of ranks, until `visit` returns false.
    /// The range may exceed the map. To scan from a key, ask for its [`Self::rank`] first.
    pub fn scan(
        &mut self,
        map: Map,
        ranks: Range<u64>,
        direction: Direction,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Done {
        self.tree(map)?.scan(ranks, direction, &mut visit)
    }

    /// Inserts an element before the one at `rank`, or at the end, whatever its key.
    pub fn insert_at(&mut self, map: Map, rank: u64, key: &[u8], value: &[u8]) -> Done {
        self.splice(map, rank..rank, Some((key, value)))
    }

    /// Builds an empty map from its elements, in their order. That is faster than inserting them,
    /// and leaves its pages full.
    pub(super) fn fill(
        &mut self,
        map: Map,
        elements: impl Iterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Done {
        let mut leaves = Level::new(0);
        for (key, value) in elements {
            self.check_size(key.as_ref(), value.as_ref())?;
            leaves.push(key.as_ref(), value.as_ref());
        }
        self.entries.list[map.0.0].is_dirty = true;
        self.tree(map)?.build(leaves)
    }

    /// Replaces the element at `rank`, whatever its key.
    pub fn set_at(&mut self, map: Map, rank: u64, key: &[u8], value: &[u8]) -> Done {
        self.splice(map, rank..rank.saturating_add(1), Some((key, value)))
    }

    /// Removes a range of ranks, which may exceed the map, and returns the number of elements.
    /// Takes logarithmic time however many there are: their pages are freed later.
    pub(crate) fn remove_range(&mut self, map: Map, ranks: Range<u64>) -> Result<u64, Failure> {
        let count = ranks.end.min(self.len(map)).saturating_sub(ranks.start);
        if count > 0 {
            self.splice(map, ranks, None)?;
        }
        Ok(count)
    }

    fn splice(&mut self, map: Map, ranks: Range<u64>, element: Option<(&[u8], &[u8])>) -> Done {
        element.map_or(Ok(()), |(key, value)| self.check_size(key, value))?;
        self.entries.list[map.0.0].is_dirty = true;
        self.tree(map)?.splice(ranks, element)
    }

    #[inline]
    fn check_size(&self, key: &[u8], value: &[u8]) -> Done {
        let bytes = key.len() + value.len();
        let fits = bytes <= ELEMENT_BYTES_MAX
            || self.rules().has_long_elements()
                && key.len() <= ELEMENT_BYTES_MAX
                && bytes <= LONG_ELEMENT_BYTES_MAX;
        fits.then_some(()).ok_or(Failure::Reply(ReplyError::TooLarge))
    }

    pub(super) fn tree(&mut self, Map(collection, map): Map) -> Result<Tree<'_, 'k>, Failure> {
        let (entry, ahead) = (&mut self.entries.list[collection.0], self.lookahead.as_deref_mut());
        match &mut entry.value {
            Value::Collection(head) => Ok(Tree::new(&mut self.pages, ahead, &entry.key, head, map)),
            _ => Err(Failure::NO_SUCH_KEY),
        }
    }

    /// Replaces a key's value and clears its deadline.
    fn replace(&mut self, key: &[u8], value: Value) -> Result<usize, Failure> {
        let key = &qualify(self.database, key)[..];
        if key.len() > KEY_BYTES_MAX {
            return Err(Failure::fixed("ERR key is longer than 65472 bytes"));
        }
        if is_reserved(key) {
            return Err(Failure::Reply(ReplyError::WrongType));
        }
        let at = self.load(key)?;
        let entry = &mut self.entries.list[at];
        (entry.expires_ms, entry.is_dirty) = (0, true);
        if let Value::Collection(old) = core::mem::replace(&mut entry.value, value) {
            self.pages.discard_all(&old)?;
        }
        Ok(at)
    }

    #[inline]
    fn load(&mut self, key: &[u8]) -> Result<usize, Failure> {
        // Every command of a run opens the same key.
        match self.entries.list.first() {
            Some(first) if self.database == 0 && *first.key == *key => Ok(0),
            _ => self.entries.load(&mut self.pages, self.database, key),
        }
    }
}

impl Entries {
    fn head(&self, collection: Collection) -> Option<&Head> {
        match &self.list[collection.0].value {
            Value::Collection(head) => Some(head),
            _ => None,
        }
    }

    fn head_mut(&mut self, collection: Collection) -> Result<&mut Head, Failure> {
        let entry = &mut self.list[collection.0];
        entry.is_dirty = true;
        match &mut entry.value {
            Value::Collection(head) => Ok(head),
            _ => Err(Failure::NO_SUCH_KEY),
        }
    }

    fn position(&self, key: &[u8]) -> Option<usize> {
        let mut first = self.list.iter().take(UNINDEXED_MAX);
        let found = first.position(|entry| *entry.key == *key);
        found.or_else(|| self.index.get(key).copied())
    }

    #[inline(never)]
    fn load(&mut self, pages: &mut Pages<'_>, database: u8, key: &[u8]) -> Result<usize, Failure> {
        let qualified = qualify(database, key);
        let key = &qualified[..];
        if let Some(at) = self.position(key) {
            return Ok(at);
        }
        let (stored, value) = match pages.user_record(key)? {
            None => (None, Value::Absent),
            Some((meta, value)) if meta.kind == Kind::String => {
                (Some(meta), Value::String(value.into_owned()))
            }
            Some((meta, value)) => {
                let head = Head::decode(meta.kind, &value).ok_or(Failure::CORRUPT)?;
                (Some(meta), Value::Collection(head))
            }
        };
        let at = self.list.len();
        if at >= UNINDEXED_MAX {
            self.index.insert(key.to_vec(), at);
        }
        self.list.push(Entry {
            key: qualified,
            stored,
            stored_alarm_ms: match &value {
                Value::Collection(head) => head.alarm_ms,
                _ => 0,
            },
            stored_length: value.string_length(),
            value,
            expires_ms: stored.map_or(0, |meta| meta.expires_ms),
            is_dirty: false,
        });
        Ok(at)
    }

    /// What the command adds to the total length of strings.
    fn string_growth(&self, patch: Option<&StringPatch>) -> usize {
        let strings = self.list.iter().map(|it| (it.stored_length, it.value.string_length()));
        let lengths = strings.chain(patch.map(|it| (it.stored_length, it.length)));
        let (old, new) = lengths.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        usize::saturating_sub(new, old)
    }
}
