//! The command table's rows for the commands that concern a node.

use super::connection::TRIVIAL;
use crate::flags::Flags;
use crate::role::Role;
use crate::spec::Spec;

const OPERATOR: Flags = Flags::ADMIN.with(Flags::NOSCRIPT);

const DEBUG: &[Spec] = &[
    Spec::local("debug|sleep", 3).flags(OPERATOR).docs(
        "server",
        "1.0.0",
        "Stops this connection for some seconds.",
    ),
    Spec::local("debug|help", 2).docs("server", "1.0.0", "The subcommands."),
];

const MODULE: &[Spec] = &[
    Spec::local("module|list", 2).flags(OPERATOR).docs(
        "server",
        "4.0.0",
        "The loaded modules: there are none.",
    ),
    Spec::local("module|help", 2).flags(Flags::REPEATABLE).docs(
        "server",
        "5.0.0",
        "The subcommands.",
    ),
];

const SLOWLOG: &[Spec] = &[
    Spec::local("slowlog|get", -2).flags(Flags::ADMIN.with(Flags::REPEATABLE)).docs(
        "server",
        "2.2.12",
        "The latest slow commands at this node.",
    ),
    Spec::local("slowlog|len", 2).flags(Flags::ADMIN.with(Flags::REPEATABLE)).docs(
        "server",
        "2.2.12",
        "The length of the slow log.",
    ),
    Spec::local("slowlog|reset", 2).flags(Flags::ADMIN.with(Flags::REPEATABLE)).docs(
        "server",
        "2.2.12",
        "Empties the slow log.",
    ),
    Spec::local("slowlog|help", 2).flags(Flags::REPEATABLE).docs(
        "server",
        "6.2.0",
        "The subcommands.",
    ),
];

const COMMANDLOG: &[Spec] = &[
    Spec::local("commandlog|get", 4).flags(Flags::ADMIN.with(Flags::REPEATABLE)).docs(
        "server",
        "8.1.0",
        "The latest slow commands or large requests at this node.",
    ),
    Spec::local("commandlog|len", 3).flags(Flags::ADMIN.with(Flags::REPEATABLE)).docs(
        "server",
        "8.1.0",
        "The length of a command log.",
    ),
    Spec::local("commandlog|reset", 3).flags(Flags::ADMIN.with(Flags::REPEATABLE)).docs(
        "server",
        "8.1.0",
        "Empties a command log.",
    ),
    Spec::local("commandlog|help", 2).flags(Flags::REPEATABLE).docs(
        "server",
        "8.1.0",
        "The subcommands.",
    ),
];

const NO_FILE: &str = "Fails, because no such file is written: use kontiki backup.";

const LATENCY: &[Spec] = &[
    Spec::local("latency|latest", 2).flags(OPERATOR).docs(
        "server",
        "2.8.13",
        "The latest latency spike of each event.",
    ),
    Spec::local("latency|history", 3).flags(OPERATOR).docs(
        "server",
        "2.8.13",
        "The latency spikes of one event.",
    ),
    Spec::local("latency|reset", -2).flags(OPERATOR).docs(
        "server",
        "2.8.13",
        "Removes latency samples.",
    ),
    Spec::local("latency|doctor", 2).flags(OPERATOR).docs(
        "server",
        "2.8.13",
        "A summary of the latency spikes.",
    ),
    Spec::local("latency|help", 2).flags(Flags::REPEATABLE).docs(
        "server",
        "2.8.13",
        "The subcommands.",
    ),
];

