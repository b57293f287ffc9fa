//! Which subscriptions of this node the directories have. [`super::registration`] sends the others.

use parking_lot::Mutex;
use push_core::{Kind, Registrar, View};
use stdx::NodeId;
use tokio::sync::watch;

use crate::clock;

/// The registrar, and the signals of its tasks.
#[derive(Debug)]
pub(super) struct Registrations {
    pub(super) registrar: Mutex<Registrar>,
    /// A directory may lack something.
    pub(super) work: watch::Sender<()>,
    /// More subscriptions may be registered.
    pub(super) progress: watch::Sender<()>,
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
