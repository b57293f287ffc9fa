//! The database as one library: the node, its frontends, its client, and the [`store`] in which
//! other services keep their state.

pub mod accounts;
mod compat;
pub mod http;
pub mod store;

pub use kv_client::{client, lock, service};
pub use kv_grpc as grpc;
pub use kv_line as line_server;
pub use kv_node::{api, config, log_lines, log_text, node, shards, survivor, visitors};
#[doc(hidden)]
pub use kv_node::{fuzz_frames, fuzz_frames_samples};
pub use kv_resp as resp_server;
