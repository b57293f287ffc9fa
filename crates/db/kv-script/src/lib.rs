//! Internal: Redis's Lua scripting environment: a sandboxed Lua 5.1, the `redis` API and its
//! libraries.
//!
//! The crate knows nothing about storage. An [`Interpreter`] runs one script at a time on the
//! calling thread, and passes each `redis.call` to its [`Host`] as a RESP request.
//!
//! | Module | Content |
//! | --- | --- |
//! | `interpreter`, `functions`, `header` | compiling and running scripts and function libraries |
//! | `sandbox`, `budget` | the globals that scripts see, and the limits on time and memory |
//! | `api`, `convert` | the `redis` table, and conversions between Lua values and replies |
//! | `strings`, `pattern` | pattern matching that can be interrupted |
//! | `json`, `msgpack`, `packing`, `bit` | `cjson`, `cmsgpack`, `struct` and `bit` |
//!
//! # Limits
//!
//! A script that exceeds its [`Limits`] is *aborted*: no `pcall` or coroutine can catch that, and
//! the caller must discard its writes. An instruction hook checks the clock. Hooks do not run
//! inside C functions, so those that can run for long are guarded or replaced.

mod api;
mod bit;
mod budget;
mod convert;
mod functions;
mod header;
mod interpreter;
mod json;
mod msgpack;
mod native;
mod number;
mod packing;
mod pattern;
mod sandbox;
mod strings;

pub use api::Host;
pub use budget::{Abort, KillSwitch, Limits};
pub use functions::{FunctionInfo, Library};
pub use header::{Flags, LibraryHeader};
pub use interpreter::{Call, Interpreter, STACK_BYTES, Script};
