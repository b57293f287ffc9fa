//! The settings of a Redis listener.

use core::fmt;

use crate::script::ScriptCall;

/// Runs `EVAL` and its relatives. After an error, which is the reply, their writes are discarded.
pub type Scripting = Box<dyn Fn(&mut ScriptCall<'_, '_, '_>) -> Result<(), String> + Send + Sync>;

/// What all connections of a region share.
#[derive(Default)]
pub struct Settings {
    /// `SET NX` and its relatives are allowed, and decided by this region alone.
    pub has_local_conditions: bool,
    /// The memory limit that `CONFIG GET` reports; 0 for none.
    pub memory_bytes_max: u64,
    /// The script interpreter.
    pub scripting: Option<Scripting>,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Settings")
    }
}
