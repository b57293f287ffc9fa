//! Handlers of the local commands, which concern a connection or the node. The command table is in
//! [`kv_commands`]; a submodule's `HANDLERS` lists the commands that it implements.

mod acl;
mod client;
pub(super) mod cluster;
mod command;
mod config;
mod connection;
mod diagnostics;
mod help;
mod info;
pub(super) mod migrations;
mod persistence;
pub(super) mod pubsub;
mod scripts;
pub(super) mod sentinel;
mod server;
pub(super) mod slot_stats;
mod tracking;

use kv_commands::CommandTable;

use crate::session::{Handlers, LocalHandler};
pub(super) use client::{describe as describe_client, select_for_peer, write_killed};
pub(super) use connection::{hello, hello_words};
pub(super) use info::version;
pub(super) use pubsub::check_name as check_channel;

const ALL: &[Handlers] = &[
    acl::HANDLERS,
    client::HANDLERS,
    cluster::HANDLERS,
    command::HANDLERS,
    config::HANDLERS,
    connection::HANDLERS,
    diagnostics::HANDLERS,
    help::HANDLERS,
    info::HANDLERS,
    persistence::HANDLERS,
    pubsub::HANDLERS,
    scripts::HANDLERS,
    sentinel::HANDLERS,
    server::HANDLERS,
    tracking::HANDLERS,
];

/// The function of each local command, at its index in the table.
pub(super) fn local_handlers(table: &CommandTable) -> Vec<Option<LocalHandler>> {
    let find = |name| ALL.iter().copied().flatten().find(|it| it.0 == name);
    let specs = table.all().iter();
    specs.map(|spec| Some(find(spec.name)?.1)).collect()
}

#[cfg(test)]
mod tests {
    use kv_commands::Handler;

    use super::*;

    #[test]
    fn exactly_the_local_commands_have_functions() {
        let table = CommandTable::new();
        let handlers = local_handlers(&table);
        for (spec, handler) in table.all().iter().zip(&handlers) {
            let is_local = matches!(spec.handler, Handler::Local);
            assert_eq!(handler.is_some(), is_local, "{}", spec.name);
        }
        let count = ALL.iter().copied().flatten().count();
        assert_eq!(handlers.iter().flatten().count(), count);
    }
}
