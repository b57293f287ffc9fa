//! The commands, by group. Each file ends with its rows of the table.

mod acl;
mod bitmaps;
mod blocking;
mod cluster;
mod connection;
mod expiry;
mod geo;
mod hashes;
mod keys;
mod lcs;
mod lists;
mod lock;
mod numbers;
mod object;
mod pubsub;
mod scripts;
mod sentinel;
mod server;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
pub(crate) mod strings_write;
mod transaction;

use crate::spec::Spec;

/// Every group of rows, in the order in which `COMMAND` lists them.
pub(crate) const ALL: &[&[Spec]] = &[
    strings::SPECS,
    strings_write::SPECS,
    numbers::SPECS,
    keys::SPECS,
    crate::databases::SPECS,
    expiry::SPECS,
    object::SPECS,
    hashes::SPECS,
    lists::SPECS,
    sets::SPECS,
    sorted_sets::SPECS,
    sort::SPECS,
    blocking::SPECS,
    streams::SPECS,
    bitmaps::SPECS,
    geo::SPECS,
    transaction::SPECS,
    scripts::SPECS,
    lock::SPECS,
    pubsub::SPECS,
    connection::SPECS,
    acl::SPECS,
    connection::CLIENT_SPECS,
    server::COMMAND_SPECS,
    server::CONFIG_SPECS,
    server::SPECS,
    server::INFO_SPECS,
    cluster::SPECS,
    sentinel::SPECS,
];
