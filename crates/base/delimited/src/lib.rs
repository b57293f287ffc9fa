//! Internal: CSV fields, and detection of how a table is written, without I/O.

pub mod fields;
pub mod sniff;
