//! The subcommands of `SCRIPT` and `FUNCTION` that must not wait for a running script.

use resp::{Encoder, Request};

use super::help::write_help;
use crate::error::CommandError;
use crate::session::{Flow, Handlers, Session};

type Done = Result<Flow, CommandError>;

fn kill(session: &mut Session<'_>, _: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if !session.frontend.executor.kill() {
        return Err(CommandError::fixed("NOTBUSY No scripts in execution right now."));
    }
    out.ok();
    Ok(Flow::Continue)
}

fn script_help(_: &mut Session<'_>, _: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "EXISTS <sha1> [<sha1> ...]",
        "    Return 1 for each script that this node knows.",
        "FLUSH [ASYNC|SYNC]",
        "    Remove all scripts from the cluster.",
        "KILL",
        "    Abort the script that runs on this node, and discard its writes.",
        "LOAD <script>",
        "    Store a script in the cluster, and return its digest.",
        "SHOW <sha1>",
        "    Return the source of a script that this node knows.",
    ];
    write_help(out, "SCRIPT", &lines);
    Ok(Flow::Continue)
}

fn function_help(_: &mut Session<'_>, _: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "DELETE <library>",
        "    Remove a library.",
        "DUMP",
        "    Return all libraries as one payload.",
        "FLUSH [ASYNC|SYNC]",
        "    Remove all libraries.",
        "KILL",
        "    Abort the function that runs on this node, and discard its writes.",
        "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
        "    Describe the libraries and their functions.",
        "LOAD [REPLACE] <code>",
        "    Store a library in the cluster, and return its name.",
        "RESTORE <payload> [FLUSH|APPEND|REPLACE]",
        "    Store the libraries of a payload.",
        "STATS",
        "    Return the number of libraries and functions.",
    ];
    write_help(out, "FUNCTION", &lines);
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("script|kill", kill),
    ("script|help", script_help),
    ("function|kill", kill),
    ("function|help", function_help),
];
