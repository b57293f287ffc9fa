//! Entries that name the records of their sweep, which were read ahead.

use bytes::BytesMut;
use engine::{Engine, FjallEngine, MemoryEngine, Options, SweepCursor};
use kv_core::batch::{PayloadHeader, Rules, SweptKeys};
use kv_core::collections::{Call, Op};
use kv_core::database::qualify;
use kv_core::{
    Batch, Command, DatabaseCommand, Deadline, ExpireCondition, Once, Reply, RequestName, Stamp,
};
use stdx::{ByteSize, Term};
use tempfile::TempDir;

use crate::expiry::apply_under;
use crate::snapshots::bytes_of;
use crate::workload::temporary;

const KEYS: u64 = 5_000;

/// Applies an entry as a leader with evicted records writes it.
pub(crate) fn apply_cold(
    engine: &dyn Engine,
    now_ms: u64,
    swept: &[Box<[u8]>],
    batch: &Batch,
) -> Vec<Reply> {
    let stamp = Stamp { now_ms, calendar_ahead_ms: None };
    let (mut payload, mut replies) = (BytesMut::new(), Vec::new());
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut payload);
    SweptKeys::append(&mut payload, swept);
    payload.extend_from_slice(batch.bytes());
    engine.apply(engine.applied().next(), Term::new(1), &payload, Some(&mut replies)).unwrap();
    replies
}

