//! `OBJECT` and `MEMORY`: properties of a value other than its bytes.

use kv_core::{Command, Reply, StringCommand};
use resp::{Encoder, Request, parse_i64};

use super::strings::length;
use crate::arguments::is;
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::read::{Done, Queried, Results, meta, plain};
use crate::spec::Spec;

fn encoding<'a>(_: &Request<'a>, key: &'a [u8]) -> Queried<'a> {
    Ok(Command::String(StringCommand::Encoding { key }))
}

fn refcount(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if results.meta(&request[2])?.is_some() {
        out.integer(1);
    } else {
        out.null();
    }
    Ok(())
}

/// Access times are not tracked.
fn idletime(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if results.meta(&request[2])?.is_some() {
        out.integer(0);
    } else {
        out.null();
    }
    Ok(())
}

fn freq(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if results.meta(&request[2])?.is_some() {
        return Err(CommandError::fixed(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please \
             note that when switching between policies at runtime LRU and LFU data will take some \
             time to adjust.",
        ));
    }
    out.null();
    Ok(())
}

/// Bytes that a key takes besides its own and its value's: an estimate.
const RECORD_BYTES: usize = 56;

fn memory_usage(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    match request.len() {
        3 => {}
        5 if is(&request[3], "SAMPLES") => {
            let samples = parse_i64(&request[4]).ok_or(CommandError::NOT_AN_INTEGER)?;
            if samples < 0 {
                return Err(CommandError::SYNTAX);
            }
        }
        _ => return Err(CommandError::SYNTAX),
    }
    match results.reply(&request[2])? {
        Reply::Integer(length) => {
            let length = usize::try_from(length).unwrap_or(0);
            out.count(request[2].len() + length + RECORD_BYTES);
        }
        _ => out.null(),
    }
    Ok(())
}

const OBJECT: &[Spec] = &[
    Spec::read("object|encoding", 3, encoding, plain)
        .keys(Keys::SECOND)
        .docs("generic", "2.2.3", "How Redis would keep the value."),
    Spec::read("object|refcount", 3, meta, refcount)
        .keys(Keys::SECOND)
        .docs("generic", "2.2.3", "How many keys share the value: one."),
    Spec::read("object|idletime", 3, meta, idletime)
        .keys(Keys::SECOND)
        .docs("generic", "2.2.3", "Not tracked."),
    Spec::read("object|freq", 3, meta, freq)
        .keys(Keys::SECOND)
        .docs("generic", "4.0.0", "Not tracked."),
    Spec::local("object|help", 2).docs("generic", "6.2.0", "The subcommands."),
];

const MEMORY: &[Spec] = &[
    Spec::read("memory|usage", -3, length, memory_usage)
        .keys(Keys::SECOND)
        .docs(
            "server",
            "4.0.0",
            "An estimate of the memory that a key takes.",
        ),
    Spec::local("memory|help", 2).docs("server", "4.0.0", "The subcommands."),
];

pub(crate) const SPECS: &[Spec] = &[
    Spec::container("object", OBJECT).flags(Flags::NONE).docs(
        "generic",
        "2.2.3",
        "What is known about a value.",
    ),
    Spec::container("memory", MEMORY).docs("server", "4.0.0", "What memory is used for."),
];
