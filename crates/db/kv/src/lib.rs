//! The database for Rust programs: the [`client`] of a cluster, and the [`store`], which is an
//! embedded node or a cluster behind one interface.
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
pub mod store;

pub use kv_client::{client, lock, service};
