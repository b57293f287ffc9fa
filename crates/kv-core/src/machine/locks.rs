//! Lock commands and fenced commands.

use std::sync::Arc;

use super::execution::{Execution, integer};
use crate::effects::Effect;
use crate::lock::{Fenced, LockCommand, Turn};
use crate::reply::Reply;
use crate::table::Table;

impl<T: Table> Execution<'_, T> {
    pub(super) fn lock(&mut self, command: &LockCommand<'_>) -> Reply {
        let now_ms = self.time.now_ms();
        let locks = Arc::make_mut(self.locks);
        match *command {
            LockCommand::Acquire {
                name,
                owner,
                ttl_ms,
                wait_ms,
            } => match locks.acquire(now_ms, (name, owner), ttl_ms, wait_ms) {
                Ok(Turn::Holds(token)) => Reply::Version(token),
                Ok(Turn::Waits(before)) => integer(before),
                Ok(Turn::Out) => Reply::Nil,
                Err(error) => Reply::Error(error),
            },
            LockCommand::Renew { fence, ttl_ms } => locks
                .renew(now_ms, fence, ttl_ms)
                .map_or_else(Reply::Error, |()| Reply::Ok),
            LockCommand::Release { name, who } => {
                let (was_held, passed) = locks.release(now_ms, name, who);
                if let Some(passed) = passed {
                    self.table.emit(Effect::LockGranted(&passed));
                }
                Reply::Integer(i64::from(was_held))
            }
        }
    }

    pub(super) fn fenced(self, fenced: &Fenced<'_>) -> Result<Reply, T::Error> {
        match self.locks.check(fenced.fence) {
            Ok(()) => self.run(&fenced.command),
            Err(error) => Ok(Reply::Error(error)),
        }
    }
}
