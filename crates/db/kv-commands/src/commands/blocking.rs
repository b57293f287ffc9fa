//! The command table's rows for the blocking pops. Their handlers never wait: see
//! `push_core::BlockingCommand`.

use crate::call::call;
use crate::flags::Flags;
use crate::spec::Spec;

const POP: Flags = Flags::BLOCKING.with(Flags::FETCHES);
const FAST: Flags = POP.with(Flags::FAST);

pub(crate) const SPECS: &[Spec] = &[
    call!("blpop").flags(POP).docs("list", "2.0.0", "LPOP that waits for an element."),
    call!("brpop").flags(POP).docs("list", "2.0.0", "RPOP that waits for an element."),
    call!("blmpop").flags(POP).docs("list", "7.0.0", "LMPOP that waits."),
    call!("blmove").flags(POP).docs("list", "6.2.0", "LMOVE that waits."),
    call!("brpoplpush").flags(POP).docs("list", "2.2.0", "RPOPLPUSH that waits."),
    call!("bzpopmin").flags(FAST).docs("sorted-set", "5.0.0", "ZPOPMIN that waits."),
    call!("bzpopmax").flags(FAST).docs("sorted-set", "5.0.0", "ZPOPMAX that waits."),
    call!("bzmpop").flags(POP).docs("sorted-set", "7.0.0", "ZMPOP that waits."),
];
