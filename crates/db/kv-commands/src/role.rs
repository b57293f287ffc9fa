//! The commands that a frontend treats individually. It matches a row's role, never its name.

/// What distinguishes a command from the others of its [`Handler`](crate::Handler). A property that
/// unrelated commands share is one of the [`Flags`](crate::Flags) instead.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// Nothing.
    Ordinary,
    /// `SET`, whose options can make it conditional, or return the old value.
    Set,
    /// Selects a database.
    Select,
    /// Resets the connection.
    Reset,
    /// Empties the selected database.
    FlushDatabase,
    /// Exchanges two databases.
    SwapDatabases,
    /// Sends a message to the channel in its first argument.
    Publish {
        /// That is a shard channel.
        is_sharded: bool,
    },
    /// Subscribes to its arguments.
    Subscribe {
        /// They are patterns.
        is_pattern: bool,
    },
    /// `UNSUBSCRIBE` and its forms.
    Unsubscribe,
    /// The subcommands of `PUBSUB` that ask all nodes.
    QuerySubscribers,
    /// Changes which reads are tracked for client-side caching.
    Tracking,
    /// Changes parameters, one of which is a password.
    Configure,
    /// Replies with times to live, which shrink between log entries.
    TimesLeft {
        /// Their unit.
        unit_ms: u16,
    },
    /// Runs or manages scripts.
    Script(ScriptAction),
    /// Calls a function of a library.
    CallFunction,
    /// Manages libraries.
    Library(LibraryAction),
    /// Empties all databases.
    FlushAll,
}

/// `EVAL`, `EVALSHA` and the subcommands of `SCRIPT`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(missing_docs, reason = "they have the names of their commands")]
pub enum ScriptAction {
    Eval,
    EvalSha,
    Exists,
    Flush,
    Load,
    Show,
}

/// The subcommands of `FUNCTION`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(missing_docs, reason = "they have the names of their commands")]
pub enum LibraryAction {
    Delete,
    Dump,
    Flush,
    List,
    Load,
    Restore,
    Stats,
}
