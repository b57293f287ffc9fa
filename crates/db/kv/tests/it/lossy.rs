//! A lossy proxy between a client and a node. It delays data by up to 26 ms, like the courses'
//! simulated network, and sometimes breaks the connection before or after a request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use stdx::Prng;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// One chunk in this many breaks the connection. A request takes a few chunks.
const BREAKS: u64 = 20;
const DELAY_MS_MAX: u64 = 26;

/// An unreliable proxy to a node.
pub(crate) struct Lossy {
    pub(crate) address: SocketAddr,
    accepting: JoinHandle<()>,
    lost_answers: Arc<AtomicU64>,
}

impl Lossy {
    pub(crate) async fn before(node: SocketAddr, seed: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut prng = Prng::from_seed(seed);
        let lost_answers = Arc::<AtomicU64>::default();
        let lost = Arc::clone(&lost_answers);
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(node).await else {
                    continue;
                };
                let (from_client, to_client) = client.into_split();
                let (from_server, to_server) = server.into_split();
                let seeds = [prng.below(u64::MAX), prng.below(u64::MAX)];
                let lost = Arc::clone(&lost);
                tokio::spawn(async move {
                    // When either direction ends, the other is closed too.
                    tokio::select! {
                        _ = pass(from_client, to_server, seeds[0]) => {}
                        broke = pass(from_server, to_client, seeds[1]) => {
                            lost.fetch_add(u64::from(broke), Ordering::Relaxed);
                        }
                    }
                });
            }
        });
        Self { address, accepting, lost_answers }
    }

    /// How often a connection broke during the node's reply.
    pub(crate) fn lost_answers(&self) -> u64 {
        self.lost_answers.load(Ordering::Relaxed)
    }
}

impl Drop for Lossy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Relays bytes until either side closes, or the connection is broken: then it returns true.
async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, seed: u64) -> bool {
    let mut prng = Prng::from_seed(seed);
    let mut bytes = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        sleep(Duration::from_millis(prng.below(DELAY_MS_MAX))).await;
        if prng.chance(1, BREAKS) {
            return true;
        }
        if to.write_all(&bytes[..count]).await.is_err() {
            break;
        }
    }
    false
}
