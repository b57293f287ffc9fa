//! Sets.

use crate::call::call;
use crate::flags::Flags;
use crate::spec::Spec;

#[rustfmt::skip]
pub(crate) const SPECS: &[Spec] = &[
    call!("sadd").flags(Flags::FAST).docs("set", "1.0.0", "Adds members to a set."),
    call!("srem").flags(Flags::FAST).docs("set", "1.0.0", "Removes members from a set."),
    call!("spop").flags(Flags::FAST).fetching()
        .docs("set", "1.0.0", "Takes random members from a set."),
    call!("smove").flags(Flags::FAST)
        .docs("set", "1.0.0", "Moves a member from one set to another."),
    call!("scard").flags(Flags::FAST).docs("set", "1.0.0", "The number of members of a set."),
    call!("sismember").flags(Flags::FAST).docs("set", "1.0.0", "Tests whether a set has a member."),
    call!("smismember").flags(Flags::FAST)
        .docs("set", "6.2.0", "Tests whether a set has each of several members."),
    call!("smembers").docs("set", "1.0.0", "All members of a set."),
    call!("srandmember").docs("set", "1.0.0", "Random members of a set."),
    call!("sscan").docs("set", "2.8.0", "Iterates over the members of a set."),
    call!("sunion").docs("set", "1.0.0", "The union of sets."),
    call!("sinter").docs("set", "1.0.0", "The intersection of sets."),
    call!("sdiff").docs("set", "1.0.0", "The members of a set that no other set has."),
    call!("sunionstore").docs("set", "1.0.0", "Stores the result of SUNION."),
    call!("sinterstore").docs("set", "1.0.0", "Stores the result of SINTER."),
    call!("sdiffstore").docs("set", "1.0.0", "Stores the result of SDIFF."),
    call!("sintercard").docs("set", "7.0.0", "The size of the intersection of sets."),
];
