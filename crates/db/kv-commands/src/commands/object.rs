//! `OBJECT` and `MEMORY`: properties of a value other than its bytes.

use resp::{Encoder, Request};

use crate::call::call;
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::read::{Done, Results, meta};
use crate::spec::Spec;

fn refcount(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if results.meta(&request[2])?.is_some() {
        out.integer(1);
    } else {
        out.null();
    }
    Ok(())
}

fn idletime(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    const UNTRACKED: CommandError = CommandError::fixed(
        "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when \
         switching between policies at runtime LRU and LFU data will take some time to adjust.",
    );
    if results.meta(&request[2])?.is_some() {
        let idle_ms = results.accesses.idle_ms(&request[2]).ok_or(UNTRACKED)?;
        out.integer((idle_ms / 1_000).cast_signed());
    } else {
        out.null();
    }
    Ok(())
}

fn freq(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    const UNTRACKED: CommandError = CommandError::fixed(
        "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note \
         that when switching between policies at runtime LRU and LFU data will take some time to \
         adjust.",
    );
    if results.meta(&request[2])?.is_some() {
        let count = results.accesses.frequency(&request[2]).ok_or(UNTRACKED)?;
        // Redis's counter starts at 5, and its nth step takes about 10 n accesses.
        out.integer(5 + (count / 5).isqrt().cast_signed());
    } else {
        out.null();
    }
    Ok(())
}

const OBJECT: &[Spec] = &[
    call!("object|encoding").flags(Flags::NO_TOUCH).docs(
        "generic",
        "2.2.3",
        "The encoding that Redis would use for the value.",
    ),
    Spec::read("object|refcount", 3, meta, refcount)
        .flags(Flags::NO_TOUCH)
        .keys(Keys::SECOND)
        .docs("generic", "2.2.3", "How many keys share the value: one."),
    Spec::read("object|idletime", 3, meta, idletime)
        .flags(Flags::NO_TOUCH.with(Flags::READS_ACCESSES))
        .keys(Keys::SECOND)
        .docs("generic", "2.2.3", "The seconds since the last access."),
    Spec::read("object|freq", 3, meta, freq)
        .flags(Flags::NO_TOUCH.with(Flags::READS_ACCESSES))
        .keys(Keys::SECOND)
        .docs("generic", "4.0.0", "The frequency of accesses."),
    Spec::local("object|help", 2).flags(Flags::REPEATABLE).docs(
        "generic",
        "6.2.0",
        "The subcommands.",
    ),
];

const MEMORY: &[Spec] = &[
    call!("memory|usage").flags(Flags::NO_TOUCH).docs(
        "server",
        "4.0.0",
        "An estimate of the memory that a key takes.",
    ),
    Spec::local("memory|stats", 2).flags(Flags::REPEATABLE).docs(
        "server",
        "4.0.0",
        "The memory of this node.",
    ),
    Spec::local("memory|help", 2).flags(Flags::REPEATABLE).docs(
        "server",
        "4.0.0",
        "The subcommands.",
    ),
];

pub(crate) const SPECS: &[Spec] = &[
    Spec::container("object", OBJECT).flags(Flags::NONE).docs(
        "generic",
        "2.2.3",
        "Inspects a value.",
    ),
    Spec::container("memory", MEMORY).docs("server", "4.0.0", "Inspects memory usage."),
];
