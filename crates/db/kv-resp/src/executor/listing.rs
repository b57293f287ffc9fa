//! Read-your-writes for `SCAN`, `KEYS`, `DBSIZE` and the like: merges an overlay's uncommitted
//! writes into their replies.

use bytes::Bytes;
use kv_commands::Walk;
use kv_core::glob::Glob;
use kv_core::overlay::DatabaseChanges;
use kv_core::view::key_only;
use kv_core::{Command, Reply};

/// Corrects the reply to one read of a walk in the database that the changes originate from.
pub(super) fn add_writes(
    changes: &DatabaseChanges<'_>,
    walk: &Walk,
    read: &Command<'_>,
    reply: &mut Reply,
) {
    let parts = match reply {
        Reply::Transaction(done) => &mut done.replies[..],
        reply => core::slice::from_mut(reply),
    };
    if changes.is_flushed {
        parts.iter_mut().for_each(forget_committed);
    }
    let (is_last, page) = match (read, parts) {
        (Command::Transaction(looks), replies) => return set_types(changes, &looks.then, replies),
        (_, [Reply::Integer(count)]) => {
            let written = changes.written_keys();
            *count +=
                written.map(|(_, is, was)| i64::from(is.is_some()) - i64::from(was)).sum::<i64>();
            return;
        }
        (_, [Reply::Version(next), Reply::Listing(page)]) => (walk.ends_at(*next), page),
        (_, [Reply::Listing(page)]) => (true, page),
        _ => return,
    };
    let stays = |key: &[u8]| changes.written_key(key).is_none_or(|(is, was)| is.is_some() && was);
    page.items.retain(|item| stays(&item.key));
    if is_last {
        // The walk itself matches the keys of a scan.
        let glob =
            Glob::for_keys(if let Command::Keys { pattern } = read { pattern } else { b"*" });
        let created = changes
            .written_keys()
            .filter(|(key, is, was)| is.is_some() && !was && glob.matches(key));
        page.items.extend(created.map(|(key, ..)| key_only(key)));
    }
}

/// Turns a part of a reply into that of an empty database.
fn forget_committed(part: &mut Reply) {
    match part {
        Reply::Integer(count) => *count = 0,
        Reply::Version(next) => *next = 0,
        Reply::Listing(page) => page.items.clear(),
        _ => {}
    }
}

/// Corrects the types that `SCAN` with `TYPE` has read.
fn set_types(changes: &DatabaseChanges<'_>, looks: &[Command<'_>], replies: &mut [Reply]) {
    for (look, reply) in looks.iter().zip(replies) {
        let written = look.first_key().and_then(|key| changes.written_key(key));
        if let (Some((kind, _)), Reply::Seen(seen)) = (written, reply) {
            seen.record = kind.map(|kind| {
                let mut meta = key_only(Bytes::new()).meta;
                meta.kind = kind;
                (meta, Bytes::new())
            });
        }
    }
}
