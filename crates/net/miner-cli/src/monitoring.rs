//! The metrics and readiness of a pool's worker.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use miner::worker::News;
use monitor::{Exposition, Refusal, Reply, Service, reply};

/// A worker's state. It is ready while it is connected.
#[derive(Debug)]
pub(super) struct WorkerPages {
    threads: NonZeroUsize,
    is_connected: AtomicBool,
    connections: AtomicU64,
}

impl WorkerPages {
    pub(super) const fn new(threads: NonZeroUsize) -> Self {
        Self { threads, is_connected: AtomicBool::new(false), connections: AtomicU64::new(0) }
    }

    pub(super) fn on_news(&self, news: News) {
        let has_joined = matches!(news, News::Joined(_));
        self.connections.fetch_add(has_joined.into(), Ordering::Relaxed);
        self.is_connected.store(has_joined, Ordering::Relaxed);
    }
}

impl Service for WorkerPages {
    fn check_ready(&self) -> Reply<'_, ()> {
        reply(match self.is_connected.load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err(Refusal::unavailable("the server does not answer")),
        })
    }

    fn metrics(&self) -> Reply<'_, Exposition> {
        let mut text = Exposition::default();
        text.value("kontiki_miner_worker_threads", "Hashing threads.", self.threads);
        let (name, help) = ("kontiki_miner_worker_connections_total", "Connections made.");
        text.value(name, help, self.connections.load(Ordering::Relaxed));
        reply(Ok(text))
    }
}
