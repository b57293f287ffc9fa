//! Which basis is chosen, and which reads an inherited lease covers.

use core::convert::Infallible;

use bytes::{Bytes, BytesMut};
use kv_core::shards::{Decision, Part, PartStep, Shift, ShiftStep};
use kv_core::{
    Deadline, Expiry, MapTable, Put, Reply, ReplyError, StateMachine, Transaction, begin_payload,
    hash_slot,
};
use stdx::Prng;

use super::*;

#[derive(Clone, Default)]
struct Replica {
    machine: StateMachine,
    table: MapTable,
    epoch: Option<u64>,
    inheritance: Option<Arc<Inheritance>>,
    has_read_lease: bool,
    in_flight: InFlight,
    age: Option<Duration>,
}

impl Evidence for Replica {
    fn leader_lease(&self) -> Option<u64> {
        self.epoch
    }

    fn keeps_leader_lease(&self, epoch: u64) -> bool {
        self.epoch == Some(epoch)
    }

    fn inherited_lease(&self) -> Option<Arc<Inheritance>> {
        self.inheritance.clone()
    }

    fn read_lease(&self) -> Option<impl Deref<Target = InFlight>> {
        self.has_read_lease.then_some(&self.in_flight)
    }

    fn in_flight(&self) -> impl Deref<Target = InFlight> {
        &self.in_flight
    }

    fn is_within(&self, bound: Duration) -> bool {
        self.age.is_some_and(|age| age <= bound)
    }
}

impl Replica {
    /// Holds `old`, and `brief` until 1,500 ms.
    fn new() -> Self {
        let mut replica = Self::default();
        replica
            .apply(&entry(1_000, &[Command::Put(Put::new(b"old", b"1")), until(b"brief", 1_500)]));
        replica
    }

    fn apply(&mut self, payload: &[u8]) -> Vec<Reply> {
        let mut replies = Vec::new();
        self.machine.apply_entry(&mut self.table, payload, Some(&mut replies)).unwrap();
        replies
    }

    fn get(&mut self, key: &[u8]) -> Reply {
        self.apply(&entry(self.machine.now_ms(), &[Command::Get { key }])).remove(0)
    }

    fn covers(&self, limbo: &[Bytes], reads: &ReadSet<'_>) -> bool {
        let deadlines = self.table.0.values().map(|(meta, _)| meta.expires_ms);
        let inheritance = Inheritance::of_entries(limbo, deadlines.filter(|it| *it > 0).min());
        let record = |key: &[u8]| {
            Ok::<_, Infallible>(self.table.0.get(key).map(|(meta, value)| (*meta, value.into())))
        };
        let basis = Basis::InheritedLease(Arc::new(inheritance));
        basis.covers(self, reads, self.machine.time(), record) == Ok(true)
    }
}

fn batch(commands: &[Command<'_>]) -> Batch {
    let mut batch = Batch::new();
    commands.iter().for_each(|command| batch.push(command));
    batch
}

fn entry(time: u64, commands: &[Command<'_>]) -> Bytes {
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, time);
    payload.extend_from_slice(batch(commands).bytes());
    payload.freeze()
}

fn until(key: &[u8], deadline_ms: u64) -> Command<'_> {
    Command::Put(Put {
        expiry: Expiry::Set(Deadline::At(deadline_ms.cast_signed())),
        ..Put::new(key, b"1")
    })
}

