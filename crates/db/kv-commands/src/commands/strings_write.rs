//! Commands that write strings.

use accounts::commands::Access;
use kv_core::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{
    AppendReturning, Batch, Command, Condition, Deadline, Expiry, Match, Put, Returning,
    StringCommand,
};
use resp::Request;

use crate::arguments::{from, integer, is, key, unsigned};
use crate::call::call;
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::reply::Shape;
use crate::role::Role;
use crate::spec::Spec;

/// The options after the value of `SET` or the key of `GETEX`.
#[derive(Default)]
struct Options<'a> {
    expiry: Option<Expiry>,
    /// The option that set the expiry: a different one may not follow.
    word: Option<&'static str>,
    /// The write's condition, and the option that set it: a different one may not follow.
    condition: Option<(&'static str, Condition<'a>)>,
    old: bool,
}

const EXPIRY_WORDS: [&str; 4] = ["EX", "PX", "EXAT", "PXAT"];
const CONDITION_WORDS: [&str; 6] = ["NX", "XX", "IFEQ", "IFNE", "IFDEQ", "IFDNE"];

impl<'a> Options<'a> {
    /// Reads the arguments from `index` on; `set` tells the two commands apart.
    fn parse(request: &Request<'a>, index: usize, set: bool) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut deadline = None;
        let mut words = from(request, index);
        while let Some(word) = words.next() {
            if set
                && let Some(kind) = CONDITION_WORDS.into_iter().find(|kind| is(word, kind))
                && options.condition.is_none_or(|(known, _)| known == kind)
            {
                let condition = match kind {
                    "NX" => Condition::IfAbsent,
                    "XX" => Condition::IfPresent,
                    _ => {
                        let operand = words.next().ok_or(CommandError::SYNTAX)?;
                        Condition::IfMatches(comparison(kind, operand)?)
                    }
                };
                options.condition = Some((kind, condition));
            } else if set && is(word, "GET") {
                options.old = true;
            } else if set && is(word, "KEEPTTL") && options.may("KEEPTTL") {
                options.word = Some("KEEPTTL");
                options.expiry = Some(Expiry::Keep);
            } else if !set && is(word, "PERSIST") && options.may("PERSIST") {
                options.word = Some("PERSIST");
                options.expiry = Some(Expiry::Clear);
            } else if let Some(unit) = EXPIRY_WORDS.into_iter().find(|unit| is(word, unit))
                && options.may(unit)
            {
                options.word = Some(unit);
                deadline = Some((unit, words.next().ok_or(CommandError::SYNTAX)?));
            } else {
                return Err(CommandError::SYNTAX);
            }
        }
        if let Some((unit, number)) = deadline {
            let name = if set { "set" } else { "getex" };
            options.expiry = Some(Expiry::Set(parse_deadline(unit, number, name)?));
        }
        Ok(options)
    }

    /// Whether this expiry option is compatible with earlier ones. It may be repeated, as in Redis.
    fn may(&self, word: &str) -> bool {
        self.word.is_none_or(|known| known == word)
    }

    fn condition(&self) -> Condition<'a> {
        self.condition.map_or(Condition::Always, |(_, condition)| condition)
    }
}

/// What `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE` compare a value with.
fn comparison<'a>(word: &str, operand: &'a [u8]) -> Result<Match<'a>, CommandError> {
    Ok(match word {
        "IFEQ" => Match::Equal(operand),
        "IFNE" => Match::Different(operand),
        "IFDEQ" => Match::Digest(parse_digest(operand)?),
        _ => Match::OtherDigest(parse_digest(operand)?),
    })
}

/// Parses a digest in the format that `DIGEST` returns.
fn parse_digest(text: &[u8]) -> Result<u64, CommandError> {
    let text = str::from_utf8(text).ok();
    let digits = text.filter(|text| text.len() == 16 && !text.starts_with('+'));
    digits
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .ok_or_else(|| CommandError::fixed("ERR must be exactly 16 hexadecimal characters"))
}

/// Parses a deadline in one of its four forms. It must be positive.
fn parse_deadline(unit: &str, number: &[u8], name: &str) -> Result<Deadline, CommandError> {
    let number = integer(number)?;
    let factor = if unit.starts_with("EX") { 1_000 } else { 1 };
    let millis = number
        .checked_mul(factor)
        .filter(|&millis| millis > 0)
        .ok_or_else(|| CommandError::invalid_expire(name))?;
    Ok(if unit.ends_with("AT") { Deadline::At(millis) } else { Deadline::After(millis) })
}

