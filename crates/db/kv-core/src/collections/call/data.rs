//! The fields of a call, which a [`crate::Command`] holds without depending on how it runs.

use crate::collections::op::Op;

/// The most arguments of [`Arguments::Short`], the name included.
pub(super) const SHORT_MAX: usize = 4;

/// A collection command with its arguments.
///
/// Reply: `Ok`, `Integer`, `Output` or `Error`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Call<'a> {
    pub(super) op: &'static Op,
    pub(super) seed: u64,
    pub(super) arguments: Arguments<'a>,
}

/// The arguments, of which the first is the command's name, and the keys among them. Most calls
/// need no allocation. A `SmallVec` would make `'a` invariant.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Arguments<'a> {
    /// This many arguments, padded with empty ones. The second is the only key.
    Short(u8, [&'a [u8]; SHORT_MAX]),
    /// More arguments, of which the second is the only key.
    Long(Vec<&'a [u8]>),
    /// Any other arguments, and those of them that are keys and short enough to exist.
    General(Vec<&'a [u8]>, Vec<&'a [u8]>),
}

impl<'a> Arguments<'a> {
    #[inline]
    pub(super) fn all(&self) -> &[&'a [u8]] {
        match self {
            Self::Short(len, args) => &args[..usize::from(*len)],
            Self::Long(args) | Self::General(args, _) => args,
        }
    }

    #[inline]
    pub(super) const fn keys(&self) -> &[&'a [u8]] {
        match self {
            Self::Short(_, args) => core::slice::from_ref(&args[1]),
            Self::Long(args) => core::slice::from_ref(&args.as_slice()[1]),
            Self::General(_, keys) => keys.as_slice(),
        }
    }
}
