//! The layout of `HELP` subcommands, and the help of `OBJECT` and `MEMORY`.

use resp::{Encoder, Request};

use crate::error::CommandError;
use crate::session::{Flow, Handlers, Session};

/// Lines of a `HELP` subcommand, between Redis's first and last ones.
pub(super) fn write_help(out: &mut Encoder<'_>, container: &str, lines: &[&str]) {
    out.array(lines.len() + 3);
    out.simple(&format!(
        "{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
    ));
    for line in lines {
        out.simple(line);
    }
    out.simple("HELP");
    out.simple("    Print this help.");
}

fn object_help(
    _session: &mut Session<'_>,
    _request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Result<Flow, CommandError> {
    let lines = [
        "ENCODING <key>",
        "    Return the encoding that Redis would use for the value.",
        "FREQ <key>",
        "    Fails: access frequencies are not tracked.",
        "IDLETIME <key>",
        "    Return 0: idle times are not tracked.",
        "REFCOUNT <key>",
        "    Return 1: values are not shared.",
    ];
    write_help(out, "OBJECT", &lines);
    Ok(Flow::Continue)
}

fn memory_help(
    _session: &mut Session<'_>,
    _request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Result<Flow, CommandError> {
    let lines = [
        "USAGE <key> [SAMPLES <count>]",
        "    Estimate the memory of a key.",
    ];
    write_help(out, "MEMORY", &lines);
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[("object|help", object_help), ("memory|help", memory_help)];
