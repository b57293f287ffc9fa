//! Streams and their consumer groups.

use crate::call::call;
use crate::flags::Flags;
use crate::spec::Spec;

const XGROUP: &[Spec] = &[
    call!("xgroup|create").docs("stream", "5.0.0", "Creates a consumer group."),
    call!("xgroup|setid").docs("stream", "5.0.0", "Sets a group's last delivered ID."),
    call!("xgroup|destroy").docs("stream", "5.0.0", "Deletes a consumer group."),
    call!("xgroup|createconsumer").docs("stream", "6.2.0", "Creates a consumer."),
    call!("xgroup|delconsumer").docs(
        "stream",
        "5.0.0",
        "Deletes a consumer and its pending entries.",
    ),
    Spec::local("xgroup|help", 2).flags(Flags::REPEATABLE).docs(
        "stream",
        "5.0.0",
        "The subcommands.",
    ),
];

const XINFO: &[Spec] = &[
    call!("xinfo|stream").docs("stream", "5.0.0", "Describes a stream."),
    call!("xinfo|groups").docs("stream", "5.0.0", "Lists the consumer groups."),
    call!("xinfo|consumers").only_flags(Flags::READONLY).fetching().docs(
        "stream",
        "5.0.0",
        "Lists a group's consumers.",
    ),
    Spec::local("xinfo|help", 2).flags(Flags::REPEATABLE).docs(
        "stream",
        "5.0.0",
        "The subcommands.",
    ),
];

pub(crate) const SPECS: &[Spec] = &[
    call!("xadd").values(|at| at >= 4).flags(Flags::FAST).docs(
        "stream",
        "5.0.0",
        "Appends an entry to a stream.",
    ),
    call!("xlen").flags(Flags::FAST).docs("stream", "5.0.0", "The number of entries."),
    call!("xrange").docs("stream", "5.0.0", "The entries in a range of IDs."),
    call!("xrevrange").docs("stream", "5.0.0", "The entries in a range, newest first."),
    call!("xdel").flags(Flags::FAST).docs("stream", "5.0.0", "Deletes entries."),
    call!("xdelex").flags(Flags::FAST).docs(
        "stream",
        "8.2.0",
        "Deletes entries, and may drop or respect the groups' references to them.",
    ),
    call!("xackdel").flags(Flags::FAST).docs(
        "stream",
        "8.2.0",
        "Acknowledges pending entries and deletes them.",
    ),
    call!("xtrim").docs("stream", "5.0.0", "Deletes the oldest entries."),
    call!("xsetid").flags(Flags::FAST).docs("stream", "5.0.0", "Sets a stream's last ID."),
    call!("xread").flags(Flags::BLOCKING).docs(
        "stream",
        "5.0.0",
        "The entries after an ID, from several streams.",
    ),
    call!("xreadgroup").flags(Flags::BLOCKING).fetching().docs(
        "stream",
        "5.0.0",
        "Delivers entries to a consumer of a group.",
    ),
    call!("xack").flags(Flags::FAST).docs("stream", "5.0.0", "Acknowledges pending entries."),
    call!("xpending").only_flags(Flags::READONLY).fetching().docs(
        "stream",
        "5.0.0",
        "The pending entries of a group.",
    ),
    call!("xclaim").flags(Flags::FAST).fetching().docs(
        "stream",
        "5.0.0",
        "Moves pending entries to a consumer.",
    ),
    call!("xautoclaim").flags(Flags::FAST).fetching().docs(
        "stream",
        "6.2.0",
        "Moves idle pending entries to a consumer.",
    ),
    Spec::container("xgroup", XGROUP).docs("stream", "5.0.0", "Manages consumer groups."),
    Spec::container("xinfo", XINFO).docs("stream", "5.0.0", "Describes streams and groups."),
];
