//! Receives the keyspace notifications of one source server, and refuses one that sends none.

use std::convert::Infallible;
use std::sync::Arc;

use crate::changes::Changes;
use crate::client::{Backoff, Client};
use crate::connection::Connection;
use crate::convert::database_of;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::report::Report;
use crate::request::{Request, info, items, string};
use crate::selection::Selection;
use crate::subscription::Subscription;

const KEYEVENT: &str = "__keyevent@*__:*";
const KEYSPACE: &str = "__keyspace@*__:*";

/// The classes of events that change a core type. `A` stands for all of them.
const CLASSES: &str = "g$lshzxet";

/// Notifications are off if the source's count of writes has grown this often without any. Once is
/// no proof, because a flush sends none.
const SILENT_WRITES_MAX: u32 = 3;

pub(crate) struct Listener {
    endpoint: Endpoint,
    changes: Arc<Changes>,
    report: Report,
    subscription: Subscription,
    /// The source hides its settings, and has not sent a notification yet.
    is_unproven: bool,
}

impl Listener {
    pub(crate) async fn start(
        endpoint: &Endpoint,
        changes: &Arc<Changes>,
        report: &Report,
    ) -> Result<Self> {
        let (subscription, is_unproven) = subscribe(endpoint).await?;
        if is_unproven {
            report.warn(
                "the source forbids CONFIG GET, so only its first writes will show whether \
                 keyspace notifications are on",
            );
        }
        let (endpoint, changes, report) = (endpoint.clone(), Arc::clone(changes), report.clone());
        Ok(Self { endpoint, changes, report, subscription, is_unproven })
    }

    /// Notes each key that changes, behind a byte for its database, until that is impossible.
    pub(crate) async fn run(mut self) -> Error {
        loop {
            let Err(error) = self.receive().await;
            if let Err(error) = self.reconnect(error).await {
                return error;
            }
        }
    }

    async fn receive(&mut self) -> Result<Infallible> {
        let (mut source, mut writes, mut silent_writes) = (Client::new(&self.endpoint), None, 0);
        loop {
            let frame = self.subscription.next().await?;
            if let Some([_, _, channel, message]) = frame.as_ref().map(items) {
                self.is_unproven = false;
                if let Some(name) =
                    changed_key(self.endpoint.selection, &string(channel), &string(message))
                {
                    self.changes.note(&name);
                }
                continue;
            }
            self.endpoint.require_primary(&self.subscription.connection)?;
            if self.is_unproven && frame.is_none() {
                let state = source.call(0, Request::of("INFO persistence")).await?;
                let count = info(&state, "rdb_changes_since_last_save");
                let count = count.and_then(|it| it.parse::<u64>().ok());
                silent_writes += u32::from(writes.is_some() && count > writes);
                writes = count;
                if silent_writes >= SILENT_WRITES_MAX {
                    return Err(off(&self.subscription.connection, "its writes send none"));
                }
            }
        }
    }

    async fn reconnect(&mut self, mut error: Error) -> Result {
        if error.is_transient() {
            self.report.warn(&format!("{error}; reconnecting"));
        }
        let mut backoff = Backoff::default();
        loop {
            backoff.after(error, self.endpoint.timeout).await?;
            let subscribed = tokio::select! {
                error = self.endpoint.failover() => Err(error),
                subscribed = subscribe(&self.endpoint) => subscribed,
            };
            let (subscription, is_unproven) = match subscribed {
                Ok(subscribed) => subscribed,
                Err(again) => {
                    error = again;
                    continue;
                }
            };
            let (old, new) = (&self.subscription.connection, &subscription.connection);
            // Only a promoted replica is known to have the data.
            if old.run_id != new.run_id && old.peer.address() == new.peer.address() {
                error = new.peer.transient("it was restarted or replaced");
                continue;
            }
            self.changes.note_all();
            self.endpoint.shared.lock().run_id.clone_from(&new.run_id);
            (self.subscription, self.is_unproven) = (subscription, is_unproven);
            return Ok(());
        }
    }
}

/// Also returns true if the source hides whether notifications are on.
async fn subscribe(endpoint: &Endpoint) -> Result<(Subscription, bool)> {
    let mut connection = Connection::open(endpoint, &endpoint.address(0)).await?;
    let flags = match connection.call(Request::of("CONFIG GET notify-keyspace-events")).await {
        Ok(reply) => items(&reply).get(1).map(string),
        Err(error) if error.is_transient() => return Err(error),
        Err(_) => None,
    };
    let patterns = match flags.as_deref().map(String::from_utf8_lossy) {
        None => &[KEYEVENT, KEYSPACE][..],
        Some(flags) => {
            let has_classes = flags.contains('A') || CLASSES.chars().all(|it| flags.contains(it));
            if !has_classes || !flags.contains(['E', 'K']) {
                return Err(off(&connection, &format!("notify-keyspace-events is {flags:?}")));
            }
            if flags.contains('E') { &[KEYEVENT] } else { &[KEYSPACE] }
        }
    };
    let request = patterns.iter().fold(Request::of("PSUBSCRIBE"), |it, name| it.arg(*name));
    // Redis subscribes to all patterns before it replies for the first.
    let subscribed = connection.call(request).await;
    subscribed.map_err(|it| it.with_hint("the user needs +psubscribe and &*"))?;
    Ok((Subscription::new(connection, endpoint.timeout), flags.is_none()))
}

fn off(connection: &Connection, evidence: &str) -> Error {
    let cause = format!("it forbids PSYNC, and keyspace notifications are off: {evidence}");
    connection.peer.error(cause).with_hint(
        "set notify-keyspace-events to EA, or allow +psync and +replconf, or stop the writers and \
         use --no-follow",
    )
}

/// The database and the key of a notification, unless the target lacks that database. A miss is no
/// change, and the import causes one with each read of a deleted key.
fn changed_key(selection: Selection, channel: &[u8], message: &[u8]) -> Option<Vec<u8>> {
    let (kind, rest) = channel.split_at_checked("__keyspace@".len())?;
    let end = memchr::memmem::find(rest, b"__:")?;
    let database =
        database_of(selection.target_of(str::from_utf8(&rest[..end]).ok()?.parse().ok()?)?)?;
    let name = &rest[end + "__:".len()..];
    let (key, event) = if kind == b"__keyspace@" { (name, message) } else { (message, name) };
    (event != b"keymiss").then(|| [&[database], key].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_notification_name_a_key() {
        let one = Selection::One { source: 16, target: 1 };
        assert_eq!(changed_key(one, b"__keyevent@16__:set", b"a").unwrap(), b"\x01a");
        assert_eq!(changed_key(one, b"__keyevent@1__:set", b"a"), None);
        let changed_key = |channel: &[u8], key: &[u8]| changed_key(Selection::All, channel, key);
        assert_eq!(changed_key(b"__keyspace@12__:a__:b", b"set").unwrap(), b"\x0ca__:b");
        assert_eq!(changed_key(b"__keyevent@0__:set", b"").unwrap(), b"\0");
        assert_eq!(changed_key(b"__keyevent@16__:set", b"a"), None);
        assert_eq!(changed_key(b"__keyevent@0__:keymiss", b"a"), None);
        assert_eq!(changed_key(b"__keyspace@0__:a", b"keymiss"), None);
    }
}
