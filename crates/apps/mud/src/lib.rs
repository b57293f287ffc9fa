//! Internal: the text game as a service.
//!
//! [`Server`] runs `mud-core` on an embedded geo store, for telnet clients and browsers.
//! [`Classic`] is the CMU 15-440 coin-mining game, as a service on the actors of any geo store.
//! `docs/game/mud.md` is the manual.

mod accounts;
pub mod ansi;
mod classic;
mod event_loop;
mod link;
mod monitoring;
mod relay;
mod run;
mod server;
mod store;
mod supervisor;
mod telnet;
mod terminal;
mod tokens;
mod web;

use std::io;

pub use classic::Classic;
pub use run::run;
pub use server::{Options, Server};
pub use supervisor::{Home, MakeCommand, StartError};

/// The messages and stubs of package `kontiki.mud.v1`.
#[expect(
    unused_qualifications,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::clone_on_ref_ptr,
    clippy::doc_markdown,
    clippy::missing_errors_doc,
    reason = "generated code"
)]
pub mod proto {
    tonic::include_proto!("kontiki.mud.v1");
}

/// A cryptographically random number.
fn random() -> io::Result<u64> {
    let mut bytes = [0; 8];
    rustix::rand::getrandom(&mut bytes[..], rustix::rand::GetRandomFlags::empty())?;
    Ok(u64::from_ne_bytes(bytes))
}
