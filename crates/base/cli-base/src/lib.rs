//! Command-line support shared by all services: flag types, settings from environment variables and
//! files, logging, passwords, signals and error output.
#![expect(clippy::print_stdout, reason = "the command line owns the terminal")]

pub mod address;
pub mod counted;
pub mod date;
pub mod error;
pub mod http;
pub mod log;
pub mod process;
pub mod secret;
pub mod settings;
pub mod span;
pub mod store;
