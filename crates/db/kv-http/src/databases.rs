//! The load of each numbered database at this node, for the metrics and the console.

use kv_core::database::DATABASES;
use kv_node::api::Handle;

#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) database: u8,
    pub(crate) keys: u64,
    pub(crate) commands: u64,
    pub(crate) errors: u64,
}

/// Database 0, and the others that have keys or have had commands.
pub(crate) fn loads(handle: &Handle) -> Vec<Load> {
    // The other figures matter most when the storage has failed, which the node's status reports.
    let [keys, _] = handle.monitor().database_sizes().unwrap_or_default();
    let traffic = handle.admission().activity().traffic();
    let loads = (0..DATABASES).map(|database| {
        let at = usize::from(database);
        let (commands, errors) = (traffic.database_commands[at], traffic.database_errors[at]);
        Load { database, keys: keys[at], commands, errors }
    });
    loads.filter(|it| it.database == 0 || it.keys + it.commands + it.errors > 0).collect()
}
