//! The fields of a call, which a [`crate::Command`] holds without depending on how it runs.

use crate::collections::op::Op;

/// A collection command with its arguments.
///
/// Reply: `Ok`, `Integer`, `Output` or `Error`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Call<'a> {
    pub(super) op: &'static Op,
    pub(super) seed: u64,
    /// The first is the name of `op`.
    pub(super) args: Vec<&'a [u8]>,
    /// Those of `args` that are keys and short enough to exist.
    pub(super) keys: Vec<&'a [u8]>,
}