/// The opcode that suits the length of a put's value.
const fn sized(put: Put<'_>) -> Command<'_> {
    match put.value.len() {
        ..=VALUE_BYTES_MAX => Command::Put(put),
        _ => Command::String(StringCommand::PutLarge(put)),
    }
}

fn set(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let key = key(request, 1)?;
    if request.len() == 3 && request[2].len() <= VALUE_BYTES_MAX {
        batch.put(key, &request[2]);
        return Ok(Shape::Plain);
    }
    let options = Options::parse(request, 3, true)?;
    batch.push(&sized(Put {
        key,
        value: &request[2],
        expiry: options.expiry.unwrap_or(Expiry::Clear),
        condition: options.condition(),
        returning: if options.old { Returning::Old } else { Returning::Status },
    }));
    Ok(Shape::Plain)
}

/// `GET` returns the old value, and the outcome of a comparison depends on it.
fn set_access(request: &Request<'_>) -> Option<Access> {
    let reveals = |word| is(word, "GET") || CONDITION_WORDS[2..].iter().any(|it| is(word, it));
    from(request, 3).any(reveals).then_some(Access::BOTH)
}

fn setnx(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let put = Put::new(key(request, 1)?, &request[2]);
    batch.push(&sized(Put { condition: Condition::IfAbsent, ..put }));
    Ok(Shape::Flag)
}

fn setex(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    set_for(request, batch, "EX", "setex")
}

fn psetex(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    set_for(request, batch, "PX", "psetex")
}

fn set_for(
    request: &Request<'_>,
    batch: &mut Batch,
    unit: &str,
    name: &str,
) -> Result<Shape, CommandError> {
    let deadline = parse_deadline(unit, &request[2], name)?;
    let put = Put::new(key(request, 1)?, &request[3]);
    batch.push(&sized(Put { expiry: Expiry::Set(deadline), ..put }));
    Ok(Shape::Plain)
}

fn getset(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let put = Put::new(key(request, 1)?, &request[2]);
    batch.push(&sized(Put { returning: Returning::Old, ..put }));
    Ok(Shape::Plain)
}

fn delex(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let key = key(request, 1)?;
    let condition = match request.len() {
        2 => Condition::Always,
        4 => {
            let mut words = CONDITION_WORDS.into_iter().skip(2);
            let word = words.find(|word| is(&request[2], word)).ok_or_else(|| {
                CommandError::fixed("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
            })?;
            Condition::IfMatches(comparison(word, &request[3])?)
        }
        _ => return Err(CommandError::wrong_arity("delex")),
    };
    batch.push(&Command::DeleteIf { key, condition });
    Ok(Shape::Plain)
}

fn delifeq(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    batch.push(&Command::DeleteIf {
        key: key(request, 1)?,
        condition: Condition::IfMatches(Match::Equal(&request[2])),
    });
    Ok(Shape::Plain)
}

fn getdel(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    batch.push(&Command::GetDelete { key: key(request, 1)? });
    Ok(Shape::Plain)
}

fn getex(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let options = Options::parse(request, 2, false)?;
    let expiry = options.expiry.unwrap_or(Expiry::Keep);
    batch.push(&Command::GetExpire { key: key(request, 1)?, expiry });
    Ok(Shape::Plain)
}

fn append(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let (key, value) = (key(request, 1)?, &request[2]);
    batch.push(&match value.len() {
        ..=VALUE_BYTES_MAX => {
            Command::Append { key, value, returning: AppendReturning::LargeLength }
        }
        _ => Command::String(StringCommand::WriteLarge { key, offset: -1, value }),
    });
    Ok(Shape::Plain)
}

fn setrange(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let offset = u64::try_from(integer(&request[2])?).map_err(|_| CommandError::OFFSET)?;
    let value = &request[3];
    if !value.is_empty() && offset.saturating_add(value.len() as u64) > STRING_BYTES_MAX as u64 {
        return Err(CommandError::TOO_LARGE);
    }
    let key = key(request, 1)?;
    batch.push(&match value.len() {
        ..=VALUE_BYTES_MAX => Command::SetRange { key, offset, value },
        _ => {
            Command::String(StringCommand::WriteLarge { key, offset: offset.cast_signed(), value })
        }
    });
    Ok(Shape::Plain)
}

fn mset(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    put_pairs(request, batch, "mset", false)
}

fn msetnx(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    put_pairs(request, batch, "msetnx", true)
}

fn put_pairs(
    request: &Request<'_>,
    batch: &mut Batch,
    name: &str,
    only_if_none_exists: bool,
) -> Result<Shape, CommandError> {
    if request.len().is_multiple_of(2) {
        return Err(CommandError::wrong_arity(name));
    }
    let pairs = (1..request.len())
        .step_by(2)
        .map(|index| Ok((key(request, index)?, request.get(index + 1).unwrap_or_default())))
        .collect::<Result<Vec<_>, CommandError>>()?;
    batch.push(&Command::MultiPut { pairs, only_if_none_exists });
    Ok(Shape::Plain)
}

/// Returns true if no argument exceeds [`VALUE_BYTES_MAX`], except a value that may be as long as
/// a string.
#[must_use]
pub fn has_valid_lengths(spec: &Spec, request: &Request<'_>) -> bool {
    let is_value = |at: usize| {
        (spec.is_value)(at)
            || spec.runs_script()
                && at > 2
                && unsigned(&request[2]).is_ok_and(|keys| at as u64 - 2 > keys)
    };
    request.iter().enumerate().all(|(at, it)| it.len() <= VALUE_BYTES_MAX || is_value(at))
}

pub(crate) const SPECS: &[Spec] = &[
    Spec::write("set", -3, set)
        .values(|at| at == 2)
        .role(Role::Set)
        .option_access(set_access)
        .flags(Flags::DENYOOM)
        .keys(Keys::ONE)
        .docs("string", "1.0.0", "Stores a value, conditionally and with an expiry if asked."),
    Spec::write("setnx", 3, setnx)
        .values(|at| at == 2)
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(Keys::ONE)
        .docs("string", "1.0.0", "Stores a value if the key does not exist."),
    Spec::write("setex", 4, setex).values(|at| at == 3).flags(Flags::DENYOOM).keys(Keys::ONE).docs(
        "string",
        "2.0.0",
        "Stores a value that expires after seconds.",
    ),
    Spec::write("psetex", 4, psetex)
        .values(|at| at == 3)
        .flags(Flags::DENYOOM)
        .keys(Keys::ONE)
        .docs("string", "2.6.0", "Stores a value that expires after milliseconds."),
    Spec::write("getset", 3, getset)
        .values(|at| at == 2)
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(Keys::ONE)
        .fetching()
        .docs("string", "1.0.0", "Stores a value and returns the old one."),
    Spec::write("getdel", 2, getdel).flags(Flags::FAST).keys(Keys::ONE).fetching().docs(
        "string",
        "6.2.0",
        "Returns the value and deletes the key.",
    ),
    Spec::write("delex", -2, delex)
        .option_access(|request| (request.len() > 2).then_some(Access::BOTH))
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs(
            "string",
            "8.4.0",
            "Deletes a key if its value, or the value's digest, is as expected.",
        ),
    Spec::write("delifeq", 3, delifeq).flags(Flags::FAST).keys(Keys::ONE).docs(
        "string",
        "9.0.0",
        "Valkey's form of DELEX with IFEQ.",
    ),
    Spec::write("getex", -2, getex).flags(Flags::FAST).keys(Keys::ONE).fetching().docs(
        "string",
        "6.2.0",
        "Returns the value and changes the expiry.",
    ),
    Spec::write("append", 3, append)
        .values(|at| at == 2)
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(Keys::ONE)
        .docs("string", "2.0.0", "Adds to the end of a value."),
    Spec::write("setrange", 4, setrange)
        .values(|at| at == 3)
        .writes_at(|request| unsigned(&request[2]).unwrap_or(0))
        .flags(Flags::DENYOOM)
        .keys(Keys::ONE)
        .docs("string", "2.2.0", "Overwrites a part of a value, padding with zero bytes."),
    Spec::write("mset", -3, mset)
        .values(|at| at.is_multiple_of(2))
        .flags(Flags::DENYOOM)
        .keys(Keys::PAIRS)
        .docs("string", "1.0.1", "Stores several values atomically."),
    call!("msetex").values(|at| at > 1 && !at.is_multiple_of(2)).docs(
        "string",
        "8.4.0",
        "Stores several values, conditionally and with an expiry if asked.",
    ),
    Spec::write("msetnx", -3, msetnx)
        .values(|at| at.is_multiple_of(2))
        .flags(Flags::DENYOOM)
        .keys(Keys::PAIRS)
        .docs("string", "1.0.1", "Stores several values if none of the keys exists."),
];
