//! Bitmaps and `HyperLogLog`, which are stored as strings.

use accounts::commands::Access;
use resp::Request;

use crate::arguments::{from, is};
use crate::call::call;
use crate::flags::Flags;
use crate::spec::Spec;

fn bitfield_access(request: &Request<'_>) -> Option<Access> {
    let writes = from(request, 2).any(|word| is(word, "SET") || is(word, "INCRBY"));
    (!writes).then_some(Access::READ)
}

pub(crate) const SPECS: &[Spec] = &[
    call!("setbit").docs("bitmap", "2.2.0", "Sets or clears a bit."),
    call!("getbit").flags(Flags::FAST).docs("bitmap", "2.2.0", "The bit at an offset."),
    call!("bitcount").docs("bitmap", "2.6.0", "The number of set bits."),
    call!("bitpos").docs("bitmap", "2.8.7", "The offset of the first set or clear bit."),
    call!("bitop").docs("bitmap", "2.6.0", "Stores a bitwise combination of strings."),
    call!("bitfield").option_access(bitfield_access).docs(
        "bitmap",
        "3.2.0",
        "Reads and writes integers within a string.",
    ),
    call!("bitfield_ro").flags(Flags::FAST).docs(
        "bitmap",
        "6.0.0",
        "Reads integers within a string.",
    ),
    call!("pfadd").flags(Flags::FAST).docs(
        "hyperloglog",
        "2.8.9",
        "Adds elements to a HyperLogLog.",
    ),
    call!("pfcount").docs("hyperloglog", "2.8.9", "Estimates the number of distinct elements."),
    call!("pfmerge").docs("hyperloglog", "2.8.9", "Stores the union of HyperLogLogs."),
    call!("pfdebug").flags(Flags::ADMIN).docs(
        "hyperloglog",
        "2.8.9",
        "Shows or changes a HyperLogLog's encoding.",
    ),
];
