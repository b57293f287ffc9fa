//! The limits of one run, and the record of having exceeded one.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mlua::Lua;

/// Steps of a library function between two readings of the clock.
const STEPS_PER_CHECK: usize = 1 << 14;

/// The longest input of [`Budget::decode`] that is converted without the allocator's limit. A byte
/// yields at most a table and a slot, so that takes a few hundred KiB.
const UNMETERED_BYTES_MAX: usize = 4 << 10;

/// The deepest nesting of tables in a reply, in JSON and in `MessagePack`.
pub(crate) const DEPTH_MAX: usize = 1_000;

/// The limits of a script.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// The duration of one run, including its calls to the host.
    pub time: Duration,
    /// The size of the Lua heap, and of a reply or encoded string.
    pub memory_bytes: usize,
}

/// Why a script was stopped. Its writes must be discarded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Abort {
    /// It exceeded [`Limits::time`].
    Time,
    /// It exceeded [`Limits::memory_bytes`].
    Memory,
    /// The [`KillSwitch`] was used.
    Killed,
    /// The host refused to continue.
    Host,
}

/// Stops the running script from another thread.
#[derive(Clone, Debug, Default)]
pub struct KillSwitch(Arc<Switch>);

#[derive(Debug, Default)]
struct Switch {
    is_running: AtomicBool,
    is_killed: AtomicBool,
}

impl KillSwitch {
    /// Aborts the running script. Returns false if there is none.
    #[must_use]
    pub fn kill(&self) -> bool {
        self.0.is_killed.store(true, Ordering::SeqCst);
        self.0.is_running.load(Ordering::SeqCst)
    }
}

/// Asks for more time.
pub(crate) type Extend = Box<dyn Fn() -> Result<Duration, Abort>>;

/// The remaining time of the current run. Once it is aborted, every check fails.
pub(crate) struct Budget {
    pub(crate) limits: Limits,
    switch: KillSwitch,
    extend: Extend,
    /// A script is running, as opposed to being loaded.
    pub(crate) may_extend: Cell<bool>,
    deadline: Cell<Option<Instant>>,
    steps: Cell<usize>,
    aborted: Cell<Option<Abort>>,
}

impl Budget {
    pub(crate) const fn new(limits: Limits, switch: KillSwitch, extend: Extend) -> Self {
        Self {
            limits,
            switch,
            extend,
            may_extend: Cell::new(false),
            deadline: Cell::new(None),
            steps: Cell::new(0),
            aborted: Cell::new(None),
        }
    }

    pub(crate) fn begin(&self, time: Duration) {
        self.deadline.set(Instant::now().checked_add(time));
        self.switch.0.is_killed.store(false, Ordering::SeqCst);
        self.switch.0.is_running.store(true, Ordering::SeqCst);
    }

    /// Ends the run, and returns why it was aborted.
    pub(crate) fn end(&self) -> Option<Abort> {
        self.switch.0.is_running.store(false, Ordering::SeqCst);
        self.deadline.set(None);
        self.aborted.take()
    }

    /// Aborts the run, and returns the error that unwinds the script.
    pub(crate) fn abort(&self, reason: Abort) -> mlua::Error {
        self.aborted.set(self.aborted.get().or(Some(reason)));
        mlua::Error::runtime("the script was aborted")
    }

    pub(crate) fn check(&self) -> mlua::Result<()> {
        let reason = match (self.aborted.get(), self.deadline.get()) {
            (Some(reason), _) => reason,
            (_, Some(_)) if self.switch.0.is_killed.load(Ordering::Relaxed) => Abort::Killed,
            (_, Some(deadline)) if Instant::now() >= deadline => {
                let more = if self.may_extend.get() { (self.extend)() } else { Err(Abort::Time) };
                let more = more.map_err(|reason| self.abort(reason))?;
                self.deadline.set(Instant::now().checked_add(more).or(Some(deadline)));
                return Ok(());
            }
            _ => return Ok(()),
        };
        Err(self.abort(reason))
    }

    /// Counts work in a library function, and checks the clock periodically.
    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> mlua::Result<()> {
        let spent = self.steps.get().saturating_add(steps);
        if spent < STEPS_PER_CHECK {
            self.steps.set(spent);
            return Ok(());
        }
        self.steps.set(0);
        self.check()
    }

    /// Calls `build`, which turns `input_bytes` into Lua values and runs no script code.
    ///
    /// Under a memory limit, `mlua` makes a protected call for each string, table and element, and
    /// in Lua 5.1 that allocates two closures. So for a short input, the limit is checked afterwards.
    pub(crate) fn decode<T>(
        &self,
        lua: &Lua,
        input_bytes: usize,
        build: impl FnOnce() -> mlua::Result<T>,
    ) -> mlua::Result<T> {
        if input_bytes > UNMETERED_BYTES_MAX {
            return build();
        }
        let limit = lua.set_memory_limit(0)?;
        // A script can catch a panic, and must not go on without a limit.
        let built = catch_unwind(AssertUnwindSafe(build));
        lua.set_memory_limit(limit)?;
        let built = built.unwrap_or_else(|panic| resume_unwind(panic));
        if lua.used_memory() > self.limits.memory_bytes {
            return Err(self.abort(Abort::Memory));
        }
        built
    }

    /// Checks the size of a buffer outside the Lua heap, as one step.
    pub(crate) fn hold(&self, bytes: usize) -> mlua::Result<()> {
        if bytes > self.limits.memory_bytes {
            return Err(self.abort(Abort::Memory));
        }
        self.spend(16)
    }
}
