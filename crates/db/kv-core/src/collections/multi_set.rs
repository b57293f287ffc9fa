//! `MSETEX`: stores several strings under one condition and with one deadline.

use super::{Args, Done, Failure, KeySpec, Keyspace, Op, Output, integer, is};
use crate::number::parse_i64;
use crate::reply::ReplyError;
use crate::time::ClusterTime;

pub(super) const OPS: &[Op] = &[Op::write(4, "msetex", -4, msetex).keys(KeySpec::Found(keys))];

const CONDITIONS: [&str; 2] = ["NX", "XX"];
const EXPIRIES: [&str; 5] = ["KEEPTTL", "EX", "PX", "EXAT", "PXAT"];

/// An option may be repeated, but not followed by another of its kind.
#[derive(Default)]
struct Options<'a> {
    condition: Option<&'static str>,
    expiry: Option<&'static str>,
    time: Option<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(mut rest: &Args<'a>) -> Result<Self, Failure> {
        let mut options = Self::default();
        while let Some(word) = rest.split_off_first() {
            let find = |names: &[&'static str], known: Option<&str>| {
                let name = names.iter().copied().find(|name| is(word, name));
                name.filter(|name| known.is_none_or(|it| it == *name))
            };
            if let Some(name) = find(&CONDITIONS, options.condition) {
                options.condition = Some(name);
                continue;
            }
            options.expiry = Some(find(&EXPIRIES, options.expiry).ok_or(Failure::SYNTAX)?);
            if options.expiry != Some("KEEPTTL") {
                options.time = Some(rest.split_off_first().ok_or(Failure::SYNTAX)?);
            }
        }
        Ok(options)
    }

    /// The new deadline by the count of `time`, if one was given.
    fn deadline(&self, time: ClusterTime) -> Result<Option<u64>, Failure> {
        let Some((unit, number)) = self.expiry.zip(self.time) else {
            return Ok(None);
        };
        let unit_ms = if unit.starts_with("EX") { 1_000 } else { 1 };
        let origin_ms = match unit.ends_with("AT") {
            true => 0,
            false => time.date_of(time.now_ms()),
        };
        let time_ms = integer(number)?.checked_mul(unit_ms).filter(|it| *it > 0);
        let date_ms = time_ms.and_then(|it| it.checked_add_unsigned(origin_ms));
        let date_ms = date_ms.ok_or(Failure::Reply(ReplyError::InvalidExpireTime))?;
        Ok(Some(time.count_at(date_ms).max(1).cast_unsigned()))
    }
}

/// The keys and values in turn, and the options.
fn split<'s, 'a>(args: &'s Args<'a>) -> Result<(&'s Args<'a>, &'s Args<'a>), Failure> {
    let count = parse_i64(args[1]).and_then(|it| i32::try_from(it).ok());
    let count = count.filter(|it| *it > 0);
    let count = count.ok_or(Failure::fixed("ERR invalid numkeys value"))?;
    let parts = args[2..].split_at_checked(2 * count.unsigned_abs() as usize);
    parts.ok_or(Failure::fixed("ERR wrong number of key-value pairs"))
}

fn keys(args: &Args<'_>) -> Vec<usize> {
    let count = split(args).map_or(0, |(pairs, _)| pairs.len());
    (2..2 + count).step_by(2).collect()
}

fn msetex(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (pairs, options) = split(args)?;
    let (pairs, options) = (pairs.as_chunks::<2>().0, Options::parse(options)?);
    let deadline = options.deadline(keyspace.time())?;
    if let Some(condition) = options.condition {
        for [key, _] in pairs {
            if keyspace.kind(key)?.is_some() != (condition == "XX") {
                out.integer(0);
                return Ok(());
            }
        }
    }
    for [key, value] in pairs {
        let existed = keyspace.kind(key)?.is_some();
        keyspace.set_string(key, value.to_vec())?;
        if options.expiry != Some("KEEPTTL") {
            keyspace.set_deadline(key, deadline.unwrap_or(0))?;
        }
        if keyspace.kind(key)?.is_some() {
            keyspace.notify(b'$', "set", key);
            if deadline.is_some() {
                keyspace.notify(b'g', "expire", key);
            }
        } else if existed {
            keyspace.notify(b'g', "del", key);
        }
    }
    out.integer(1);
    Ok(())
}
