//! Estimates the work of a log entry from its bytes alone, so that a node can choose a thread for
//! it. No result depends on the estimate.

use std::sync::LazyLock;

use crate::batch::take_payload_header;
use crate::collections::{Call, Op};
use crate::command::Command;
use crate::limits::PART_NAME_BYTES_MAX;
use crate::opcode::{CALL, PART};
use crate::shards::PartStep;
use crate::wire::{DecodeError, take_number, take_string};

/// The collection commands that visit a few pages for each argument.
const BOUNDED: &str = "\
    hset hmset hsetnx hsetex hdel hincrby hincrbyfloat hget hmget hgetex hgetdel hexists hlen \
    hstrlen hexpire hpexpire hexpireat hpexpireat hpersist httl hpttl \
    lpush rpush lpushx rpushx lmove rpoplpush llen lindex lset blpop brpop blmove brpoplpush \
    sadd srem smove scard sismember smismember \
    zadd zincrby zrem zcard zcount zscore zmscore zrank zrevrank bzpopmin bzpopmax geoadd \
    xadd xack xdel xlen xackdel xdelex setbit getbit bitfield pfadd msetex";

/// The same holds for these if their only argument is the key.
const BOUNDED_WITHOUT_COUNT: &str = "lpop rpop spop zpopmin zpopmax";

/// By command number, the most arguments after the name with which a call is bounded.
static ARGUMENTS_MAX: LazyLock<Vec<u64>> = LazyLock::new(|| {
    let mut table = Vec::new();
    for (names, arguments_max) in [(BOUNDED, u64::MAX), (BOUNDED_WITHOUT_COUNT, 1)] {
        for number in names.split_whitespace().map(|name| usize::from(Op::named(name).number)) {
            table.resize(table.len().max(number + 1), 0);
            table[number] = arguments_max;
        }
    }
    table
});

/// The number of commands in an entry's payload, if all of them [are bounded](is_bounded).
#[must_use]
pub fn count_if_bounded(mut payload: &[u8]) -> Option<usize> {
    take_payload_header(&mut payload).ok()?;
    let mut count = 0;
    while !payload.is_empty() {
        count += take_is_bounded(&mut payload).ok()?.then_some(1)?;
    }
    Some(count)
}

/// Whether a command's work follows from its own size, rather than from that of a collection or of
/// the keyspace.
#[must_use]
pub fn is_bounded(command: &Command<'_>) -> bool {
    match command {
        Command::Put(_) | Command::System(_) => true,
        Command::Part(part) => match &part.step {
            // Its commit may be applied together with it.
            PartStep::Prepare { part, .. } if part.matches_keys() => false,
            _ => !crate::shards::is_staged(part.id),
        },
        Command::Call(call) => admits(call.op().number.into(), call.args().len() as u64 - 1),
        Command::Transaction(transaction) => transaction.commands().all(is_bounded),
        Command::Once(once) => is_bounded(&once.command),
        Command::Fenced(fenced) => is_bounded(&fenced.command),
        // The pages of a collection move to the slot of its new name.
        Command::Rename { .. } => false,
        other => other.describe().is_some() && !other.is_keyspace_wide(),
    }
}

/// Whether encoded commands begin with a step of a staged transaction.
#[inline]
#[must_use]
pub fn is_staged_step(commands: &[u8]) -> bool {
    commands.strip_prefix(&[PART]).is_some_and(|mut part| {
        take_string(&mut part, "an id", PART_NAME_BYTES_MAX).is_ok_and(crate::shards::is_staged)
    })
}

/// Skips a call instead of decoding it, which may allocate.
fn take_is_bounded(input: &mut &[u8]) -> Result<bool, DecodeError> {
    let Some(mut call) = input.strip_prefix(&[CALL]) else {
        return Ok(is_bounded(&Command::decode(input)?));
    };
    *input = call;
    Call::skip(input)?;
    let number = take_number(&mut call, "a command number")?;
    take_number(&mut call, "a seed")?;
    Ok(admits(number, take_number(&mut call, "arguments")?))
}

fn admits(number: u64, arguments: u64) -> bool {
    let most = usize::try_from(number).ok().and_then(|number| ARGUMENTS_MAX.get(number));
    most.is_some_and(|most| arguments <= *most)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::{Put, Transaction, begin_payload};

    #[test]
    fn one_unbounded_command_counts_wherever_it_is() {
        let call = |name, arguments: &'static str| {
            Command::Call(Call::new(Op::named(name), arguments.split(' ').map(str::as_bytes), 0))
        };
        for (command, expected) in [
            (call("hset", "h a 1 b 2"), Some(2)),
            (call("lpop", "l"), Some(2)),
            (Command::Increment { key: b"n", by: 1 }, Some(2)),
            (call("lpop", "l 1000000"), None),
            (call("zunionstore", "z 1 y"), None),
            (Command::Count, None),
        ] {
            let nested = Transaction { then: vec![command.clone()], ..Transaction::default() };
            for command in [command, Command::Transaction(Box::new(nested))] {
                let mut payload = BytesMut::new();
                begin_payload(&mut payload, 1);
                command.encode(&mut payload);
                Command::Put(Put::new(b"k", b"v")).encode(&mut payload);
                assert_eq!(count_if_bounded(&payload), expected, "{command:?}");
            }
        }
    }
}
