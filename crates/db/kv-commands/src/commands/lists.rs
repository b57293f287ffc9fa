//! Lists.

use crate::call::call;
use crate::flags::Flags;
use crate::spec::Spec;

#[rustfmt::skip]
pub(crate) const SPECS: &[Spec] = &[
    call!("lpush").values(|at| at >= 2).flags(Flags::FAST)
        .docs("list", "1.0.0", "Adds elements at the left end of a list."),
    call!("rpush").values(|at| at >= 2).flags(Flags::FAST)
        .docs("list", "1.0.0", "Adds elements at the right end of a list."),
    call!("lpushx").values(|at| at >= 2).flags(Flags::FAST).docs("list", "2.2.0", "As LPUSH, if the list exists."),
    call!("rpushx").values(|at| at >= 2).flags(Flags::FAST).docs("list", "2.2.0", "As RPUSH, if the list exists."),
    call!("lpop").flags(Flags::FAST).fetching()
        .docs("list", "1.0.0", "Takes elements from the left end of a list."),
    call!("rpop").flags(Flags::FAST).fetching()
        .docs("list", "1.0.0", "Takes elements from the right end of a list."),
    call!("lmpop").fetching()
        .docs("list", "7.0.0", "Takes elements from the first list that exists."),
    call!("lmove").fetching().docs("list", "6.2.0", "Moves an element from one list to another."),
    call!("rpoplpush").fetching().docs("list", "1.2.0", "The old form of LMOVE RIGHT LEFT."),
    call!("llen").flags(Flags::FAST).docs("list", "1.0.0", "The length of a list."),
    call!("lindex").docs("list", "1.0.0", "The element at an index."),
    call!("lrange").docs("list", "1.0.0", "The elements between two indexes."),
    call!("lpos").values(|at| at == 2).docs("list", "6.0.6", "The indexes at which a list has an element."),
    call!("lset").values(|at| at == 3).docs("list", "1.0.0", "Replaces the element at an index."),
    call!("linsert").values(|at| at >= 3).docs("list", "2.2.0", "Inserts an element next to another."),
    call!("lrem").values(|at| at == 3).docs("list", "1.0.0", "Removes occurrences of an element."),
    call!("ltrim").docs("list", "1.0.0", "Keeps only the elements between two indexes."),
];
