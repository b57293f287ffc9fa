//! Locks, with FIFO queues and fencing tokens.
//!
//! Acquiring a lock returns a *fencing token*, greater than every token issued before for any lock.
//! A write that carries a lock and token (a [`Fence`]) executes only while the lock is held with
//! that token. This is checked at the write's position in the log, so a paused holder or a delayed
//! message cannot do harm.
//!
//! A lock expires by cluster time (see [`crate::time`]) unless it is renewed. When it expires or is
//! released, it passes to the first waiter whose own wait has not expired.
//!
//! # Trade-offs
//!
//! * A fence is valid exactly as long as its lock is held, not until the next acquisition. So a
//!   free lock needs no state, and a client that sees it free knows that its last holder cannot
//!   write.
//! * Tokens are at least the cluster time in milliseconds. They keep increasing when a cluster is
//!   rebuilt from an old copy, which matters to external systems that compare them.
//! * Locks are not records: no key addresses them, and `FLUSHALL` does not remove them. All are
//!   held in memory and written by every checkpoint, hence [`LOCKS_BYTES_MAX`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::BytesMut;

use crate::command::Command;
use crate::limits::{LOCK_NAME_BYTES_MAX, LOCK_OWNER_BYTES_MAX, LOCK_WAITERS_MAX, LOCKS_BYTES_MAX};
use crate::planted::{Planted, planted};
use crate::reply::ReplyError;
use crate::wire::{DecodeError, put_number, put_string, take_number, take_string};

/// An operation on a lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LockCommand<'a> {
    /// Acquires the lock or queues for it. Reply: `Version` (the fencing token) if this owner holds
    /// it; `Integer` (the number of owners ahead) while it waits; `Nil` if it does not wait.
    ///
    /// Repeating it only updates the times: an owner is queued at most once.
    Acquire {
        /// The lock.
        name: &'a [u8],
        /// A unique identifier of the client.
        owner: &'a [u8],
        /// The time to live, in milliseconds.
        ttl_ms: u64,
        /// The longest wait, in milliseconds; 0 does not wait.
        wait_ms: u64,
    },
    /// Restarts the time to live. Reply: `Ok`, or an error if the token is stale or unknown.
    Renew {
        /// The lock, and the token under which it is held.
        fence: Fence<'a>,
        /// In milliseconds.
        ttl_ms: u64,
    },
    /// Releases the lock or leaves its queue. Reply: `Integer`, 1 if it was held, else 0.
    Release {
        /// The lock.
        name: &'a [u8],
        /// The holder or waiter.
        who: Claimant<'a>,
    },
}

/// Identifies a holder or waiter of a lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Claimant<'a> {
    /// The holder with this fencing token.
    Token(u64),
    /// This owner, who holds it or waits for it.
    Owner(&'a [u8]),
}

/// A lock, and the fencing token with which it must be held.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fence<'a> {
    /// The lock.
    pub name: &'a [u8],
    /// The token.
    pub token: u64,
}

/// A command that is executed only while a lock is held.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fenced<'a> {
    /// The lock and its token.
    pub fence: Fence<'a>,
    /// The command. It has no idempotency key (see [`crate::Once`]) and no other fence.
    pub command: Command<'a>,
}

/// The state of a held lock.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HeldLock {
    /// The holder.
    pub owner: Box<[u8]>,
    /// Its token.
    pub token: u64,
    /// Its expiry unless it is renewed, in [`crate::ClusterTime`].
    pub ends_ms: u64,
    /// The number of waiters.
    pub waiting: usize,
}

/// The grant of a lock to an owner that waited for it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Passed {
    /// The lock.
    pub name: Box<[u8]>,
    /// The new holder.
    pub owner: Box<[u8]>,
}

/// An owner's status for a lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Turn {
    /// It holds the lock with this token.
    Holds(u64),
    /// It waits behind this many owners, the holder included.
    Waits(usize),
    /// Neither.
    Out,
}

