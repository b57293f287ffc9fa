//! `COMMAND`: introspection of the command table, which clients use to route requests.

use core::ops::RangeInclusive;

use kv_commands::arguments::{from, is};
use kv_commands::{CommandTable, Control, Flags, Handler, Keys, Lookup, Spec, unknown, write_list};
use kv_core::glob::Glob;
use resp::{Encoder, Request};

use super::help::write_help;
use crate::error::CommandError;
use crate::session::{Flow, Handlers, LocalHandler, Session};

type Done = Result<Flow, CommandError>;

/// The most names in one request. A name of a few bytes can have an entry of several KiB.
const NAMES_MAX: usize = 4_096;

fn check_count(request: &Request<'_>) -> Result<(), CommandError> {
    if request.len() - 2 > NAMES_MAX {
        return Err(CommandError::fixed("ERR at most 4096 commands can be described at a time"));
    }
    Ok(())
}

/// One entry, in the ten fields of Redis 7.
fn write_entry(spec: &Spec, out: &mut Encoder<'_>) {
    spec.begin_entry(spec.flags, out);
    write_key_spec(spec, out);
    out.array(spec.subcommands().len());
    for subcommand in spec.subcommands() {
        // Container commands do not nest, so this recurses only one level.
        write_entry(subcommand, out);
    }
}

/// Writes the key positions as a Redis 7 key specification.
fn write_key_spec(spec: &Spec, out: &mut Encoder<'_>) {
    let Keys { first, last, step } = spec.keys;
    if spec.keys == Keys::NONE {
        out.array(0);
        return;
    }
    let writes = spec.flags.has(Flags::WRITE);
    out.array(1);
    out.map(3);
    out.bulk(b"flags");
    out.set(2);
    out.simple(if writes { "RW" } else { "RO" });
    out.simple(if writes { "UPDATE" } else { "ACCESS" });
    out.bulk(b"begin_search");
    out.map(2);
    out.bulk(b"type");
    out.bulk(b"index");
    out.bulk(b"spec");
    out.map(1);
    out.bulk(b"index");
    out.integer(first.into());
    out.bulk(b"find_keys");
    out.map(2);
    out.bulk(b"type");
    out.bulk(b"range");
    out.bulk(b"spec");
    out.map(3);
    // Counted from the first key here, but from the end if negative.
    out.bulk(b"lastkey");
    out.integer(if last < 0 { last } else { last - first }.into());
    out.bulk(b"keystep");
    out.integer(step.into());
    out.bulk(b"limit");
    out.integer(0);
}

fn all(session: &Session<'_>, out: &mut Encoder<'_>) {
    let top = session.frontend.commands.top();
    out.array(top.len());
    for spec in top {
        write_entry(spec, out);
    }
}

/// Finds a command by its name, or a subcommand by `container|subcommand`.
fn find(commands: &CommandTable, name: &[u8]) -> Option<&'static Spec> {
    if let Some(command) = commands.find(name) {
        return Some(command.spec);
    }
    commands.all().iter().copied().find(|spec| is(name, spec.name))
}

fn info(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if request.len() == 2 {
        all(session, out);
        return Ok(Flow::Continue);
    }
    check_count(request)?;
    out.array(request.len() - 2);
    for name in from(request, 2) {
        match find(&session.frontend.commands, name) {
            Some(spec) => write_entry(spec, out),
            None => out.null_array(),
        }
    }
    Ok(Flow::Continue)
}

fn write_docs(spec: &Spec, out: &mut Encoder<'_>) {
    let subcommands = spec.subcommands();
    out.bulk(spec.name.as_bytes());
    out.map(if subcommands.is_empty() { 3 } else { 4 });
    for (key, value) in [("summary", spec.summary), ("since", spec.since), ("group", spec.group)] {
        out.bulk(key.as_bytes());
        out.bulk(value.as_bytes());
    }
    if !subcommands.is_empty() {
        out.bulk(b"subcommands");
        out.map(subcommands.len());
        for subcommand in subcommands {
            write_docs(subcommand, out);
        }
    }
}

