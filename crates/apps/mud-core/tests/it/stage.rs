//! Test fixtures: regions with a shared store, coin accounts, passwords and scripted players.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use mud_core::{Account, Deal, Game, NotSigned, Refused, SessionId, Shown, World, paint};
use stdx::Instant;

/// A value and when it was written; the later one wins.
type Held = (u64, Option<String>);

pub(crate) struct Region {
    pub(crate) name: String,
    pub(crate) game: Game,
    pub(crate) store: BTreeMap<String, Held>,
}

pub(crate) struct Stage {
    pub(crate) regions: Vec<Region>,
    pub(crate) now: Instant,
    is_cut: bool,
    writes: u64,
    pub(crate) accounts: BTreeMap<String, u64>,
    pub(crate) problems: BTreeMap<String, u64>,
    /// By name, or by `region/name` with local accounts.
    pub(crate) passwords: BTreeMap<String, String>,
    /// The outcome of a password change is reported as this instead of a success.
    pub(crate) password_outcome: Result<(), NotSigned>,
    has_local_accounts: bool,
    /// Used by every game that starts from now on.
    pub(crate) world: World,
    /// Each player's region and session.
    players: BTreeMap<String, (usize, SessionId)>,
    connections: u64,
    /// The player of each session.
    playing: BTreeMap<SessionId, String>,
    /// Structured output, which players do not see.
    pub(crate) unseen: Vec<(String, Shown)>,
    /// The session that requested a restart.
    pub(crate) restart: Option<SessionId>,
    log: String,
}

/// The default world of commit 09b40e6. It has no rules of its own, so the classic ones apply.
pub(crate) const OLD_GATES: &str = include_str!("../testdata/gates-09b40e6.toml");

fn game(world: &World, region: &str) -> Game {
    Game::new(world.clone(), region, &["ann".to_owned()], 7)
}

impl Stage {
    pub(crate) fn new(regions: &[&str]) -> Self {
        Self::in_world(OLD_GATES, regions)
    }

    pub(crate) fn in_world(text: &str, regions: &[&str]) -> Self {
        let world = World::parse(text).unwrap();
        let now = Instant::EPOCH.after(Duration::from_secs(1_700_000_000));
        let region = |name: &&str| Region {
            name: (*name).to_owned(),
            game: game(&world, name),
            store: BTreeMap::new(),
        };
        let mut stage = Self {
            regions: regions.iter().map(region).collect(),
            now,
            is_cut: false,
            writes: 0,
            accounts: BTreeMap::new(),
            problems: BTreeMap::new(),
            passwords: BTreeMap::new(),
            password_outcome: Ok(()),
            has_local_accounts: false,
            world,
            players: BTreeMap::new(),
            connections: 0,
            playing: BTreeMap::new(),
            unseen: Vec::new(),
            restart: None,
            log: String::new(),
        };
        for at in 0..stage.regions.len() {
            stage.regions[at].game.open(now);
            stage.settle();
        }
        stage
    }

    /// Gives each region its own accounts.
    pub(crate) fn use_local_accounts(&mut self) {
        self.has_local_accounts = true;
        for region in &mut self.regions {
            region.game.use_local_accounts();
        }
    }

    /// Clears the transcript.
    pub(crate) fn clear(&mut self) {
        self.log.clear();
        self.unseen.clear();
    }

    /// The transcript of all players' output.
    pub(crate) fn log(&self) -> &str {
        &self.log
    }

    /// The lines that a player sees while `happen` runs.
    pub(crate) fn sees(&mut self, name: &str, happen: impl FnOnce(&mut Self)) -> Vec<String> {
        let before = self.log.len();
        happen(self);
        let mark = format!("{name}| ");
        let lines = self.log[before..].lines();
        lines.filter_map(|line| Some(line.strip_prefix(&mark)?.to_owned())).collect()
    }

    /// Types a line, and returns the player's output.
    pub(crate) fn answer(&mut self, name: &str, line: &str) -> Vec<String> {
        self.sees(name, |stage| stage.type_line(name, line))
    }

    /// Runs a script, and returns the transcript.
    pub(crate) fn play(mut self, script: &str) -> String {
        for line in script.lines() {
            let is_seen = line.split_once('|').is_some_and(|(name, _)| is_name(name.trim_end()));
            if is_seen {
                continue;
            }
            writeln!(self.log, "{line}").unwrap();
            if let Some(what) = line.strip_prefix("-- ") {
                self.direct(what);
            } else if let Some((name, text)) = line.split_once('>')
                && is_name(name)
            {
                self.type_line(name, text.trim());
            }
        }
        self.log
    }

