//! `SORT`.

use crate::call::call;
use crate::flags::{Flags, Keys};
use crate::spec::Spec;

#[rustfmt::skip]
pub(crate) const SPECS: &[Spec] = &[
    call!("sort").keys(Keys::ONE).fetching()
        .docs("generic", "1.0.0", "Sorts a list, set or sorted set, and may store the result."),
    call!("sort_ro").flags(Flags::MOVABLE_KEYS).docs("generic", "7.0.0", "As SORT, without STORE."),
];