/// All locks that are held.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Locks {
    /// The last fencing token issued.
    last: u64,
    held: BTreeMap<Box<[u8]>, Lock>,
    /// The locks, ordered by expiry.
    ends: BTreeSet<(u64, Box<[u8]>)>,
    /// Their size, counted against [`LOCKS_BYTES_MAX`].
    bytes: usize,
    pub(crate) planted: Planted,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct Lock {
    owner: Box<[u8]>,
    token: u64,
    ends_ms: u64,
    queue: VecDeque<Ticket>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct Ticket {
    owner: Box<[u8]>,
    ttl_ms: u64,
    /// The end of its owner's wait.
    ends_ms: u64,
}

impl Lock {
    /// Removes the matching tickets, and returns the bytes that they were charged.
    fn forget_tickets(&mut self, are_over: impl Fn(&Ticket) -> bool) -> usize {
        let mut bytes = 0;
        self.queue.retain(|ticket| {
            let is_over = are_over(ticket);
            if is_over {
                bytes += cost(&[], &ticket.owner);
            }
            !is_over
        });
        bytes
    }
}

/// The bytes charged for a lock or a ticket besides names and owners. This exceeds their encoded
/// numbers, so [`LOCKS_BYTES_MAX`] also bounds the encoding.
const OVERHEAD_BYTES: usize = 48;

const fn cost(name: &[u8], owner: &[u8]) -> usize {
    name.len() + owner.len() + OVERHEAD_BYTES
}

impl Locks {
    /// The earliest expiry of any lock.
    pub(crate) fn next_end(&self) -> Option<u64> {
        self.ends.first().map(|(ends_ms, _)| *ends_ms)
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<HeldLock> {
        let lock = self.held.get(name)?;
        Some(HeldLock {
            owner: lock.owner.clone(),
            token: lock.token,
            ends_ms: lock.ends_ms,
            waiting: lock.queue.len(),
        })
    }

    /// Whether an owner holds the lock or waits for it.
    pub(crate) fn turn(&self, now_ms: u64, name: &[u8], owner: &[u8]) -> Turn {
        let Some(lock) = self.held.get(name) else {
            return Turn::Out;
        };
        if *lock.owner == *owner {
            return Turn::Holds(lock.token);
        }
        let waits = |ticket: &Ticket| *ticket.owner == *owner && ticket.ends_ms > now_ms;
        let place = lock.queue.iter().position(waits);
        place.map_or(Turn::Out, |before| Turn::Waits(before + 1))
    }

    /// Acquires the lock for an owner, or queues the owner.
    pub(crate) fn acquire(
        &mut self,
        now_ms: u64,
        (name, owner): (&[u8], &[u8]),
        ttl_ms: u64,
        wait_ms: u64,
    ) -> Result<Turn, ReplyError> {
        let ends_ms = now_ms.saturating_add(ttl_ms.max(1));
        let has_room = |bytes: usize| bytes + cost(name, owner) <= LOCKS_BYTES_MAX;
        let Some(lock) = self.held.get_mut(name) else {
            if !has_room(self.bytes) {
                return Err(ReplyError::TooManyLocks);
            }
            let token = next_token(&mut self.last, now_ms);
            let lock = Lock { owner: owner.into(), token, ends_ms, queue: VecDeque::new() };
            self.bytes += cost(name, owner);
            self.held.insert(name.into(), lock);
            self.ends.insert((ends_ms, name.into()));
            return Ok(Turn::Holds(token));
        };
        if *lock.owner == *owner {
            let token = lock.token;
            self.set_end(name, ends_ms);
            return Ok(Turn::Holds(token));
        }
        self.bytes -= lock.forget_tickets(|ticket| {
            ticket.ends_ms <= now_ms || wait_ms == 0 && *ticket.owner == *owner
        });
        if wait_ms == 0 {
            return Ok(Turn::Out);
        }
        let ticket_ends_ms = now_ms.saturating_add(wait_ms);
        if let Some(at) = lock.queue.iter().position(|it| *it.owner == *owner) {
            (lock.queue[at].ttl_ms, lock.queue[at].ends_ms) = (ttl_ms, ticket_ends_ms);
            return Ok(Turn::Waits(at + 1));
        }
        if lock.queue.len() >= LOCK_WAITERS_MAX || !has_room(self.bytes) {
            return Err(ReplyError::TooManyLocks);
        }
        self.bytes += cost(&[], owner);
        lock.queue.push_back(Ticket { owner: owner.into(), ttl_ms, ends_ms: ticket_ends_ms });
        Ok(Turn::Waits(lock.queue.len()))
    }

    /// Sets a lock to expire `ttl_ms` from now, which may be sooner than before.
    pub(crate) fn renew(
        &mut self,
        now_ms: u64,
        fence: Fence<'_>,
        ttl_ms: u64,
    ) -> Result<(), ReplyError> {
        self.check(fence)?;
        self.set_end(fence.name, now_ms.saturating_add(ttl_ms.max(1)));
        Ok(())
    }

    /// Releases the lock or removes a waiter. Returns whether the lock was held, and any grant.
    pub(crate) fn release(
        &mut self,
        now_ms: u64,
        name: &[u8],
        who: Claimant<'_>,
    ) -> (bool, Option<Passed>) {
        let Some(lock) = self.held.get_mut(name) else {
            return (false, None);
        };
        let is_holder = match who {
            Claimant::Token(token) => lock.token == token,
            Claimant::Owner(owner) => *lock.owner == *owner,
        };
        if is_holder {
            return (true, self.pass_on(now_ms, name));
        }
        if let Claimant::Owner(owner) = who {
            self.bytes -= lock.forget_tickets(|ticket| *ticket.owner == *owner);
        }
        (false, None)
    }

    /// Whether a lock is held under a token.
    pub(crate) fn check(&self, fence: Fence<'_>) -> Result<(), ReplyError> {
        let current = self.held.get(fence.name).map_or(0, |lock| lock.token);
        if planted!(self.planted, OldTokensPass) && fence.token <= current {
            return Ok(());
        }
        if fence.token == 0 || fence.token > self.last {
            return Err(ReplyError::UnknownToken);
        }
        if fence.token == current {
            return Ok(());
        }
        Err(ReplyError::Fenced { current })
    }

    /// Expires the lock with the earliest deadline, and returns any grant.
    pub(crate) fn end_first(&mut self, now_ms: u64) -> Option<Passed> {
        let (_, name) = self.ends.first()?;
        let name = name.clone();
        self.pass_on(now_ms, &name)
    }

    /// Grants a held lock to the first waiter that has not expired, or frees it.
    fn pass_on(&mut self, now_ms: u64, name: &[u8]) -> Option<Passed> {
        let late_ones_too = planted!(self.planted, LateWaiters);
        let lock = self.held.get_mut(name).expect("the caller has looked it up");
        self.ends.remove(&(lock.ends_ms, name.into()));
        self.bytes -= cost(name, &lock.owner);
        while let Some(ticket) = lock.queue.pop_front() {
            if !planted!(self.planted, WaitersStayCharged) {
                self.bytes -= cost(&[], &ticket.owner);
            }
            if ticket.ends_ms <= now_ms && !late_ones_too {
                continue;
            }
            self.bytes += cost(name, &ticket.owner);
            lock.owner = ticket.owner;
            lock.token = next_token(&mut self.last, now_ms);
            lock.ends_ms = now_ms.saturating_add(ticket.ttl_ms.max(1));
            self.ends.insert((lock.ends_ms, name.into()));
            return Some(Passed { name: name.into(), owner: lock.owner.clone() });
        }
        self.held.remove(name);
        None
    }

    fn set_end(&mut self, name: &[u8], ends_ms: u64) {
        let lock = self.held.get_mut(name).expect("the caller has looked it up");
        let before = core::mem::replace(&mut lock.ends_ms, ends_ms);
        self.ends.remove(&(before, name.into()));
        self.ends.insert((ends_ms, name.into()));
    }

    pub(crate) fn check_invariants(&self) {
        let mut bytes = 0;
        for (name, lock) in &self.held {
            assert!(lock.token <= self.last, "a lock's token was issued");
            assert!(self.ends.contains(&(lock.ends_ms, name.clone())), "every lock expires");
            let owners = lock.queue.iter().map(|it| &it.owner).chain([&lock.owner]);
            let owners = BTreeSet::from_iter(owners);
            assert_eq!(owners.len(), lock.queue.len() + 1, "an owner holds or waits once");
            bytes += owners.into_iter().map(|owner| cost(&[], owner)).sum::<usize>() + name.len();
        }
        assert_eq!(self.ends.len(), self.held.len(), "only held locks expire");
        assert_eq!(self.bytes, bytes, "the locks are charged their size");
    }

    /// The last fencing token issued.
    pub(crate) const fn last_token(&self) -> u64 {
        self.last
    }

    /// Ensures that later tokens are greater than this one.
    pub(crate) fn raise(&mut self, token: u64) {
        self.last = self.last.max(token);
    }

    /// Whether no lock was ever taken.
    pub(crate) const fn is_unused(&self) -> bool {
        self.last == 0
    }

    /// Appends the binary form: the last token and the number of locks. Each lock has its name,
    /// owner, token, expiry and counted tickets; each ticket its owner, TTL and the end of its
    /// wait.
    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.last);
        put_number(buf, self.held.len() as u64);
        for (name, lock) in &self.held {
            put_string(buf, name);
            put_string(buf, &lock.owner);
            put_number(buf, lock.token);
            put_number(buf, lock.ends_ms);
            put_number(buf, lock.queue.len() as u64);
            for ticket in &lock.queue {
                put_string(buf, &ticket.owner);
                put_number(buf, ticket.ttl_ms);
                put_number(buf, ticket.ends_ms);
            }
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(crate) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut locks = Self { last: take_number(input, "a token")?, ..Self::default() };
        for _ in 0..take_number(input, "locks")? {
            let name = take_string(input, "the name of a lock", LOCK_NAME_BYTES_MAX)?;
            let owner = take_owner(input)?;
            let (token, ends_ms) = (take_number(input, "a token")?, take_number(input, "a time")?);
            let mut queue = VecDeque::new();
            for _ in 0..take_number(input, "the waiters of a lock")? {
                let ticket = Ticket {
                    owner: take_owner(input)?,
                    ttl_ms: take_number(input, "a time")?,
                    ends_ms: take_number(input, "a time")?,
                };
                locks.bytes += cost(&[], &ticket.owner);
                queue.push_back(ticket);
            }
            locks.bytes += cost(name, &owner);
            let lock = Lock { owner, token, ends_ms, queue };
            locks.ends.insert((ends_ms, name.into()));
            locks.held.insert(name.into(), lock);
        }
        Ok(locks)
    }
}

/// A token greater than all earlier ones, and at least the cluster time.
const fn next_token(last: &mut u64, now_ms: u64) -> u64 {
    let next = last.saturating_add(1);
    *last = if next > now_ms { next } else { now_ms };
    *last
}

fn take_owner(input: &mut &[u8]) -> Result<Box<[u8]>, DecodeError> {
    take_string(input, "the owner of a lock", LOCK_OWNER_BYTES_MAX).map(Box::from)
}
