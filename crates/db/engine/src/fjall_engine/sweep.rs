//! The sweep of an entry, and its commands while expired records remain.

use std::sync::atomic::Ordering;

use kv_core::batch::SweptKeys;
use kv_core::machine::{EXPIRE_CHUNK, Sweep};
use kv_core::{Command, Recorded, Recording, Reply};
use parking_lot::RwLockWriteGuard;

use super::FjallEngine;
use crate::error::EngineError;
use crate::reply_limit::ReplyLimit;
use crate::state::State;

impl FjallEngine {
    /// Runs commands one by one, each after the expiry of the keys that it could see.
    #[cold]
    pub(super) fn run_with_backlog(
        &self,
        (mut commands, mut sweep): (&[u8], Sweep),
        changes: &mut Recording,
        mut replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), EngineError> {
        let mut limit = ReplyLimit::default();
        while !commands.is_empty() {
            let command = Command::decode(&mut commands).map_err(EngineError::Entry)?;
            let mut state = self.state.write();
            let reply = loop {
                let State { machine, store, .. } = &mut *state;
                let table = &mut Recorded { table: store, changes };
                let expired = machine.expire_for(table, &command)?;
                self.expired.fetch_add(expired as u64, Ordering::Relaxed);
                if expired < EXPIRE_CHUNK {
                    break machine.execute(table, &command, replies.is_some())?;
                }
                RwLockWriteGuard::bump(&mut state);
            };
            if let Some(replies) = &mut replies {
                replies.push(reply);
                limit.enforce(replies);
            }
        }
        let state = self.state.write();
        state.machine.extend_sweep(&mut sweep);
        self.sweep(state, &mut sweep, changes)
    }

    /// Advances the time and removes expired records. Returns the entry's commands, and its
    /// finished sweep.
    pub(super) fn begin<'p>(
        &self,
        payload: &'p [u8],
        changes: &mut Recording,
    ) -> Result<(&'p [u8], Sweep), EngineError> {
        let (mut state, mut sweep) = (self.state.write(), Sweep::of(payload));
        let live = &mut *state;
        live.is_applying = true;
        let commands = live.machine.begin(&live.store, payload)?;
        for (nth, key) in (1..).zip(SweptKeys::of(payload).into_iter().flat_map(SweptKeys::keys)) {
            let live = &mut *state;
            let mut table = Recorded { table: &mut live.store, changes };
            let was_due = live.machine.sweep_key(&mut table, key)?;
            self.expired.fetch_add(was_due.into(), Ordering::Relaxed);
            if nth % EXPIRE_CHUNK == 0 {
                RwLockWriteGuard::bump(&mut state);
            }
        }
        self.sweep(state, &mut sweep, changes)?;
        Ok((commands, sweep))
    }

    /// Finishes a sweep, letting readers in between.
    fn sweep(
        &self,
        mut state: RwLockWriteGuard<'_, State>,
        sweep: &mut Sweep,
        changes: &mut Recording,
    ) -> Result<(), EngineError> {
        while !sweep.is_done() {
            let live = &mut *state;
            let mut table = Recorded { table: &mut live.store, changes };
            let expired = live.machine.sweep(&mut table, sweep)?;
            self.expired.fetch_add(expired as u64, Ordering::Relaxed);
            if !sweep.is_done() {
                RwLockWriteGuard::bump(&mut state);
            }
        }
        Ok(())
    }
}
