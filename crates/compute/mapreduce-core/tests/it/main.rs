//! The state machine alone: every job ends, whatever its workers report, and a live leader is not
//! deposed.
#![expect(clippy::unwrap_used, reason = "tests: helpers are not recognised as such")]

mod audits;
mod backups;
mod bench;
mod bounds;
mod budgets;
mod clocks;
mod crashes;
mod drawn;
mod journal;
mod leader;
mod names;
mod outputs;
mod placement;
mod receipts;
mod reports;
mod takeovers;
mod views;
