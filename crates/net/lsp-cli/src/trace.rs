//! `kontiki lsp trace`: a relay that prints each packet.
//!
//! It has no keys and no connection state. Each client address gets its own socket towards the
//! server, so the server can still tell the clients apart.

use std::collections::HashMap;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use anyhow::{Context as _, Result};
use clap::Args;
use cli_base::address::resolve;
use cli_base::note;
use rustix::io::Errno;
use stdx::Prng;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::{ListenArgs, shutdown};

mod packet;

use packet::{Direction, Seen};

/// The maximum datagram size.
const DATAGRAM_BYTES_MAX: usize = 1 << 16;
/// The limit on client addresses. Further ones are not relayed.
const CLIENTS_MAX: usize = 256;
/// The loss probability is in parts per million.
const PARTS: u64 = 1_000_000;

/// Relay between clients and a server, and print each packet.
///
/// Point the client at the relay's listen address instead of the server's. Each line shows the
/// seconds since the first packet, the client (c1 connected first), the direction (`>` to the
/// server, `<` back) and the decoded packet. Retransmissions are marked, and an acknowledgement
/// shows the time since its message. Version 2 is encrypted, so only the packet type, the
/// connection and the length are shown.
#[derive(Args, Clone, Debug)]
pub(crate) struct TraceArgs {
    /// The server's address; also as --endpoint
    #[arg(value_name = "ADDRESS")]
    server: String,
    #[command(flatten)]
    listen: ListenArgs,
    /// Percentage of packets to drop in each direction
    #[arg(long, default_value_t = 0.0, value_name = "PERCENT")]
    lose: f64,
    /// Seed that selects the dropped packets
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Do not print heartbeats
    #[arg(long)]
    no_heartbeats: bool,
}

pub(crate) async fn run(args: TraceArgs) -> Result<ExitCode> {
    let mut signals = shutdown::signals()?;
    let server = resolve(&args.server)?;
    let listen = args.listen.address()?;
    anyhow::ensure!(
        !server.contains(&listen),
        "{listen} is the relay's own address: choose another with --listen"
    );
    let socket = UdpSocket::bind(listen)
        .await
        .map_err(|error| listen::Error::of_bind(&listen.to_string(), error))?;
    anyhow::ensure!((0.0..=100.0).contains(&args.lose), "--lose must be between 0 and 100");
    note!("relaying {} to {}", socket.local_addr()?, args.server);
    let mut relay = Relay {
        socket: Arc::new(socket),
        server,
        timeline: Arc::new(Mutex::new(Timeline::new(&args))),
        clients: HashMap::new(),
        back: JoinSet::new(),
    };
    tokio::select! {
        ended = relay.run() => ended?,
        () = signals.asked() => {}
    }
    relay.timeline().summary();
    Ok(ExitCode::SUCCESS)
}

struct Relay {
    socket: Arc<UdpSocket>,
    /// All addresses that the server's name resolves to.
    server: Vec<SocketAddr>,
    timeline: Arc<Mutex<Timeline>>,
    clients: HashMap<SocketAddr, Upstream>,
    /// One task per client, which relays the server's replies.
    back: JoinSet<Result<()>>,
}

struct Upstream {
    number: usize,
    server: Arc<Server>,
}

/// One client's upstream sockets: one for each address of the server, until one answers.
struct Server {
    sockets: Vec<UdpSocket>,
    answers: OnceLock<usize>,
    refused: AtomicUsize,
}

impl Server {
    async fn reach(addresses: &[SocketAddr]) -> Result<Self> {
        let mut sockets = Vec::new();
        let mut first_error = None;
        for address in addresses {
            match reach(*address).await {
                Ok(socket) => sockets.push(socket),
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        if let (true, Some(error)) = (sockets.is_empty(), first_error) {
            return Err(error).context("cannot reach the server");
        }
        Ok(Self { sockets, answers: OnceLock::new(), refused: AtomicUsize::new(0) })
    }

    async fn send(&self, datagram: &[u8]) {
        let chosen = self.answers.get();
        for (at, socket) in self.sockets.iter().enumerate() {
            if chosen.is_none_or(|chosen| *chosen == at) {
                // The server may not be up yet: the client will retry.
                let _refused = socket.send(datagram).await;
            }
        }
    }

    /// Records that this address has refused. Returns whether no usable address remains.
    fn is_closed(&self, at: usize) -> bool {
        let refused = self.refused.fetch_or(1 << at, Ordering::Relaxed) | 1 << at;
        match self.answers.get() {
            Some(chosen) => *chosen == at,
            None => refused.count_ones() as usize == self.sockets.len(),
        }
    }
}

async fn reach(address: SocketAddr) -> io::Result<UdpSocket> {
    let local = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(address).await?;
    Ok(socket)
}

impl Relay {
    async fn run(&mut self) -> Result<()> {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            tokio::select! {
                received = self.socket.recv_from(&mut buffer) => {
                    let (bytes, from) = received.context("cannot receive")?;
                    self.forward(from, &buffer[..bytes]).await?;
                }
                Some(ended) = self.back.join_next() => ended??,
            }
        }
    }

    async fn forward(&mut self, from: SocketAddr, datagram: &[u8]) -> Result<()> {
        if !self.clients.contains_key(&from) && !self.admit(from).await? {
            return Ok(());
        }
        let Upstream { number, server } = &self.clients[&from];
        let passes = self.timeline().note(*number, Direction::There, datagram)?;
        if passes {
            server.send(datagram).await;
        }
        Ok(())
    }

    /// Creates a socket for a new client. Returns false if there are too many.
    async fn admit(&mut self, client: SocketAddr) -> Result<bool> {
        let number = self.clients.len() + 1;
        if number > CLIENTS_MAX {
            return Ok(false);
        }
        let server = Arc::new(Server::reach(&self.server).await?);
        note!("c{number} is {client}");
        if number == CLIENTS_MAX {
            note!("that is the last one: packets from further addresses are dropped");
        }
        for at in 0..server.sockets.len() {
            self.back.spawn(back(
                (Arc::clone(&server), at),
                Arc::clone(&self.socket),
                (number, client),
                Arc::clone(&self.timeline),
            ));
        }
        self.clients.insert(client, Upstream { number, server });
        Ok(true)
    }

    fn timeline(&self) -> std::sync::MutexGuard<'_, Timeline> {
        lock(&self.timeline)
    }
}

