//! The endpoint on real sockets: the CMU 15-440 semantics, lost peers, flow control, malformed
//! datagrams, and an independent implementation.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod closing;
mod flow;
mod hostile;
mod lost;
mod messages;
mod moving;
mod other_peer;
mod tiny;
mod version_2;
mod wildcard;

use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use lsp::{Client, Config, Server};

/// Short epochs make retransmissions quick. A peer is lost after 50 of them, 2 s, which is longer
/// than a busy machine stalls a thread.
const EPOCH_LIMIT: u32 = 50;

/// The default configuration, with short epochs.
fn quick() -> Config {
    let mut config = Config::default();
    config.core.epoch = Duration::from_millis(40);
    config.core.epoch_limit = EPOCH_LIMIT;
    config
}

/// The specification's behaviour, with epochs short enough for tests.
fn original() -> Config {
    let mut config = Config::original();
    config.core.epoch = Duration::from_millis(40);
    config.core.epoch_limit = EPOCH_LIMIT;
    config
}

/// A free port. On Linux each process has its own loopback address, because the peer of a closed
/// socket goes on sending to its port, which another test may get.
fn any_port() -> SocketAddr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let own = [127, 128 | high, middle, low];
    (if cfg!(target_os = "linux") { own } else { [127, 0, 0, 1] }, 0).into()
}

async fn pair(config: Config) -> (Server, Client) {
    let server = Server::bind(any_port(), config.clone()).await.unwrap();
    let client = Client::connect(server.local_addr(), config).await.unwrap();
    (server, client)
}

fn number(i: usize) -> Bytes {
    Bytes::from(i.to_string())
}

/// Runs a test that must not hang: the bound is far above what it needs.
async fn within<T>(test: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), test)
        .await
        .expect("the test takes less than a minute")
}
