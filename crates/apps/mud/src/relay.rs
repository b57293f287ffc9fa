//! Relays between client connections and the game, and outlives restarts of the game.
//!
//! During a restart connections stay open and their input is queued. The next instance is told
//! about each connection and its player.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use mud_core::{SessionId, Shown};
use parking_lot::Mutex;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::link::{Arrival, Call, GameMessage, Inbox, Outbox, PAUSE_NOTICE, ends};

/// Capacity of the input queue. When it is full, the listeners stop reading.
const INPUTS_MAX: usize = 1 << 14;
/// The limit on inputs forwarded in one batch.
const BATCH: usize = 1 << 10;

/// Under load (`CROWD` inputs at once), input is batched for this long. Each batch costs a disk
/// write and several thread wakeups, and each client gets its output in one write.
const BATCH_WINDOW: Duration = Duration::from_millis(10);
const CROWD: usize = 8;

/// Output batches queued for a connection before it is dropped.
const SHOWN_MAX: usize = 2_048;

/// Players are notified of a restart that takes longer than this.
const RESTART_NOTICE_DELAY: Duration = Duration::from_secs(2);

/// An event from a listener.
#[derive(Debug)]
pub(crate) enum Input {
    Connect {
        id: SessionId,
        source: String,
        arrival: Arrival,
        draws: bool,
        to: mpsc::Sender<Vec<Shown>>,
    },
    Line(SessionId, String),
    Gone(SessionId),
}

/// The listeners' handle to the relay.
#[derive(Clone, Debug)]
pub(crate) struct RelayHandle {
    inputs: mpsc::Sender<Input>,
    /// The number of connections so far, which is also their id, and the number now playing.
    connections: Arc<AtomicU64>,
    playing: Arc<AtomicUsize>,
    is_paused: Arc<AtomicBool>,
}

impl RelayHandle {
    /// Waits for queue capacity. Returns false if the relay has stopped.
    pub(crate) async fn send(&self, input: Input) -> bool {
        self.inputs.send(input).await.is_ok()
    }

    /// Registers a connection, and returns the channel of its output.
    pub(crate) async fn connect(
        &self,
        id: SessionId,
        source: String,
        arrival: Arrival,
        draws: bool,
    ) -> mpsc::Receiver<Vec<Shown>> {
        let (to, shown) = mpsc::channel(SHOWN_MAX);
        let input = Input::Connect { id, source, arrival, draws, to };
        // If the relay has stopped, the returned channel is closed.
        let _gone = self.inputs.send(input).await.is_err();
        shown
    }

    pub(crate) fn next_id(&self) -> SessionId {
        SessionId(self.connections.fetch_add(1, Ordering::Relaxed))
    }

    /// The number of connections so far.
    pub(crate) fn accepted(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    pub(crate) fn playing(&self) -> usize {
        self.playing.load(Ordering::Relaxed)
    }

    /// Whether the game waits for its store to accept a write.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }
}

/// Signals from a game instance to the supervisor.
#[derive(Debug)]
pub(crate) struct Signals {
    /// The address for other regions, sent when the game is ready. Closed if it exits before.
    pub(crate) ready: oneshot::Receiver<String>,
    /// Restart requests from administrators.
    pub(crate) restart: mpsc::Receiver<SessionId>,
}

/// A request from the supervisor.
#[derive(Debug)]
enum Order {
    /// Attaches the game instance at the other end of this socket.
    Meet(UnixStream, oneshot::Sender<String>, mpsc::Sender<SessionId>),
    /// Asks the current instance to stop.
    Rest(Option<String>),
    /// Sends text to one connection.
    Tell(SessionId, String),
}

/// The supervisor's handle to the relay. Dropping it closes all connections.
#[derive(Debug)]
pub(crate) struct RelayControl {
    orders: mpsc::Sender<Order>,
    is_paused: Arc<AtomicBool>,
}

impl RelayControl {
    /// See [`RelayHandle::is_paused`].
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    pub(crate) async fn meet(&self, stream: UnixStream) -> Signals {
        let (ready, is_ready) = oneshot::channel();
        let (restart, restarts) = mpsc::channel(1);
        self.order(Order::Meet(stream, ready, restart)).await;
        Signals { ready: is_ready, restart: restarts }
    }

