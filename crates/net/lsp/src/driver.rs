//! The task that owns the socket.
//!
//! Each turn passes received datagrams to the core, sends the core's output and wakes waiting
//! tasks, then sleeps until a datagram, a write or a timer. A turn is bounded, so a busy socket
//! cannot starve other tasks.

use std::io;
use std::sync::Arc;

use tokio::time::Sleep;

use crate::shared::Shared;
use crate::socket::{Buffers, Socket};

/// The limit on batches received or sent before yielding to other tasks.
const ROUNDS_MAX: usize = 16;
/// The limit on bytes in one outgoing batch.
const OUTGOING_BYTES_MAX: usize = 256 << 10;
/// The limit on datagrams in one outgoing batch.
const TRANSMITS_MAX: usize = 512;
/// Checksum failures on a socket after which it logs a warning, once.
const CORRUPT_WARNING: u64 = 3;

/// Moves datagrams between one socket and one core.
#[derive(Debug)]
pub(crate) struct Driver {
    shared: Arc<Shared>,
    socket: Socket,
}

/// The driver's next step after a turn.
#[derive(Clone, Copy, Debug)]
enum Next {
    /// There is more to do.
    Turn,
    /// Sleep until this deadline, or until woken.
    Sleep(Option<stdx::Instant>),
    /// All connections have ended, and no new ones are accepted.
    End,
}

/// The result of one step under the lock.
#[derive(Clone, Copy, Debug)]
struct Stepped {
    timeout: Option<stdx::Instant>,
    /// Whether the core may have more to send.
    more: bool,
    /// Whether a rebind is pending.
    moves: bool,
    over: bool,
}

impl Driver {
    /// Starts the task. It exits once the endpoint has shut down.
    pub(crate) fn spawn(shared: Arc<Shared>, socket: Socket) {
        tokio::spawn(Self { shared, socket }.run());
    }

    async fn run(mut self) {
        let outcome = self.drive().await;
        let mut state = self.shared.lock();
        state.over = true;
        if let Err(error) = outcome {
            tracing::error!(local = %state.local, %error, "a UDP socket failed");
            state.failure = Some(Arc::new(error));
        }
        state.wake_writers();
        drop(state);
        // The socket is closed before the close is reported.
        let Self { shared, socket } = self;
        drop(socket);
        shared.news.notify_waiters();
        shared.ended.notify_waiters();
    }

    async fn drive(&mut self) -> io::Result<()> {
        let sleep = tokio::time::sleep_until(tokio::time::Instant::now());
        tokio::pin!(sleep);
        loop {
            match Buffers::with(|buffers| self.turn(buffers))? {
                Next::End => return Ok(()),
                Next::Turn => tokio::task::yield_now().await,
                Next::Sleep(until) => self.sleep(until, sleep.as_mut()).await?,
            }
        }
    }

    async fn sleep(
        &self,
        until: Option<stdx::Instant>,
        mut sleep: core::pin::Pin<&mut Sleep>,
    ) -> io::Result<()> {
        if let Some(at) = until {
            let deadline = self.shared.clock.deadline(at);
            if sleep.deadline() != deadline {
                sleep.as_mut().reset(deadline);
            }
        }
        tokio::select! {
            ready = self.socket.ready() => ready,
            () = self.shared.wake.notified() => Ok(()),
            () = sleep, if until.is_some() => Ok(()),
        }
    }

    fn turn(&mut self, buffers: &mut Buffers) -> io::Result<Next> {
        self.socket.send_waiting();
        for _ in 0..ROUNDS_MAX {
            let slots = self.socket.receive(buffers)?;
            let blocked = self.socket.is_blocked();
            let stepped = self.step(buffers, slots, blocked);
            if !blocked {
                self.socket.send(buffers);
            }
            if stepped.over && !self.socket.is_blocked() {
                return Ok(Next::End);
            }
            if stepped.moves {
                self.go_over();
                return Ok(Next::Turn);
            }
            if slots == 0 && !stepped.more {
                return Ok(Next::Sleep(stepped.timeout));
            }
        }
        Ok(Next::Turn)
    }

    /// Switches to the pending socket. Datagrams in flight to the old one are lost and resent.
    fn go_over(&mut self) {
        let mut state = self.shared.lock();
        let Some(socket) = state.rebound.take() else {
            return;
        };
        self.socket = *socket;
        state.local = self.socket.local();
        let now = self.shared.clock.now();
        state.endpoint.on_rebound(now);
        drop(state);
        self.shared.news.notify_waiters();
    }

    /// Passes the received datagrams and the time to the core, and collects its outgoing datagrams.
    fn step(&self, buffers: &mut Buffers, slots: usize, blocked: bool) -> Stepped {
        buffers.outgoing.clear();
        buffers.transmits.clear();
        let mut state = self.shared.lock();
        state.asked = false;
        let now = self.shared.clock.now();
        let mut suspect = None;
        for (from, datagram) in buffers.datagrams(slots) {
            let before = state.endpoint.stats().corrupt;
            state.endpoint.on_datagram(now, from, datagram);
            if before < CORRUPT_WARNING && state.endpoint.stats().corrupt == CORRUPT_WARNING {
                suspect = Some(from);
            }
        }
        state.endpoint.on_timeout(now);
        // A first message must pass the filter before it is acknowledged.
        let early_news = state.filter.is_some() && state.take_events(now);
        let mut full = false;
        while !blocked && !full {
            let Some(transmit) = state.endpoint.poll_transmit(now, &mut buffers.outgoing) else {
                break;
            };
            buffers.transmits.push(transmit);
            full = buffers.transmits.len() >= TRANSMITS_MAX
                || buffers.outgoing.len() >= OUTGOING_BYTES_MAX;
        }
        let news = state.take_events(now) || early_news;
        let stepped = Stepped {
            timeout: state.endpoint.poll_timeout(),
            more: full,
            moves: state.rebound.is_some(),
            over: state.endpoint.is_empty() && state.closing,
        };
        drop(state);
        if let Some(peer) = suspect {
            tracing::warn!(
                %peer,
                "dropping data with a wrong checksum: the path corrupts datagrams, or the peer \
                 computes the checksum differently"
            );
        }
        if news {
            self.shared.news.notify_waiters();
        }
        stepped
    }
}
