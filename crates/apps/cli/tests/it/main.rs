//! End-to-end tests of the `kontiki` binary, with real processes, files, signals and clients: the
//! commands work, errors are clear, and no acknowledged write is lost while leaders are killed,
//! paused and restarted.
//!
//! `real_input` loads a word list, `real_files` counts the words of licences. Their headers name
//! the variables that run them at full size.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "tests: helpers are not recognised as such, and long runs tell what they do"
)]

mod applications;
mod backup;
mod bad_input;
mod chaos;
mod chromium;
mod classic;
mod cluster;
mod commands;
mod console;
mod console_services;
mod courses;
mod demo;
mod faults;
mod geo;
mod geo_upgrade;
mod geo_users;
mod haproxy;
mod import;
mod import_sources;
mod kmeans;
mod kmeans_resume;
mod kmeans_shared_tables;
mod kmeans_tables;
mod laboratory;
mod leases;
mod limits;
mod line;
mod lock;
mod lsp;
mod market;
mod market_backup;
mod market_faults;
mod market_proxy;
mod market_tables;
mod market_tls;
mod miner;
mod monitoring;
mod mr;
mod mr_defaults;
mod mr_owner;
mod mr_steps;
mod mud;
mod mud_access;
mod mud_operations;
#[cfg(feature = "objects")]
mod objects;
mod packaging;
mod permissions;
mod pki;
mod python;
mod python_package;
mod real_files;
mod real_input;
mod released;
#[cfg(feature = "parquet")]
mod released_compute;
mod replace;
mod runbooks;
mod schedulers;
mod services;
mod shards;
mod shop;
mod shop_sessions;
mod stratum;
mod surroundings;
mod teams;
mod three_machines;
mod tls;
mod tls_services;
mod top;
mod up;
mod upgrade;
mod users;
mod verify;
mod wal;
mod watch_restore;
mod workdir;
mod worst_day;
mod writers;
