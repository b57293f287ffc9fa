//! Inherited reads: before it has committed anything, a new leader serves the keys that the
//! undecided tail of the old leader's log (the *limbo*) cannot have changed.
//!
//! Entries change keys by their commands, and by their timestamps, at which keys expire. So besides
//! the keys in limbo, a read waits for any key whose deadline, or that of a hash field, is not
//! after the latest timestamp in limbo.

pub(crate) mod guard;

use engine::{EngineError, ReadView};
use group_core::index_entry;
use kv_core::collections::alarm_date_ms;
use raft::{Inherited, LimboIndex, Raft};

use crate::clock;

/// What a new leader may serve, and until when.
#[derive(Debug)]
pub(crate) struct Inheritance {
    basis: Inherited,
    limbo: LimboIndex,
    /// The latest cluster time in limbo.
    latest_ms: u64,
}

/// The keys that a read covers.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// These keys.
    Keys(&'a [&'a [u8]]),
    /// Every key with this prefix.
    Prefix(&'a [u8]),
}

impl Inheritance {
    /// Indexes the limbo; called once for each new leader.
    pub(crate) fn new(raft: &Raft, basis: Inherited) -> Self {
        // After a restart, any deadline may have passed while the node was down.
        let mut latest_ms = if raft.withholds_reads() { u64::MAX } else { 0 };
        let limbo = raft.limbo_index(basis, |payload, limbo| {
            match index_entry(payload, limbo) {
                Ok(time) => latest_ms = latest_ms.max(time),
                // Applying this entry will fail and stop the node; until then, every key is in
                // limbo.
                Err(_) => limbo.add_everything(),
            }
        });
        Self { basis, limbo, latest_ms }
    }

    /// Whether it still matches the core's state.
    pub(crate) fn is_of(&self, basis: Inherited) -> bool {
        self.basis == basis
    }

    /// Whether it is still valid. Call it after reading the state.
    pub(crate) fn is_running(&self) -> bool {
        clock::now() < self.basis.until
    }

    /// Whether a read has the same result whether or not the limbo commits. `next_deadline` is the
    /// earliest deadline of any key.
    pub(crate) fn settles(
        &self,
        scope: Scope<'_>,
        view: &ReadView<'_>,
        next_deadline: Option<u64>,
    ) -> Result<bool, EngineError> {
        match scope {
            Scope::Prefix(prefix) => {
                let nothing_expires = next_deadline.is_none_or(|it| it > self.latest_ms);
                let end = end_of_prefix(prefix);
                Ok(nothing_expires && !self.limbo.holds_range(prefix, end.as_deref()))
            }
            Scope::Keys(keys) => {
                let is_in_limbo = keys.iter().any(|key| self.limbo.holds_key(key));
                Ok(!is_in_limbo && !may_expire(keys, view, self.latest_ms)?)
            }
        }
    }
}

/// Whether one of the keys, or a field of one, expires by this cluster time.
pub(super) fn may_expire(
    keys: &[&[u8]],
    view: &ReadView<'_>,
    through_ms: u64,
) -> Result<bool, EngineError> {
    for key in keys {
        let Some(found) = view.get(key)? else {
            continue;
        };
        let is_due = |date_ms| date_ms <= view.time().date_of(through_ms);
        if (1..=through_ms).contains(&found.meta.expires_ms)
            || alarm_date_ms(found.meta.kind, &found.value).is_some_and(is_due)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The first key after all that begin with `prefix`; `None` if there is none.
fn end_of_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use engine::{Engine as _, MemoryEngine};
    use kv_core::{Batch, Command, Deadline, Expiry, Put, begin_payload};
    use stdx::{Instant, LogIndex, Term};

    use super::*;

    fn entry(time: u64, commands: &[Command<'_>]) -> Bytes {
        let (mut payload, mut batch) = (BytesMut::new(), Batch::new());
        begin_payload(&mut payload, time);
        commands.iter().for_each(|command| batch.push(command));
        payload.extend_from_slice(batch.bytes());
        payload.freeze()
    }

    fn inheritance(entries: &[Bytes]) -> Inheritance {
        let (mut limbo, mut latest_ms) = (LimboIndex::default(), 0);
        for payload in entries {
            latest_ms = latest_ms.max(index_entry(payload, &mut limbo).unwrap());
        }
        let basis =
            Inherited { until: Instant::EPOCH, committed: LogIndex::ZERO, through: LogIndex::ZERO };
        Inheritance { basis, limbo, latest_ms }
    }

    /// Holds `old`, and `brief` until 1,500 ms.
    fn engine() -> MemoryEngine {
        let engine = MemoryEngine::new();
        let brief = Put { expiry: Expiry::Set(Deadline::At(1_500)), ..Put::new(b"brief", b"1") };
        let payload = entry(1_000, &[Command::Put(Put::new(b"old", b"1")), Command::Put(brief)]);
        engine.apply(LogIndex::new(1), Term::new(1), &payload, None).unwrap();
        engine
    }

    #[track_caller]
    fn check(limbo: &[Bytes], served: &[&str], waiting: &[&str]) {
        let (inheritance, engine) = (inheritance(limbo), engine());
        let deadline = engine.next_deadline();
        let view = engine.view();
        for (keys, expected) in [(served, true), (waiting, false)] {
            for key in keys {
                let scope = Scope::Keys(&[key.as_bytes()]);
                let settled = inheritance.settles(scope, &view, deadline).unwrap();
                assert_eq!(settled, expected, "{key}");
            }
        }
    }

    #[test]
    fn what_a_command_in_limbo_may_change_waits() {
        let rename = Command::Rename { source: b"a", target: b"b", only_if_absent: false };
        let look = Command::Get { key: b"old" };
        let limbo = [entry(1_001, &[rename, look])];
        check(&limbo, &["old", "brief", "c"], &["a", "b"]);
        check(&[entry(1_001, &[Command::Clear])], &[], &["old", "c"]);
    }

    #[test]
    fn a_key_that_may_have_expired_in_limbo_waits() {
        check(&[entry(1_499, &[])], &["old", "brief"], &[]);
        check(&[entry(1_500, &[])], &["old", "c"], &["brief"]);
        check(&[entry(u64::MAX, &[])], &["old", "c"], &["brief"]);
    }

    #[test]
    fn a_listing_waits_for_every_key_that_it_may_show() {
        let put = Command::Put(Put::new(b"ab", b""));
        let engine = engine();
        let deadline = engine.next_deadline();
        let view = engine.view();
        for (time, prefix, settled) in [
            (1_001, "a", false),
            (1_001, "ab", false),
            (1_001, "ac", true),
            (1_001, "", false),
            (1_500, "ac", false),
        ] {
            let inheritance = inheritance(&[entry(time, core::slice::from_ref(&put))]);
            let scope = Scope::Prefix(prefix.as_bytes());
            let found = inheritance.settles(scope, &view, deadline);
            assert_eq!(found.unwrap(), settled, "{time} {prefix:?}");
        }
        assert_eq!(end_of_prefix(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(end_of_prefix(b"\xff"), None);
    }
}
