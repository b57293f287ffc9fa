//! Registration of workers that a scheduler starts.
//!
//! Their addresses are unknown in advance, so each connects to the master, sends its address as one
//! line and keeps the connection open. It is registered for as long as that lasts. The master sends
//! heartbeats, so that a worker exits when the master is gone.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client::service::ServiceListener;
use listen::{Arrivals, Identity, Reach, Stream, Tls};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::CONNECT_TIMEOUT;
use crate::job::JobError;

const HEARTBEAT: Duration = Duration::from_secs(5);
/// A worker exits after this long without its master.
const MASTER_TIMEOUT: Duration = Duration::from_mins(1);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// How long a job waits for the other workers after the first has registered.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(30);
const ADDRESS_BYTES_MAX: u64 = 128;

/// The registered workers. Each takes a slot, and part `i` prefers slot `i`, so parts stay where
/// they are cached when other workers come and go.
#[derive(Clone, Debug)]
pub struct Roster {
    seats: watch::Sender<Seats>,
    port: u16,
    no_worker_timeout: Duration,
    /// The listener stops with the last clone.
    _listener: Arc<JoinSet<()>>,
}

#[derive(Debug)]
struct Seats {
    taken: Vec<Option<Arc<Member>>>,
    /// Replacements that came before their predecessors were found dead.
    spare: Vec<Arc<Member>>,
}

#[derive(Debug)]
struct Member {
    address: String,
    evicted: Notify,
}

impl Seats {
    fn add(&mut self, member: Arc<Member>) {
        match self.taken.iter_mut().find(|seat| seat.is_none()) {
            Some(seat) => *seat = Some(member),
            None => self.spare.push(member),
        }
    }

    fn remove(&mut self, is_leaving: impl Fn(&Arc<Member>) -> bool) {
        self.spare.retain(|member| !is_leaving(member));
        for seat in &mut self.taken {
            if let Some(member) = seat.take_if(|member| is_leaving(member)) {
                member.evicted.notify_one();
                *seat = self.spare.pop();
            }
        }
    }
}

impl Roster {
    /// Listens for this many workers, which must have the certificate in `tls`. A job fails after
    /// `no_worker_timeout` without any.
    ///
    /// # Errors
    ///
    /// If the address cannot be bound.
    pub fn listen(
        address: SocketAddr,
        tls: &Tls,
        workers: usize,
        no_worker_timeout: Duration,
    ) -> Result<Self, listen::Error> {
        let listener = ServiceListener {
            reach: Reach::Known,
            tls: Some(tls.clone()),
            ..ServiceListener::default()
        };
        let arrivals = listener.open(&address.to_string())?;
        let port = arrivals.local_addr().port();
        let seats =
            watch::Sender::new(Seats { taken: vec![None; workers.max(1)], spare: Vec::new() });
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(arrivals, seats.clone()));
        Ok(Self { seats, port, no_worker_timeout, _listener: Arc::new(tasks) })
    }

    /// The port on which workers register.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Waits for the first worker, then for a while for the others. Returns how many there are.
    ///
    /// # Errors
    ///
    /// If none registers in time.
    pub async fn assemble(&self) -> Result<usize, JobError> {
        self.pick(0).await?;
        let mut seats = self.seats.subscribe();
        let full = seats.wait_for(|seats| seats.taken.iter().all(Option::is_some));
        if timeout(STRAGGLER_TIMEOUT, full).await.is_err() {
            tracing::warn!("starting without some workers; they join when they are scheduled");
        }
        Ok(self.seats.borrow().taken.iter().flatten().count())
    }

    pub(super) fn seats(&self) -> usize {
        self.seats.borrow().taken.len()
    }

    /// The first occupied seat from `preferred` on, and its worker's address. Waits for one.
    pub(super) async fn pick(&self, preferred: usize) -> Result<(usize, String), JobError> {
        let find = |seats: &Seats| {
            let count = seats.taken.len();
            let mut order = (preferred..preferred + count).map(|at| at % count);
            order.find_map(|at| Some((at, seats.taken[at].as_ref()?.address.clone())))
        };
        let mut seats = self.seats.subscribe();
        let found =
            timeout(self.no_worker_timeout, seats.wait_for(|seats| find(seats).is_some())).await;
        let found = found.ok().and_then(|seats| find(&*seats.ok()?));
        found.ok_or_else(|| {
            let seconds = self.no_worker_timeout.as_secs();
            JobError::Refused(format!("there was no worker for {seconds} s (--no-worker-timeout)"))
        })
    }

    /// Drops a worker that does not answer. If it is alive, it registers again.
    pub(super) fn evict(&self, address: &str) {
        self.seats.send_modify(|seats| seats.remove(|member| member.address == address));
    }
}

async fn accept(mut arrivals: Arrivals, seats: watch::Sender<Seats>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            (stream, peer) = arrivals.next() => {
                if matches!(stream.identity(), Some(Identity::Node)) {
                    connections.spawn(register(stream, seats.clone()));
                } else {
                    tracing::warn!(%peer, "refused a worker without the job's certificate");
                }
            }
            Some(ended) = connections.join_next() => tracing::debug!(?ended, "a worker left"),
        }
    }
}

/// Keeps a worker registered until its connection ends or it is evicted.
async fn register(stream: Stream, seats: watch::Sender<Seats>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    timeout(CONNECT_TIMEOUT, (&mut stream).take(ADDRESS_BYTES_MAX).read_line(&mut line)).await??;
    let address: SocketAddr = line.trim().parse().map_err(io::Error::other)?;
    let member = Arc::new(Member { address: address.to_string(), evicted: Notify::new() });
    seats.send_modify(|seats| seats.add(Arc::clone(&member)));
    tracing::info!(%address, "a worker registered");
    let heartbeats = async {
        // The worker sends nothing more, so a read returns only when the connection ends.
        while timeout(HEARTBEAT, stream.read_u8()).await.is_err() {
            stream.write_all(b"\n").await?;
            stream.flush().await?;
        }
        Ok(())
    };
    let result = tokio::select! {
        result = heartbeats => result,
        () = member.evicted.notified() => Ok(()),
    };
    seats.send_modify(|seats| seats.remove(|other| Arc::ptr_eq(other, &member)));
    result
}

/// Registers the worker that serves on `port` with the master at `master`, and again whenever the
/// connection ends. Returns the last error once the master has been unreachable for a minute.
pub async fn join(master: &str, tls: &Tls, port: u16) -> io::Error {
    let mut last_contact = Instant::now();
    loop {
        let Err(error) = stay_registered(master, tls, port, &mut last_contact).await;
        if last_contact.elapsed() >= MASTER_TIMEOUT {
            return error;
        }
        sleep(RECONNECT_PAUSE).await;
    }
}

async fn stay_registered(
    master: &str,
    tls: &Tls,
    port: u16,
    last_contact: &mut Instant,
) -> io::Result<Infallible> {
    let socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(master)).await??;
    let address = SocketAddr::new(socket.local_addr()?.ip(), port);
    let name = launch::server_name(tls, master);
    let mut stream = timeout(CONNECT_TIMEOUT, tls.encrypt(socket, &name)).await??;
    stream.write_all(format!("{address}\n").as_bytes()).await?;
    stream.flush().await?;
    loop {
        *last_contact = Instant::now();
        timeout(MASTER_TIMEOUT, stream.read_u8()).await??;
    }
}
