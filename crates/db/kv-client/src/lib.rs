//! The database's gRPC client, and the access control of services that use a cluster's users.
//!
//! It does not link the database itself.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use kv_client::client::{Client, Consistency, Expiry, Options};
//!
//! let client = Client::new(&Options::new(["127.0.0.1:7379"]))?;
//! client.put("greeting", "hello", Expiry::Never).await.committed()?;
//! assert!(client.get("greeting", Consistency::Linearizable).await?.is_some());
//! # Ok(())
//! # }
//! ```

pub mod client;
pub mod lock;
pub mod service;
