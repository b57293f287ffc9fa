//! The layout of `HELP` subcommands, and the help of the container commands that take keys.

use resp::{Encoder, Request};

use crate::error::CommandError;
use crate::session::{Flow, Handlers, Session};

/// Lines of a `HELP` subcommand, between Redis's first and last ones.
pub(super) fn write_help(out: &mut Encoder<'_>, container: &str, lines: &[&str]) {
    out.array(lines.len() + 3);
    out.simple(&format!("{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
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
        "    Return the access frequency, under an LFU policy.",
        "IDLETIME <key>",
        "    Return the seconds since the last access.",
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
        "STATS",
        "    Return the memory of this node.",
    ];
    write_help(out, "MEMORY", &lines);
    Ok(Flow::Continue)
}

fn xgroup_help(
    _session: &mut Session<'_>,
    _request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Result<Flow, CommandError> {
    let lines = [
        "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
        "    Create a group that reads after the ID. MKSTREAM creates a missing stream.",
        "CREATECONSUMER <key> <group> <consumer>",
        "    Add a consumer to a group.",
        "DELCONSUMER <key> <group> <consumer>",
        "    Delete a consumer and its pending entries.",
        "DESTROY <key> <group>",
        "    Delete a group.",
        "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
        "    Make a group read after the ID.",
    ];
    write_help(out, "XGROUP", &lines);
    Ok(Flow::Continue)
}

fn xinfo_help(
    _session: &mut Session<'_>,
    _request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Result<Flow, CommandError> {
    let lines = [
        "CONSUMERS <key> <group>",
        "    List the consumers of a group.",
        "GROUPS <key>",
        "    List the groups of a stream.",
        "STREAM <key> [FULL [COUNT <count>]]",
        "    Describe a stream. FULL adds its entries, groups and consumers.",
    ];
    write_help(out, "XINFO", &lines);
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("object|help", object_help),
    ("memory|help", memory_help),
    ("xgroup|help", xgroup_help),
    ("xinfo|help", xinfo_help),
];
