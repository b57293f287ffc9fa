//! The command table's rows for the commands that concern a connection.

use crate::flags::Flags;
use crate::role::Role;
use crate::spec::{Control, Spec};

const CONNECTION: Flags = Flags::NOSCRIPT.with(Flags::FAST);
const SIGN_IN: Flags =
    CONNECTION.with(Flags::LOADING).with(Flags::STALE).with(Flags::NO_AUTH).with(Flags::SECRET);
const LEAVE: Flags =
    CONNECTION.with(Flags::NO_AUTH).with(Flags::IMMEDIATE).with(Flags::WHILE_SUBSCRIBED);
pub(super) const TRIVIAL: Flags = Flags::FAST.with(Flags::REPEATABLE).with(Flags::UNDER_VIEW);

pub(crate) const SPECS: &[Spec] = &[
    Spec::local("ping", -1).flags(TRIVIAL.with(Flags::WHILE_SUBSCRIBED)).docs(
        "connection",
        "1.0.0",
        "Tests the connection.",
    ),
    Spec::local("echo", 2).flags(TRIVIAL).docs("connection", "1.0.0", "Returns its argument."),
    Spec::local("quit", -1).flags(LEAVE).docs("connection", "1.0.0", "Closes the connection."),
    Spec::local("reset", 1).flags(LEAVE).role(Role::Reset).docs(
        "connection",
        "6.2.0",
        "Resets the connection's state.",
    ),
    Spec::local("select", 2).flags(Flags::FAST.with(Flags::UNDER_VIEW)).role(Role::Select).docs(
        "connection",
        "1.0.0",
        "Selects a database, from 0 to 15.",
    ),
    Spec::control("auth", -2, Control::Auth).flags(SIGN_IN).docs(
        "connection",
        "1.0.0",
        "Authenticates the connection.",
    ),
    Spec::control("hello", -1, Control::Hello).flags(SIGN_IN).docs(
        "connection",
        "6.0.0",
        "Negotiates the protocol version.",
    ),
];

const QUIET: Flags = Flags::NOSCRIPT.with(Flags::KEEPS_CACHING);

const CLIENT: &[Spec] = &[
    Spec::local("client|id", 2).flags(QUIET).docs(
        "connection",
        "5.0.0",
        "The connection's number.",
    ),
    Spec::local("client|setname", 3).flags(QUIET).docs(
        "connection",
        "2.6.9",
        "Names the connection.",
    ),
    Spec::local("client|getname", 2).flags(QUIET).docs(
        "connection",
        "2.6.9",
        "The connection's name.",
    ),
    Spec::local("client|setinfo", 4).flags(QUIET).docs(
        "connection",
        "7.2.0",
        "Sets the client's library name or version.",
    ),
    Spec::local("client|capa", -3).flags(QUIET).docs(
        "connection",
        "8.0.0",
        "Declares the client's capabilities.",
    ),
    Spec::local("client|info", 2).flags(QUIET).docs(
        "connection",
        "6.2.0",
        "Information about the connection.",
    ),
    Spec::local("client|list", -2).flags(QUIET.with(Flags::ADMIN)).docs(
        "connection",
        "2.4.0",
        "Information about all connections.",
    ),
    Spec::local("client|kill", -3).flags(QUIET.with(Flags::ADMIN)).docs(
        "connection",
        "2.4.0",
        "Ends connections.",
    ),
    Spec::local("client|no-evict", 3).flags(QUIET.with(Flags::ADMIN)).docs(
        "connection",
        "7.0.0",
        "Accepted: no connection is ever evicted.",
    ),
    Spec::local("client|no-touch", 3).flags(QUIET).docs(
        "connection",
        "7.2.0",
        "Hides the connection's accesses from eviction.",
    ),
    Spec::local("client|reply", 3).flags(QUIET).docs(
        "connection",
        "3.2.0",
        "Turns replies on or off.",
    ),
    Spec::local("client|tracking", -3).flags(QUIET).role(Role::Tracking).docs(
        "connection",
        "6.0.0",
        "Turns client-side caching on or off.",
    ),
    Spec::local("client|caching", 3).flags(QUIET).role(Role::Tracking).docs(
        "connection",
        "6.0.0",
        "Chooses whether the next read is tracked.",
    ),
    Spec::local("client|trackinginfo", 2).flags(QUIET).docs(
        "connection",
        "6.2.0",
        "The options of client-side caching.",
    ),
    Spec::local("client|getredir", 2).flags(QUIET).docs(
        "connection",
        "6.0.0",
        "The client that receives the invalidations.",
    ),
    Spec::local("client|unblock", -3).flags(QUIET.with(Flags::ADMIN)).docs(
        "connection",
        "5.0.0",
        "Ends a blocking command of a client.",
    ),
    Spec::local("client|help", 2).flags(Flags::KEEPS_CACHING.with(Flags::REPEATABLE)).docs(
        "connection",
        "5.0.0",
        "The subcommands.",
    ),
];

pub(crate) const CLIENT_SPECS: &[Spec] =
    &[Spec::container("client", CLIENT).docs("connection", "2.4.0", "About connections.")];