fn together(then: Vec<Command<'_>>) -> Box<Transaction<'_>> {
    Box::new(Transaction { then, ..Transaction::default() })
}

#[track_caller]
fn check(limbo: &[Bytes], served: &[&str], waiting: &[&str]) {
    let covers = |keys: &[&str]| {
        Replica::new().covers(limbo, &keys.iter().map(|key| key.as_bytes()).collect())
    };
    for key in served {
        assert!(covers(&[key]) && covers(served), "{key}");
    }
    for key in waiting {
        assert!(!covers(&[key]) && !covers(&[served, &[key]].concat()), "{key}");
    }
    assert!(!covers(&[]));
}

#[test]
fn the_broadest_basis_is_chosen_and_is_confirmed_only_while_it_lasts() {
    let second = Duration::from_secs(1);
    let inherit = || Some(Arc::new(Inheritance::of_entries(&[], None)));
    let (bounded, mut replica) = (Freshness::Within(second), Replica::default());
    assert!(Basis::choose(&replica, bounded).is_none());
    assert!(matches!(Basis::choose(&replica, Freshness::Any), Some(Basis::Applied)));

    replica.inheritance = inherit();
    let inherited = Basis::choose(&replica, bounded).unwrap();
    assert!(matches!(inherited, Basis::InheritedLease(_)));
    replica.has_read_lease = true;
    replica.age = Some(second);
    let leased = Basis::choose(&replica, Freshness::Linearizable).unwrap();
    assert!(matches!(leased, Basis::ReadLease { is_clear: false }));
    let proven = Basis::choose(&replica, bounded).unwrap();
    assert!(matches!(proven, Basis::StalenessProof(_)));
    replica.epoch = Some(1);
    let leading = Basis::choose(&replica, bounded).unwrap();
    assert!(matches!(leading, Basis::LeaderLease(1)));

    let (epoch, age) = (Some(2), Some(2 * second));
    let later = Replica { epoch, age, inheritance: inherit(), ..Replica::default() };
    for basis in [inherited, proven, leading] {
        assert!(basis.confirm(&replica) && !basis.confirm(&later), "{basis:?}");
    }
    assert!(leased.confirm(&later));
}

#[test]
fn what_a_command_in_limbo_may_change_waits() {
    let rename = Command::Rename { source: b"a", target: b"b", only_if_absent: false };
    let limbo = [entry(1_001, &[rename, Command::Get { key: b"old" }])];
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
    for (time, prefix, is_covered) in [
        (1_001, "a", false),
        (1_001, "ab", false),
        (1_001, "ac", true),
        (1_001, "", false),
        (1_500, "ac", false),
    ] {
        let limbo = [entry(time, &[Command::Put(Put::new(b"ab", b""))])];
        let reads = ReadSet::Prefix(prefix.as_bytes());
        assert_eq!(Replica::new().covers(&limbo, &reads), is_covered, "{time} {prefix:?}");
    }
}

#[test]
fn a_read_of_unnamed_keys_depends_on_everything_even_beside_a_named_key() {
    let get = |key| Command::Get { key };
    let both = batch(&[get(b"a"), Command::Transaction(together(vec![get(b"b")]))]);
    assert_eq!(ReadSet::of(&both), ReadSet::Keys(vec![b"a", b"b"]));
    for wide in [Command::Count, Command::Scan { cursor: 0, count: 1, pattern: b"" }] {
        let reads = vec![get(b"a"), wide];
        assert_eq!(ReadSet::of(&batch(&reads)), ReadSet::Everything);
        let reads = [Command::Transaction(together(reads))];
        assert_eq!(ReadSet::of(&batch(&reads)), ReadSet::Everything);
    }
}

/// A write, or a step of a slot migration or of a cross-shard transaction.
fn random_command<'a>(prng: &mut Prng, key: &'a [u8], time: u64) -> Command<'a> {
    let (slot, increment) = (hash_slot(key), Command::Increment { key, by: 1 });
    let part = |step| Command::Part(Box::new(Part { id: key, step }));
    let shift = |step| Command::Shift(Box::new(Shift { id: 1, step }));
    match prng.below(8) {
        0 => part(PartStep::Hold { decider: slot, part: together(vec![increment]) }),
        1 => part(PartStep::Finish { slot, decision: Decision::Then, keep_ms: 0 }),
        2 => shift(ShiftStep::Freeze { slots: [slot].into_iter().collect() }),
        3 => shift(ShiftStep::Thaw),
        4 | 5 => until(key, time + prng.range(1..8)),
        _ => increment,
    }
}

#[test]
fn no_part_of_the_limbo_changes_locks_or_migrates_a_covered_key() {
    let keys = [&b"a"[..], b"b", b"c"];
    let mut served = Vec::new();
    for seed in 0..500 {
        let (mut prng, mut replica) = (Prng::from_seed(seed), Replica::new());
        let log = (1_001..1_009).map(|time| {
            let key = keys[prng.index(keys.len())];
            entry(time, &[random_command(&mut prng, key, time)])
        });
        let log: Vec<_> = log.collect();
        let (applied, limbo) = log.split_at(5 + prng.index(3));
        for payload in applied {
            replica.apply(payload);
        }
        for key in keys.into_iter().filter(|key| replica.covers(limbo, &ReadSet::Key(key))) {
            let mut old_leader = replica.clone();
            let reply = old_leader.get(key);
            for payload in limbo {
                old_leader.apply(payload);
                assert_eq!(old_leader.get(key), reply, "seed {seed}");
            }
            served.push(reply);
        }
    }
    assert!(served.contains(&Reply::Value(Some("2".into()))));
    for refusal in [ReplyError::Held, ReplyError::Elsewhere] {
        assert!(served.contains(&Reply::Error(refusal)), "{refusal}");
    }
}
