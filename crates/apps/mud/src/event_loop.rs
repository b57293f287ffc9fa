//! The game's event loop: applies inputs, stores the writes, and only then sends the output.
//!
//! Inputs that arrive during a disk write are processed together afterwards, so one write serves
//! many players (group commit).

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use geo::actors::{Event, Refusal};
use mud_core::{Game, NotSigned, Output, Refused, SessionId, Shown, Ticket, Write};
use stdx::Instant;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};

use crate::accounts::Accounts;
use crate::link::{Arrival, Call, GameMessage, Inbox, Outbox, PAUSE_NOTICE};
use crate::store::{CANNOT_SAVE, WorldStore};

/// Capacity of the input queue. A full queue applies backpressure to the listeners.
const INPUTS_MAX: usize = 1 << 14;
/// The limit on inputs per batch.
const BATCH: usize = 1 << 10;

/// The delay before a refused write is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Players are told of a pause after this many refusals.
const REFUSALS_BEFORE_NOTICE: u32 = 5;
const PAUSED: &str = "The game is paused, because the server cannot save it. Stay connected: \
                      it will continue where it stopped.";

/// Time to wait for requests in flight at shutdown.
const LAST_ANSWERS: Duration = Duration::from_secs(5);

/// An input to the loop.
#[derive(Debug)]
enum Input {
    Call(Call),
    Signed(SessionId, Result<(), NotSigned>),
    PasswordChanged(SessionId, Result<(), NotSigned>),
    Banked(Ticket, Result<u64, Refused>),
}

pub(crate) struct EventLoop {
    game: Game,
    store: WorldStore,
    accounts: Arc<Accounts>,
    /// Returns the results of requests to the loop.
    answers: mpsc::Sender<Input>,
    inputs: mpsc::Receiver<Input>,
    events: mpsc::Receiver<Event>,
    outbox: Outbox,
    /// Client addresses.
    sources: BTreeMap<SessionId, Arc<str>>,
    now: Instant,
    /// A stop request is queued.
    is_stopping: Arc<AtomicBool>,
    /// The link reader, and requests in flight.
    tasks: JoinSet<()>,
}

impl EventLoop {
    /// Loads all stored records.
    pub(crate) async fn new(
        mut game: Game,
        store: WorldStore,
        accounts: Arc<Accounts>,
        (inbox, outbox): (Inbox, Outbox),
    ) -> Result<Self, Refusal> {
        let (records, events) = store.open().await?;
        let now = wall();
        for (key, value) in records {
            game.on_record(now, &String::from_utf8_lossy(&key), Some(&value), false);
        }
        game.open(now);
        let (answers, inputs) = mpsc::channel(INPUTS_MAX);
        let mut tasks = JoinSet::new();
        let is_stopping = Arc::default();
        tasks.spawn(read(inbox, answers.clone(), Arc::clone(&is_stopping)));
        Ok(Self {
            game,
            store,
            accounts,
            answers,
            inputs,
            events,
            outbox,
            sources: BTreeMap::new(),
            now,
            is_stopping,
            tasks,
        })
    }

    pub(crate) const fn game(&self) -> &Game {
        &self.game
    }

    /// Returns the current time, kept monotonic.
    fn tick(&mut self) -> Instant {
        self.now = self.now.max(wall());
        self.now
    }

    /// Runs until the store fails or the parent asks it to stop.
    pub(crate) async fn run(mut self) -> Result<(), Refusal> {
        let mut batch = Vec::with_capacity(BATCH);
        loop {
            let output = self.game.take();
            if !output.is_empty() {
                self.carry_out(output).await?;
                continue;
            }
            // Sends what was queued before the first iteration.
            self.flush().await;
            let now = self.tick();
            let next = self.game.next().map_or(Duration::from_secs(1), |at| at.since(now));
            tokio::select! {
                biased;
                event = self.events.recv() => match event {
                    Some(event) => {
                        self.learn(&event);
                        while let Ok(event) = self.events.try_recv() {
                            self.learn(&event);
                        }
                    }
                    None => self.reload().await?,
                },
                _ = self.inputs.recv_many(&mut batch, BATCH) => {}
                () = sleep(next) => {}
            }
            while self.tasks.try_join_next().is_some() {}
            for input in batch.drain(..) {
                if let Input::Call(Call::Rest(text)) = input {
                    return self.rest(text).await;
                }
                if matches!(&input, Input::Banked(_, Err(Refused::Later(why))) if why == CANNOT_SAVE)
                {
                    // Pause as for any other write. Nothing reads this key.
                    self.keep(&[(format!("{}probe", mud_core::PREFIX), None)]).await?;
                }
                self.take(input);
            }
            let now = self.tick();
            self.game.on_tick(now);
        }
    }

    /// Drains the requests in flight, and saves the remaining state for the next run.
    async fn rest(mut self, text: Option<String>) -> Result<(), Refusal> {
        if let Some(text) = text {
            let now = self.tick();
            self.game.announce(now, &text);
        }
        let output = self.game.take();
        self.carry_out(output).await?;
        let until = tokio::time::Instant::now() + LAST_ANSWERS;
        while self.game.is_busy()
            && let Ok(Some(input)) = timeout_at(until, self.inputs.recv()).await
        {
            self.take(input);
            let output = self.game.take();
            self.carry_out(output).await?;
        }
        let now = self.tick();
        self.game.rest(now);
        let output = self.game.take();
        self.carry_out(output).await
    }

    fn learn(&mut self, event: &Event) {
        let now = self.tick();
        let key = String::from_utf8_lossy(&event.key);
        self.game.on_record(now, &key, event.value.as_deref(), event.is_own);
    }

