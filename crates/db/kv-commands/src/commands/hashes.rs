//! Hashes.

use crate::call::call;
use crate::flags::Flags;
use crate::spec::Spec;

pub(crate) const SPECS: &[Spec] = &[
    call!("hset")
        .flags(Flags::FAST)
        .docs("hash", "2.0.0", "Sets fields of a hash."),
    call!("hget")
        .flags(Flags::FAST)
        .docs("hash", "2.0.0", "The value of a field."),
    call!("hdel")
        .flags(Flags::FAST)
        .docs("hash", "2.0.0", "Deletes fields of a hash."),
];
