//! The marketplace's server on a [`kv::store::Store`], and its gRPC clients.
//!
//! ```text
//! HTTP -> web ------+
//!                   v
//! gRPC -> Classic --> Counter --> one transaction per batch ------> store
//!            |                                                        |
//!            +----> Catalogue (items in memory) <--- changes ---------+
//!                   callbacks, streams <--- notifications ------------+
//! ```
//!
//! All rules are in `market_core`. A [`Server`] is stateless: it can be killed at any time, and
//! several can share one cluster.
//!
//! # Trade-offs
//!
//! Classic clients are called back at an address that they choose. A market that listens only on
//! loopback therefore calls only loopback addresses; one that accepts remote clients calls any
//! address that it is given.

mod accounts;
mod admin_secret;
mod admin_service;
mod audit;
mod backup;
mod callbacks;
mod catalogue;
mod classic;
pub mod client;

mod connections;
mod console;
mod counter;
pub mod demo;
mod format;
mod identity;
pub mod import;
mod integrations;
mod mail;
mod monitoring;
mod notifier;
mod orders;
mod pictures;
mod provider;
mod records;
mod server;
mod settings;
mod shop;
pub mod show;
mod site;
mod stripe;
mod web;

pub use console::Console;
pub use integrations::{IntegrationError, Integrations};
pub use mail::{MailConfig, MailSecurity};
pub use pictures::PictureStore;
pub use provider::Provider;
pub use server::{Config, ServeError, Server, Web};
pub use site::RESTORED_NOTICE;
pub use stripe::StripeConfig;
pub use web::demo_provider;