pub(crate) const SPECS: &[Spec] =
    &[
        Spec::local("time", 1).flags(TRIVIAL).docs("server", "2.6.0", "The time of this node."),
        Spec::local("role", 1).flags(Flags::NOSCRIPT.with(Flags::FAST)).docs(
            "server",
            "2.8.12",
            "Always master: every node accepts writes.",
        ),
        Spec::local("wait", 3).only_flags(Flags::NOSCRIPT).flags(Flags::REPEATABLE).docs(
            "generic",
            "3.0.0",
            "How many other nodes have every acknowledged write.",
        ),
        Spec::local("waitaof", 4).only_flags(Flags::REPEATABLE).docs(
            "generic",
            "7.2.0",
            "How many nodes have every acknowledged write on disk.",
        ),
        Spec::local("save", 1).only_flags(OPERATOR).docs("server", "1.0.0", NO_FILE),
        Spec::local("bgsave", -1).only_flags(OPERATOR).docs("server", "1.0.0", NO_FILE),
        Spec::local("bgrewriteaof", 1).only_flags(OPERATOR).docs("server", "1.0.0", NO_FILE),
        Spec::local("replconf", -1).flags(OPERATOR).docs("server", "3.0.0", "Prepares SYNC."),
        Spec::local("sync", 1).only_flags(OPERATOR).docs(
            "server",
            "1.0.0",
            "Sends a dump, for redis-cli --rdb.",
        ),
        Spec::local("lastsave", 1).flags(Flags::FAST.with(Flags::REPEATABLE)).docs(
            "server",
            "1.0.0",
            "The current time: every acknowledged write is on disk.",
        ),
        Spec::local("readonly", 1).flags(Flags::FAST).docs(
            "cluster",
            "3.0.0",
            "Undoes READWRITE: reads follow the node's --read-mode.",
        ),
        Spec::local("readwrite", 1).flags(Flags::FAST).docs(
            "cluster",
            "3.0.0",
            "Makes reads of this connection linearizable again.",
        ),
        Spec::local("lolwut", -1)
            .only_flags(Flags::READONLY.with(Flags::FAST))
            .flags(Flags::REPEATABLE)
            .docs("server", "5.0.0", "The version."),
        Spec::container("debug", DEBUG)
            .flags(OPERATOR.with(Flags::LOADING).with(Flags::STALE))
            .docs("server", "1.0.0", "For testing clients."),
        Spec::container("slowlog", SLOWLOG).docs("server", "2.2.12", "Slow commands."),
        Spec::container("commandlog", COMMANDLOG).docs(
            "server",
            "8.1.0",
            "Slow commands and large requests.",
        ),
        Spec::container("latency", LATENCY).docs("server", "2.8.13", "Latency spikes."),
        Spec::container("module", MODULE).docs("server", "4.0.0", "About modules."),
    ];

pub(crate) const COMMAND_SPECS: &[Spec] = &[Spec::local("command", -1)
    .flags(Flags::REPEATABLE)
    .docs("server", "2.8.13", "The table of commands.")];

const CONFIG: &[Spec] = &[
    Spec::local("config|get", -3).flags(OPERATOR).docs(
        "server",
        "2.0.0",
        "Parameters and their values.",
    ),
    Spec::local("config|set", -4).flags(OPERATOR).role(Role::Configure).docs(
        "server",
        "2.0.0",
        "Changes parameters.",
    ),
    Spec::local("config|resetstat", 2).flags(OPERATOR).docs(
        "server",
        "2.0.0",
        "Resets the statistics.",
    ),
    Spec::local("config|rewrite", 2).flags(OPERATOR).docs(
        "server",
        "2.8.0",
        "Fails: there is no configuration file.",
    ),
    Spec::local("config|help", 2).flags(Flags::REPEATABLE).docs(
        "server",
        "5.0.0",
        "The subcommands.",
    ),
];

pub(crate) const CONFIG_SPECS: &[Spec] = &[Spec::container("config", CONFIG)
    .flags(Flags::SECRET)
    .docs("server", "2.0.0", "Parameters of the server.")];

pub(crate) const INFO_SPECS: &[Spec] = &[Spec::local("info", -1).flags(Flags::REPEATABLE).docs(
    "server",
    "1.0.0",
    "Server information and statistics.",
)];
