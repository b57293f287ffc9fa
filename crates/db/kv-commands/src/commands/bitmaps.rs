//! Bitmaps and `HyperLogLog`, which are stored as strings.

use accounts::commands::Access;
use resp::Request;

use crate::arguments::{from, is, unsigned};
use crate::call::call;
use crate::flags::Flags;
use crate::spec::Spec;

fn bitfield_access(request: &Request<'_>) -> Option<Access> {
    let writes = from(request, 2).any(|word| is(word, "SET") || is(word, "INCRBY"));
    (!writes).then_some(Access::READ)
}

fn number(digits: &[u8]) -> u64 {
    unsigned(digits).unwrap_or(0)
}

/// Each offset follows its type, such as `u8`. `#N` counts fields of that width.
fn bitfield_offset(request: &Request<'_>) -> u64 {
    let bits = |at: usize| match (&request[at - 1], &request[at]) {
        ([b'i' | b'u' | b'I' | b'U', width @ ..], [b'#', count @ ..]) => {
            number(width).saturating_mul(number(count))
        }
        ([b'i' | b'u' | b'I' | b'U', ..], bits) => number(bits),
        _ => 0,
    };
    (4..request.len()).map(bits).max().unwrap_or(0) / 8
}

pub(crate) const SPECS: &[Spec] = &[
    call!("setbit").writes_at(|request| number(&request[2]) / 8).docs(
        "bitmap",
        "2.2.0",
        "Sets or clears a bit.",
    ),
    call!("getbit").flags(Flags::FAST).docs("bitmap", "2.2.0", "The bit at an offset."),
    call!("bitcount").docs("bitmap", "2.6.0", "The number of set bits."),
    call!("bitpos").docs("bitmap", "2.8.7", "The offset of the first set or clear bit."),
    call!("bitop").docs("bitmap", "2.6.0", "Stores a bitwise combination of strings."),
    call!("bitfield").option_access(bitfield_access).writes_at(bitfield_offset).docs(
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
    call!("pfdebug").flags(Flags::ADMIN).fetching().docs(
        "hyperloglog",
        "2.8.9",
        "Shows or changes a HyperLogLog's encoding.",
    ),
];
