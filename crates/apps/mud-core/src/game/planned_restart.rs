//! Carries volatile state across a planned restart.
//!
//! Characters are stored continuously. At a planned stop, work in progress, queued input and unread
//! output are stored too. Passwords never are: their dialogs start over.

use std::collections::BTreeMap;

use stdx::Instant;

use crate::game::state::{Kind, Rest, SavedPlayer, Stage};
use crate::game::{Game, Session, SessionId, Shown};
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
        let mut errands: BTreeMap<String, SavedPlayer> = BTreeMap::new();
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
                errands.insert(who.clone(), errand);
            }
        }
        let mut rest = Rest {
            offers: core::mem::take(&mut self.offers).into_values().collect(),
            talks_heard: Some(self.talks_heard.clone()),
            ..Rest::default()
        };
        let rounds = core::mem::take(&mut self.rounds);
        rest.rounds = (0..rounds.len()).map(|at| self.round_key(at)).zip(rounds).collect();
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
                    let errand = errands.entry(who).or_default();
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
        for (who, errand) in errands {
            if errand != SavedPlayer::default() {
                let key = key("rest", &format!("{}/{who}", self.region));
                self.keep(key, Some(encode(&errand)));
            }
        }
        self.keep(key("rest", &self.region), Some(encode(&rest)));
    }

    /// Loads a record saved by the previous run.
    pub(super) fn see_rest(&mut self, id: &str, value: Option<&[u8]>) {
        if self.is_open {
            return;
        }
        match id.split_once('/') {
            None if id == self.region => self.rest = decode(value),
            Some((region, who)) if region == self.region => {
                if let Some(errand) = decode(value) {
                    self.errands.insert(who.to_owned(), errand);
                }
            }
            _ => {}
        }
    }

    /// Resumes from the saved state.
    pub(super) fn go_on_from_rest(&mut self) {
        for (who, errand) in core::mem::take(&mut self.errands) {
            self.keep(key("rest", &format!("{}/{who}", self.region)), None);
            let Some(person) = self.people.get_mut(&who) else {
                continue;
            };
            person.progress = errand.progress.unwrap_or_default();
            person.missed = errand.missed;
            person.last_from = errand.last_from;
            person.typed = errand.typed;
            person.resumes_dialog = errand.resumes_dialog;
            let work = errand.work.filter(|_| person.is_here(&self.region));
            let (steps, level) = (errand.problem_steps, self.level_of(&who));
            let is_changed = (steps.is_some() && steps != level.steps)
                || errand.level.is_some_and(|name| name != level.name);
            match work.map(|kind| if is_changed { Kind::Read } else { kind }) {
                Some(Kind::Fight(_)) => {
                    if let Some(at) = self.saved_fight_in(&self.room_of(&who)) {
                        self.begin_work(&who, Kind::Fight(at));
                    }
                }
                None => {}
                Some(Kind::Read) => {
                    self.begin_work(&who, Kind::Read);
                    self.ask_problem(&who, 0);
                }
                Some(kind) => self.begin_work(&who, kind),
            }
        }
        let Some(mut rest) = self.rest.take() else {
            for at in 0..self.rounds.len() {
                self.plan_contest(at);
            }
            return;
        };
        self.rested = true;
        self.keep(key("rest", &self.region), None);
        for at in 0..self.rounds.len() {
            match rest.rounds.remove(&self.round_key(at)) {
                Some(round) => self.go_on_with_contest(at, round),
                None => self.plan_contest(at),
            }
        }
        for offer in rest.offers {
            let pair = (offer.seller.clone(), offer.buyer.clone());
            self.offers.insert(pair, offer);
        }
        self.stages = rest.stages;
    }

    /// A contest's name, with a number if earlier contests have the same one.
    fn round_key(&self, at: usize) -> String {
        let (name, earlier) = (&self.world.contests[at].name, &self.world.contests[..at]);
        match earlier.iter().filter(|it| it.name == *name).count() {
            0 => name.clone(),
            count => format!("{name}\n{count}"),
        }
    }

    /// The fight that was running in a room when the last run ended. Its index may have changed.
    fn saved_fight_in(&self, room: &str) -> Option<usize> {
        let rounds = &self.rest.as_ref()?.rounds;
        self.world.contests.iter().enumerate().position(|(at, it)| {
            let is_running = rounds.get(&self.round_key(at)).is_some_and(|it| it.is_running);
            is_running && it.kind == ContestKind::Fight && it.room == room
        })
    }

    /// Resumes a connection that outlived the last run, without a greeting. `who` is its last
    /// [`Shown::Playing`].
    pub fn on_resume(&mut self, now: Instant, id: SessionId, who: Option<&str>) {
        self.now = now;
        self.sessions.insert(id, Session::new(now));
        let Some((subject, who)) = who.and_then(|it| Some((it, self.bearer(it)?))) else {
            return self.resume_login(id);
        };
        // A ban may have been replicated while the game was restarting.
        self.enforce_ban(who);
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
        self.note_presence(who, false);
        if !self.rested {
            let text = "The game had to begin again. What you were at has to begin again, too.";
            self.tell(who, bad(text));
        }
        for text in missed {
            self.tell(who, text);
        }
        // A crash may have interrupted a password change.
        self.show(id, Shown::Secret(false));
        self.set_prompt(who, if is_solving { "(solving) > " } else { "> " });
        self.load(id, who, !is_solving);
        self.update(who);
        self.go_on(id);
    }

    fn resume_login(&mut self, id: SessionId) {
        let stage = self.stages.remove(&id.0);
        if stage.is_none() || matches!(stage, Some(Stage::Choose(_))) {
            let text = "The game has begun again, and asks you once more.";
            self.show(id, Shown::Text(text.to_owned()));
        }
        self.ask_for(id, stage.unwrap_or(Stage::Name));
    }
}
