//! Child processes that end with their test.

use std::process::{Child, Command};

use crate::eventually;

/// A child process that is killed and reaped when this is dropped.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Sends a signal, named as for `kill`: `-STOP`.
    pub fn signal(&self, name: &str) {
        // The shell's own `kill`: the program of that name is not installed everywhere.
        let status = Command::new("sh")
            .args(["-c", r#"kill "$0" "$1""#, name, &self.0.id().to_string()])
            .status();
        assert!(status.expect("sh runs").success(), "kill {name}");
    }

    /// Returns true once the process has exited.
    pub fn has_ended(&mut self) -> bool {
        self.0.try_wait().expect("our own child").is_some()
    }

    /// Waits for the process to exit. Returns its exit code, or `None` if a signal ended it.
    #[track_caller]
    pub fn wait(&mut self) -> Option<i32> {
        eventually("the process ends", || self.has_ended());
        self.0.wait().expect("our own child").code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error means that it has ended already. SIGKILL ends a stopped process too.
        let _ended = self.0.kill();
        let _ended = self.0.wait();
    }
}
