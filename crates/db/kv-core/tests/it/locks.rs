//! Locks: the order of waiters, and fencing tokens.

use bytes::BytesMut;
use kv_core::limits::{LOCK_OWNER_BYTES_MAX, LOCK_WAITERS_MAX, LOCKS_BYTES_MAX};
use kv_core::{
    Claimant, Command, Fence, Fenced, LockCommand, Once, Put, Reply, ReplyError, RequestName,
    StateMachine, Transaction, Turn,
};

use crate::table::{MapTable, apply};

#[derive(Default)]
struct World {
    machine: StateMachine,
    table: MapTable,
    now_ms: u64,
}

impl World {
    fn apply(&mut self, command: &Command<'_>) -> Reply {
        apply(&mut self.machine, &mut self.table, self.now_ms, command)
    }

    /// Requests the lock `l` with a TTL of 10 s.
    fn acquire(&mut self, owner: &str, wait_ms: u64) -> Reply {
        self.apply(&Command::Lock(LockCommand::Acquire {
            name: b"l",
            owner: owner.as_bytes(),
            ttl_ms: 10_000,
            wait_ms,
        }))
    }

    fn token(&mut self, owner: &str) -> u64 {
        match self.acquire(owner, 0) {
            Reply::Version(token) => token,
            other => panic!("{owner}: {other:?}"),
        }
    }

    fn release(&mut self, who: Claimant<'_>) -> Reply {
        let name = b"l";
        self.apply(&Command::Lock(LockCommand::Release { name, who }))
    }

    fn turn(&self, owner: &str) -> Turn {
        self.machine.turn(b"l", owner.as_bytes())
    }

    fn write(&mut self, token: u64) -> Reply {
        self.apply(&fenced(token, Command::Put(Put::new(b"k", b"v"))))
    }

    /// Simulates a restart or a snapshot install.
    fn restore(&mut self) {
        let mut state = BytesMut::new();
        self.machine.encode(&mut state);
        let restored = StateMachine::decode(&state).unwrap();
        assert_eq!(restored, self.machine);
        for end in 0..state.len() {
            assert!(StateMachine::decode(&state[..end]).is_err(), "cut at {end}");
        }
        self.machine = restored;
    }
}

