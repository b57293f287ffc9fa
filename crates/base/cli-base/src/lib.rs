//! Internal: command-line support shared by all services: flag types, settings from environment
//! variables and files, logging, passwords, signals and error output.

pub mod address;
pub mod counted;
pub mod date;
pub mod error;
pub mod http;
pub mod log;
pub mod output;
pub mod process;
pub mod secret;
pub mod settings;
pub mod span;
pub mod store;
