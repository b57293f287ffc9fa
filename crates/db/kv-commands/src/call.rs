//! Collection commands, which `kv-core` parses and runs: their rows, and their replies in RESP.

use core::sync::atomic::{AtomicU64, Ordering};

use kv_core::collections::{Call, Group, Op, Token, take_short_bulk, take_token, tokens};
use kv_core::database::{SERVICES, qualify, split};
use kv_core::limits::COMMAND_KEYS_MAX;
use kv_core::{Batch, ClusterTime, Command, Reply, Seen};
use resp::{Encoder, Protocol, Request};

use crate::error::CommandError;
use crate::read::Source;
use crate::reply::{Shape, write_reply};
use crate::role::Role;

/// The row of the collection command with this name. Its arity, keys and kind come from its [`Op`].
macro_rules! call {
    ($name:literal) => {{
        const OP: &::kv_core::collections::Op = ::kv_core::collections::Op::named($name);
        $crate::spec::Spec::call(OP, |request, batch| $crate::call::push(OP, request, batch))
    }};
}
pub(crate) use call;

/// Makes the seeds of calls differ. The state machine mixes in the time.
static CALLS: AtomicU64 = AtomicU64::new(0);

/// The command for a request.
pub(crate) fn command<'a>(
    op: &'static Op,
    request: &Request<'a>,
) -> Result<Command<'a>, CommandError> {
    let call = Call::new(op, request.iter().skip(1), seed(op, request)?);
    Ok(Command::Call(call))
}

/// Returns true if a key has a database's prefix twice, or with the wrong hash tag.
///
/// A call strips the prefix and adds it again, so it would be routed by one key and write another.
/// The same holds for a key of the services, which has no tag.
#[must_use]
pub fn has_malformed_key(op: &'static Op, request: &Request<'_>) -> bool {
    let is_malformed = |key: &[u8]| {
        let (database, bare) = split(key);
        database == SERVICES || database != 0 && *qualify(database, bare) != *key
    };
    // The keys are located only if some argument is suspect.
    request.iter().any(is_malformed) && {
        let call = Call::new(op, request.iter().skip(1), 0);
        call.keys().iter().any(|key| is_malformed(key))
    }
}

/// The seed of a request, unless it has too many arguments or a malformed key.
fn seed(op: &'static Op, request: &Request<'_>) -> Result<u64, CommandError> {
    if request.len() > COMMAND_KEYS_MAX {
        return Err(CommandError::fixed(
            "ERR a command is limited to 1,048,576 arguments; split it",
        ));
    }
    if has_malformed_key(op, request) {
        return Err(CommandError::fixed(
            "ERR the key has the reserved prefix of a database, but not its hash tag",
        ));
    }
    Ok(match op.is_random {
        true => CALLS.fetch_add(1, Ordering::Relaxed),
        false => 0,
    })
}

pub(crate) fn push(
    op: &'static Op,
    request: &Request<'_>,
    batch: &mut Batch,
) -> Result<Shape, CommandError> {
    batch.push_call(op, request.iter().skip(1), seed(op, request)?);
    Ok(Shape::Plain)
}

/// Writes the reply to a read.
pub(crate) fn answer(
    (op, role): (&'static Op, Role),
    request: &Request<'_>,
    source: Source<'_>,
    now_ms: &dyn Fn() -> u64,
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    let compute = |mut seen: &Seen| {
        let Ok(reply) = (command(op, request)?.read(&mut seen)).ok_or(CommandError::NO_REPLY)?;
        Ok::<_, CommandError>(reply)
    };
    let reply = match source {
        Source::Local(records) => {
            (command(op, request)?.read(records)).ok_or(CommandError::NO_REPLY)??
        }
        Source::Replies([Reply::Seen(seen)]) => compute(seen)?,
        // The key is too long to exist, so it was not fetched.
        Source::Replies([]) => compute(&Seen { time: ClusterTime::default(), record: None })?,
        Source::Replies([reply]) => reply.clone(),
        Source::Replies(_) => return Err(CommandError::NO_REPLY),
    };
    if let Reply::Output(output) = &reply
        && let Some(Token::Error(text)) = tokens(output).next()
    {
        return Err(CommandError::new(text));
    }
    if let Reply::Error(error) = reply {
        return Err(CommandError::of_reply(error, op.name));
    }
    match role {
        Role::TimesLeft { unit_ms } => write_times_left(&reply, unit_ms.into(), now_ms(), out)?,
        _ => write_reply(&reply, op.name, Shape::Plain, out),
    }
    Ok(())
}

/// Writes the reply to `HTTL` or `HPTTL`, less the time that has passed since the last log entry.
fn write_times_left(
    reply: &Reply,
    unit_ms: u64,
    now_ms: u64,
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    let Reply::Output(output) = reply else {
        return Err(CommandError::NO_REPLY);
    };
    let numbers = tokens(output).filter_map(|token| match token {
        Token::Integer(number) => Some(number),
        _ => None,
    });
    let numbers: Vec<_> = numbers.collect();
    let (applied_ms, fields) = numbers.split_first().ok_or(CommandError::NO_REPLY)?;
    let passed_ms = now_ms.saturating_sub(applied_ms.cast_unsigned());
    out.array(fields.len());
    for &left_ms in fields {
        // A negative number is a status.
        out.integer(u64::try_from(left_ms).map_or(left_ms, |left_ms| {
            left_ms.saturating_sub(passed_ms).div_ceil(unit_ms).cast_signed()
        }));
    }
    Ok(())
}

/// Writes a [`Reply::Output`].
pub(crate) fn write_output(output: &[u8], out: &mut Encoder<'_>) {
    write_tokens(output, &mut Vec::new(), out);
}

/// Continues a reply. `open` has its open groups, from the outermost one that nests pairs: the
/// elements left in each, and whether it nests pairs.
pub(crate) fn write_tokens(
    mut output: &[u8],
    open: &mut Vec<(usize, bool)>,
    out: &mut Encoder<'_>,
) {
    let is_resp3 = out.protocol() == Protocol::Resp3;
    loop {
        while open.pop_if(|(left, _)| *left == 0).is_some() {}
        if open.is_empty() {
            out.bulks(core::iter::from_fn(|| take_short_bulk(&mut output)));
        }
        let Some(token) = take_token(&mut output) else {
            return;
        };
        if let Some((left, nests)) = open.last_mut() {
            if *nests && left.is_multiple_of(2) {
                out.array(2);
            }
            *left -= 1;
        }
        match token {
            Token::Integer(number) => out.integer(number),
            Token::Bulk(bytes) => out.bulk(bytes),
            Token::Double(number) => out.double(number),
            Token::Decimal(text) if is_resp3 => out.raw(format!(",{text}\r\n").as_bytes()),
            Token::Decimal(text) => out.bulk(text.as_bytes()),
            Token::Nil => out.null(),
            Token::NilArray => out.null_array(),
            Token::Simple(text) => out.simple(text),
            Token::Error(text) => out.error(text),
            Token::Group(group, count) => {
                let nests = group == if is_resp3 { Group::Pairs } else { Group::Entries };
                match group {
                    _ if nests => out.array(count / 2),
                    Group::Array | Group::Pairs => out.array(count),
                    Group::Set => out.set(count),
                    Group::Map | Group::Entries => out.map(count / 2),
                }
                if nests || !open.is_empty() {
                    open.push((count, nests));
                }
            }
        }
    }
}
