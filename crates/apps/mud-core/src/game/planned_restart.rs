//! Carries volatile state across a planned restart.
//!
//! Characters are stored continuously. At a planned stop, work in progress, queued input and unread
//! output are stored too. Passwords never are: their dialogs start over.

use std::collections::BTreeMap;

use stdx::Instant;

use crate::game::state::{Kind, SavedPlayer, SavedRegion, Stage};
use crate::game::{
    Game, Session, SessionId, Shown, contests, identity, input, login, moderation, presence,
    progress, status, working,
};
use crate::paint::bad;
use crate::records::{decode, encode, key};
use crate::world::ContestKind;

impl Game {
    /// Whether requests are in flight, which stopping now would interrupt.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        !self.pending.is_empty()
            || !self.changing.is_empty()
            || self.sessions.values().any(|session| session.waits)
    }

    /// Saves the volatile state for the next run. The next output that is taken is the last.
    pub fn rest(&mut self, now: Instant) {
        self.now = now;
        let mut saved_players: BTreeMap<String, SavedPlayer> = BTreeMap::new();
        for (who, person) in &mut self.people {
            if person.is_here(&self.region) {
                let (work, rules) = (person.work.map(|work| work.kind), &self.world.rules);
                let level = &rules.levels[rules.rank(&person.character.level)];
                let level = matches!(work, Some(Kind::Solve(_))).then_some(level);
                let errand = SavedPlayer {
                    work,
                    progress: work.map(|_| person.progress),
                    problem_steps: level.and_then(|it| it.steps),
                    level: level.map(|it| it.name.clone()),
                    missed: core::mem::take(&mut person.missed),
                    last_from: person.last_from.take(),
                    ..SavedPlayer::default()
                };
                saved_players.insert(who.clone(), errand);
            }
        }
        let mut rest = SavedRegion {
            offers: core::mem::take(&mut self.offers).into_values().collect(),
            talks_delivered: Some(self.relay.delivered.clone()),
            ..SavedRegion::default()
        };
        let rounds = core::mem::take(&mut self.rounds);
        rest.rounds = (0..rounds.len()).map(|at| round_key(self, at)).zip(rounds).collect();
        for (id, session) in core::mem::take(&mut self.sessions) {
            match session.stage {
                Stage::Playing(who) => {
                    // Lines after `password`, or inside its dialog, are secrets.
                    let is_password = |line: &String| {
                        let word = crate::words::first(line).0;
                        let word = self.world.aliases.get(word).map_or(word, String::as_str);
                        let command = crate::commands::find(word, |_| true);
                        command.is_some_and(|it| it.names[0] == "password")
                    };
                    let mut typed = session.queue;
                    let secrets = session
                        .dialog
                        .map_or_else(|| typed.iter().position(is_password), |_| Some(0));
                    typed.truncate(secrets.unwrap_or(typed.len()));
                    let errand = saved_players.entry(who).or_default();
                    (errand.typed, errand.resumes_dialog) = (typed, secrets.is_some());
                }
                Stage::Repeat(name, _) => {
                    rest.stages.insert(id.0, Stage::Choose(name));
                }
                stage => {
                    rest.stages.insert(id.0, stage);
                }
            }
        }
        for (who, errand) in saved_players {
            if errand != SavedPlayer::default() {
                let key = key("rest", &format!("{}/{who}", self.region));
                self.store(key, Some(encode(&errand)));
            }
        }
        self.store(key("rest", &self.region), Some(encode(&rest)));
    }

    /// Resumes a connection that outlived the last run, without a greeting. `who` is its last
    /// [`Shown::Playing`].
    pub fn on_resume(&mut self, now: Instant, id: SessionId, who: Option<&str>) {
        self.now = now;
        self.sessions.insert(id, Session::new(now));
        let Some((subject, who)) = who.and_then(|it| Some((it, identity::bearer(self, it)?)))
        else {
            return resume_login(self, id);
        };
        // A ban may have been replicated while the game was restarting.
        moderation::enforce_ban(self, who);
        let is_here =
            |person: &super::Person| person.is_here(&self.region) && person.session.is_none();
        if !self.people.get(who).is_some_and(is_here) {
            // For example, they were kicked meanwhile.
            return self.on_return(now, id, subject);
        }
        let Some(person) = self.people.get_mut(who) else {
            return;
        };
        person.session = Some(id);
        person.leaves_at = None;
        person.shown = (None, None);
        self.world.rules.equip(&mut person.character.computers);
        if core::mem::take(&mut person.resumes_dialog) {
            person.typed.push_back("password".to_owned());
        }
        let (typed, missed) =
            (core::mem::take(&mut person.typed), core::mem::take(&mut person.missed));
        let is_solving = person.work.is_some_and(|work| !matches!(work.kind, Kind::Mine(_)));
        if let Some(session) = self.sessions.get_mut(&id) {
            session.stage = Stage::Playing(who.to_owned());
            session.queue = typed;
        }
        presence::note_presence(self, who, false);
        if !self.rested {
            let text = "The game had to begin again. What you were at has to begin again, too.";
            self.tell(who, bad(text));
        }
        for text in missed {
            self.tell(who, text);
        }
        // A crash may have interrupted a password change.
        self.show(id, Shown::Secret(false));
        status::set_prompt(self, who, if is_solving { "(solving) > " } else { "> " });
        login::load(self, id, who, !is_solving);
        status::update(self, who);
        input::resume(self, id);
    }
}

