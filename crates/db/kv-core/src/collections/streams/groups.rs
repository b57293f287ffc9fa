//! The subcommands of `XGROUP`.

use super::id::Id;
use super::stored::{Group, Stream};
use super::{no_group, subcommand_syntax};
use crate::collections::{Args, Done, Failure, Keyspace, Output, integer, is};

const NO_KEY: Failure = Failure::fixed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use \
     the MKSTREAM option to create an empty stream automatically.",
);

/// The options of `CREATE` and `SETID`.
#[derive(Default)]
struct Options {
    creates_stream: bool,
    entries_read: Option<u64>,
}

impl Options {
    fn parse(args: &Args<'_>, is_create: bool) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut rest = &args[5..];
        loop {
            rest = match rest {
                [] => return Ok(options),
                [name, tail @ ..] if is_create && is(name, "MKSTREAM") => {
                    options.creates_stream = true;
                    tail
                }
                [name, value, tail @ ..] if is(name, "ENTRIESREAD") => {
                    let read = integer(value)?;
                    if read < -1 {
                        return Err(Failure::fixed(
                            "ERR value for ENTRIESREAD must be positive or -1",
                        ));
                    }
                    options.entries_read = u64::try_from(read).ok();
                    tail
                }
                _ => return Err(subcommand_syntax("XGROUP", args)),
            };
        }
    }
}

fn open_group<'s, 'k>(
    keyspace: &'s mut Keyspace<'k>,
    args: &Args<'s>,
) -> Result<(Stream<'s, 'k>, Group), Failure> {
    let mut stream = Stream::open(keyspace, args[2])?.ok_or(NO_KEY)?;
    let group = stream.group(args[3])?.ok_or_else(|| no_group(args))?;
    Ok((stream, group))
}

pub(super) fn create(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let options = Options::parse(args, true)?;
    let mut stream = if options.creates_stream {
        Stream::open_or_create(keyspace, args[2])?
    } else {
        Stream::open(keyspace, args[2])?.ok_or(NO_KEY)?
    };
    if args.len() > 8 {
        return Err(subcommand_syntax("XGROUP", args));
    }
    let id = match args[4] {
        b"$" => stream.header.last_id,
        text => Id::parse(text)?,
    };
    if stream.group(args[3])?.is_some() {
        return Err(Failure::fixed("BUSYGROUP Consumer Group name already exists"));
    }
    stream.create_group(args[3], id, options.entries_read)?;
    stream.notify("xgroup-create");
    out.ok();
    Ok(())
}

pub(super) fn set_id(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let options = Options::parse(args, false)?;
    let (mut stream, mut group) = open_group(keyspace, args)?;
    if args.len() > 7 {
        return Err(subcommand_syntax("XGROUP", args));
    }
    group.delivered_id = match args[4] {
        b"$" => stream.header.last_id,
        text => Id::parse_bound(text, 0)?,
    };
    group.entries_read = options.entries_read;
    stream.save_group(args[3], group)?;
    stream.notify("xgroup-setid");
    out.ok();
    Ok(())
}

pub(super) fn destroy(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut stream = Stream::open(keyspace, args[2])?.ok_or(NO_KEY)?;
    let group = stream.group(args[3])?;
    if let Some(group) = group {
        stream.remove_group(args[3], group)?;
        stream.notify("xgroup-destroy");
    }
    out.integer(group.is_some().into());
    Ok(())
}

pub(super) fn create_consumer(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
) -> Done {
    let (mut stream, group) = open_group(keyspace, args)?;
    let is_new = stream.consumer(group, args[4])?.is_none();
    if is_new {
        let consumer = stream.visit_consumer(group, args[4])?;
        stream.save_consumer(group, args[4], consumer)?;
    }
    out.integer(is_new.into());
    Ok(())
}

pub(super) fn delete_consumer(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
) -> Done {
    let (mut stream, group) = open_group(keyspace, args)?;
    let mut pending = 0;
    if let Some(consumer) = stream.consumer(group, args[4])? {
        pending = stream.remove_consumer(group, args[4], consumer)?;
        stream.notify("xgroup-delconsumer");
    }
    out.count(pending);
    Ok(())
}
