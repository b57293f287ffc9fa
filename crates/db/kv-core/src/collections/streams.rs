//! Streams and their consumer groups. `stored` has the layout.
//!
//! Each command checks its arguments and the key in Redis's order, so that a request with several
//! faults gets the same error.

mod claim;
mod delete;
mod entries;
mod groups;
mod id;
mod idle;
mod info;
pub(super) mod payload;
mod read;
mod stored;

use super::op::{Predecessor, Syntax};
use super::{Args, Blocking, Failure, KeySpec, Op};

const SECOND: KeySpec = KeySpec::Range(2, 2);

/// The class of keyspace events.
const EVENTS: u8 = b't';

pub(super) const OPS: &[Op] = &[
    Op::write(600, "xadd", -5, entries::xadd).bounded(),
    Op::read(601, "xlen", 2, entries::xlen),
    Op::read(602, "xrange", -4, entries::xrange),
    Op::read(603, "xrevrange", -4, entries::xrevrange),
    Op::free(604, "xdel", -3, delete::xdel).bounded(),
    Op::free(605, "xtrim", -4, entries::xtrim).bounded(),
    Op::write(606, "xsetid", -3, entries::xsetid),
    Op::read(607, "xread", -4, read::xread)
        .keys(KeySpec::Found(|args| read::keys(args, Syntax::Level12)))
        .blocks(Blocking::Stream),
    // Consumers must be able to drain a stream on a full disk.
    Op::free(623, "xreadgroup", -7, |k, a, o| read::xreadgroup(k, a, o, Syntax::Level13))
        .keys(KeySpec::Found(|args| read::keys(args, Syntax::Level13)))
        .blocks(Blocking::Stream)
        .succeeds(&Predecessor {
            op: Op::free(608, "xreadgroup", -7, |k, a, o| {
                read::xreadgroup(k, a, o, Syntax::Level12)
            })
            .keys(KeySpec::Found(|args| read::keys(args, Syntax::Level12)))
            .blocks(Blocking::Stream),
            options: &["CLAIM"],
            parses: |args| !read::keys(args, Syntax::Level12).is_empty(),
        }),
    Op::free(609, "xack", -4, claim::xack).bounded(),
    // Read-only, but it reports idle times, and a view's clock does not advance between entries.
    Op::free(610, "xpending", -3, info::xpending),
    Op::free(611, "xclaim", -6, claim::xclaim),
    Op::free(612, "xautoclaim", -6, claim::xautoclaim),
    Op::write(613, "xgroup|create", -5, groups::create).keys(SECOND),
    Op::free(614, "xgroup|setid", -5, groups::set_id).keys(SECOND),
    Op::free(615, "xgroup|destroy", 4, groups::destroy).keys(SECOND),
    Op::write(616, "xgroup|createconsumer", 5, groups::create_consumer).keys(SECOND),
    Op::free(617, "xgroup|delconsumer", 5, groups::delete_consumer).keys(SECOND),
    Op::read(618, "xinfo|stream", -3, info::stream).keys(SECOND),
    Op::read(619, "xinfo|groups", 3, info::groups).keys(SECOND),
    // In the log for the same reason as `XPENDING`.
    Op::free(620, "xinfo|consumers", 4, info::consumers).keys(SECOND),
    Op::free(621, "xdelex", -5, delete::xdelex),
    Op::free(622, "xackdel", -6, delete::xackdel),
    // Used by blocking reads; clients cannot send them.
    Op::read(690, "stream.last-id", 2, read::last_id),
    Op::read(691, "stream.undelivered", 3, read::undelivered),
    // Only for a blocked `XREADGROUP CLAIM`, and so never sent below feature level 13.
    Op::read(692, "stream.oldest-delivery", 3, idle::oldest_delivery),
];

fn text(argument: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(argument)
}

/// The error for a missing key or group; `context` ends the sentence.
fn no_key_or_group(key: &[u8], group: &[u8], context: &str) -> Failure {
    let (key, group) = (text(key), text(group));
    Failure::new(format!("NOGROUP No such key '{key}' or consumer group '{group}'{context}"))
}

/// The error of a subcommand whose key exists but lacks the group.
fn no_group(args: &Args<'_>) -> Failure {
    let (key, group) = (text(args[2]), text(args[3]));
    Failure::new(format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
}

fn subcommand_syntax(container: &str, args: &Args<'_>) -> Failure {
    Failure::new(format!(
        "ERR unknown subcommand or wrong number of arguments for '{}'. Try {container} HELP.",
        text(args[1])
    ))
}
