//! The versions of what is stored or sent as JSON. The newest is written, and all are read: a later
//! version only adds fields, whose defaults describe the earlier ones.

/// A job's specification. Clients and workers that send another version are refused.
pub(crate) const JOB: u32 = 6;
/// An output's `manifest.json`.
pub(crate) const MANIFEST: u32 = 1;
/// An output's `inputs.json`.
pub(crate) const INPUTS: u32 = 4;
