//! Reads that are done in the log, where the writes around them are.
//!
//! A read next to writes, in a transaction or a pipeline, must see exactly those before it. So it
//! goes into the log with them, as a look at each of its keys ([`Write::Look`]), and its handler runs
//! on what the looks found. Commands that look at all keys can't be done this way.

use std::collections::HashMap;

use engine::{Found, ReadView};
use kv_core::{Batch, ClusterTime, Command as Write, Meta, Reply};
use resp::Request;

use super::error::CommandError;
use super::table::{Handler, Spec};

/// What a read looks at.
#[derive(Clone, Copy)]
pub(super) enum Sight<'a, 'v> {
    /// Everything, at one moment.
    Whole(&'a ReadView<'v>),
    /// What was found in the log.
    Looks(&'a Looks<'a>),
}

/// A record as a look brings it.
type Record = (Meta, bytes::Bytes);

/// What a read's looks found.
#[derive(Debug, Default)]
pub(super) struct Looks<'a> {
    time: ClusterTime,
    /// The number of all keys, if it was asked for.
    count: u64,
    /// What was found first. Most reads have one key, and need no map.
    first: Option<(&'a [u8], &'a Record)>,
    others: HashMap<&'a [u8], &'a Record>,
}

impl<'a, 'v> Sight<'a, 'v> {
    pub(super) fn get(self, key: &[u8]) -> Result<Option<Found<'a>>, CommandError> {
        Ok(match self {
            Self::Whole(view) => view.get(key)?,
            Self::Looks(looks) => looks.record(key).map(|(meta, value)| Found {
                meta: *meta,
                value: value[..].into(),
            }),
        })
    }

    pub(super) fn meta(self, key: &[u8]) -> Result<Option<Meta>, CommandError> {
        Ok(self.get(key)?.map(|found| found.meta))
    }

    pub(super) fn exists(self, key: &[u8]) -> Result<bool, CommandError> {
        Ok(self.get(key)?.is_some())
    }

    /// The replicated time.
    pub(super) fn time(self) -> ClusterTime {
        match self {
            Self::Whole(view) => view.time(),
            Self::Looks(looks) => looks.time,
        }
    }

    /// The number of keys.
    pub(super) fn count(self) -> u64 {
        match self {
            Self::Whole(view) => view.len(),
            Self::Looks(looks) => looks.count,
        }
    }

    /// All keys.
    pub(super) fn whole(self) -> Result<&'a ReadView<'v>, CommandError> {
        match self {
            Self::Whole(view) => Ok(view),
            Self::Looks(_) => Err(CommandError::fixed(
                "ERR a command that looks at all keys can't stand next to writes",
            )),
        }
    }
}

/// How a read can be done in the log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Way {
    /// By a look at each of its keys.
    Keys,
    /// By counting all keys.
    Count,
}

impl Way {
    /// How a command can be done in the log, if it is a read that can.
    pub(super) fn of(spec: &Spec) -> Option<Self> {
        match spec.handler {
            Handler::Read(_) if spec.name == "dbsize" => Some(Self::Count),
            Handler::Read(_) if spec.keys.step > 0 => Some(Self::Keys),
            _ => None,
        }
    }

    /// Adds a read's looks to a batch; how many.
    pub(super) fn push(self, spec: &Spec, request: &Request<'_>, batch: &mut Batch) -> usize {
        let before = batch.len();
        match self {
            Self::Count => batch.push(&Write::Count),
            Self::Keys => {
                for key in keys(spec, request) {
                    let with_value = spec.sees_values;
                    batch.push(&Write::Look { key, with_value });
                }
            }
        }
        batch.len() - before
    }
}

impl Way {
    /// As [`Self::push`], for a cluster in which the keys may be in several groups: all looks are at one moment.
    pub(super) fn push_whole(self, spec: &Spec, request: &Request<'_>, batch: &mut Batch) -> usize {
        let mut looks = Batch::new();
        match self.push(spec, request, &mut looks) {
            0 => 0,
            1 => {
                batch.append(&looks);
                1
            }
            _ => {
                batch.push_transaction(&[], &looks, &Batch::new());
                1
            }
        }
    }
}

impl<'a> Looks<'a> {
    /// Puts together what the looks of a request found.
    pub(super) fn new<'r: 'a>(
        spec: &Spec,
        request: &Request<'a>,
        replies: impl Iterator<Item = &'r Reply>,
    ) -> Result<Self, CommandError> {
        let mut looks = Self::default();
        let mut keys = keys(spec, request);
        for reply in replies {
            let key = keys.next();
            match reply {
                Reply::Integer(count) => looks.count = u64::try_from(*count).unwrap_or(0),
                Reply::Seen(seen) => {
                    looks.time = seen.time;
                    if let (Some(key), Some(record)) = (key, &seen.record) {
                        if looks.first.is_none() {
                            looks.first = Some((key, record));
                        } else {
                            looks.others.insert(key, record);
                        }
                    }
                }
                Reply::Error(error) => return Err(CommandError::of_reply(*error, spec.name)),
                _ => {}
            }
        }
        Ok(looks)
    }

    fn record(&self, key: &[u8]) -> Option<&'a Record> {
        match self.first {
            Some((first, record)) if first == key => Some(record),
            _ => self.others.get(key).copied(),
        }
    }
}

/// The keys of a read. One that is too long for the log doesn't exist, and needs no look.
fn keys<'a>(spec: &Spec, request: &Request<'a>) -> impl Iterator<Item = &'a [u8]> {
    spec.keys
        .positions(request.len())
        .filter_map(|at| request.get(at))
        .filter(|key| super::arguments::check_key(key).is_ok())
}
