//! Commands that read strings.

use kv_core::{Command, StringCommand};
use resp::{Encoder, Request};

use super::lcs::lcs;
use crate::arguments::{from, integer};
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::read::{Done, Queried, Results, plain, value, zero_if_absent};
use crate::reply::REPLY_BYTES_MAX;
use crate::spec::{Spec, Streamed};

/// An `MGET` that has written this much measures its other values before it copies them.
const UNMEASURED_BYTES_MAX: usize = 16 << 20;

fn length<'a>(_: &Request<'a>, key: &'a [u8]) -> Queried<'a> {
    Ok(Command::String(StringCommand::Length { key }))
}

fn digest<'a>(_: &Request<'a>, key: &'a [u8]) -> Queried<'a> {
    Ok(Command::String(StringCommand::Digest { key }))
}

fn range<'a>(request: &Request<'a>, key: &'a [u8]) -> Queried<'a> {
    let (start, end) = (integer(&request[2])?, integer(&request[3])?);
    Ok(Command::String(StringCommand::Range { key, start, end }))
}

fn get(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    results.write_value(&request[1], out)
}

fn mget(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let (before, mut is_measured) = (out.len(), false);
    out.array(request.len() - 1);
    for (at, key) in from(request, 1).enumerate() {
        if !is_measured && out.len() - before > UNMEASURED_BYTES_MAX {
            is_measured = true;
            results.check_values(from(request, 1 + at), REPLY_BYTES_MAX)?;
        }
        match results.write_value(key, out) {
            Err(error) if error == CommandError::WRONG_TYPE => out.null(),
            written => written?,
        }
        if out.len() - before > REPLY_BYTES_MAX {
            return Err(CommandError::REPLY_TOO_LARGE);
        }
    }
    Ok(())
}

pub(crate) const SPECS: &[Spec] = &[
    Spec::read("get", 2, value, get)
        .streamed(Streamed::Value)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("string", "1.0.0", "The value of a key."),
    Spec::read("mget", -2, value, mget)
        .streamed(Streamed::Values)
        .flags(Flags::FAST)
        .keys(Keys::ALL)
        .docs("string", "1.0.0", "The values of several keys, read atomically."),
    Spec::read("strlen", 2, length, zero_if_absent).flags(Flags::FAST).keys(Keys::ONE).docs(
        "string",
        "2.2.0",
        "The length of a value.",
    ),
    Spec::read("digest", 2, digest, plain).flags(Flags::FAST).keys(Keys::ONE).docs(
        "string",
        "8.4.0",
        "The XXH3 digest of a value.",
    ),
    Spec::read("getrange", 4, range, plain).streamed(Streamed::Value).keys(Keys::ONE).docs(
        "string",
        "2.4.0",
        "A part of a value.",
    ),
    Spec::read("substr", 4, range, plain).streamed(Streamed::Value).keys(Keys::ONE).docs(
        "string",
        "1.0.0",
        "The old name of GETRANGE.",
    ),
    Spec::read("lcs", -3, value, lcs).keys(Keys::TWO).docs(
        "string",
        "7.0.0",
        "The longest common subsequence of two values, its length or its positions.",
    ),
];
