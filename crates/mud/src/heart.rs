//! The loop around the game: it takes what has come from everybody, has it kept, and only then shows what follows.
//!
//! There is one. While the disk writes, more lines come in, and are done together afterwards: so one write is enough for
//! many players.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use geo::actors::{Event, Refusal};
use mud_core::{Game, NotSigned, Output, Refused, SessionId, Shown, Ticket};
use stdx::Instant;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};

use crate::accounts::Accounts;
use crate::keeper::Keeper;
use crate::link::{Arrival, Call, Inbox, News, Outbox};

/// Inputs that wait. Doors hold theirs back then.
const INPUTS_MAX: usize = 1 << 14;
/// Inputs that are taken together.
const BATCH: usize = 1 << 10;

/// At the end answers that are on their way are awaited for so long.
const LAST_ANSWERS: Duration = Duration::from_secs(5);

/// What happens around the game.
#[derive(Debug)]
enum Input {
    Call(Call),
    Signed(SessionId, Result<(), NotSigned>),
    PasswordChanged(SessionId, Result<(), NotSigned>),
    Banked(Ticket, Result<u64, Refused>),
}

pub(crate) struct Heart {
    game: Game,
    keeper: Keeper,
    accounts: Arc<Accounts>,
    /// For answers.
    answers: mpsc::Sender<Input>,
    inputs: mpsc::Receiver<Input>,
    events: mpsc::Receiver<Event>,
    outbox: Outbox,
    /// Where people connect from.
    sources: BTreeMap<SessionId, Arc<str>>,
    now: Instant,
    /// Who reads from the doors, and who waits for answers.
    tasks: JoinSet<()>,
}

impl Heart {
    /// Reads everything that was kept.
    pub(crate) async fn new(
        mut game: Game,
        keeper: Keeper,
        accounts: Arc<Accounts>,
        (inbox, outbox): (Inbox, Outbox),
    ) -> Result<Self, Refusal> {
        let (records, events) = keeper.open().await?;
        let now = wall();
        for (key, value) in records {
            game.on_record(now, &String::from_utf8_lossy(&key), Some(&value), false);
        }
        game.open(now);
        let (answers, inputs) = mpsc::channel(INPUTS_MAX);
        let mut tasks = JoinSet::new();
        tasks.spawn(read(inbox, answers.clone()));
        Ok(Self {
            game,
            keeper,
            accounts,
            answers,
            inputs,
            events,
            outbox,
            sources: BTreeMap::new(),
            now,
            tasks,
        })
    }

    /// The time, which never runs back.
    fn tick(&mut self) -> Instant {
        self.now = self.now.max(wall());
        self.now
    }

    /// Beats until the store is gone, or the doors have it end.
    pub(crate) async fn run(mut self) -> Result<(), Refusal> {
        let mut batch = Vec::with_capacity(BATCH);
        loop {
            let output = self.game.take();
            if !output.is_empty() {
                self.carry_out(output).await?;
                continue;
            }
            // What was put there before the first turn.
            self.flush().await;
            let now = self.tick();
            let next = self
                .game
                .next()
                .map_or(Duration::from_secs(1), |at| at.since(now));
            tokio::select! {
                biased;
                event = self.events.recv() => match event {
                    Some(event) => {
                        self.learn(&event);
                        while let Ok(event) = self.events.try_recv() {
                            self.learn(&event);
                        }
                    }
                    None => self.read_anew().await?,
                },
                _ = self.inputs.recv_many(&mut batch, BATCH) => {}
                () = sleep(next) => {}
            }
            while self.tasks.try_join_next().is_some() {}
            for input in batch.drain(..) {
                if let Input::Call(Call::Rest(text)) = input {
                    return self.rest(text).await;
                }
                self.take(input);
            }
            let now = self.tick();
            self.game.on_tick(now);
        }
    }

    /// Has everything that was begun come to an end, and hands the rest on to the next run.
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
        self.game
            .on_record(now, &key, event.value.as_deref(), event.is_own);
    }

    /// Too much has changed at once to be told in time.
    async fn read_anew(&mut self) -> Result<(), Refusal> {
        let (records, events) = self.keeper.open().await?;
        self.events = events;
        self.game.forget_unheard();
        let now = self.tick();
        for (key, value) in records {
            self.game
                .on_record(now, &String::from_utf8_lossy(&key), Some(&value), false);
        }
        Ok(())
    }

    fn take(&mut self, input: Input) {
        let now = self.tick();
        match input {
            Input::Call(Call::Connect {
                id,
                source,
                arrival,
                draws,
            }) => {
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

    /// Has everything kept, then asked, then shown.
    async fn carry_out(&mut self, output: Output) -> Result<(), Refusal> {
        if !output.keep.is_empty() {
            self.keeper.keep(&output.keep).await?;
        }
        for (ticket, deal, writes) in output.bank {
            let (keeper, answers) = (self.keeper.clone(), self.answers.clone());
            self.tasks.spawn(async move {
                let answer = keeper.deal(&deal, &writes).await;
                // At the end nobody waits any more.
                let _gone = answers.send(Input::Banked(ticket, answer)).await.is_err();
            });
        }
        for (id, account) in output.sign {
            let (accounts, answers) = (Arc::clone(&self.accounts), self.answers.clone());
            let source = self.sources.get(&id).cloned().unwrap_or_default();
            self.tasks.spawn(async move {
                let answer = accounts.check(&source, account).await;
                let _gone = answers.send(Input::Signed(id, answer)).await.is_err();
            });
        }
        for (id, change) in output.passwords {
            let (accounts, answers) = (Arc::clone(&self.accounts), self.answers.clone());
            self.tasks.spawn(async move {
                let answer = accounts.change_password(change).await;
                let _gone = answers
                    .send(Input::PasswordChanged(id, answer))
                    .await
                    .is_err();
            });
        }
        // What belongs together arrives together.
        let mut all: BTreeMap<SessionId, Vec<Shown>> = BTreeMap::new();
        for (id, shown) in output.show {
            all.entry(id).or_default().push(shown);
        }
        for (id, shown) in all {
            if shown.last() == Some(&Shown::End) {
                self.sources.remove(&id);
            }
            self.outbox.put(&News::Show(id, shown));
        }
        if let Some(by) = output.restart {
            self.outbox.put(&News::Restart(by));
        }
        self.flush().await;
        Ok(())
    }

    async fn flush(&mut self) {
        if let Err(error) = self.outbox.flush().await {
            // Whoever reads from them finds that out, too, and the run ends.
            tracing::debug!("the doors are gone: {error}");
        }
    }
}

/// Reads what the doors say. Their end is the end of the run.
async fn read(mut inbox: Inbox, inputs: mpsc::Sender<Input>) {
    loop {
        let call = match inbox.next().await {
            Ok(Some(call)) => call,
            Ok(None) => Call::Rest(None),
            Err(error) => {
                tracing::error!("the doors can't be understood: {error}");
                Call::Rest(None)
            }
        };
        let is_last = matches!(call, Call::Rest(_));
        if inputs.send(Input::Call(call)).await.is_err() || is_last {
            return;
        }
    }
}

/// The wall's clock, as the time since 1970.
fn wall() -> Instant {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Instant::EPOCH.after(since)
}
