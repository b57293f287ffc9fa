//! The controls of a sandbox whose nodes are the processes of a world.

use core::time::Duration;

use stdx::Instant;

use super::World;
use crate::process::Process;
use crate::replay::Replay;
use crate::sandbox::{Control, forward_ms};

impl<P: Process, T> World<P, T> {
    /// Begins or ends a fault.
    ///
    /// # Errors
    ///
    /// If a process refuses to start, or a clock would run backwards.
    pub fn inject(&mut self, control: Control) -> Result<(), String> {
        match control {
            Control::Crash(node) => self.crash(node),
            Control::Start(node) => self.start(node)?,
            Control::Pause(node) => self.pause(node),
            Control::Resume(node) => self.resume(node),
            Control::Cut(one, other) => self.network.cut(one, other),
            Control::Heal(one, other) => self.network.mend(one, other),
            Control::Drop(link, nth) => self.drops.add(link, nth),
            Control::Clock(node, step_ms) => {
                self.jump_clock(node, Duration::from_millis(forward_ms(step_ms)?));
            }
        }
        Ok(())
    }

    /// Calls `visit` with the time and the recording.
    pub fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay)) {
        visit(self.now, &mut self.replay);
    }
}