    pub(crate) fn direct(&mut self, what: &str) {
        let words: Vec<&str> = what.split(' ').collect();
        match words[..] {
            [name, "connects"] => self.connect(name, 0),
            [name, "connects", "to", region] => {
                let at = self.regions.iter().position(|it| it.name == region).unwrap();
                self.connect(name, at);
            }
            [name, "loses", "the", "connection"] => self.lose(name),
            [count, "seconds", "later"] => self.pass(Duration::from_secs(count.parse().unwrap())),
            [count, "minutes", "later"] => {
                self.pass(Duration::from_secs(60 * count.parse::<u64>().unwrap()));
            }
            // Leave this period out of the transcript.
            [count, "seconds", "later,", "unseen"] => {
                let log = self.log.clone();
                self.pass(Duration::from_secs(count.parse().unwrap()));
                self.log = log;
            }
            ["the", "game", "restarts"] => self.restart(0),
            ["the", "game", "begins", "anew"] => self.hand_over(0, true),
            ["the", "game", "fails", "and", "begins", "anew"] => self.hand_over(0, false),
            ["the", "regions", "are", "cut", "off"] => self.is_cut = true,
            ["the", "regions", "reach", "each", "other"] => self.heal(),
            _ => panic!("nobody can do this: {what}"),
        }
    }

    pub(crate) fn connect(&mut self, name: &str, at: usize) {
        self.connections += 1;
        let id = SessionId(self.connections);
        self.players.insert(name.to_owned(), (at, id));
        self.regions[at].game.on_connect(self.now, id, false);
        self.settle();
    }

    pub(crate) fn lose(&mut self, name: &str) {
        if let Some((at, id)) = self.players.remove(name) {
            self.regions[at].game.on_gone(self.now, id);
            self.settle();
        }
    }

    /// Types a line whose effects wait for the next [`Self::settle`].
    pub(crate) fn begin_line(&mut self, name: &str, text: &str) {
        let (at, id) = self.players[name];
        self.regions[at].game.on_line(self.now, id, text);
    }

    pub(crate) fn type_line(&mut self, name: &str, text: &str) {
        if let Some(&(at, id)) = self.players.get(name) {
            self.regions[at].game.on_line(self.now, id, text);
            self.settle();
        }
    }

    /// Crashes a whole region, and restarts it from its stored state.
    pub(crate) fn restart(&mut self, at: usize) {
        self.players.retain(|_, (region, _)| *region != at);
        self.begin(at);
    }

    /// Restarts a region's game, gracefully or by a crash. All players stay connected.
    pub(crate) fn hand_over(&mut self, at: usize, is_planned: bool) {
        if is_planned {
            self.regions[at].game.rest(self.now);
            self.settle();
        }
        self.begin(at);
        let ours = self.players.values().filter(|(region, _)| *region == at);
        for id in ours.map(|(_, id)| *id).collect::<Vec<_>>() {
            let who = self.playing.get(&id).map(String::as_str);
            self.regions[at].game.on_resume(self.now, id, who);
            self.settle();
        }
    }

    fn begin(&mut self, at: usize) {
        let name = self.regions[at].name.clone();
        self.regions[at].game = game(&self.world, &name);
        let region = &mut self.regions[at];
        if self.has_local_accounts {
            region.game.use_local_accounts();
        }
        for (key, (_, value)) in &region.store {
            let value = value.as_deref().map(str::as_bytes);
            region.game.on_record(self.now, key, value, false);
        }
        region.game.open(self.now);
        self.settle();
    }

    /// Advances virtual time, and fires all timers that are due.
    pub(crate) fn pass(&mut self, span: Duration) {
        let end = self.now.after(span);
        loop {
            let next = self.regions.iter().filter_map(|it| it.game.next()).min();
            let Some(next) = next.filter(|next| *next <= end) else {
                break;
            };
            self.now = self.now.max(next);
            for at in 0..self.regions.len() {
                self.regions[at].game.on_tick(self.now);
                self.settle();
            }
        }
        self.now = end;
    }

    /// Heals the partition: the regions exchange their writes, and the last writer wins.
    pub(crate) fn heal(&mut self) {
        self.is_cut = false;
        let all: Vec<(String, Held)> =
            self.regions.iter().flat_map(|it| it.store.clone()).collect();
        for (key, held) in all {
            self.offer(&key, &held);
        }
        self.settle();
    }

    /// Offers a write to every region. Those with an older value apply it.
    fn offer(&mut self, key: &str, held: &Held) {
        for region in &mut self.regions {
            let known = region.store.get(key).map_or(0, |(at, _)| *at);
            if held.0 > known {
                region.store.insert(key.to_owned(), held.clone());
                let value = held.1.as_deref().map(str::as_bytes);
                region.game.on_record(self.now, key, value, false);
            }
        }
    }