fn docs(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    check_count(request)?;
    let commands = &session.frontend.commands;
    let specs: Vec<&Spec> = if request.len() == 2 {
        commands.top().to_vec()
    } else {
        from(request, 2).filter_map(|name| find(commands, name)).collect()
    };
    out.map(specs.len());
    for spec in specs {
        write_docs(spec, out);
    }
    Ok(Flow::Continue)
}

fn count(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.count(session.frontend.commands.top().len());
    Ok(Flow::Continue)
}

fn list(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let commands = &session.frontend.commands;
    let names: Vec<&str> = match request.len() {
        2 => commands.all().iter().map(|spec| spec.name).collect(),
        5 if is(&request[2], "FILTERBY") => {
            let (value, glob) = (&request[4], Glob::for_keys(&request[4].to_ascii_lowercase()));
            let matches: &dyn Fn(&Spec) -> bool = if is(&request[3], "PATTERN") {
                &|spec| glob.matches(spec.name.as_bytes())
            } else if is(&request[3], "ACLCAT") {
                &|spec| spec.categories().names().any(|category| is(value, category))
            } else if is(&request[3], "MODULE") {
                &|_| false
            } else {
                return Err(CommandError::SYNTAX);
            };
            commands.all().iter().filter(|spec| matches(spec)).map(|spec| spec.name).collect()
        }
        _ => return Err(CommandError::SYNTAX),
    };
    write_list(names, out);
    Ok(Flow::Continue)
}

fn getkeys(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lookup = |request: &Request<'_>| match session.frontend.commands.lookup(request) {
        Lookup::Known(command) => Ok(command.spec),
        _ => Err(CommandError::fixed("ERR Invalid command specified")),
    };
    let mut inner = request.skip(2);
    // The keys of `KONTIKI.ONCE token command ..` are those of the command.
    if matches!(lookup(&inner)?.handler, Handler::Control(Control::Once)) && inner.len() > 2 {
        inner = inner.skip(2);
    }
    let spec = lookup(&inner)?;
    if spec.keys == Keys::NONE && !spec.flags.has(Flags::MOVABLE_KEYS) {
        return Err(CommandError::fixed("ERR The command has no key arguments"));
    }
    if !spec.accepts(inner.len()) {
        return Err(CommandError::fixed("ERR Invalid number of arguments specified for command"));
    }
    write_list(spec.keys_of(&inner), out);
    Ok(Flow::Continue)
}

/// `COMMAND` alone answers with the table; with a subcommand it is a container.
fn command(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if request.len() == 1 {
        all(session, out);
        return Ok(Flow::Continue);
    }
    let mut subcommands = SUBCOMMANDS.iter();
    let Some((name, arity, run)) = subcommands.find(|(name, ..)| is(&request[1], name)) else {
        return Err(unknown::subcommand("command", request));
    };
    if !arity.contains(&request.len()) {
        return Err(CommandError::wrong_arity(&format!("command|{name}")));
    }
    run(session, request, out)
}

fn help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "(no subcommand)",
        "    Return details about all commands.",
        "COUNT",
        "    Return the total number of commands.",
        "LIST [FILTERBY (MODULE|ACLCAT|PATTERN) <value>]",
        "    Return a list of the commands.",
        "INFO [<command-name> ...]",
        "    Return details about commands.",
        "DOCS [<command-name> ...]",
        "    Return documentation of commands.",
        "GETKEYS <full-command>",
        "    Return the keys of a full command.",
    ];
    write_help(out, "COMMAND", &lines);
    Ok(Flow::Continue)
}

/// Each with its numbers of arguments. They have no rows, because `COMMAND` alone is a command.
static SUBCOMMANDS: [(&str, RangeInclusive<usize>, LocalHandler); 6] = [
    ("count", 2..=2, count),
    ("info", 2..=usize::MAX, info),
    ("docs", 2..=usize::MAX, docs),
    ("list", 2..=usize::MAX, list),
    ("getkeys", 3..=usize::MAX, getkeys),
    ("help", 2..=2, help),
];

pub(super) const HANDLERS: Handlers = &[("command", command)];