fn fenced(token: u64, command: Command<'_>) -> Command<'_> {
    let fence = Fence { name: b"l", token };
    Command::Fenced(Box::new(Fenced { fence, command }))
}

#[test]
fn a_lock_goes_to_those_who_wait_in_the_order_in_which_they_came() {
    let mut world = World::default();
    let first = world.token("a");
    assert_eq!(world.token("a"), first, "an owner has one place");
    assert_eq!(world.acquire("b", 0), Reply::Nil);
    assert_eq!(world.acquire("c", 60_000), Reply::Integer(1));
    assert_eq!(world.acquire("b", 60_000), Reply::Integer(2));
    assert_eq!(world.acquire("d", 60_000), Reply::Integer(3));
    assert_eq!(world.acquire("c", 60_000), Reply::Integer(1));
    assert_eq!([world.turn("d"), world.turn("e")], [Turn::Waits(3), Turn::Out]);
    world.restore();

    assert_eq!(world.release(Claimant::Token(first)), Reply::Integer(1));
    let Turn::Holds(second) = world.turn("c") else {
        panic!("{:?}", world.turn("c"));
    };
    assert!(second > first);
    // One waiter gives up, and the lock expires.
    assert_eq!(world.release(Claimant::Owner(b"b")), Reply::Integer(0));
    assert_eq!(world.turn("b"), Turn::Out);
    world.restore();
    assert_eq!(world.machine.next_lock_end(), Some(10_000));
    world.now_ms = 10_000;
    world.apply(&Command::Tick);
    assert!(matches!(world.turn("d"), Turn::Holds(third) if third > second));
    assert_eq!(world.machine.next_lock_end(), Some(20_000));
    assert_eq!(world.release(Claimant::Owner(b"d")), Reply::Integer(1));
    assert_eq!(world.machine.lock(b"l"), None);
    assert_eq!(world.machine.next_lock_end(), None);
}

#[test]
fn whose_own_time_to_wait_is_over_never_gets_the_lock() {
    let mut world = World::default();
    world.token("a");
    assert_eq!(world.acquire("b", 5_000), Reply::Integer(1));
    assert_eq!(world.acquire("c", 15_000), Reply::Integer(2));
    world.now_ms = 5_000;
    world.apply(&Command::Tick);
    assert_eq!(world.turn("b"), Turn::Out);
    world.now_ms = 10_000;
    world.apply(&Command::Tick);
    assert_eq!(world.turn("b"), Turn::Out);
    assert!(matches!(world.turn("c"), Turn::Holds(_)));
    // A client that asks again after that is queued again.
    assert_eq!(world.acquire("b", 5_000), Reply::Integer(1));
    world.now_ms = 15_000;
    assert_eq!(world.acquire("d", 1_000), Reply::Integer(1));
    assert_eq!(world.acquire("b", 1_000), Reply::Integer(2));
    assert_eq!(world.acquire("d", 0), Reply::Nil, "it doesn't wait any more");
    assert_eq!([world.turn("d"), world.turn("b")], [Turn::Out, Turn::Waits(1)]);
}

#[test]
fn a_write_takes_effect_only_while_its_lock_is_held() {
    let mut world = World::default();
    let unknown = Reply::Error(ReplyError::UnknownToken);
    assert_eq!(world.write(7), unknown, "no lock was ever taken");
    let old = world.token("a");
    assert_eq!(world.write(old), Reply::Ok);
    assert_eq!([world.write(0), world.write(old + 1)], [unknown.clone(), unknown]);
    // It has expired and has no waiter: a client that sees it free may rely on that.
    world.now_ms = 10_000;
    let refused = |current| Reply::Error(ReplyError::Fenced { current });
    assert_eq!(world.write(old), refused(0));
    let new = world.token("b");
    assert_eq!([world.write(old), world.write(new)], [refused(new), Reply::Ok]);
    world.restore();
    assert_eq!([world.write(old), world.write(new)], [refused(new), Reply::Ok]);
    // Renewal checks the token too.
    let renew = |token| {
        let fence = Fence { name: b"l", token };
        let ttl_ms = 30_000;
        Command::Lock(LockCommand::Renew { fence, ttl_ms })
    };
    assert_eq!(world.apply(&renew(old)), refused(new));
    assert_eq!(world.apply(&renew(new)), Reply::Ok);
    world.now_ms = 39_999;
    assert_eq!(world.write(new), Reply::Ok);
    assert_eq!(world.release(Claimant::Token(old)), Reply::Integer(0));
    assert_eq!(world.release(Claimant::Token(new)), Reply::Integer(1));
    assert_eq!(world.write(new), refused(0));
}

#[test]
fn who_is_fenced_off_is_told_who_has_the_lock() {
    for (current, holder) in [(0, "the lock is not held"), (7, "the lock is now held with token 7")]
    {
        let message = ReplyError::Fenced { current }.to_string();
        assert_eq!(message, format!("stale fencing token: {holder}"));
    }
}

#[test]
fn a_token_is_above_all_before_it_and_not_below_the_time() {
    let mut world = World { now_ms: 1_750_000_000_000, ..World::default() };
    let first = world.token("a");
    assert_eq!(first, 1_750_000_000_000);
    world.release(Claimant::Token(first));
    assert_eq!(world.token("a"), first + 1, "in the same millisecond");
    // `Clear` deletes all keys, but a lock is not a key.
    assert_eq!(world.apply(&Command::Clear), Reply::Ok);
    assert_eq!(world.write(first + 1), Reply::Ok);
}

#[test]
fn a_fenced_request_that_is_repeated_gets_its_first_answer() {
    let mut world = World::default();
    let token = world.token("a");
    let increment = fenced(token, Command::Increment { key: b"n", by: 1 });
    let name = RequestName { bytes: b"once", sequence: 0, previous: None, keep_ms: 600_000 };
    let once = Command::Once(Box::new(Once { name, command: increment }));
    assert_eq!(world.apply(&once), Reply::Integer(1));
    world.release(Claimant::Token(token));
    assert_eq!(world.apply(&once), Reply::Integer(1), "it was executed in time");
}

#[test]
fn a_transaction_writes_and_frees_the_lock_at_one_moment() {
    let mut world = World::default();
    let token = world.token("a");
    let who = Claimant::Token(token);
    let transaction = Transaction {
        then: vec![
            Command::Put(Put::new(b"k", b"done")),
            Command::Lock(LockCommand::Release { name: b"l", who }),
        ],
        ..Transaction::default()
    };
    let whole = fenced(token, Command::Transaction(Box::new(transaction)));
    let Reply::Transaction(done) = world.apply(&whole) else {
        panic!("it was refused");
    };
    assert_eq!(done.replies, [Reply::Ok, Reply::Integer(1)]);
    let refused = Reply::Error(ReplyError::Fenced { current: 0 });
    assert_eq!(world.apply(&whole), refused);
}

#[test]
fn no_more_is_held_than_may_be() {
    let mut world = World::default();
    world.token("holder");
    for at in 0..LOCK_WAITERS_MAX {
        let place = Reply::Integer(i64::try_from(at + 1).unwrap());
        assert_eq!(world.acquire(&at.to_string(), 1_000), place);
    }
    let refused = Reply::Error(ReplyError::TooManyLocks);
    assert_eq!(world.acquire("one more", 1_000), refused);
    world.now_ms = 1_000;
    assert_eq!(world.acquire("one more", 1_000), Reply::Integer(1));

    let owner = [b'o'; LOCK_OWNER_BYTES_MAX];
    let mut taken = 0;
    let mut take = |world: &mut World, ttl_ms| {
        let name = format!("{taken:01000}");
        taken += 1;
        world.apply(&Command::Lock(LockCommand::Acquire {
            name: name.as_bytes(),
            owner: &owner,
            ttl_ms,
            wait_ms: 0,
        }))
    };
    while take(&mut world, 5_000) != refused {}
    let mut state = BytesMut::new();
    world.machine.encode(&mut state);
    let bytes = state.len();
    assert!((LOCKS_BYTES_MAX * 9 / 10..LOCKS_BYTES_MAX).contains(&bytes), "{bytes}");
    world.now_ms += 5_000;
    assert!(matches!(take(&mut world, 5_000), Reply::Version(_)));
}
