//! The users of a backup, which the restore's own entries leave out if the cluster has had users.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use cli_base::note;
use kv::client::{Client, Outcome, UserScope};
use kv_core::StateMachine;
use tonic::Code;

use crate::client::committed;
use crate::counted::counted;
use crate::user::DEFAULT_USER;

/// The names and rules of the users that are in a backup's encoded state, but not in the cluster.
/// The last is `default`, if only the cluster's admits anonymous clients.
async fn missing(client: &Client, state: &[u8]) -> Result<Vec<(Vec<u8>, Vec<Vec<u8>>)>> {
    let mut users = kv::accounts::stored_users(StateMachine::decode(state)?.system());
    if users.is_empty() {
        return Ok(users);
    }
    let own = match client.users().await {
        // The restore was admitted, so it is what has brought the users.
        Outcome::Rejected(failed) if failed.code == Code::Unauthenticated => return Ok(Vec::new()),
        outcome => committed(outcome)?,
    };
    let is_open = own.iter().any(|it| it.name == DEFAULT_USER && it.on && it.needs_no_password);
    users.retain(|(name, rules)| match name == DEFAULT_USER.as_bytes() {
        true => is_open && !["on", "nopass"].iter().all(|it| rules.contains(&it.as_bytes().into())),
        false => own.iter().all(|it| it.name.as_bytes() != name),
    });
    users.sort_by_key(|(name, _)| name == DEFAULT_USER.as_bytes());
    Ok(users)
}

/// Names the users that a restore has left out.
pub(super) async fn report(client: &Client, state: &[u8]) {
    match missing(client, state).await {
        Ok(users) if users.is_empty() => {}
        Ok(users) => {
            let names = users.iter().map(|(it, _)| it.escape_ascii().to_string());
            note!(
                "the cluster has removed or opened these users since the backup, and they stay so \
                 (--add-users restores them): {}",
                names.collect::<Vec<_>>().join(", ")
            );
        }
        Err(error) => note!("warning: cannot check whether the users were restored: {error}"),
    }
}

/// Creates the users that a restore has left out.
pub(super) async fn add(client: &Client, state: &[u8]) -> Result<()> {
    let users = missing(client, state).await;
    let users = users.context("the keys are restored, but perhaps not the users")?;
    let count = users.len() as u64;
    for (name, rules) in users {
        let failed = || {
            let name = name.escape_ascii();
            format!("the keys are restored, but not the users from `{name}` on")
        };
        let text = str::from_utf8(&name).with_context(failed)?;
        let rules = [b"reset".to_vec()].into_iter().chain(rules).map(Bytes::from).collect();
        let scope = if text == DEFAULT_USER { UserScope::Present } else { UserScope::New };
        committed(client.set_user(text, rules, scope).await).with_context(failed)?;
    }
    if count > 0 {
        note!("added {}", counted(count, "user"));
    }
    Ok(())
}