    /// Asks the current instance to stop, with an optional announcement.
    pub(crate) async fn rest(&self, text: Option<String>) {
        self.order(Order::Rest(text)).await;
    }

    pub(crate) async fn tell(&self, id: SessionId, text: String) {
        self.order(Order::Tell(id, text)).await;
    }

    async fn order(&self, order: Order) {
        let sent = self.orders.send(order).await;
        sent.expect("the relay runs until this handle is dropped");
    }
}

#[derive(Debug, Default)]
struct Connections {
    by_id: BTreeMap<SessionId, Connection>,
    playing: Arc<AtomicUsize>,
    /// What new connections are told while the game is paused; otherwise empty.
    pause_notice: Vec<Shown>,
    is_paused: Arc<AtomicBool>,
}

/// A connection.
#[derive(Debug)]
struct Connection {
    source: String,
    to: mpsc::Sender<Vec<Shown>>,
    /// Cleared once a game instance has been told about the connection.
    arrival: Option<Arrival>,
    draws: bool,
    who: Option<String>,
    /// Input is dropped: it answers a prompt of a crashed instance, and could be a password.
    drops_input: bool,
}

impl Connections {
    fn remove(&mut self, id: SessionId) {
        if self.by_id.remove(&id).is_some_and(|connection| connection.who.is_some()) {
            self.playing.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn show(&mut self, id: SessionId, turn: Vec<Shown>) {
        let Some(connection) = self.by_id.get_mut(&id) else {
            return;
        };
        connection.drops_input = false;
        for shown in &turn {
            if let Shown::Playing(who) = shown
                && connection.who.replace(who.clone()).is_none()
            {
                self.playing.fetch_add(1, Ordering::Relaxed);
            }
        }
        let is_last = turn.last() == Some(&Shown::End);
        let is_stuck = connection.to.try_send(turn).is_err();
        if is_stuck {
            // Disconnect the slow reader; the game buffers their output.
            tracing::debug!("connection {} reads too slowly", id.0);
        }
        if is_stuck || is_last {
            self.remove(id);
        }
    }

    /// Describes all connections to a new instance.
    fn introduce(&mut self) -> Vec<Call> {
        let introduce = |(id, connection): (&SessionId, &mut Connection)| {
            let stays = Arrival::Stays(connection.who.clone());
            Call::Connect {
                id: *id,
                source: connection.source.clone(),
                arrival: connection.arrival.take().unwrap_or(stays),
                draws: connection.draws,
            }
        };
        self.by_id.iter_mut().map(introduce).collect()
    }

    /// Abandons pending prompts after the game has crashed.
    fn forget_questions(&mut self) {
        for connection in self.by_id.values_mut() {
            connection.drops_input = connection.who.is_none();
        }
    }

    fn say_to_all(&self, text: &str) {
        for connection in self.by_id.values() {
            connection.notify(vec![Shown::Text(text.to_owned())]);
        }
    }

    /// Begins a pause, or ends it if the notice is empty.
    fn set_pause(&mut self, notice: Vec<Shown>) {
        self.is_paused.store(!notice.is_empty(), Ordering::Relaxed);
        for connection in self.by_id.values() {
            connection.notify(notice.clone());
        }
        self.pause_notice = notice;
    }
}

impl Connection {
    fn notify(&self, notice: Vec<Shown>) {
        if !notice.is_empty() {
            // A slow reader misses this notice.
            let _full = self.to.try_send(notice).is_err();
        }
    }
}

pub(crate) struct Relay {
    inputs: mpsc::Receiver<Input>,
    orders: mpsc::Receiver<Order>,
    table: Arc<Mutex<Connections>>,
    /// Input queued for the next instance.
    held: VecDeque<Call>,
    /// The next instance, if it attached before the exit of the previous one was detected.
    next: Option<Attachment>,
}

/// A game instance's socket, and the channels for its readiness and restart requests.
type Attachment = (UnixStream, oneshot::Sender<String>, mpsc::Sender<SessionId>);

/// An attached game instance.
struct Instance {
    outbox: Outbox,
    /// The task that distributes its output.
    hearing: JoinHandle<()>,
    /// Its address for other regions. Closed if it exits before it is ready.
    ready: oneshot::Receiver<String>,
}

impl Relay {
    pub(crate) fn new() -> (Self, RelayHandle, RelayControl) {
        let (sender, inputs) = mpsc::channel(INPUTS_MAX);
        let (control, orders) = mpsc::channel(4);
        let table = Connections::default();
        let handle = RelayHandle {
            inputs: sender,
            connections: Arc::default(),
            playing: Arc::clone(&table.playing),
            is_paused: Arc::clone(&table.is_paused),
        };
        let relay = Self {
            inputs,
            orders,
            table: Arc::new(Mutex::new(table)),
            held: VecDeque::new(),
            next: None,
        };
        let control = RelayControl { orders: control, is_paused: Arc::clone(&handle.is_paused) };
        (relay, handle, control)
    }

    /// Runs until the supervisor's handle is dropped.
    pub(crate) async fn run(mut self) {
        while let Some(Instance { outbox, mut hearing, .. }) = self.wait().await {
            let rested = tokio::select! {
                rested = self.hand_on(outbox) => rested,
                _ = &mut hearing => false,
            };
            if !hearing.is_finished() {
                // Wait for the game's last messages. An error is a panic, which is reported
                // elsewhere.
                let _said = hearing.await.is_err();
            }
            self.table.lock().set_pause(Vec::new());
            if !rested {
                self.table.lock().forget_questions();
            }
        }
    }

    /// Also returns the supervisor's channel for the instance's readiness.
    fn attach(
        &self,
        (stream, supervisor, restart): Attachment,
    ) -> (Instance, oneshot::Sender<String>) {
        let ((inbox, outbox), (is_ready, ready)) = (ends(stream), oneshot::channel());
        let news = hear(inbox, Arc::clone(&self.table), is_ready, restart);
        (Instance { outbox, hearing: tokio::spawn(news), ready }, supervisor)
    }

    /// Queues input until a game instance is ready. One that fails to start would lose it.
    async fn wait(&mut self) -> Option<Instance> {
        let mut starting = self.next.take().map(|next| self.attach(next));
        let (notice_at, mut is_said) = (Instant::now() + RESTART_NOTICE_DELAY, false);
        loop {
            tokio::select! {
                Some(ready) = async { Some((&mut starting.as_mut()?.0.ready).await) } => {
                    if let (Some((instance, supervisor)), Ok(address)) = (starting.take(), ready) {
                        // The supervisor learns of it only now, because this loop would ignore its
                        // request to stop the instance. It may have given up.
                        let _gone = supervisor.send(address).is_err();
                        return Some(instance);
                    }
                }
                order = self.orders.recv() => match order {
                    Some(Order::Meet(stream, ready, restart)) => {
                        starting = Some(self.attach((stream, ready, restart)));
                    }
                    Some(Order::Rest(_)) => {}
                    Some(Order::Tell(id, text)) => self.tell(id, text),
                    None => {
                        self.table.lock().by_id.clear();
                        return None;
                    }
                },
                input = self.inputs.recv(), if self.held.len() < INPUTS_MAX => {
                    let call = input.and_then(|input| self.note(input));
                    self.held.extend(call.filter(|call| matches!(call, Call::Line(..))));
                }
                () = sleep_until(notice_at), if !is_said => {
                    is_said = true;
                    let text = "The game is restarting. Stay connected: it will be back in a moment.";
                    self.table.lock().say_to_all(text);
                }
            }
        }
    }

    /// Forwards connections and input to an instance. Returns true if it was asked to stop.
    async fn hand_on(&mut self, mut outbox: Outbox) -> bool {
        let calls = self.table.lock().introduce();
        for call in calls {
            outbox.put(&call);
        }
        for call in core::mem::take(&mut self.held) {
            outbox.put(&call);
        }
        let mut batch = Vec::with_capacity(BATCH);
        let mut next = Instant::now();
        loop {
            if let Err(error) = outbox.flush().await {
                tracing::debug!("the link to the game is closed: {error}");
                return false;
            }
            tokio::select! {
                order = self.orders.recv() => match order {
                    Some(Order::Rest(text)) => {
                        outbox.put(&Call::Rest(text));
                        return outbox.flush().await.is_ok();
                    }
                    Some(Order::Tell(id, text)) => self.tell(id, text),
                    Some(Order::Meet(stream, ready, restart)) => {
                        self.next = Some((stream, ready, restart));
                        return false;
                    }
                    None => return false,
                },
                count = next_batch(&mut self.inputs, next, &mut batch) => {
                    if count == 0 {
                        return false;
                    }
                    if count >= CROWD {
                        next = Instant::now() + BATCH_WINDOW;
                    }
                    for input in batch.drain(..) {
                        let Some(call) = self.note(input) else {
                            continue;
                        };
                        if let Call::Connect { id, .. } = &call
                            && let Some(connection) = self.table.lock().by_id.get_mut(id)
                        {
                            connection.arrival = None;
                        }
                        outbox.put(&call);
                    }
                }
            }
        }
    }

    fn tell(&self, id: SessionId, text: String) {
        self.table.lock().show(id, vec![Shown::Text(text)]);
    }

    /// Updates the connection table, and returns the message for the game.
    fn note(&self, input: Input) -> Option<Call> {
        let mut table = self.table.lock();
        match input {
            Input::Connect { id, source, arrival, draws, to } => {
                let connection = Connection {
                    source: source.clone(),
                    to,
                    arrival: Some(arrival.clone()),
                    draws,
                    who: None,
                    drops_input: false,
                };
                connection.notify(table.pause_notice.clone());
                table.by_id.insert(id, connection);
                Some(Call::Connect { id, source, arrival, draws })
            }
            Input::Line(id, line) => {
                let connection = table.by_id.get(&id)?;
                (!connection.drops_input).then_some(Call::Line(id, line))
            }
            Input::Gone(id) => {
                table.remove(id);
                Some(Call::Gone(id))
            }
        }
    }
}

/// Waits until `until`, then for at least one input. Returns 0 if all senders are gone.
async fn next_batch(
    inputs: &mut mpsc::Receiver<Input>,
    until: Instant,
    batch: &mut Vec<Input>,
) -> usize {
    sleep_until(until).await;
    inputs.recv_many(batch, BATCH).await
}

/// Distributes an instance's output until it exits.
async fn hear(
    mut inbox: Inbox,
    table: Arc<Mutex<Connections>>,
    ready: oneshot::Sender<String>,
    restart: mpsc::Sender<SessionId>,
) {
    let mut ready = Some(ready);
    loop {
        match inbox.next::<GameMessage>().await {
            Ok(Some(GameMessage::Show(PAUSE_NOTICE, notice))) => {
                let mut table = table.lock();
                if notice.is_empty() {
                    table.say_to_all("The game continues.");
                }
                table.set_pause(notice);
            }
            Ok(Some(GameMessage::Show(id, turn))) => table.lock().show(id, turn),
            Ok(Some(GameMessage::Ready(address))) => {
                if let Some(relay) = ready.take() {
                    // The relay may have stopped.
                    let _gone = relay.send(address).is_err();
                }
            }
            Ok(Some(GameMessage::Restart(by))) => {
                // If the channel is full, a restart is already pending.
                let _known = restart.try_send(by).is_err();
            }
            Ok(None) => return,
            Err(error) => {
                tracing::error!("invalid message from the game: {error}");
                return;
            }
        }
    }
}