/// Relays packets from one of the server's addresses to one client.
async fn back(
    (server, at): (Arc<Server>, usize),
    to: Arc<UdpSocket>,
    (number, client): (usize, SocketAddr),
    timeline: Arc<Mutex<Timeline>>,
) -> Result<()> {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        match server.sockets[at].recv(&mut buffer).await {
            Ok(_) if *server.answers.get_or_init(|| at) != at => {}
            Ok(bytes) => {
                let datagram = &buffer[..bytes];
                let passes = lock(&timeline).note(number, Direction::Back, datagram)?;
                if passes {
                    let _refused = to.send_to(datagram, client).await;
                }
            }
            // Nothing listens on the server's port: worth a message, but not fatal.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                if server.is_closed(at) {
                    lock(&timeline).say(number, "the server's port is closed")?;
                }
            }
            // The answer of a router to an earlier datagram, such as a probe of the path MTU.
            Err(error) if is_of_path(&error) => lock(&timeline).say(number, &error.to_string())?,
            Err(error) => return Err(error).context("cannot receive from the server"),
        }
    }
}

fn is_of_path(error: &io::Error) -> bool {
    let codes = [Errno::MSGSIZE, Errno::HOSTUNREACH, Errno::NETUNREACH];
    Errno::from_io_error(error).is_some_and(|code| codes.contains(&code))
}

fn lock(timeline: &Mutex<Timeline>) -> std::sync::MutexGuard<'_, Timeline> {
    // The timeline is only for display, so poisoning is harmless.
    timeline.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The trace's counters and per-client history.
struct Timeline {
    started: Option<Instant>,
    seen: HashMap<usize, Seen>,
    prng: Prng,
    lose_parts: u64,
    no_heartbeats: bool,
    packets: [u64; 2],
    bytes: [u64; 2],
    lost: [u64; 2],
}

impl Timeline {
    fn new(args: &TraceArgs) -> Self {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss,
            reason = "a share between 0 and 100 was checked"
        )]
        let lose_parts = (args.lose / 100.0 * PARTS as f64) as u64;
        Self {
            started: None,
            seen: HashMap::new(),
            prng: Prng::from_seed(args.seed),
            lose_parts,
            no_heartbeats: args.no_heartbeats,
            packets: [0; 2],
            bytes: [0; 2],
            lost: [0; 2],
        }
    }

    /// Prints a packet. Returns false if the simulated loss drops it.
    fn note(&mut self, client: usize, direction: Direction, datagram: &[u8]) -> io::Result<bool> {
        let now = Instant::now();
        let seen = self.seen.entry(client).or_default();
        let described = seen.describe(now, direction, datagram);
        let passes = !self.prng.chance(self.lose_parts, PARTS);
        self.packets[direction.index()] += 1;
        self.bytes[direction.index()] += datagram.len() as u64;
        self.lost[direction.index()] += u64::from(!passes);
        if described.is_heartbeat && self.no_heartbeats {
            return Ok(passes);
        }
        let arrow = match direction {
            Direction::There => '>',
            Direction::Back => '<',
        };
        let fate = if passes { "" } else { "  LOST HERE" };
        self.line(now, client, &format!("{arrow} {}{fate}", described.text))?;
        Ok(passes)
    }

    fn say(&mut self, client: usize, what: &str) -> io::Result<()> {
        self.line(Instant::now(), client, &format!("! {what}"))
    }

    fn line(&mut self, now: Instant, client: usize, text: &str) -> io::Result<()> {
        let started = *self.started.get_or_insert(now);
        let seconds = now.saturating_duration_since(started).as_secs_f64();
        let mut out = io::stdout().lock();
        writeln!(out, "{seconds:11.6}  c{client} {text}")
    }

    fn summary(&self) {
        for (at, way) in ["to the server", "to clients"].into_iter().enumerate() {
            note!(
                "{way}: {} packets, {} bytes, {} lost here",
                self.packets[at],
                self.bytes[at],
                self.lost[at]
            );
        }
    }
}
