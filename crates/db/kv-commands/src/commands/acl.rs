//! The command table's rows for `ACL`.

use crate::flags::Flags;
use crate::spec::{Control, Spec};

const QUIET: Flags = Flags::NOSCRIPT;
const ADMIN: Flags = Flags::NOSCRIPT.with(Flags::ADMIN);

const ACL: &[Spec] = &[
    Spec::local("acl|cat", -2).flags(QUIET).docs(
        "server",
        "6.0.0",
        "The categories, or the commands of one.",
    ),
    Spec::control("acl|deluser", -3, Control::DeleteUser).flags(ADMIN).docs(
        "server",
        "6.0.0",
        "Removes users, and ends their connections.",
    ),
    Spec::local("acl|dryrun", -4).flags(ADMIN).docs(
        "server",
        "7.0.0",
        "Whether a user may run a command.",
    ),
    Spec::local("acl|genpass", -2).flags(QUIET).docs(
        "server",
        "6.0.0",
        "Generates a secure random password.",
    ),
    Spec::local("acl|getuser", 3).flags(ADMIN).docs("server", "6.0.0", "The rules of a user."),
    Spec::local("acl|list", 2).flags(ADMIN).docs("server", "6.0.0", "All users, as rules."),
    Spec::local("acl|load", 2).flags(ADMIN).docs(
        "server",
        "6.0.0",
        "Fails: the cluster keeps the users.",
    ),
    Spec::local("acl|log", -2).flags(ADMIN).docs(
        "server",
        "6.0.0",
        "The ACL denials on this node.",
    ),
    Spec::local("acl|save", 2).flags(ADMIN).docs(
        "server",
        "6.0.0",
        "Fails: the cluster keeps the users.",
    ),
    Spec::control("acl|setuser", -3, Control::SetUser).flags(ADMIN).flags(Flags::SECRET).docs(
        "server",
        "6.0.0",
        "Makes or changes a user.",
    ),
    Spec::local("acl|users", 2).flags(ADMIN).docs("server", "6.0.0", "The names of all users."),
    Spec::local("acl|whoami", 2).flags(QUIET).docs(
        "server",
        "6.0.0",
        "The user of this connection.",
    ),
    Spec::local("acl|help", 2).flags(Flags::REPEATABLE).docs("server", "6.0.0", "The subcommands."),
];

pub(crate) const SPECS: &[Spec] = &[Spec::container("acl", ACL).flags(Flags::SECRET).docs(
    "server",
    "6.0.0",
    "Manages users and their permissions.",
)];
