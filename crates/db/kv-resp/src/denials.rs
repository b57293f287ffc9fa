//! Denied commands and failed authentications, for `ACL LOG`.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use super::clients::Client;
use super::commands::describe_client;
use super::session::Frontend;

/// The most entries that are kept.
const KEPT_MAX: usize = 128;

/// A repeated denial within this time is counted in the existing entry.
const GROUPED: Duration = Duration::from_secs(60);
/// The number of recent entries that are searched for a repeat.
const GROUPED_AMONG: usize = 10;

/// Bytes of a key or name that are kept.
const OBJECT_BYTES_MAX: usize = 1_024;

/// The kind of a denial.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Reason {
    Command,
    Database,
    Key,
    Channel,
    Auth,
}

impl Reason {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Database => "database",
            Self::Key => "key",
            Self::Channel => "channel",
            Self::Auth => "auth",
        }
    }
}

/// Where a denied command was sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Origin {
    TopLevel,
    Transaction,
    Script,
}

impl Origin {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::TopLevel => "toplevel",
            Self::Transaction => "multi",
            Self::Script => "lua",
        }
    }
}

/// One entry of the log.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) id: u64,
    pub(super) count: u64,
    pub(super) reason: Reason,
    pub(super) origin: Origin,
    pub(super) object: Vec<u8>,
    pub(super) user: Vec<u8>,
    pub(super) client: String,
    pub(super) created_ms: u64,
    pub(super) updated_ms: u64,
    pub(super) last: Instant,
}

/// The log, newest entry first.
#[derive(Debug, Default)]
pub(super) struct Denials(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    entries: VecDeque<Entry>,
    next_id: u64,
}

impl Denials {
    pub(super) fn list(&self, count: usize) -> Vec<Entry> {
        self.0.lock().entries.iter().take(count).cloned().collect()
    }

    pub(super) fn clear(&self) {
        self.0.lock().entries.clear();
    }
}

impl Frontend {
    /// Records a denied command or a failed authentication.
    pub(super) fn note_denial(
        &self,
        client: &Client,
        reason: Reason,
        mut object: Vec<u8>,
        user: &[u8],
        origin: Origin,
    ) {
        object.truncate(OBJECT_BYTES_MAX);
        let user = user[..user.len().min(OBJECT_BYTES_MAX)].to_vec();
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_ms = now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(0));
        let client = describe_client(self, client).trim_end().to_owned();
        let mut kept = self.denials.0.lock();
        let is_same = |it: &Entry| {
            (it.reason, it.origin) == (reason, origin)
                && (&it.object, &it.user) == (&object, &user)
                && it.last.elapsed() < GROUPED
        };
        let mut latest = kept.entries.iter().take(GROUPED_AMONG);
        let entry = if let Some(at) = latest.position(is_same)
            && let Some(known) = kept.entries.remove(at)
        {
            Entry {
                count: known.count + 1,
                client,
                updated_ms: now_ms,
                last: Instant::now(),
                ..known
            }
        } else {
            let id = kept.next_id;
            kept.next_id += 1;
            Entry {
                id,
                count: 1,
                reason,
                origin,
                object,
                user,
                client,
                created_ms: now_ms,
                updated_ms: now_ms,
                last: Instant::now(),
            }
        };
        kept.entries.push_front(entry);
        kept.entries.truncate(KEPT_MAX);
    }
}