    /// Reloads all records after the change feed has overflowed.
    async fn reload(&mut self) -> Result<(), Refusal> {
        let (records, events) = self.store.open().await?;
        self.events = events;
        self.game.forget_unheard();
        let now = self.tick();
        for (key, value) in records {
            self.game.on_record(now, &String::from_utf8_lossy(&key), Some(&value), false);
        }
        Ok(())
    }

    fn take(&mut self, input: Input) {
        let now = self.tick();
        match input {
            Input::Call(Call::Connect { id, source, arrival, draws }) => {
                if !draws {
                    self.game.without_maps(id);
                }
                self.sources.insert(id, source.into());
                match arrival {
                    Arrival::New(reader) => self.game.on_connect(now, id, reader),
                    Arrival::Back(who) => self.game.on_return(now, id, &who),
                    Arrival::Stays(who) => self.game.on_resume(now, id, who.as_deref()),
                }
            }
            Input::Call(Call::Line(id, line)) => self.game.on_line(now, id, &line),
            Input::Call(Call::Gone(id)) => {
                self.sources.remove(&id);
                self.game.on_gone(now, id);
            }
            Input::Call(Call::Rest(_)) => {}
            Input::Signed(id, answer) => self.game.on_signed(now, id, answer),
            Input::PasswordChanged(id, answer) => self.game.on_password_changed(now, id, answer),
            Input::Banked(ticket, answer) => self.game.on_banked(now, ticket, answer),
        }
    }

    /// Retries until the writes are durable: no output that depends on them may be sent before.
    /// A stop request ends a pause with an error.
    async fn keep(&mut self, writes: &[Write]) -> Result<(), Refusal> {
        let mut refusals = 0_u32;
        while let Err(refusal) = self.store.keep(writes).await {
            let is_paused = refusals >= REFUSALS_BEFORE_NOTICE;
            if matches!(refusal, Refusal::Gone)
                || is_paused && self.is_stopping.load(Ordering::Relaxed)
            {
                return Err(refusal);
            }
            refusals = refusals.saturating_add(1);
            if refusals == REFUSALS_BEFORE_NOTICE {
                tracing::error!(
                    "cannot write to the world store; the game is paused, retrying: {refusal}"
                );
                let notice = vec![Shown::Text(PAUSED.to_owned())];
                self.outbox.put(&GameMessage::Show(PAUSE_NOTICE, notice));
                self.flush().await;
            }
            sleep(RETRY_DELAY).await;
        }
        if refusals >= REFUSALS_BEFORE_NOTICE {
            self.outbox.put(&GameMessage::Show(PAUSE_NOTICE, Vec::new()));
        }
        Ok(())
    }

    /// Stores the writes, starts the requests, then sends the output.
    async fn carry_out(&mut self, output: Output) -> Result<(), Refusal> {
        if !output.keep.is_empty() {
            self.keep(&output.keep).await?;
        }
        for (ticket, deal, writes) in output.bank {
            let (store, answers) = (self.store.clone(), self.answers.clone());
            self.tasks.spawn(async move {
                let answer = store.deal(&deal, &writes).await;
                // The receiver is gone at shutdown.
                let _gone = answers.send(Input::Banked(ticket, answer)).await.is_err();
            });
        }
        for (id, account) in output.sign {
            let (accounts, answers) = (Arc::clone(&self.accounts), self.answers.clone());
            let source = self.sources.get(&id).cloned().unwrap_or_default();
            let own = self.game.own_account_of_session(id);
            self.tasks.spawn(async move {
                let answer = accounts.check(&source, account, own).await;
                let _gone = answers.send(Input::Signed(id, answer)).await.is_err();
            });
        }
        for (id, change) in output.passwords {
            let (accounts, answers) = (Arc::clone(&self.accounts), self.answers.clone());
            let own = self.game.own_account_of_session(id);
            self.tasks.spawn(async move {
                let answer = accounts.change_password(change, own).await;
                let _gone = answers.send(Input::PasswordChanged(id, answer)).await.is_err();
            });
        }
        // One message per connection.
        let mut all: BTreeMap<SessionId, Vec<Shown>> = BTreeMap::new();
        for (id, shown) in output.show {
            all.entry(id).or_default().push(shown);
        }
        for (id, shown) in all {
            if shown.last() == Some(&Shown::End) {
                self.sources.remove(&id);
            }
            self.outbox.put(&GameMessage::Show(id, shown));
        }
        if let Some(by) = output.restart {
            self.outbox.put(&GameMessage::Restart(by));
        }
        self.flush().await;
        Ok(())
    }

    async fn flush(&mut self) {
        if let Err(error) = self.outbox.flush().await {
            // The link reader notices this too, and stops the loop.
            tracing::debug!("the link to the parent is closed: {error}");
        }
    }
}

/// Reads messages from the parent. The end of the link stops the game.
async fn read(mut inbox: Inbox, inputs: mpsc::Sender<Input>, is_stopping: Arc<AtomicBool>) {
    loop {
        let call = match inbox.next().await {
            Ok(Some(call)) => call,
            Ok(None) => Call::Rest(None),
            Err(error) => {
                tracing::error!("invalid message from the parent: {error}");
                Call::Rest(None)
            }
        };
        let is_last = matches!(call, Call::Rest(_));
        is_stopping.store(is_last, Ordering::Relaxed);
        if inputs.send(Input::Call(call)).await.is_err() || is_last {
            return;
        }
    }
}

/// The wall-clock time since the Unix epoch.
fn wall() -> Instant {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Instant::EPOCH.after(since)
}
