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

/// The copy among group 0's records, with the original versions; `None` unless it is complete.
#[must_use]
pub fn read(controller: &SystemRecords) -> Option<SystemRecords> {
    let header = Header::of(controller).filter(|it| it.is_complete)?;
    let records = controller.list(PREFIX).map(|(name, record)| {
        let mut name = name.slice(PREFIX.len()..);
        let version = name.try_get_u64().ok()?;
        Some((name, SystemRecord { version, value: record.value.clone() }))
    });
    Some(SystemRecords::copied(header.revision, records.collect::<Option<_>>()?))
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
    pub fn next(controller: &SystemRecords, home: &SystemRecords) -> Option<Self> {
        let Some(header) = Header::of(controller) else {
            return Some(Self::new(controller, 0, None));
        };
        let records = COPIED.iter().flat_map(|prefix| home.list(prefix));
        let records = records.map(|(name, record)| {
            let name = [PREFIX, &record.version.to_be_bytes(), name].concat();
            (Bytes::from(name), record.value.clone())
        });
        (header.revision < home.revision()).then(|| {
            let records = Some(BTreeMap::from_iter(records)).filter(fits);
            Self::new(controller, home.revision(), records)
        })
    }

    /// The write that makes all nodes read the first group, for a copy that group 0 has no room for.
    #[must_use]
    pub fn withdrawal(controller: &SystemRecords, home: &SystemRecords) -> Self {
        Self::new(controller, home.revision(), None)
    }

    fn new(
        controller: &SystemRecords,
        revision: u64,
        records: Option<BTreeMap<Bytes, Bytes>>,
    ) -> Self {
        let header = [&revision.to_le_bytes()[..], &[records.is_some().into()]].concat();
        let mut missing = records.unwrap_or_default();
        let mut writes = BTreeMap::from([(Bytes::from_static(HEADER), Some(header.into()))]);
        for (name, _) in controller.list(PREFIX) {
            if missing.remove(name).is_none() {
                writes.insert(name.clone(), None);
            }
        }
        writes.extend(missing.into_iter().map(|(name, value)| (name, Some(value))));
        Self { header_version: controller.get(HEADER).map_or(0, |it| it.version), writes }
    }

    /// The change for group 0.
    #[must_use]
    pub fn change(&self) -> SystemChange<'_> {
        let writes = self.writes.iter().map(|(name, value)| (&name[..], value.as_deref()));
        SystemChange { expected: vec![(HEADER, self.header_version)], writes: writes.collect() }
    }
}

fn fits(records: &BTreeMap<Bytes, Bytes>) -> bool {
    let bytes: usize = records.iter().map(|(name, value)| name.len() + value.len()).sum();
    bytes <= COPY_BYTES_MAX && records.keys().all(|it| it.len() <= SYSTEM_NAME_BYTES_MAX)
}
