//! Recognizes the requests that select a database or change whole ones.

pub(crate) mod bulk;

use kv_commands::{Role, Spec};
use kv_node::api::{Database, Feature};
use resp::Request;

/// The database that a request selects, if it is a `SELECT` that will succeed.
pub(crate) fn selected_by(database: &Database, spec: &Spec, request: &Request<'_>) -> Option<u8> {
    let is_valid = spec.role == Role::Select && database.supports(Feature::Collections);
    is_valid.then(|| kv_commands::databases::number(&request[1]).ok())?
}

/// Returns true for the commands that must go through [`bulk`].
#[inline]
pub(crate) fn is_changed_by(spec: &Spec) -> bool {
    matches!(spec.role, Role::FlushDatabase | Role::SwapDatabases)
}
