//! Drives the [`push_core::Registrar`]: keeps this node's subscriptions in the directories.

use core::time::Duration;

use push_core::wire::{Request, Response, Update};
use stdx::NodeId;
use tokio::time::sleep;

use crate::push::handle::Bus;
use crate::push::hub::Hub;
use crate::push::registry::Registrations;

/// The bounds of the pause after a directory has failed, or has refused an update.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Keeps one directory up to date. The changes during a round trip share the next. Never returns.
pub(super) async fn run(bus: Bus, directory: NodeId) {
    let hub = &bus.hub;
    let Registrations { registrar, work, progress } = &hub.broker.registrations;
    let (mut work, mut backoff) = (work.subscribe(), BACKOFF_MIN);
    loop {
        work.mark_unchanged();
        let begun = registrar.lock().begin(directory, &hub.broker.subscriptions.read());
        let Some(mut registration) = begun else {
            // The hub owns the sender.
            drop(work.changed().await);
            continue;
        };
        let response = send(hub, directory, core::mem::take(&mut registration.updates)).await;
        let is_current = registrar.lock().finish(directory, &registration, response.as_ref());
        if is_current {
            backoff = BACKOFF_MIN;
            progress.send_replace(());
            continue;
        }
        // The next attempt encodes all subscriptions, so it waits until the directory responds.
        loop {
            sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
            if directory == hub.node || hub.send(directory, &Request::Ping).await.is_ok() {
                break;
            }
        }
    }
}

/// Returns the response to the last update, or to the first that is refused.
async fn send(hub: &Hub, directory: NodeId, updates: Vec<Update>) -> Option<Response> {
    let mut last = None;
    for update in updates {
        let response = match directory == hub.node {
            true => hub.directory.lock().update(directory, update),
            false => hub.send(directory, &Request::Update(update)).await.ok()?,
        };
        if !Update::is_accepted(last.insert(response)) {
            break;
        }
    }
    last
}
