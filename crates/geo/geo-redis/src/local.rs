//! The commands that a session answers without the keyspace.

/// A command, or a family of subcommands.
#[derive(Clone, Copy)]
pub(crate) enum Local {
    Auth,
    Hello,
    Quit,
    Reset,
    Ping,
    Echo,
    Select,
    Info,
    Multi,
    Exec,
    Discard,
    Unwatch,
    ConfigGet,
    Acl(Acl),
    Client(Client),
    Command(Introspection),
    /// Its first argument is a subcommand. Only `COMMAND` has an arity that allows none.
    Container,
}

/// The subcommands of `ACL`.
#[derive(Clone, Copy)]
pub(crate) enum Acl {
    Cat,
    DelUser,
    DryRun,
    GenPass,
    GetUser,
    List,
    SetUser,
    Users,
    WhoAmI,
}

/// The subcommands of `CLIENT`.
#[derive(Clone, Copy)]
pub(crate) enum Client {
    Id,
    Info,
    GetName,
    /// `SETNAME` and `SETINFO`.
    SetLabel,
}

/// The subcommands of `COMMAND`.
#[derive(Clone, Copy)]
pub(crate) enum Introspection {
    Count,
    Docs,
    Info,
    List,
}
