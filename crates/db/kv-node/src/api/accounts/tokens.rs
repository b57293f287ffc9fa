//! Scopes idempotency keys by user, and chooses the slot that stores a request's saved reply.

use kv_core::once::Fingerprint;
use kv_core::{Batch, Command, Once, RequestName};
use ring::digest::{Context, Digest, SHA256};
use shard_core::anchor;

use crate::accounts::permissions::{DEFAULT_USER, Known};
use crate::api::Database;
use crate::levels::Feature;

/// The first byte of a scoped name, and of the state machine's own records.
const RESERVED: u8 = 0;

/// The prefix of a scoped name.
const SCOPED: &[u8] = b"\0user ";

/// Prepares the idempotent requests of a client's batch.
///
/// * A token or session belongs to its user, so two users cannot see or suppress each other's
///   requests. Those of the default user keep their name, unless it could pass for a scoped one.
/// * A token gets the fingerprint of its request, unless it has one, so that it cannot stand for another.
/// * A transaction under a token saves its reply in the slot of its first operation, so a retry
///   finds it with other compares, or without the `WATCH` of the lost connection.
#[must_use]
pub fn scope_tokens(database: &Database, user: Option<&Known>, batch: Batch) -> Batch {
    let user = user.map_or(DEFAULT_USER, |user| &user.name);
    let is_scoped =
        |name: RequestName<'_>| user != DEFAULT_USER || name.bytes.first() == Some(&RESERVED);
    let changes = |command: &Command<'_>| match command {
        Command::Once(once) => once.name.is_token() || is_scoped(once.name),
        _ => false,
    };
    if !batch.each().any(|(command, _)| changes(&command)) {
        return batch;
    }
    let mut scoped = Batch::new();
    for (command, encoded) in batch.each() {
        let Command::Once(once) = command else {
            scoped.push_encoded(encoded);
            continue;
        };
        let own = is_scoped(once.name).then(|| [SCOPED, hash(user, once.name).as_ref()].concat());
        let Once { mut name, mut command } = *once;
        if name.is_token() {
            name.sequence = match name.sequence {
                _ if !database.supports(Feature::Level13) => 0,
                0 => {
                    let mut fingerprint = Fingerprint::default();
                    fingerprint.add(&command);
                    fingerprint.sequence()
                }
                fingerprint => fingerprint,
            };
            anchor(&mut command);
        }
        let bytes = own.as_deref().unwrap_or(name.bytes);
        let name = RequestName { bytes, ..name };
        scoped.push(&Command::Once(Box::new(Once { name, command })));
    }
    scoped
}

/// A digest, because user and name together may exceed the length of a name.
fn hash(user: &[u8], name: RequestName<'_>) -> Digest {
    let mut context = Context::new(&SHA256);
    context.update(&(user.len() as u64).to_le_bytes());
    context.update(user);
    context.update(name.bytes);
    context.finish()
}
