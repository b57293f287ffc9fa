//! The database as one library: the node, its frontends, its client, and the [`store`] in which
//! other services keep their state.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use kv::store::{Location, Store};
//!
//! let location: Location = "./data".parse()?; // or a cluster: "db1:7379,db2:7379"
//! let store = Store::open(&location).await?;
//! store.put(b"app/greeting", b"hello").await?;
//! assert!(store.get(b"app/greeting").await?.is_some());
//! store.close().await?;
//! # Ok(())
//! # }
//! ```

pub mod accounts;
pub mod http;
pub mod store;

pub use kv_client::{client, lock, service};
pub use kv_grpc as grpc;
pub use kv_line as line_server;
pub use kv_node::{api, config, log_lines, log_text, node, shards, survivor, visitors};
#[doc(hidden)]
pub use kv_node::{fuzz_frames, fuzz_frames_samples};
pub use kv_resp as resp_server;
