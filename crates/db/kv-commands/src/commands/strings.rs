//! Commands that read strings.

use kv_core::{Command, StringCommand};
use resp::{Encoder, Request};

use crate::arguments::{from, integer, is};
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::read::{Done, Queried, Results, plain, value, zero_if_absent};
use crate::reply::REPLY_BYTES_MAX;
use crate::spec::Spec;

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
    let before = out.len();
    out.array(request.len() - 1);
    for key in from(request, 1) {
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

/// The longest common subsequence is computed in a table of the product of the lengths.
const LCS_CELLS_MAX: usize = 1 << 24;

fn lcs(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let length_only = match request.len() {
        3 => false,
        4 if is(&request[3], "LEN") => true,
        4 if is(&request[3], "IDX") => {
            return Err(CommandError::fixed("ERR LCS with IDX is not supported"));
        }
        _ => return Err(CommandError::SYNTAX),
    };
    let explain = |error| match error == CommandError::WRONG_TYPE {
        true => CommandError::fixed("ERR The specified keys must contain string values"),
        false => error,
    };
    let a = results.value(&request[1]).map_err(explain)?;
    let a = a.unwrap_or_default().into_owned();
    let b = results
        .value(&request[2])
        .map_err(explain)?
        .unwrap_or_default();
    if (a.len() + 1).saturating_mul(b.len() + 1) > LCS_CELLS_MAX {
        return Err(CommandError::fixed("ERR String too long for LCS"));
    }
    let common = common_subsequence(&a, &b);
    if length_only {
        out.count(common.len());
    } else {
        out.bulk(&common);
    }
    Ok(())
}

fn common_subsequence(a: &[u8], b: &[u8]) -> Vec<u8> {
    let width = b.len() + 1;
    let mut lengths = vec![0_u32; (a.len() + 1) * width];
    for (row, &x) in a.iter().enumerate() {
        for (column, &y) in b.iter().enumerate() {
            lengths[(row + 1) * width + column + 1] = if x == y {
                lengths[row * width + column] + 1
            } else {
                lengths[row * width + column + 1].max(lengths[(row + 1) * width + column])
            };
        }
    }
    let (mut row, mut column, mut common) = (a.len(), b.len(), Vec::new());
    while row > 0 && column > 0 {
        if a[row - 1] == b[column - 1] {
            common.push(a[row - 1]);
            (row, column) = (row - 1, column - 1);
        } else if lengths[(row - 1) * width + column] > lengths[row * width + column - 1] {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    common.reverse();
    common
}

pub(crate) const SPECS: &[Spec] = &[
    Spec::read("get", 2, value, get)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("string", "1.0.0", "The value of a key."),
    Spec::read("mget", -2, value, mget)
        .flags(Flags::FAST)
        .keys(Keys::ALL)
        .docs(
            "string",
            "1.0.0",
            "The values of several keys, all at the same moment.",
        ),
    Spec::read("strlen", 2, length, zero_if_absent)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("string", "2.2.0", "The length of a value."),
    Spec::read("digest", 2, digest, plain)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("string", "8.4.0", "The XXH3 digest of a value."),
    Spec::read("getrange", 4, range, plain)
        .keys(Keys::ONE)
        .docs("string", "2.4.0", "A part of a value."),
    Spec::read("substr", 4, range, plain).keys(Keys::ONE).docs(
        "string",
        "1.0.0",
        "The old name of GETRANGE.",
    ),
    Spec::read("lcs", -3, value, lcs).keys(Keys::TWO).docs(
        "string",
        "7.0.0",
        "The longest common subsequence of two values, or its length.",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_subsequences_are_the_longest() {
        assert_eq!(common_subsequence(b"ohmytext", b"mynewtext"), b"mytext");
        assert_eq!(common_subsequence(b"", b"x"), b"");
    }
}