pub(crate) fn batch_of(commands: &[Command<'_>]) -> Batch {
    let mut batch = Batch::new();
    commands.iter().for_each(|it| batch.push(it));
    batch
}

/// A leader that has evicted every record, and a follower that has all of them in memory.
struct Pair {
    leader: FjallEngine,
    follower: MemoryEngine,
    _dir: TempDir,
}

impl Pair {
    /// Strings, half of them in one slot, and a hash of three levels, in database 1.
    fn new(expires: bool) -> Self {
        let options = Options { memory_bytes_max: ByteSize::bytes(1), ..Options::default() };
        let (dir, mut batch) = (temporary(), Batch::new());
        let leader = FjallEngine::open(dir.path(), options).unwrap();
        let name = |it: u64| format!("{it}{}", if it.is_multiple_of(2) { "{t}" } else { "" });
        let keys: Vec<_> = (0..KEYS).map(|it| qualify(1, name(it).as_bytes())).collect();
        keys[1..].iter().for_each(|key| batch.put(key, b"value"));
        for field in 0..3_000_u32 {
            let field = field.to_be_bytes();
            let arguments = [&keys[0][..], &field, &[0; 100]];
            batch.push(&Command::Call(Call::new(Op::named("hset"), arguments, 0)));
        }
        for key in keys.iter().filter(|_| expires) {
            let (deadline, condition) = (Deadline::After(10), ExpireCondition::Always);
            batch.push(&Command::Expire { key, deadline, condition });
        }
        batch.put(b"other", b"");
        let pair = Self { leader, follower: MemoryEngine::new(), _dir: dir };
        apply_under(Rules::NEWEST, &pair.leader, 0, &batch);
        apply_under(Rules::NEWEST, &pair.follower, 0, &batch);
        pair.leader.checkpoint().unwrap();
        pair
    }

    fn apply(&self, now_ms: u64, swept: &[Box<[u8]>], batch: &Batch) -> Vec<Reply> {
        let replies = apply_cold(&self.leader, now_ms, swept, batch);
        assert_eq!(replies, apply_cold(&self.follower, now_ms, swept, batch));
        replies
    }

    /// Alternates writes and ticks until nothing is left to sweep.
    fn drain(&self) {
        let increment = batch_of(&[Command::Increment { key: b"counter", by: 1 }]);
        let (mut cursor, mut fetched) = (SweepCursor::default(), 0);
        let unfetched = self.leader.unfetched_reads();
        for now_ms in (10..200).take_while(|_| self.leader.next_deadline().is_some()) {
            let before = self.leader.stats().disk_reads;
            self.apply(now_ms, &[], &increment);
            assert!(self.leader.stats().disk_reads - before <= 3, "only for its own key");
            let records = self.leader.cold_records().unwrap();
            let mut keys = cursor.list(records, now_ms).unwrap().unwrap();
            keys.truncate(256);
            cursor.advance(keys.len());
            let fetches = records.plan_removals(keys.iter().map(|it| &**it));
            fetched += fetches.iter().map(|it| records.fetch(it).unwrap()).sum::<u64>();
            self.apply(now_ms, &keys, &Batch::new());
        }
        // A result may displace another, whose record is then found in the block cache.
        let unfetched = self.leader.unfetched_reads() - unfetched;
        assert!(fetched > KEYS && unfetched < fetched / 20, "{unfetched} of {fetched}");
        assert_eq!(self.leader.next_deadline(), None);
        assert!(bytes_of(&self.leader) == bytes_of(&self.follower));
    }
}

#[test]
fn expired_records_on_disk_are_read_before_the_entries_that_remove_them() {
    let pair = Pair::new(true);
    pair.drain();
    assert_eq!(pair.follower.stats().resident_keys, 2, "no page is left");
}

#[test]
fn flushed_records_on_disk_are_read_before_the_entries_that_remove_them() {
    let pair = Pair::new(false);
    let flush = [DatabaseCommand::Flush(1), DatabaseCommand::Count(1)].map(Command::Database);
    assert_eq!(pair.apply(1, &[], &batch_of(&flush)), [Reply::Ok, Reply::Integer(0)]);
    assert_eq!(pair.leader.stats().disk_reads, 0);
    pair.drain();
    assert_eq!(pair.follower.stats().resident_keys, 2, "no page is left");
}

#[test]
fn swapped_records_on_disk_are_read_before_the_entries_that_move_them() {
    let (pair, swap) = (Pair::new(false), Command::Database(DatabaseCommand::Swap(1, 2)));
    let swaps = batch_of(&[swap.clone(), swap.clone(), swap]);
    assert_eq!(pair.apply(1, &[], &swaps), [Reply::Ok, Reply::Ok, Reply::Ok]);
    assert_eq!(pair.leader.stats().disk_reads, 0, "no swap has waited for an earlier one");
    let (key, records) = (qualify(2, b"1"), pair.leader.cold_records().unwrap());
    let persist = batch_of(&[Command::Persist { key: &key }]);
    for fetch in records.plan(persist.bytes()) {
        records.fetch(&fetch).unwrap();
    }
    pair.apply(1, &[], &persist);
    assert_eq!(pair.leader.unfetched_reads(), 0, "a write fetches the old record of its key");
    pair.drain();
    assert_eq!(pair.leader.view().get(&qualify(2, b"3")).unwrap().unwrap().value, &b"value"[..]);
}

#[test]
fn flushall_keeps_saved_replies_and_clears_the_disk_unless_they_are_many() {
    for (replies, is_cold, clears) in
        [(10, true, true), (300, true, false), (5_000, false, true), (17_000, false, false)]
    {
        let (pair, mut increments) = (Pair::new(true), Batch::new());
        for token in (0..replies).map(u32::to_be_bytes) {
            let name = RequestName { bytes: &token, sequence: 0, previous: None, keep_ms: 1_000 };
            let command = Command::Increment { key: b"n", by: 1 };
            increments.push(&Command::Once(Box::new(Once { name, command })));
        }
        let first = pair.apply(1, &[], &increments);
        pair.leader.checkpoint().unwrap();
        let flush = batch_of(&[Command::Clear]);
        for engine in [&pair.leader as &dyn Engine, &pair.follower] {
            match is_cold {
                true => apply_cold(engine, 2, &[], &flush),
                false => apply_under(Rules::NEWEST, engine, 2, &flush),
            };
        }
        assert_eq!(pair.leader.stats().cleared, clears);
        assert_eq!(pair.apply(3, &[], &increments), first);
        assert!(pair.leader.view().is_empty());
    }
}
