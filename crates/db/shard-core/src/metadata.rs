//! Group 0's copy of the users and the code, which the first group stores.
//!
//! Every request is authorized by the users, and every function call needs the latest code. The first
//! group also has keys, so a long command or a replay there would delay the requests of all groups.
//! Group 0 has no keys, so nodes confirm the freshness of this copy instead.
//!
//! ```text
//! copy                  revision u64 | complete u8      little-endian
//! copy/VERSION NAME     the record's value              the version is a big-endian u64
//! ```
//!
//! A change is written to the first group, and is acknowledged only when the copy has it. Any node
//! may update the copy: it reads group 0, then the first group, and writes the difference unless the
//! header has changed. A writer skips this if there is no header. So the first header is
//! incomplete, and the first complete copy is read after it, which includes every such write.
//!
//! While the copy is absent or incomplete, nodes read the first group.

use std::collections::BTreeMap;

use bytes::{Buf as _, Bytes};
use kv_core::limits::SYSTEM_NAME_BYTES_MAX;
use kv_core::system::{COPY, SCRIPTS};
use kv_core::{SystemChange, SystemRecord, SystemRecords};

const HEADER: &[u8] = COPY;
const PREFIX: &[u8] = b"copy/";

/// The prefixes of the copied records.
const COPIED: [&[u8]; 2] = [b"user", SCRIPTS];

/// The largest copy. Configurations, loads and leaders share group 0's system records.
const COPY_BYTES_MAX: usize = 3 << 20;

/// The state of the copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Header {
    /// The version of the header's own record.
    pub version: u64,
    /// The first group's revision, when the copy was last updated.
    pub revision: u64,
    /// Whether the copy has all records of that revision. Otherwise it has none.
    pub is_complete: bool,
}

impl Header {
    /// The header among group 0's records, if there is one.
    #[must_use]
    pub fn of(controller: &SystemRecords) -> Option<Self> {
        let SystemRecord { version, value } = controller.get(HEADER)?;
        let mut value = &value[..];
        let revision = value.try_get_u64_le().ok()?;
        Some(Self { version: *version, revision, is_complete: value == [1] })
    }
}

/// The copy, decoded from a snapshot of group 0's records.
#[derive(Clone, Debug, Default)]
pub struct Decoded {
    controller: SystemRecords,
    /// With their original names and versions. An incomplete copy has none, and no revision.
    records: SystemRecords,
}

impl Decoded {
    /// Follows group 0 to a later snapshot, at the cost of the records that have changed.
    pub fn update(&mut self, controller: &SystemRecords) {
        let before = core::mem::replace(&mut self.controller, controller.clone());
        let Some(header) = self.header().filter(|it| it.is_complete) else {
            self.records = SystemRecords::default();
            return;
        };
        // A record's versions are in order, and only its last one may remain.
        let writes = controller.differences(&before).into_iter().filter_map(|copied| {
            let mut name = copied.slice_ref(copied.strip_prefix(PREFIX)?);
            let version = name.try_get_u64().ok()?;
            let value = controller.get(&copied).map(|it| it.value.clone());
            Some((name, value.map(|value| SystemRecord { version, value })))
        });
        if header.revision > self.records.revision() {
            self.records.advance(header.revision, writes);
        }
    }

    /// The header, if there is one.
    #[must_use]
    pub fn header(&self) -> Option<Header> {
        Header::of(&self.controller)
    }

    /// The records; `None` unless the copy is complete.
    #[must_use]
    pub fn records(&self) -> Option<&SystemRecords> {
        self.header().is_some_and(|it| it.is_complete).then_some(&self.records)
    }
}

/// A conditional write to group 0.
#[derive(Debug)]
pub struct Update {
    header_version: u64,
    writes: BTreeMap<Bytes, Option<Bytes>>,
}

impl Update {
    /// The next write that brings the copy closer to the first group's records, which must have been
    /// read after group 0's. `None` if the copy is up to date.
    #[must_use]
    pub fn next(copy: &Decoded, home: &SystemRecords) -> Option<Self> {
        let Some(header) = copy.header() else {
            return Some(Self::new(copy, 0, false, BTreeMap::new()));
        };
        if header.revision >= home.revision() {
            return None;
        }
        let (mut writes, (count, bytes)) = (BTreeMap::new(), copy.records.size());
        let mut bytes = bytes + count * (PREFIX.len() + size_of::<u64>());
        let names = home.differences(&copy.records).into_iter();
        for name in names.filter(|name| COPIED.iter().any(|it| name.starts_with(it))) {
            let copied = |it: &SystemRecord| [PREFIX, &it.version.to_be_bytes(), &name].concat();
            if let Some(old) = copy.records.get(&name) {
                bytes -= copied(old).len() + old.value.len();
                writes.insert(Bytes::from(copied(old)), None);
            }
            if let Some(new) = home.get(&name) {
                bytes += copied(new).len() + new.value.len();
                writes.insert(Bytes::from(copied(new)), Some(new.value.clone()));
            }
        }
        let fits =
            bytes <= COPY_BYTES_MAX && writes.keys().all(|it| it.len() <= SYSTEM_NAME_BYTES_MAX);
        Some(match fits {
            true => Self::new(copy, home.revision(), true, writes),
            false => Self::withdrawal(copy, home),
        })
    }

    /// The write that makes all nodes read the first group, for a copy that group 0 has no room for.
    #[must_use]
    pub fn withdrawal(copy: &Decoded, home: &SystemRecords) -> Self {
        let removals = copy.controller.list(PREFIX).map(|(name, _)| (name.clone(), None));
        Self::new(copy, home.revision(), false, removals.collect())
    }

    fn new(
        copy: &Decoded,
        revision: u64,
        is_complete: bool,
        mut writes: BTreeMap<Bytes, Option<Bytes>>,
    ) -> Self {
        let header = [&revision.to_le_bytes()[..], &[is_complete.into()]].concat();
        writes.insert(Bytes::from_static(HEADER), Some(header.into()));
        Self { header_version: copy.header().map_or(0, |it| it.version), writes }
    }

    /// The change for group 0.
    #[must_use]
    pub fn change(&self) -> SystemChange<'_> {
        let writes = self.writes.iter().map(|(name, value)| (&name[..], value.as_deref()));
        SystemChange { expected: vec![(HEADER, self.header_version)], writes: writes.collect() }
    }
}
