//! The command table's rows for `EVAL`, `FCALL`, `SCRIPT` and `FUNCTION`. The frontend's executor
//! runs them.

use crate::flags::Flags;
use crate::spec::{Control, Spec};

const fn manages(name: &'static str, arity: i32, since: &'static str, text: &'static str) -> Spec {
    Spec::control(name, arity, Control::Script)
        .only_flags(Flags::NOSCRIPT)
        .since_level_4(None)
        .docs("scripting", since, text)
}

const fn runs(name: &'static str, since: &'static str, text: &'static str) -> Spec {
    manages(name, -3, since, text).flags(Flags::STALE.with(Flags::MOVABLE_KEYS))
}

const fn local(name: &'static str, since: &'static str, text: &'static str) -> Spec {
    Spec::local(name, 2).flags(Flags::NOSCRIPT).docs("scripting", since, text)
}

#[rustfmt::skip]
const SCRIPT: &[Spec] = &[
    manages("script|exists", -3, "2.6.0", "Tests which scripts are known."),
    manages("script|flush", -2, "2.6.0", "Removes all scripts."),
    local("script|kill", "2.6.0", "Aborts the script that runs on this node."),
    manages("script|load", 3, "2.6.0", "Stores a script in the cluster."),
    local("script|help", "5.0.0", "The subcommands."),
];

#[rustfmt::skip]
const FUNCTION: &[Spec] = &[
    manages("function|delete", 3, "7.0.0", "Removes a library."),
    manages("function|dump", 2, "7.0.0", "Serializes all libraries."),
    manages("function|flush", -2, "7.0.0", "Removes all libraries."),
    local("function|kill", "7.0.0", "Aborts the function that runs on this node."),
    manages("function|list", -2, "7.0.0", "The libraries and their functions."),
    manages("function|load", -3, "7.0.0", "Stores a library in the cluster."),
    manages("function|restore", -3, "7.0.0", "Stores the libraries from FUNCTION DUMP."),
    manages("function|stats", 2, "7.0.0", "The number of libraries and functions."),
    local("function|help", "7.0.0", "The subcommands."),
];

#[rustfmt::skip]
pub(crate) const SPECS: &[Spec] = &[
    runs("eval", "2.6.0", "Runs a Lua script."),
    runs("evalsha", "2.6.0", "Runs a Lua script by its SHA-1 digest."),
    runs("eval_ro", "7.0.0", "Runs a Lua script that only reads.").flags(Flags::READONLY),
    runs("evalsha_ro", "7.0.0", "As EVAL_RO, by the script's digest.").flags(Flags::READONLY),
    runs("fcall", "7.0.0", "Calls a function."),
    runs("fcall_ro", "7.0.0", "Calls a function that only reads.").flags(Flags::READONLY),
    Spec::container("script", SCRIPT).docs("scripting", "2.6.0", "Stored Lua scripts."),
    Spec::container("function", FUNCTION).docs("scripting", "7.0.0", "Function libraries."),
];
