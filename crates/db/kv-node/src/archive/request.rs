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
//! 9 upload     nonce | number | length u32 | point | (group | from | to | data bytes) ..   as 10
//! 10 result                                       none while the upload runs; or else
//!                                                 log bytes | length u32 | file | (group | index) ..
//! 11 backup    date of the first request          0 | that date; 1 | time | location; 2 | reason
//! 12 terms     group ..                           the replica's term, or zero, for each
//! ```
//!
//!  In request 9, `to` is zero for a snapshot.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes, BytesMut};
use stdx::{GroupId, LogIndex};

use crate::transport::frame::{FrameError, put_chunk, take_chunk, take_u64};

/// Why the cluster could not serve an archiver, which then tries again.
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

/// A group between two entries.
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

/// The state of the cluster at one instant.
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

/// One group's part of an upload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct UploadTask {
    /// The group.
    pub group: GroupId,
    /// The first entry of the log, or an entry that the snapshot must contain.
    pub from: LogIndex,
    /// The last entry of the log. `None` asks for a snapshot.
    pub to: Option<LogIndex>,
    /// The approximate size of a snapshot, if it is known.
    pub data_bytes: u64,
}

/// Asks a node to write a segment to its own archive. It names no location.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Upload {
    /// The name of the restore point that the segment continues.
    pub point: Bytes,
    /// The random part of the segment's name.
    pub nonce: u64,
    /// The segment's number.
    pub number: u64,
    /// The segment's content.
    pub tasks: Vec<UploadTask>,
}

/// The result of an [`Upload`].
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Uploaded {
    /// The size of its log entries.
    pub log_bytes: u64,
    /// The segment itself, if it is too small to be worth a file. Empty if it was stored.
    pub inline: Bytes,
    /// The last entry of each snapshot.
    pub indexes: BTreeMap<GroupId, LogIndex>,
}

impl Uploaded {
    pub(super) fn encode(&self) -> Bytes {
        let mut buf = BytesMut::new();
        put(&mut buf, [self.log_bytes]);
        put_chunk(&mut buf, &self.inline);
        put_indexes(&mut buf, &self.indexes);
        buf.freeze()
    }

    pub(super) fn decode(body: &mut Bytes) -> Result<Self, FrameError> {
        let (log_bytes, inline) = (take_u64(body)?, take_chunk(body)?);
        Ok(Self { log_bytes, inline, indexes: take_indexes(body)? })
    }
}

/// A full backup in the archive.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ArchivedBackup {
    /// The cluster's folder in the archive.
    pub location: String,
    /// A time that is restored from this backup.
    pub time_ms: u64,
}

/// The progress of a full backup that a client has asked for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum BackupProgress {
    /// The client repeats its request with this date.
    Pending {
        asked_ms: u64,
    },
    Done(ArchivedBackup),
    Failed(String),
}

impl BackupProgress {
    pub(super) fn encode(&self) -> Bytes {
        let mut buf = BytesMut::new();
        match self {
            Self::Pending { asked_ms } => put(&mut buf, [0, *asked_ms]),
            Self::Done(ArchivedBackup { location, time_ms }) => {
                put(&mut buf, [1, *time_ms]);
                buf.put_slice(location.as_bytes());
            }
            Self::Failed(reason) => {
                put(&mut buf, [2]);
                buf.put_slice(reason.as_bytes());
            }
        }
        buf.freeze()
    }

    pub(super) fn decode(body: &mut Bytes) -> Result<Self, FrameError> {
        let text = |body: &Bytes| String::from_utf8_lossy(body).into_owned();
        Ok(match take_u64(body)? {
            0 => Self::Pending { asked_ms: take_u64(body)? },
            1 => Self::Done(ArchivedBackup { time_ms: take_u64(body)?, location: text(body) }),
            2 => Self::Failed(text(body)),
            _ => return Err(FrameError::Malformed { what: "the progress of a backup" }),
        })
    }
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
    Upload(Upload),
    UploadResult,
    Terms(Vec<GroupId>),
    Backup { asked_ms: u64 },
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
                put_indexes(&mut buf, indexes);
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
            Self::Upload(Upload { point, nonce, number, tasks }) => {
                put(&mut buf, [9, *nonce, *number]);
                put_chunk(&mut buf, point);
                for UploadTask { group, from, to, data_bytes } in tasks {
                    let to = to.map_or(0, LogIndex::get);
                    put(&mut buf, [group.get(), from.get(), to, *data_bytes]);
                }
            }
            Self::Terms(groups) => put_groups(&mut buf, 12, groups),
            Self::UploadResult => put(&mut buf, [10]),
            Self::Backup { asked_ms } => put(&mut buf, [11, *asked_ms]),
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
                indexes: take_indexes(body)?,
            }),
            6 => Self::Pause(take_all(body, take_group)?),
            7 => Self::Resume(take_all(body, take_group)?),
            8 => Self::Cut(Cut {
                date_ms: take_u64(body)?,
                groups: take_all(body, |it| Ok((take_group(it)?, GroupState::decode(it)?)))?,
                blocked: Duration::ZERO,
            }),
            9 => Self::Upload(Upload {
                nonce: take_u64(body)?,
                number: take_u64(body)?,
                point: take_chunk(body)?,
                tasks: take_all(body, take_task)?,
            }),
            10 => Self::UploadResult,
            11 => Self::Backup { asked_ms: take_u64(body)? },
            12 => Self::Terms(take_all(body, take_group)?),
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

fn take_task(body: &mut Bytes) -> Result<UploadTask, FrameError> {
    let (group, from) = (take_group(body)?, take_index(body)?);
    let to = Some(take_index(body)?).filter(|it| *it != LogIndex::ZERO);
    Ok(UploadTask { group, from, to, data_bytes: take_u64(body)? })
}

fn take_indexes(body: &mut Bytes) -> Result<BTreeMap<GroupId, LogIndex>, FrameError> {
    take_all(body, |it| Ok((take_group(it)?, take_index(it)?)))
}

fn put_indexes(buf: &mut BytesMut, indexes: &BTreeMap<GroupId, LogIndex>) {
    put(buf, indexes.iter().flat_map(|(group, index)| [group.get(), index.get()]));
}

fn put_groups(buf: &mut BytesMut, kind: u64, groups: &[GroupId]) {
    put(buf, [kind].into_iter().chain(groups.iter().map(|it| it.get())));
}

fn put(buf: &mut BytesMut, numbers: impl IntoIterator<Item = u64>) {
    numbers.into_iter().for_each(|number| buf.put_u64_le(number));
}
