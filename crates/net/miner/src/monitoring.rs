//! The pool server's metrics and readiness.

use miner_core::Pool;
use monitor::{Exposition, Refusal, Reply, Service};
use tokio::sync::{mpsc, oneshot};

/// The limit on metrics requests queued for the server's task.
pub(crate) const SCRAPES_MAX: usize = 8;

/// A request for the metrics.
pub(crate) type Scrape = oneshot::Sender<Exposition>;

/// The source of the server's pages. The server is ready while its task answers.
#[derive(Debug)]
pub(crate) struct Pages(pub(crate) mpsc::Sender<Scrape>);

impl Service for Pages {
    fn check_ready(&self) -> Reply<'_, ()> {
        Box::pin(async move { self.metrics().await.map(drop) })
    }

    fn metrics(&self) -> Reply<'_, Exposition> {
        Box::pin(async move {
            let stopping = || Refusal::unavailable("the server is stopping");
            let (scrape, answer) = oneshot::channel();
            self.0.send(scrape).await.map_err(|_| stopping())?;
            answer.await.map_err(|_| stopping())
        })
    }
}

pub(crate) fn metrics(pool: &Pool) -> Exposition {
    let (mut text, counters) = (Exposition::default(), pool.counters());
    let speed = pool.workers().filter_map(|it| it.speed).fold(0.0, |sum, it| sum + it);
    let help = "The measured speed of all workers together.";
    text.value("kontiki_miner_hashes_per_second", help, speed);
    #[rustfmt::skip]
    let counts = [
        ("workers", "Connected workers.", pool.workers().count() as u64),
        ("jobs", "Unfinished jobs.", pool.unanswered() as u64),
        ("jobs_answered_total", "Jobs answered.", counters.answered),
        ("ranges_assigned_total", "Ranges assigned to workers.", counters.assigned),
        ("ranges_hedged_total", "Late ranges hedged to another worker.", counters.hedged),
        ("results_accepted_total", "Results accepted.", counters.accepted),
        ("workers_caught_total", "Workers that returned a wrong result.", counters.caught),
    ];
    for (name, help, value) in counts {
        text.value(&format!("kontiki_miner_{name}"), help, value);
    }
    text
}
