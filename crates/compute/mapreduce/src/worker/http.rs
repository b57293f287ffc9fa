//! A worker's HTTP port: metrics and health checks.

use kv::service::ServiceListener;
use monitor::{Exposition, Refusal, Reply, Request, Service, reply};
use tokio::sync::watch;

use crate::http::authorize;

/// The state that a worker publishes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    /// A coordinator has accepted it, and is still connected.
    pub(crate) is_connected: bool,
    pub(crate) is_draining: bool,
    pub(crate) attempts: usize,
}

/// The sources of a worker's pages.
#[derive(Debug)]
pub(super) struct Pages {
    pub(super) load: watch::Receiver<Load>,
    pub(super) slots: u32,
    pub(super) access: ServiceListener,
}

impl Service for Pages {
    fn check_ready(&self) -> Reply<'_, ()> {
        let load = *self.load.borrow();
        reply(match load {
            _ if load.is_draining => Err(Refusal::unavailable("the worker is draining")),
            _ if load.is_connected => Ok(()),
            _ => Err(Refusal::unavailable("no coordinator has accepted this worker")),
        })
    }

    fn metrics(&self) -> Reply<'_, Exposition> {
        let (mut text, load) = (Exposition::default(), *self.load.borrow());
        text.value("kontiki_mr_worker_slots", "Task slots.", self.slots);
        let help = "Task attempts that are running.";
        text.value("kontiki_mr_worker_attempts", help, load.attempts);
        let help = "1 while the worker accepts no new tasks.";
        text.value("kontiki_mr_worker_draining", help, u8::from(load.is_draining));
        reply(Ok(text))
    }

    fn authorize<'a>(&'a self, request: &'a Request) -> Reply<'a, ()> {
        Box::pin(authorize(&self.access, request))
    }
}
