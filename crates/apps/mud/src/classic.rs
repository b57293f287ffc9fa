//! The CMU 15-440 coin-mining game, as a gRPC service on every actor of a geo store. The rules run
//! on the server.
//!
//! Coins are an account of the store, so concurrent writes in two regions lose none; computers and
//! problem steps are counters. All keys have a reserved prefix that clients cannot write to.

use core::time::Duration;

use bytes::Bytes;
use geo::actors::{Answer, Operation, Refusal};
use geo::{Local, RESERVED};
use mud_core::classic::{self, Attempt, Computers, Hardware, Level, PLACES, Problem, START};
use mud_core::paint::{self, Style, coins, number, paint as painted};
use stdx::Prng;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::proto::classic_server::{Classic as Service, ClassicServer};
use crate::proto::{Piece, PlayRequest, PlayResponse};

/// The maximum length of a name.
const NAME_MAX: usize = 20;
/// The limit on mining attempts per command.
const TIMES_MAX: u64 = 1_000;

/// The game at one actor.
#[derive(Clone, Debug)]
pub struct Classic {
    local: Local,
    /// The real duration of one second of game time.
    second: Duration,
}

impl Classic {
    /// Creates the game on a region's local store.
    #[must_use]
    pub const fn new(local: Local) -> Self {
        Self { local, second: Duration::from_secs(1) }
    }

    /// Sets the real duration of a game second, to speed up tests.
    #[must_use]
    pub const fn with_second(mut self, second: Duration) -> Self {
        self.second = second;
        self
    }

    /// The gRPC service, to be served on the actor's port.
    #[must_use]
    pub fn service(self) -> ClassicServer<Self> {
        ClassicServer::new(self)
    }
}

#[grpc_macros::service]
impl Service for Classic {
    type PlayStream = ReceiverStream<Result<PlayResponse, Status>>;

