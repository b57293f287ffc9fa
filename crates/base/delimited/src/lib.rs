//! Internal: CSV fields, and detection of how a table is written, without I/O.
//!
//! Items added after `cbb5205` may change in any release.

pub mod fields;
pub mod sniff;
