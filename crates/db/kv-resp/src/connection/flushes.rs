//! Records who has flushed or swapped databases, and when, so that an operator can undo it.

use kv_commands::{Role, Spec};
use kv_core::{Reply, ReplyError};
use kv_node::api::diagnosis::Flush;
use resp::Request;

use super::transaction::Queue;
use super::{Connection, Pending, admit, observe};
use crate::databases::selected_by;
use crate::error::CommandError;

#[inline]
pub(super) const fn is_flush(spec: &Spec) -> bool {
    matches!(spec.role, Role::FlushAll | Role::FlushDatabase | Role::SwapDatabases)
}

/// The cluster's date, if the batch that is about to run has a flush.
#[inline]
pub(super) fn time_before(connection: &Connection) -> Option<u64> {
    let flushes = |it: &Pending| matches!(it, Pending::Reply(command, _) if is_flush(command.spec));
    connection.pending.iter().any(flushes).then(|| connection.frontend.handle.monitor().date_ms())
}

/// Records the flushes of the batch that has run, unless all of them have certainly failed.
#[cold]
pub(super) fn record_batch(
    connection: &Connection,
    at_ms: u64,
    outcome: &Result<Vec<Reply>, CommandError>,
) {
    let commands = connection.pending.iter().filter(|it| !matches!(it, Pending::Error(_)));
    let may_have_run = |(pending, reply): (&Pending, &Reply)| {
        let has_failed = matches!(reply, Reply::Error(it) if *it != ReplyError::Undecided);
        !has_failed && matches!(pending, Pending::Reply(command, _) if is_flush(command.spec))
    };
    let is_recorded = match outcome {
        Ok(replies) => commands.zip(replies).any(may_have_run),
        Err(error) => *error == CommandError::UNKNOWN,
    };
    if is_recorded {
        observe::for_each_of_segment(connection, |spec, request| {
            record(connection, (at_ms, connection.database()), spec, request);
        });
    }
}

/// Records the flushes of a transaction that began in this database.
#[cold]
pub(super) fn record_queue(
    connection: &Connection,
    (at_ms, mut database): (u64, u8),
    queue: &Queue,
) {
    queue.for_each(|request| {
        if let Ok(command) = admit(&connection.frontend, &connection.auth, request) {
            let selected =
                selected_by(connection.frontend.handle.database(), command.spec, request);
            database = selected.unwrap_or(database);
            record(connection, (at_ms, database), command.spec, request);
        }
    });
}

fn record(
    connection: &Connection,
    (at_ms, database): (u64, u8),
    spec: &Spec,
    request: &Request<'_>,
) {
    let number = |at: usize| kv_commands::databases::number(&request[at]);
    let command = match spec.role {
        Role::FlushAll => "FLUSHALL".to_owned(),
        Role::FlushDatabase => format!("FLUSHDB of database {database}"),
        Role::SwapDatabases => match (number(1), number(2)) {
            (Ok(one), Ok(other)) => format!("SWAPDB {one} {other}"),
            _ => return,
        },
        _ => return,
    };
    let user = connection.auth.user().map_or(&b"default"[..], |it| &it.name);
    let (user, client) = (user.escape_ascii().to_string(), connection.client.peer.to_string());
    connection.frontend.handle.monitor().record_flush(Flush { at_ms, command, user, client });
}
