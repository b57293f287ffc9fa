//! The command table's rows for `EVAL`, `FCALL`, `SCRIPT` and `FUNCTION`. The frontend's executor
//! runs them.

use crate::flags::Flags;
use crate::role::Role::{CallFunction, Library, Script};
use crate::role::{LibraryAction, ScriptAction};
use crate::spec::{Control, Spec};

const fn manages(name: &'static str, arity: i32, since: &'static str, text: &'static str) -> Spec {
    Spec::control(name, arity, Control::Script)
        .only_flags(Flags::NOSCRIPT.with(Flags::UNQUALIFIED))
        .docs("scripting", since, text)
}

const fn runs(name: &'static str, since: &'static str, text: &'static str) -> Spec {
    manages(name, -3, since, text).flags(Flags::STALE.with(Flags::MOVABLE_KEYS))
}

const fn local(name: &'static str, since: &'static str, text: &'static str) -> Spec {
    Spec::local(name, 2).flags(Flags::NOSCRIPT).docs("scripting", since, text)
}

const fn help(name: &'static str, since: &'static str) -> Spec {
    Spec::local(name, 2).flags(Flags::REPEATABLE).docs("scripting", since, "The subcommands.")
}

#[rustfmt::skip]
const SCRIPT: &[Spec] = &[
    manages("script|exists", -3, "2.6.0", "Tests which scripts are known.")
        .role(Script(ScriptAction::Exists)),
    manages("script|flush", -2, "2.6.0", "Removes all scripts.").role(Script(ScriptAction::Flush)),
    local("script|kill", "2.6.0", "Aborts the script that runs on this node."),
    manages("script|load", 3, "2.6.0", "Stores a script in the cluster.")
        .role(Script(ScriptAction::Load)),
    manages("script|show", 3, "8.0.0", "The source of a script.").role(Script(ScriptAction::Show)),
    help("script|help", "5.0.0"),
];

#[rustfmt::skip]
const FUNCTION: &[Spec] = &[
    manages("function|delete", 3, "7.0.0", "Removes a library.")
        .role(Library(LibraryAction::Delete)),
    manages("function|dump", 2, "7.0.0", "Serializes all libraries.")
        .role(Library(LibraryAction::Dump)),
    manages("function|flush", -2, "7.0.0", "Removes all libraries.")
        .role(Library(LibraryAction::Flush)),
    local("function|kill", "7.0.0", "Aborts the function that runs on this node."),
    manages("function|list", -2, "7.0.0", "The libraries and their functions.")
        .role(Library(LibraryAction::List)),
    manages("function|load", -3, "7.0.0", "Stores a library in the cluster.")
        .role(Library(LibraryAction::Load)),
    manages("function|restore", -3, "7.0.0", "Stores the libraries from FUNCTION DUMP.")
        .role(Library(LibraryAction::Restore)),
    manages("function|stats", 2, "7.0.0", "The number of libraries and functions.")
        .role(Library(LibraryAction::Stats)),
    help("function|help", "7.0.0"),
];

#[rustfmt::skip]
pub(crate) const SPECS: &[Spec] = &[
    runs("eval", "2.6.0", "Runs a Lua script.").role(Script(ScriptAction::Eval)),
    runs("evalsha", "2.6.0", "Runs a Lua script by its SHA-1 digest.")
        .role(Script(ScriptAction::EvalSha)),
    runs("eval_ro", "7.0.0", "Runs a Lua script that only reads.").flags(Flags::READONLY)
        .role(Script(ScriptAction::Eval)),
    runs("evalsha_ro", "7.0.0", "As EVAL_RO, by the script's digest.").flags(Flags::READONLY)
        .role(Script(ScriptAction::EvalSha)),
    runs("fcall", "7.0.0", "Calls a function.").role(CallFunction),
    runs("fcall_ro", "7.0.0", "Calls a function that only reads.").flags(Flags::READONLY)
        .role(CallFunction),
    Spec::container("script", SCRIPT).docs("scripting", "2.6.0", "Stored Lua scripts."),
    Spec::container("function", FUNCTION).docs("scripting", "7.0.0", "Function libraries."),
];