    /// Executes the regions' effects until none are left.
    pub(crate) fn settle(&mut self) {
        while let Some((at, output)) = (0..self.regions.len()).find_map(|at| {
            let output = self.regions[at].game.take();
            (!output.is_empty()).then_some((at, output))
        }) {
            self.restart = output.restart.or(self.restart);
            self.keep(at, output.keep);
            for (ticket, deal, writes) in output.bank {
                let answer = self.bank(&deal);
                if answer.is_ok() {
                    self.keep(at, writes);
                }
                self.regions[at].game.on_banked(self.now, ticket, answer);
            }
            for (id, account) in output.sign {
                let answer = self.sign(at, &account);
                self.regions[at].game.on_signed(self.now, id, answer);
            }
            for (id, change) in output.passwords {
                let key = self.account_key(at, &change.name);
                let stored = self.passwords.get_mut(&key).filter(|it| **it == change.old);
                let answer = stored.map(|it| *it = change.new).ok_or(NotSigned::Wrong);
                let answer = answer.and_then(|()| self.password_outcome.clone());
                self.regions[at].game.on_password_changed(self.now, id, answer);
            }
            for (id, shown) in output.show {
                self.see(at, id, &shown);
            }
        }
    }

    fn keep(&mut self, at: usize, writes: Vec<(String, Option<String>)>) {
        for (key, value) in writes {
            self.writes += 1;
            let held = (self.writes, value);
            self.regions[at].store.insert(key.clone(), held.clone());
            let value = held.1.as_deref().map(str::as_bytes);
            self.regions[at].game.on_record(self.now, &key, value, true);
            if !self.is_cut {
                self.offer(&key, &held);
            }
        }
    }

    fn bank(&mut self, deal: &Deal) -> Result<u64, Refused> {
        let balance =
            |accounts: &BTreeMap<String, u64>, who: &str| accounts.get(who).copied().unwrap_or(0);
        let have = |accounts: &BTreeMap<String, u64>, who: &str, amount: u64| {
            let balance = balance(accounts, who);
            if balance < amount { Err(Refused::TooLittle(balance)) } else { Ok(()) }
        };
        match deal {
            Deal::Look(who) => Ok(balance(&self.accounts, who)),
            Deal::Earn(who, amount) => {
                *self.accounts.entry(who.clone()).or_default() += amount;
                Ok(balance(&self.accounts, who))
            }
            Deal::Pay(who, amount) => {
                have(&self.accounts, who, *amount)?;
                *self.accounts.entry(who.clone()).or_default() -= amount;
                Ok(balance(&self.accounts, who))
            }
            Deal::Move { from, to, amount } => {
                have(&self.accounts, from, *amount)?;
                *self.accounts.entry(from.clone()).or_default() -= amount;
                *self.accounts.entry(to.clone()).or_default() += amount;
                Ok(balance(&self.accounts, from))
            }
            Deal::Work { problem, steps } => {
                let done = self.problems.entry(problem.clone()).or_default();
                *done += steps;
                Ok(*done)
            }
        }
    }

    pub(crate) fn account_key(&self, at: usize, name: &str) -> String {
        if self.has_local_accounts {
            format!("{}/{name}", self.regions[at].name)
        } else {
            name.to_owned()
        }
    }

    fn sign(&mut self, at: usize, account: &Account) -> Result<(), NotSigned> {
        let (Account::SignUp { name, password } | Account::SignIn { name, password }) = account;
        let key = self.account_key(at, name);
        match (account, self.passwords.get(&key)) {
            (Account::SignUp { .. }, Some(_)) => Err(NotSigned::Taken),
            (Account::SignUp { .. }, None) => {
                self.passwords.insert(key, password.clone());
                Ok(())
            }
            (Account::SignIn { .. }, Some(stored)) if stored == password => Ok(()),
            (Account::SignIn { .. }, Some(_)) => Err(NotSigned::Wrong),
            (Account::SignIn { .. }, None) => Err(NotSigned::Elsewhere),
        }
    }

    fn see(&mut self, at: usize, id: SessionId, shown: &Shown) {
        let player = self.players.iter().find(|(_, place)| **place == (at, id));
        let Some(name) = player.map(|(name, _)| name.clone()) else {
            return;
        };
        match shown {
            Shown::Text(text) => {
                for line in paint::plain(text).lines() {
                    writeln!(self.log, "{name}| {line}").unwrap();
                }
            }
            Shown::Prompt(prompt) if prompt != "> " => {
                writeln!(self.log, "{name}| {}", prompt.trim_end()).unwrap();
            }
            Shown::Playing(who) => {
                self.playing.insert(id, who.clone());
            }
            Shown::End => {
                writeln!(self.log, "{name}| (the connection ends)").unwrap();
                self.players.remove(&name);
            }
            _ => {}
        }
        if !matches!(shown, Shown::Text(_)) {
            self.unseen.push((name, shown.clone()));
        }
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|letter| letter.is_ascii_lowercase())
}
