//! An archiver's requests to a node, and their replies. Numbers are little-endian u64.
//!
//! ```text
//! 1 states     group ..                           index | time | data bytes | flags, for each
//! 2 entries    group | from | to                  length u32 | payload, for each; none if compacted
//! 3 snapshot   group | from                       index
//! 4 chunk                                         the next bytes of that snapshot
//! 5 progress   restorable | age | length u32 | name | (group | index) ..
//! 6 pause      group ..                           as 1, after pausing their proposals
//! 7 resume     group ..                           as 1, before resuming them
//! 8 cut        date | (group | state as in 1) ..
//! ```

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes, BytesMut};
use stdx::{GroupId, LogIndex};

use crate::transport::frame::{FrameError, put_chunk, take_chunk, take_u64};

/// Why the cluster could not serve an archiver, which then tries again. Internal.
#[derive(Debug)]
pub struct ArchiveError(String);

impl ArchiveError {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

impl<E: core::error::Error + 'static> From<E> for ArchiveError {
    fn from(error: E) -> Self {
        Self(stdx::error::describe(&error))
    }
}

impl fmt::Display for ArchiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A group between two entries. Internal.
#[derive(Clone, Copy, Debug)]
pub struct GroupState {
    /// The last applied entry.
    pub index: LogIndex,
    /// The cluster time after it.
    pub now_ms: u64,
    /// The size of the keys and values.
    pub data_bytes: u64,
    pub(super) flags: u64,
}

impl GroupState {
    /// Some slots are served elsewhere.
    pub(super) const LACKS_SLOTS: u64 = 1;
    /// A backup is being restored.
    pub(super) const RESTORING: u64 = 8;

    pub(super) fn encode(self, buf: &mut BytesMut) {
        put(buf, [self.index.get(), self.now_ms, self.data_bytes, self.flags]);
    }

    pub(super) fn decode(body: &mut Bytes) -> Result<Self, FrameError> {
        let (index, now_ms) = (take_index(body)?, take_u64(body)?);
        Ok(Self { index, now_ms, data_bytes: take_u64(body)?, flags: take_u64(body)? })
    }
}

/// The state of the cluster at one instant. Internal.
#[derive(Clone, Debug)]
pub struct Cut {
    /// The cluster's date just after that instant.
    pub date_ms: u64,
    /// Every group with data.
    pub groups: BTreeMap<GroupId, GroupState>,
    /// How long some writes may have waited for it, if this node took it.
    pub blocked: Duration,
}

/// The latest point in the archive.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(super) point: Bytes,
    /// False until the first full backup is complete.
    pub(super) is_restorable: bool,
    pub(super) age_ms: u64,
    pub(super) indexes: BTreeMap<GroupId, LogIndex>,
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    States(Vec<GroupId>),
    Entries { group: GroupId, from: LogIndex, to: LogIndex },
    Snapshot { group: GroupId, from: LogIndex },
    Chunk,
    Progress(Progress),
    Pause(Vec<GroupId>),
    Resume(Vec<GroupId>),
    Cut(Cut),
}

impl Request {
    pub(super) fn encode(&self) -> BytesMut {
        let mut buf = BytesMut::new();
        match self {
            Self::States(groups) => put_groups(&mut buf, 1, groups),
            Self::Entries { group, from, to } => {
                put(&mut buf, [2, group.get(), from.get(), to.get()]);
            }
            Self::Snapshot { group, from } => put(&mut buf, [3, group.get(), from.get()]),
            Self::Chunk => put(&mut buf, [4]),
            Self::Progress(Progress { point, is_restorable, age_ms, indexes }) => {
                put(&mut buf, [5, u64::from(*is_restorable), *age_ms]);
                put_chunk(&mut buf, point);
                put(&mut buf, indexes.iter().flat_map(|(group, index)| [group.get(), index.get()]));
            }
            Self::Pause(groups) => put_groups(&mut buf, 6, groups),
            Self::Resume(groups) => put_groups(&mut buf, 7, groups),
            Self::Cut(cut) => {
                put(&mut buf, [8, cut.date_ms]);
                for (group, state) in &cut.groups {
                    put(&mut buf, [group.get()]);
                    state.encode(&mut buf);
                }
            }
        }
        buf
    }

    pub(crate) fn decode(body: &mut Bytes) -> Result<Self, FrameError> {
        Ok(match take_u64(body)? {
            1 => Self::States(take_all(body, take_group)?),
            2 => {
                let group = take_group(body)?;
                Self::Entries { group, from: take_index(body)?, to: take_index(body)? }
            }
            3 => Self::Snapshot { group: take_group(body)?, from: take_index(body)? },
            4 => Self::Chunk,
            5 => Self::Progress(Progress {
                is_restorable: take_u64(body)? != 0,
                age_ms: take_u64(body)?,
                point: take_chunk(body)?,
                indexes: take_all(body, |it| Ok((take_group(it)?, take_index(it)?)))?,
            }),
            6 => Self::Pause(take_all(body, take_group)?),
            7 => Self::Resume(take_all(body, take_group)?),
            8 => Self::Cut(Cut {
                date_ms: take_u64(body)?,
                groups: take_all(body, |it| Ok((take_group(it)?, GroupState::decode(it)?)))?,
                blocked: Duration::ZERO,
            }),
            _ => return Err(FrameError::Malformed { what: "an archiver's request" }),
        })
    }
}

pub(super) fn take_all<T, C: FromIterator<T>>(
    body: &mut Bytes,
    take: fn(&mut Bytes) -> Result<T, FrameError>,
) -> Result<C, FrameError> {
    core::iter::from_fn(|| (!body.is_empty()).then(|| take(body))).collect()
}

pub(super) fn take_index(body: &mut Bytes) -> Result<LogIndex, FrameError> {
    take_u64(body).map(LogIndex::new)
}

fn take_group(body: &mut Bytes) -> Result<GroupId, FrameError> {
    take_u64(body).map(GroupId::new)
}

fn put_groups(buf: &mut BytesMut, kind: u64, groups: &[GroupId]) {
    put(buf, [kind].into_iter().chain(groups.iter().map(|it| it.get())));
}

fn put(buf: &mut BytesMut, numbers: impl IntoIterator<Item = u64>) {
    numbers.into_iter().for_each(|number| buf.put_u64_le(number));
}
