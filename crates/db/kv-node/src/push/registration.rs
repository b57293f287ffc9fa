//! Drives the [`Registrar`]: keeps this node's subscriptions in the directories.

use core::time::Duration;

use parking_lot::Mutex;
use push_core::wire::{Request, Response, Update};
use push_core::{Kind, Registrar, View};
use stdx::NodeId;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::clock;
use crate::node::handle::ReplicaHandle;
use crate::push::hub::Hub;

/// The bounds of the pause after a directory has failed, or has refused an update.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The registrar, and the signals of its tasks.
#[derive(Debug)]
pub(super) struct Registrations {
    registrar: Mutex<Registrar>,
    /// A directory may lack something.
    work: watch::Sender<()>,
    /// More subscriptions may be registered.
    progress: watch::Sender<()>,
}

impl Registrations {
    pub(super) fn new() -> Self {
        Self {
            registrar: Mutex::new(Registrar::new(clock::wall_nanos() / 1_000)),
            work: watch::Sender::new(()),
            progress: watch::Sender::new(()),
        }
    }

    pub(super) fn set_view(&self, view: &View) {
        self.registrar.lock().set_view(view);
        self.work.send_replace(());
        self.progress.send_replace(());
    }

    /// See [`Registrar::changed`]. The caller must not hold the lock of the subscriptions.
    pub(super) fn changed(&self, kind: Kind, name: &[u8]) {
        let has_work = self.registrar.lock().changed(kind, name);
        if has_work {
            self.work.send_replace(());
        }
    }

    pub(super) fn reload(&self, directory: NodeId) {
        self.registrar.lock().reload(directory);
        self.work.send_replace(());
    }

    pub(super) fn is_pending(&self) -> bool {
        let registrar = self.registrar.lock();
        registrar.registered() < registrar.generation()
    }

    /// Returns once every publisher finds the subscriptions that exist now.
    pub(super) async fn until_registered(&self) {
        let (mut progress, generation) =
            (self.progress.subscribe(), self.registrar.lock().generation());
        while self.registrar.lock().registered() < generation {
            // The sender lives as long as `self`.
            drop(progress.changed().await);
        }
    }
}

/// Keeps one directory up to date. The changes during a round trip share the next. Never returns.
pub(super) async fn run(home: ReplicaHandle, directory: NodeId) {
    let hub = &home.node().push;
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
