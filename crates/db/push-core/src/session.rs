//! The idempotency keys of one connection's pops.

use kv_core::collections::{Call, Op};
use kv_core::pinned::no_op;
use kv_core::{Batch, Command, Once, Reply, ReplyError, RequestName, hash_slot};

/// The time for which the reply of a pop is saved. It must exceed the time for which the pop is
/// repeated.
const REPLY_KEPT_MS: u64 = 120_000;

/// A shorter reply stays saved until the next pop, or until it expires.
const RELEASED_BYTES_MIN: usize = 16 << 10;

/// The idempotency session of a connection's pops. Each reply replaces the saved one before it.
#[derive(Debug, Default)]
pub struct PopSession {
    name: String,
    sequence: u64,
    /// The slot that has the saved reply of the latest pop.
    slot: Option<u16>,
}

impl PopSession {
    /// Wraps a pop in the next idempotency key. `unique` names the session if it is new.
    pub fn wrap(&mut self, command: Command<'_>, unique: impl FnOnce() -> String) -> Batch {
        if self.name.is_empty() {
            self.name = unique();
        }
        self.sequence += 1;
        let name = RequestName {
            bytes: self.name.as_bytes(),
            sequence: self.sequence,
            previous: core::mem::replace(&mut self.slot, command.first_key().map(hash_slot)),
            keep_ms: REPLY_KEPT_MS,
        };
        let mut batch = Batch::new();
        batch.push(&Command::Once(Box::new(Once { name, command })));
        batch
    }

    /// Builds the request that frees the latest pop's saved reply, once the node has received it.
    /// `key` is the pop's first key. `None` if the reply is too small to be worth a write, or is
    /// not saved in that key's slot.
    ///
    /// Large replies would otherwise fill the group's limit. The request may be lost, or overtaken by
    /// the next pop.
    pub fn release(&mut self, key: &[u8], reply_bytes: usize) -> Option<Batch> {
        (reply_bytes >= RELEASED_BYTES_MIN && self.slot == Some(hash_slot(key)))
            .then(|| self.wrap(no_op(key), String::new))
    }

    /// Begins a new session, because the latest pop has an unknown outcome. A copy of that pop may
    /// arrive after its retry. If a later pop had dropped the saved reply by then, the copy would
    /// take an element that no client receives.
    ///
    /// Returns the old session, which may only [release](Self::release) that pop's reply.
    pub fn restart(&mut self) -> Option<Self> {
        Some(core::mem::take(self)).filter(|it| it.slot.is_some())
    }
}

/// The request that settles a [wrapped](PopSession::wrap) pop of one key whose outcome is unknown,
/// without taking an element.
///
/// It has the pop's idempotency key. So it returns the pop's reply if that has run, and otherwise
/// keeps a delayed copy of it from running.
///
/// # Panics
///
/// When `pop` is not such a request.
#[must_use]
pub fn cancellation(pop: &Batch) -> Batch {
    let Some((Command::Once(once), _)) = pop.each().next() else { panic!("a pop has a name") };
    let key = once.command.first_key().expect("a pop has a key");
    // Only a collection command gets a reply that is too long to be saved. This range is empty.
    let op = const { Op::named("zremrangebyrank") };
    let command = Command::Call(Call::new(op, [key, b"1", b"0"], 0));
    let mut batch = Batch::new();
    batch.push(&Command::Once(Box::new(Once { name: once.name, command })));
    batch
}

/// Whether the reply to a [`cancellation`] says that the pop has taken nothing.
#[must_use]
pub const fn is_cancelled(reply: &Reply) -> bool {
    matches!(reply, Reply::Integer(_) | Reply::Error(ReplyError::WrongType))
}

#[cfg(test)]
mod tests {
    use kv_core::{MapTable, StateMachine, begin_payload};

    use super::*;

    fn call<'a>(name: &str, args: &[&'a [u8]]) -> Command<'a> {
        Command::Call(Call::new(Op::named(name), args.iter().copied(), 0))
    }

    #[test]
    fn a_cancellation_returns_the_reply_of_its_pop_or_stops_it() {
        for (fill, pop, length) in [
            (call("rpush", &[b"q", b"a", b"b"]), call("blpop", &[b"q", b"0"]), "llen"),
            (
                call("zadd", &[b"q", b"1", b"a", b"2", b"b"]),
                call("bzpopmin", &[b"q", b"0"]),
                "zcard",
            ),
        ] {
            let (mut machine, mut table) = (StateMachine::default(), MapTable::default());
            let mut run = |batch: &Batch| {
                let (mut entry, mut replies) = (bytes::BytesMut::new(), Vec::new());
                begin_payload(&mut entry, 1);
                entry.extend_from_slice(batch.bytes());
                machine.apply_entry(&mut table, &entry, Some(&mut replies)).unwrap();
                replies.remove(0)
            };
            let mut session = PopSession::default();
            let mut wrap = |command| session.wrap(command, || "name".to_owned());
            run(&wrap(fill));
            let early = wrap(pop.clone());
            let popped = run(&early);
            assert!(!is_cancelled(&popped) && run(&cancellation(&early)) == popped);
            let late = wrap(pop);
            assert!(is_cancelled(&run(&cancellation(&late))) && is_cancelled(&run(&late)));
            assert_eq!(run(&wrap(call(length, &[b"q"]))), Reply::Integer(1));
        }
    }

    #[test]
    fn only_a_long_reply_of_the_current_session_is_released() {
        let mut session = PopSession::default();
        session.wrap(Command::GetDelete { key: b"q" }, || "name".to_owned());
        assert_eq!(session.release(b"q", RELEASED_BYTES_MIN - 1), None);
        let batch = session.release(b"q", RELEASED_BYTES_MIN).unwrap();
        let Some((Command::Once(once), _)) = batch.each().next() else {
            panic!("{batch:?}");
        };
        assert_eq!((once.name.bytes, once.name.sequence), (&b"name"[..], 2));
        session.restart();
        assert_eq!(session.release(b"q", RELEASED_BYTES_MIN), None);
    }
}
