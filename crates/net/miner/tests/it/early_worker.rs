//! A worker that starts before its pool retries for the configured time.

use std::net::{SocketAddr, UdpSocket};
use std::num::NonZeroUsize;
use std::time::Duration;

use miner::worker::{News, WorkerConfig, WorkerError, stay_until};
use tokio::sync::Notify;

use crate::world::{Running, lsp_config};

const DEADLINE: Duration = Duration::from_secs(60);

/// A socket that never answers. Its host address is this test's own, so no other test takes the
/// port once it is released.
fn silent() -> (UdpSocket, WorkerConfig) {
    let host = if cfg!(target_os = "linux") { 77 } else { 1 };
    let socket = UdpSocket::bind(SocketAddr::from(([127, 0, 0, host], 0))).unwrap();
    let config = WorkerConfig {
        server: socket.local_addr().unwrap(),
        lsp: lsp_config(),
        threads: NonZeroUsize::MIN,
        kernel: None,
    };
    (socket, config)
}

#[tokio::test]
async fn it_joins_when_the_pool_starts() {
    let (socket, config) = silent();
    let (retrying, joined) = (Notify::new(), Notify::new());
    let on_news = |news| match news {
        News::Retrying => retrying.notify_one(),
        News::Joined(_) => joined.notify_one(),
        News::Over => panic!("the pool speaks version 2"),
    };
    let start_pool = async {
        retrying.notified().await;
        drop(socket);
        let pool = Running::start_at(config.server, None).await;
        joined.notified().await;
        pool.stop().await;
    };
    let worker = stay_until(&config, DEADLINE, on_news, start_pool);
    tokio::time::timeout(DEADLINE, worker).await.unwrap().unwrap();
}

#[tokio::test]
async fn it_reports_a_pool_that_never_answers() {
    let (_socket, config) = silent();
    let worker = stay_until(&config, Duration::from_millis(1), |_| {}, core::future::pending());
    let ended = tokio::time::timeout(DEADLINE, worker).await.unwrap();
    assert!(matches!(ended, Err(WorkerError::Connect(_))), "{ended:?}");
}