/// Loads a record saved by the previous run.
pub(super) fn on_saved_state(game: &mut Game, id: &str, value: Option<&[u8]>) {
    if game.is_open {
        return;
    }
    match id.split_once('/') {
        None if id == game.region => game.rest = decode(value),
        Some((region, who)) if region == game.region => {
            if let Some(errand) = decode(value) {
                game.saved_players.insert(who.to_owned(), errand);
            }
        }
        _ => {}
    }
}

/// Resumes from the saved state.
pub(super) fn restore(game: &mut Game) {
    for (who, errand) in core::mem::take(&mut game.saved_players) {
        game.store(key("rest", &format!("{}/{who}", game.region)), None);
        let Some(person) = game.people.get_mut(&who) else {
            continue;
        };
        person.progress = errand.progress.unwrap_or_default();
        person.missed = errand.missed;
        person.last_from = errand.last_from;
        person.typed = errand.typed;
        person.resumes_dialog = errand.resumes_dialog;
        let work = errand.work.filter(|_| person.is_here(&game.region));
        let (steps, level) = (errand.problem_steps, status::level_of(game, &who));
        let is_changed = (steps.is_some() && steps != level.steps)
            || errand.level.is_some_and(|name| name != level.name);
        match work.map(|kind| if is_changed { Kind::Read } else { kind }) {
            Some(Kind::Fight(_)) => {
                if let Some(at) = saved_fight_in(game, &game.room_of(&who)) {
                    progress::begin_work(game, &who, Kind::Fight(at));
                }
            }
            None => {}
            Some(Kind::Read) => {
                progress::begin_work(game, &who, Kind::Read);
                working::ask_problem(game, &who, 0);
            }
            Some(kind) => progress::begin_work(game, &who, kind),
        }
    }
    let Some(mut rest) = game.rest.take() else {
        for at in 0..game.rounds.len() {
            contests::plan(game, at);
        }
        return;
    };
    game.rested = true;
    game.store(key("rest", &game.region), None);
    for at in 0..game.rounds.len() {
        match rest.rounds.remove(&round_key(game, at)) {
            Some(round) => contests::resume(game, at, round),
            None => contests::plan(game, at),
        }
    }
    for offer in rest.offers {
        let pair = (offer.seller.clone(), offer.buyer.clone());
        game.offers.insert(pair, offer);
    }
    game.stages = rest.stages;
}

/// A contest's name, with a number if earlier contests have the same one.
fn round_key(game: &Game, at: usize) -> String {
    let (name, earlier) = (&game.world.contests[at].name, &game.world.contests[..at]);
    match earlier.iter().filter(|it| it.name == *name).count() {
        0 => name.clone(),
        count => format!("{name}\n{count}"),
    }
}

/// The fight that was running in a room when the last run ended. Its index may have changed.
fn saved_fight_in(game: &Game, room: &str) -> Option<usize> {
    let rounds = &game.rest.as_ref()?.rounds;
    game.world.contests.iter().enumerate().position(|(at, it)| {
        let is_running = rounds.get(&round_key(game, at)).is_some_and(|it| it.is_running);
        is_running && it.kind == ContestKind::Fight && it.room == room
    })
}

fn resume_login(game: &mut Game, id: SessionId) {
    let stage = game.stages.remove(&id.0);
    if stage.is_none() || matches!(stage, Some(Stage::Choose(_))) {
        let text = "The game has begun again, and asks you once more.";
        game.show(id, Shown::Text(text.to_owned()));
    }
    login::ask_for(game, id, stage.unwrap_or(Stage::Name));
}