    async fn play(
        &self,
        request: Request<Streaming<PlayRequest>>,
    ) -> Result<Response<Self::PlayStream>, Status> {
        let (to, responses) = mpsc::channel(64);
        let seed = crate::random().map_err(|error| Status::internal(error.to_string()))?;
        let mut table = Table {
            classic: self.clone(),
            prng: Prng::from_seed(seed),
            lines: request.into_inner(),
            to: to.clone(),
        };
        tokio::spawn(async move {
            let status = match table.play().await {
                Ok(()) | Err(SessionEnd::Gone) => return,
                Err(SessionEnd::Store(refusal)) => Status::unavailable(refusal.to_string()),
            };
            // Fails if the player has disconnected.
            let _gone = to.send(Err(status)).await.is_err();
        });
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

/// The reason a session ends.
#[derive(Debug)]
enum SessionEnd {
    /// The player has left.
    Gone,
    /// The region's store failed.
    Store(Refusal),
}

impl From<Refusal> for SessionEnd {
    fn from(refusal: Refusal) -> Self {
        Self::Store(refusal)
    }
}

/// One player's session.
struct Table {
    classic: Classic,
    prng: Prng,
    lines: Streaming<PlayRequest>,
    to: mpsc::Sender<Result<PlayResponse, Status>>,
}

/// A player as read from the store.
#[derive(Debug)]
struct Player {
    name: String,
    level: Level,
    place: String,
    coins: u64,
    computers: Computers,
    /// The problem of the level.
    problem: Option<Problem>,
}

fn name_of(kind: &str, id: &str) -> Bytes {
    format!("{RESERVED}classic/{kind}/{id}").into()
}

impl Table {
    async fn say(&self, text: &str) -> Result<(), SessionEnd> {
        self.send(&format!("{text}\n"), "").await
    }

    async fn send(&self, text: &str, prompt: &str) -> Result<(), SessionEnd> {
        let piece = |(style, text): (Style, &str)| Piece {
            text: text.to_owned(),
            style: style.name().to_owned(),
        };
        let response = PlayResponse {
            pieces: paint::spans(text).into_iter().map(piece).collect(),
            prompt: prompt.to_owned(),
        };
        self.to.send(Ok(response)).await.map_err(|_| SessionEnd::Gone)
    }

    /// Prompts for a line. The end of input ends the session.
    async fn ask(&mut self, prompt: &str) -> Result<String, SessionEnd> {
        self.send("", prompt).await?;
        match self.lines.message().await {
            Ok(Some(request)) => Ok(paint::clean(&request.line, 200)),
            Ok(None) | Err(_) => Err(SessionEnd::Gone),
        }
    }

    async fn play(&mut self) -> Result<(), SessionEnd> {
        let name = loop {
            let name = self.ask("Your name: ").await?.to_lowercase();
            let plain = |letter: char| letter.is_alphanumeric() || "-_".contains(letter);
            if (1..=NAME_MAX).contains(&name.chars().count()) && name.chars().all(plain) {
                break name;
            }
            self.say(&format!("A name has up to {NAME_MAX} letters and digits, and no spaces."))
                .await?;
        };
        let known = self.run(vec![Operation::Get(name_of("level", &name))]).await?;
        if matches!(known[..], [Answer::Value(Some(_))]) {
            self.say(&format!("Welcome back, {}!", painted(Style::Person, &name))).await?;
        } else {
            self.begin(&name).await?;
        }
        loop {
            let line = self.ask("(mining) > ").await?;
            let (word, rest) = line.split_once(' ').unwrap_or((&line, ""));
            let player = self.player(&name).await?;
            match word.to_lowercase().as_str() {
                "stats" => self.stats(&player).await?,
                "map" => self.map(&player).await?,
                "move" => self.walk(&player, rest.trim()).await?,
                "mine" => self.mine(&player, rest.trim()).await?,
                "shop" => self.shop(&player).await?,
                "buy" => self.buy(&player, rest.trim()).await?,
                "inv" => self.inventory(&player).await?,
                "solve" => self.battle(&player).await?,
                "quit" | "exit" => return self.quit().await,
                _ => self.help().await?,
            }
        }
    }

    async fn run(&self, operations: Vec<Operation>) -> Result<Vec<Answer>, SessionEnd> {
        Ok(self.classic.local.run(operations).await?)
    }

    async fn begin(&self, name: &str) -> Result<(), SessionEnd> {
        let level = Level::default().name();
        let operations = vec![
            Operation::Put(name_of("level", name), Some(level.into())),
            Operation::Put(name_of("place", name), Some(START.into())),
        ];
        self.run(operations).await?;
        let text = format!(
            "Welcome, {}! You are an {level} with one cpu and no coins.\nMine coins, buy computers, and solve the \
             problem of your level together with everybody who plays, in every\nregion. Whoever solves it goes on to \
             the next one. A professor who solves the last one retires, and has won.\nType help to see what you can do.",
            painted(Style::Person, name)
        );
        self.say(&text).await
    }

    async fn player(&self, name: &str) -> Result<Player, SessionEnd> {
        let mut operations = vec![
            Operation::Get(name_of("level", name)),
            Operation::Get(name_of("place", name)),
            Operation::Balance(name_of("coins", name)),
        ];
        let counter = |kind: Hardware| Operation::Count(computers_of(name, kind));
        operations.extend(Hardware::ALL.map(counter));
        let answers = self.run(operations).await?;
        let text = |at: usize| match answers.get(at) {
            Some(Answer::Value(Some(value))) => String::from_utf8_lossy(value).into_owned(),
            _ => String::new(),
        };
        let level = Level::parse(&text(0)).unwrap_or_default();
        let coins = match answers.get(2) {
            Some(Answer::Balance(balance)) => balance.total,
            _ => 0,
        };
        let count = |at: usize| match answers.get(3 + at) {
            // The counter omits the cpu that every player starts with.
            Some(Answer::Number(count)) => u64::try_from(count + i64::from(at == 0)).unwrap_or(0),
            _ => 0,
        };
        let place = Some(text(1)).filter(|place| PLACES.contains(&place.as_str()));
        Ok(Player {
            name: name.to_owned(),
            level,
            place: place.unwrap_or_else(|| START.to_owned()),
            coins,
            computers: Computers::new(core::array::from_fn(count)),
            problem: self.problem(level).await?,
        })
    }

    async fn problem(&self, level: Level) -> Result<Option<Problem>, SessionEnd> {
        let answers = self.run(vec![Operation::Count(name_of("problem", level.name()))]).await?;
        Ok(match answers[..] {
            [Answer::Number(done)] => Problem::new(level, done),
            _ => None,
        })
    }

    async fn help(&self) -> Result<(), SessionEnd> {
        let mut text = painted(Style::Title, "What you can do");
        for (command, what) in [
            ("help", "this"),
            ("stats", "your level, your coins, and what is left of the problem"),
            ("map", "where you can go, and who is there"),
            ("move 7", "go somewhere"),
            ("mine 3", "look for coins, three times"),
            ("shop", "the computers that you can buy"),
            ("buy cpu", "as many as you can pay"),
            ("inv", "what you have"),
            ("solve", "work on the problem of your level"),
            ("quit", "leave the game; your progress is saved"),
        ] {
            text += &format!("\n  {} {what}", painted(Style::Exit, &format!("{command:<8}")));
        }
        self.say(&text).await
    }

    /// Ends the session, also from within a battle.
    async fn quit(&self) -> Result<(), SessionEnd> {
        self.say("Goodbye. Your progress is saved.").await?;
        Err(SessionEnd::Gone)
    }

    async fn stats(&self, player: &Player) -> Result<(), SessionEnd> {
        let mut text = format!(
            "{}, {}, at {}\n{}, power {}",
            painted(Style::Person, &player.name),
            player.level,
            player.place,
            coins(player.coins),
            number(player.computers.power())
        );
        text += &match (player.problem, player.level.steps()) {
            (Some(problem), Some(steps)) => {
                format!(
                    "\nThe {} problem: {} of {} steps are left",
                    player.level,
                    number(problem.left()),
                    number(steps)
                )
            }
            _ => "\nYou have won: there is nothing left to solve".to_owned(),
        };
        self.say(&text).await
    }

    async fn map(&self, player: &Player) -> Result<(), SessionEnd> {
        let answers = self.run(vec![Operation::List(name_of("place", ""), None, 1_000)]).await?;
        let others = match &answers[..] {
            [Answer::Entries(entries, _)] => entries.as_slice(),
            _ => &[],
        };
        let prefix = name_of("place", "").len();
        let mut text = painted(Style::Title, "Places");
        for place in PLACES {
            let here = others.iter().filter(|(_, at)| at == place.as_bytes());
            let names = here.map(|(key, _)| String::from_utf8_lossy(&key[prefix..]).into_owned());
            let names = names.filter(|name| *name != player.name).collect::<Vec<_>>().join(", ");
            let mark = if place == player.place { "you are here" } else { "" };
            let comma = if mark.is_empty() || names.is_empty() { "" } else { ", with " };
            let line = format!(
                "\n  {} {mark}{comma}{names}",
                painted(Style::Exit, &format!("{place:<6}"))
            );
            text += line.trim_end();
        }
        self.say(&text).await
    }

    async fn walk(&self, player: &Player, to: &str) -> Result<(), SessionEnd> {
        let to = to.to_lowercase();
        if !PLACES.contains(&to.as_str()) {
            return self.say(&format!("You can move to {}.", PLACES.join(", "))).await;
        }
        let put = Operation::Put(name_of("place", &player.name), Some(to.clone().into()));
        self.run(vec![put]).await?;
        self.say(&format!("You are at {to} now.")).await
    }

    async fn rest(&mut self) {
        let pause = classic::pause(&mut self.prng).as_secs_f64();
        tokio::time::sleep(self.classic.second.mul_f64(pause)).await;
    }

    async fn mine(&mut self, player: &Player, times: &str) -> Result<(), SessionEnd> {
        let times = if times.is_empty() { Ok(1) } else { times.parse::<u64>() };
        let Some(times) = times.ok().filter(|times| (1..=TIMES_MAX).contains(times)) else {
            return self.say(&format!("Say how often, from 1 to {TIMES_MAX}: mine 3")).await;
        };
        for _ in 0..times {
            self.rest().await;
            let Some(found) = classic::mine(&mut self.prng, &player.computers) else {
                self.say("You find nothing.").await?;
                continue;
            };
            let deposit = Operation::Deposit(name_of("coins", &player.name), found);
            let total = match self.run(vec![deposit]).await?[..] {
                [Answer::Balance(balance)] => balance.total,
                _ => 0,
            };
            self.say(&format!("You find {}, and have {} now.", coins(found), coins(total))).await?;
        }
        Ok(())
    }

    async fn shop(&self, player: &Player) -> Result<(), SessionEnd> {
        let mut text = painted(Style::Title, "Computers");
        for kind in Hardware::ALL {
            let name = format!("{:<12}", kind.name());
            text += &if kind <= player.level.best() {
                format!(
                    "\n  {} {}, power {}",
                    painted(Style::Exit, &name),
                    coins(kind.price()),
                    number(kind.power())
                )
            } else {
                format!("\n  {name} at a higher level")
            };
        }
        self.say(&text).await
    }

    async fn buy(&self, player: &Player, name: &str) -> Result<(), SessionEnd> {
        let Some(kind) = Hardware::parse(name) else {
            return self.say("Which computer? shop lists them: buy cpu").await;
        };
        if kind > player.level.best() {
            return self
                .say(&format!("No {} is sold at the level {} yet.", kind.name(), player.level))
                .await;
        }
        let count = player.coins / kind.price();
        let price = count * kind.price();
        if count == 0 {
            let text = format!(
                "A {} costs {}, and you have {}.",
                kind.name(),
                coins(kind.price()),
                coins(player.coins)
            );
            return self.say(&text).await;
        }
        // One atomic batch, so that a payment always comes with its goods.
        let bought = i64::try_from(count).unwrap_or(i64::MAX);
        let paid = self.classic.local.pay(|asks| {
            vec![
                Operation::Spend(name_of("coins", &player.name), price, asks),
                Operation::Add(computers_of(&player.name, kind), bought),
            ]
        });
        match paid.await {
            Ok(_) => {
                let text =
                    format!("You buy {} {} for {}.", number(count), kind.name(), coins(price));
                self.say(&painted(Style::Good, &paint::plain(&text))).await
            }
            Err(Refusal::Account(error)) => {
                self.say(&format!("You can't buy anything now: {error}.")).await
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    async fn inventory(&self, player: &Player) -> Result<(), SessionEnd> {
        let mut text = coins(player.coins);
        for (kind, count) in player.computers.kinds() {
            text += &format!(
                "\n{} {}, power {} each",
                number(count),
                kind.name(),
                number(kind.power())
            );
        }
        self.say(&text).await
    }

    /// Makes attempts until the problem is solved, everything has burned, or the player gives up.
    async fn battle(&mut self, player: &Player) -> Result<(), SessionEnd> {
        let Some(begun) = player.problem else {
            return self.say("You are retired. There is nothing left to solve.").await;
        };
        let text =
            format!("The {} problem: {} steps are left.", player.level, number(begun.left()));
        self.say(&text).await?;
        loop {
            let line = self.ask("(solving) > ").await?;
            let now = self.player(&player.name).await?;
            match line.to_lowercase().as_str() {
                "solve" => {
                    if self.solve(&now, begun).await? {
                        return Ok(());
                    }
                }
                "resign" => return self.say("You leave the problem to the others.").await,
                "inv" => self.inventory(&now).await?,
                "quit" | "exit" => return self.quit().await,
                _ => {
                    let text =
                        "solve does the next steps, resign gives up, and inv lists what you have.";
                    self.say(text).await?;
                }
            }
        }
    }

    /// One attempt. True if the battle is over.
    async fn solve(&mut self, player: &Player, begun: Problem) -> Result<bool, SessionEnd> {
        self.rest().await;
        match classic::attempt(&mut self.prng, &player.computers) {
            Attempt::Fails => {
                self.say("That led nowhere.").await?;
                Ok(false)
            }
            Attempt::Burns(kind) => self.burn(player, kind).await,
            Attempt::Works => {
                let left = self.problem(player.level).await?.map_or(1, Problem::left);
                let steps = player.computers.power().min(left);
                let count = i64::try_from(steps).unwrap_or(i64::MAX);
                let add = Operation::Add(name_of("problem", player.level.name()), count);
                let done = match self.run(vec![add]).await?[..] {
                    [Answer::Number(done)] => done,
                    _ => 0,
                };
                let Some(problem) = Problem::new(player.level, done) else {
                    return Ok(true);
                };
                // It counts even if another player did the last step.
                if problem.solved() > begun.solved() {
                    return self.advance(player).await;
                }
                let unit = if steps == 1 { "step" } else { "steps" };
                let text = format!(
                    "{} {unit} further. {} are left.",
                    number(steps),
                    number(problem.left())
                );
                self.say(&text).await?;
                Ok(false)
            }
        }
    }

    async fn burn(&self, player: &Player, kind: Hardware) -> Result<bool, SessionEnd> {
        let mut computers = player.computers;
        let is_over = computers.burn(kind);
        let change = |kind: Hardware| {
            let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
            let by = signed(computers.count(kind)) - signed(player.computers.count(kind));
            (by != 0).then(|| Operation::Add(computers_of(&player.name, kind), by))
        };
        self.run(Hardware::ALL.into_iter().filter_map(change).collect()).await?;
        let text = if is_over {
            "Your last computers burn, and the problem has won. Somebody lends you a cpu."
                .to_owned()
        } else {
            format!("Smoke! You have {} {} left.", number(computers.count(kind)), kind.name())
        };
        self.say(&painted(Style::Bad, &text)).await?;
        Ok(is_over)
    }

    async fn advance(&self, player: &Player) -> Result<bool, SessionEnd> {
        let next = player.level.next();
        let put = Operation::Put(name_of("level", &player.name), Some(next.name().into()));
        self.run(vec![put]).await?;
        let text = match next {
            Level::Retired => "It is solved. You retire: you have won the game!".to_owned(),
            _ => format!("It is solved! You are {next} now, and can buy {}.", next.best().name()),
        };
        self.say(&painted(Style::Good, &text)).await?;
        Ok(true)
    }
}

fn computers_of(name: &str, kind: Hardware) -> Bytes {
    name_of("computers", &format!("{name}/{}", kind.name()))
}
