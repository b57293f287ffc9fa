//! What players are told of their work. Its first attempts are shown; the others are silent.

use crate::game::Game;
use crate::game::state::{Kind, Progress};
use crate::paint::{coins, exit, number};

/// Attempts whose results are shown one by one.
const SHOWN_MAX: u32 = 10;

impl Game {
    /// Starts work that a player has asked for.
    pub(super) fn start_work(&mut self, who: &str, kind: Kind) {
        if let Some(it) = self.people.get_mut(who) {
            it.progress = Progress::default();
        }
        self.begin_work(who, kind);
    }

    pub(super) fn is_quiet(&self, who: &str) -> bool {
        self.people.get(who).is_some_and(|it| it.progress.is_quiet)
    }

    /// Counts an attempt that is about to be made.
    pub(super) fn count_attempt(&mut self, who: &str) {
        if let Some(it) = self.people.get_mut(who) {
            it.progress.attempts = it.progress.attempts.saturating_add(1);
            if it.progress.attempts > SHOWN_MAX {
                self.quieten(who);
            }
        }
    }

    /// Shows the result of an attempt, unless the work has become quiet.
    pub(super) fn tell_attempt(&mut self, who: &str, text: String) {
        if !self.is_quiet(who) {
            self.tell(who, text);
        }
    }

    fn quieten(&mut self, who: &str) {
        if let Some(it) = self.people.get_mut(who)
            && !core::mem::replace(&mut it.progress.is_quiet, true)
        {
            let (stats, stop) = (exit("stats"), exit("stop"));
            let text =
                format!("Your work goes on quietly. {stats} shows how far it is, {stop} ends it.");
            self.tell(who, text);
        }
    }

    /// A player leaves their room. Only a fight is tied to it.
    pub(super) fn take_work_along(&mut self, who: &str) {
        match self.work_of(who) {
            Some(Kind::Fight(_)) => self.interrupt_work(who),
            Some(_) => self.quieten(who),
            None => {}
        }
    }

    pub(super) fn mined(&mut self, who: &str, found: u64, balance: u64) {
        if let Some(it) = self.people.get_mut(who) {
            it.progress.found = it.progress.found.saturating_add(found);
        }
        self.tell_attempt(who, format!("You find {}. You have {}.", coins(found), coins(balance)));
        self.sum_up_mining(who);
    }

    /// Tells the total of quiet mining, once it has ended and its last find is in the account.
    pub(super) fn sum_up_mining(&mut self, who: &str) {
        if self.is_quiet(who)
            && !self.is_working(who)
            && let Some(it) = self.people.get_mut(who)
        {
            let found = coins(core::mem::take(&mut it.progress).found);
            let text = format!("You have found {found} in all. You have {}.", coins(it.coins));
            self.tell(who, text);
        }
    }

    /// A line on a player's work in progress.
    pub(super) fn work_status(&self, who: &str) -> Option<String> {
        let progress = self.people.get(who)?.progress;
        Some(match self.work_of(who)? {
            Kind::Mine(left) => {
                let (done, found) = (u64::from(progress.attempts), coins(progress.found));
                let (done, all) = (number(done), number(done + u64::from(left)));
                format!("You are at work: {found} found, after {done} of {all} attempts.")
            }
            Kind::Solve(_) | Kind::Read => "You are at work on it.".to_owned(),
            Kind::Fight(at) => format!("You are at work in {}.", self.world.contests[at].name),
        })
    }
}
