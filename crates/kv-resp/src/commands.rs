//! The commands, by group. Each file ends with its part of the table.

mod acl;
mod client;
pub(super) mod cluster;
mod command;
mod config;
mod connection;
mod expiry;
mod info;
pub(super) mod keys;
pub(super) mod lock;
pub(super) mod migrations;
mod numbers;
mod object;
mod server;
mod strings;
mod strings_write;
mod transaction;
pub(super) mod unknown;

use super::table::Spec;

pub(super) use client::describe as describe_client;
pub(super) use connection::{hello, hello_words};
pub(super) use info::version;

/// Every group of commands.
pub(super) const ALL: &[&[Spec]] = &[
    strings::SPECS,
    strings_write::SPECS,
    numbers::SPECS,
    keys::SPECS,
    expiry::SPECS,
    object::SPECS,
    transaction::SPECS,
    lock::SPECS,
    connection::SPECS,
    acl::SPECS,
    client::SPECS,
    command::SPECS,
    config::SPECS,
    server::SPECS,
    info::SPECS,
    cluster::SPECS,
];
