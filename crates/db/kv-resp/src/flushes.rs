//! Records who has flushed or swapped databases, and when, so that an operator can undo it.

use kv_commands::{Role, Spec};
use kv_node::api::diagnosis::Flush;
use resp::Request;

use crate::clients::Client;
use crate::databases::selected_by;
use crate::session::Frontend;

#[inline]
pub(crate) const fn is_flush(spec: &Spec) -> bool {
    matches!(spec.role, Role::FlushAll | Role::FlushDatabase | Role::SwapDatabases)
}

/// The circumstances of some commands, taken before they run.
#[derive(Debug)]
pub(crate) struct FlushRecorder {
    at_ms: u64,
    database: u8,
    user: String,
    client: String,
}

impl FlushRecorder {
    #[cold]
    pub(crate) fn new(frontend: &Frontend, client: &Client) -> Box<Self> {
        let user = client.caller.lock().who().map(|it| it.name.escape_ascii().to_string());
        Box::new(Self {
            at_ms: frontend.handle.monitor().date_ms(),
            database: client.database(),
            user: user.unwrap_or_else(|| "default".to_owned()),
            client: client.peer.to_string(),
        })
    }

    /// Takes the next of those commands, which may have run, and records it if it is a flush.
    pub(crate) fn visit(&mut self, frontend: &Frontend, spec: &Spec, request: &Request<'_>) {
        let selected = selected_by(spec, request);
        self.database = selected.unwrap_or(self.database);
        if let Some(flush) = self.describe(self.database, spec, request) {
            frontend.handle.monitor().record_flush(flush);
        }
    }

    /// The record of a command in a database, if it is a flush.
    pub(crate) fn describe(
        &self,
        database: u8,
        spec: &Spec,
        request: &Request<'_>,
    ) -> Option<Flush> {
        let number = |at: usize| kv_commands::databases::number(&request[at]).ok();
        let command = match spec.role {
            Role::FlushAll => "FLUSHALL".to_owned(),
            Role::FlushDatabase => format!("FLUSHDB of database {database}"),
            Role::SwapDatabases => format!("SWAPDB {} {}", number(1)?, number(2)?),
            _ => return None,
        };
        let (at_ms, user, client) = (self.at_ms, self.user.clone(), self.client.clone());
        Some(Flush { at_ms, command, user, client })
    }
}
