//! A TCP relay between two nodes that adds latency or breaks the connection.

#![allow(
    dead_code,
    clippy::allow_attributes,
    reason = "not every test that includes this file needs all of it"
)]

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use listen::{Reach, bind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// Forwards connections to another address, with a delay in each direction.
#[derive(Debug)]
pub(crate) struct Relay {
    address: SocketAddr,
    cuts: watch::Sender<(u64, bool)>,
    meter: Arc<Meter>,
    target: Arc<OnceLock<String>>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Meter {
    carried: AtomicU64,
    /// The time that each byte takes on its connection.
    byte_ns: AtomicU64,
}

impl Relay {
    pub(crate) fn start(to: &impl ToString, delay: Duration) -> Self {
        let relay = Self::ahead(delay);
        relay.lead(to);
        relay
    }

    /// Creates a relay whose target is set later; until then connections are refused.
    pub(crate) fn ahead(delay: Duration) -> Self {
        let target = Arc::new(OnceLock::<String>::new());
        let led = Arc::clone(&target);
        let socket = bind("127.0.0.1:0", Reach::ThisMachine).unwrap();
        let address = socket.local_addr();
        let mut listener = socket.listener().unwrap();
        let (cuts, cut) = watch::channel((0, false));
        let meter = Arc::<Meter>::default();
        let count = Arc::clone(&meter);
        let task = tokio::spawn(async move {
            loop {
                let near = listener.accept().await.stream;
                let mut cut = cut.clone();
                if cut.borrow_and_update().1 {
                    continue;
                }
                let Some(to) = led.get().cloned() else {
                    continue;
                };
                let count = Arc::clone(&count);
                tokio::spawn(async move {
                    let Ok(far) = TcpStream::connect(&to).await else {
                        return;
                    };
                    far.set_nodelay(true).unwrap();
                    let ((near_in, near_out), (far_in, far_out)) =
                        (near.into_split(), far.into_split());
                    tokio::select! {
                        () = async {
                            tokio::join!(
                                carry(near_in, far_out, delay, &count),
                                carry(far_in, near_out, delay, &count),
                            );
                        } => {}
                        _cut = cut.changed() => {}
                    }
                });
            }
        });
        Self { address, cuts, meter, target, task }
    }

    /// Sets the target address.
    pub(crate) fn lead(&self, to: &impl ToString) {
        self.target.set(to.to_string()).unwrap();
    }

    pub(crate) fn address(&self) -> String {
        self.address.to_string()
    }

    /// Breaks all connections; new ones are still accepted.
    pub(crate) fn cut(&self) {
        self.cuts.send_modify(|(count, _)| *count += 1);
    }

    /// Breaks all connections and refuses new ones, or accepts them again.
    pub(crate) fn block(&self, blocked: bool) {
        self.cuts.send_modify(|state| *state = (state.0 + 1, blocked));
    }

    /// Total bytes relayed in both directions.
    pub(crate) fn carried(&self) -> u64 {
        self.meter.carried.load(Ordering::Relaxed)
    }

    /// Limits the bandwidth of each connection.
    pub(crate) fn throttle(&self, bytes_per_second: u64) {
        self.meter.byte_ns.store(1_000_000_000 / bytes_per_second, Ordering::Relaxed);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration, meter: &Meter) {
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(4_096);
    let reading = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            meter.carried.fetch_add(length as u64, Ordering::Relaxed);
            let at = Instant::now() + delay;
            if queue.send((at, buffer[..length].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let writing = async move {
        while let Some((at, bytes)) = queued.recv().await {
            let transfer_ns = meter.byte_ns.load(Ordering::Relaxed) * bytes.len() as u64;
            let sent_at = Instant::now() + Duration::from_nanos(transfer_ns);
            sleep_until(if transfer_ns > 0 { at.max(sent_at) } else { at }).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(reading, writing);
}
