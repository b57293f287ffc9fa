//! The geo store: a region's actors, disk and listeners, and the client.
//!
//! A process is one region. One actor replicates with other regions ([`actors::Hub`]); any number
//! of others serve clients ([`actors::Query`]), each on its own port and from its own replica. The
//! protocol is in `geo-core`; this crate adds the disk, the network and the time. `docs/geo/geo.md`
//! is the manual, and `docs/internals/geo.md` describes the protocol.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let server = geo::Server::start(geo::Options::new("eu", 6000, 4)).await?;
//! let client = geo::Client::new(geo::Always::new("127.0.0.1:6001"));
//! client.put("color", "blue").await?;
//! assert_eq!(client.get("color").await?.as_deref(), Some(&b"blue"[..]));
//! server.stop().await;
//! # Ok(())
//! # }
//! ```

pub mod actors;
pub mod backup;
mod client;
mod data_dir;
mod grpc;
mod http;
mod journal;
mod limit;
mod local;
mod owner;
mod redis;
mod security;
mod server;
mod users;

/// The messages and stubs of package `kontiki.geo.v1`.
#[expect(
    unused_qualifications,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::clone_on_ref_ptr,
    clippy::doc_markdown,
    clippy::missing_errors_doc,
    clippy::must_use_candidate,
    clippy::too_many_lines,
    reason = "generated code"
)]
pub mod proto {
    tonic::include_proto!("kontiki.geo.v1");
}

pub use client::{Always, Client, Router, Session, Signature, SignedStub, idempotent};
pub use data_dir::PlaceError;
pub use geo_core::AccountError;
pub use journal::JournalError;
pub use local::{Local, RESERVED};
pub use server::{Allocator, Clock, Options, Server, Services, StartError};
