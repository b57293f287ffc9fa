//! A `Scan` command as one group answers it: up to the first slot that the group does not serve.

use kv_core::glob::Glob;
use kv_core::view::key_only;
use kv_core::{
    ClusterTime, Command, ListPage, Reply, SLOT_COUNT, StateMachine, TransactionReply, hash_slot,
};

use crate::cursor::Position;
use crate::found::ScanPage;

/// Everything that a step needs besides the keys.
pub(crate) struct ScanRequest {
    pub(crate) cursor: u64,
    pub(crate) count: usize,
    glob: Option<Glob>,
    end_slot: Option<u16>,
    time: ClusterTime,
}

impl ScanRequest {
    /// `None` for another command, or if the group does not serve the cursor's slot.
    pub(crate) fn of(command: &Command<'_>, machine: &StateMachine) -> Option<Self> {
        let &Command::Scan { cursor, count, pattern } = command else {
            return None;
        };
        let from = Position::from_cursor(cursor).map_or(SLOT_COUNT, |it| it.slot);
        let end_slot =
            machine.slots().and_then(|served| (from..SLOT_COUNT).find(|it| !served.contains(*it)));
        if end_slot == Some(from) || machine.sealed_restore().is_some() {
            return None;
        }
        let glob = Glob::for_keys(pattern);
        let count = usize::try_from(glob.texts_max().min(count)).unwrap_or(usize::MAX);
        let glob = (!pattern.is_empty()).then_some(glob);
        Some(Self { cursor, count, glob, end_slot, time: machine.time() })
    }

    pub(crate) fn matches(&self, key: &[u8]) -> bool {
        self.glob.as_ref().is_none_or(|glob| glob.matches(key))
            && self.end_slot.is_none_or(|end| hash_slot(key) < end)
    }

    pub(crate) fn reply(&self, ScanPage { cursor, keys }: ScanPage) -> Reply {
        let end = self.end_slot.map(|slot| Position { slot, order: 0 }.cursor());
        // A cursor of 0 is the end of all slots.
        let cursor = end.filter(|end| cursor == 0 || cursor > *end).unwrap_or(cursor);
        let items = keys.into_iter().map(key_only).collect();
        let page = ListPage { items, time: self.time, more: cursor != 0 };
        Reply::Transaction(Box::new(TransactionReply {
            succeeded: true,
            replies: vec![Reply::Version(cursor), Reply::Listing(Box::new(page))],
        }))
    }
}
