//! Keeps a pipeline's *enqueues*, such as `LPUSH`, behind its earlier *stores*, such as `HSET`, so
//! that a worker does not receive a job before the job's data.
//!
//! Nothing else is waited for, and later stores go ahead, so any number of jobs takes two rounds.
//! An enqueue with a hash tag does not wait: as in Redis Cluster, its slot keeps the pipeline's order.

use std::collections::BTreeSet;

use kv_core::slot::hash_tag;
use kv_core::{Command, database};

/// Finds the enqueues that follow a store.
#[derive(Default)]
pub(super) struct Enqueues {
    has_store: bool,
}

impl Enqueues {
    /// Takes the next command of a pipeline, and returns true if it is such an enqueue.
    #[inline]
    pub(super) fn must_wait(&mut self, command: &Command<'_>) -> bool {
        match command {
            Command::Put(_) | Command::MultiPut { .. } => self.has_store = true,
            Command::Call(call) => match call.op().name {
                "hset" | "hmset" | "hsetnx" | "hsetex" | "msetex" => self.has_store = true,
                "lpush" | "rpush" | "lpushx" | "rpushx" | "linsert" | "lmove" | "rpoplpush"
                | "sadd" | "smove" | "zadd" | "xadd" => {
                    // The stored key has a tag in every database but 0.
                    let mut names = call.keys().iter().map(|key| database::split(key).1);
                    return self.has_store && names.all(|name| hash_tag(name) == name);
                }
                _ => {}
            },
            Command::Once(once) => return self.must_wait(&once.command),
            Command::Fenced(fenced) => return self.must_wait(&fenced.command),
            _ => {}
        }
        false
    }
}

/// Selects the commands of a wave that are left for its next round.
#[derive(Default)]
pub(super) struct Deferral<'a> {
    enqueues: Enqueues,
    /// The keys of the deferred commands. Later commands on them must not overtake those.
    keys: BTreeSet<&'a [u8]>,
}

impl<'a> Deferral<'a> {
    /// Takes the next command of the wave. The first is never deferred.
    pub(super) fn defers(&mut self, command: &Command<'a>) -> bool {
        let mut is_deferred = self.enqueues.must_wait(command);
        if !is_deferred && !self.keys.is_empty() {
            command.for_each_key(&mut |key| is_deferred |= self.keys.contains(key));
        }
        if is_deferred {
            command.for_each_key(&mut |key| {
                self.keys.insert(key);
            });
        }
        is_deferred
    }
}
