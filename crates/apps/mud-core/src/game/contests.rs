//! Scheduled contests. Each region runs its own.

use core::time::Duration;

use crate::game::login::span;
use crate::game::state::{Kind, Round};
use crate::game::{Game, Wake};
use crate::paint::{bad, coins, good, person, title};
use crate::records::Audience;
use crate::world::ContestKind;

impl Game {
    /// Resumes a contest from the state saved by the previous run.
    pub(super) fn go_on_with_contest(&mut self, at: usize, round: Round) {
        let left = round.turns_at.map_or(Duration::ZERO, |due| due.since(self.now));
        // The world file may have shortened it.
        let contest = &self.world.contests[at];
        let minutes = match round.is_running {
            true => contest.minutes,
            false => contest.every_minutes - contest.minutes,
        };
        let is_running = round.is_running;
        self.rounds[at] = round;
        self.turn_after(at, left.min(Duration::from_secs(60 * minutes)), is_running);
    }

    pub(super) fn plan_contest(&mut self, at: usize) {
        let contest = &self.world.contests[at];
        let pause = Duration::from_secs(60 * (contest.every_minutes - contest.minutes));
        self.turn_after(at, pause, false);
    }

    fn turn_after(&mut self, at: usize, span: Duration, is_running: bool) {
        self.rounds[at].turns_at = Some(self.now.after(span));
        self.rounds[at].is_running = is_running;
        self.wake_after(span, Wake::Contest(at));
    }

    /// Starts or ends a contest.
    pub(super) fn turn_contest(&mut self, at: usize) {
        // A contest that was won has already ended early.
        let round = &self.rounds[at];
        if round.turns_at.is_none_or(|due| due > self.now) {
            return;
        }
        if round.is_running {
            return self.end_contest(at);
        }
        self.rounds[at] = Round::default();
        let contest = &self.world.contests[at];
        let minutes = Duration::from_secs(60 * contest.minutes);
        let text = format!("{} begins. {}", title(&contest.name), contest.text);
        self.turn_after(at, minutes, true);
        self.deliver("", &Audience::All, &text);
    }

    fn end_contest(&mut self, at: usize) {
        let (name, prize) = (self.world.contests[at].name.clone(), self.world.contests[at].coins);
        let kind = self.world.contests[at].kind;
        let round = core::mem::take(&mut self.rounds[at]);
        let winners: Vec<String> = match kind {
            ContestKind::Race => {
                let best = round.scores.values().copied().max();
                let tied = round.scores.into_iter().filter(|it| Some(it.1) == best);
                tied.map(|(who, _)| who).collect()
            }
            ContestKind::Fight if round.left == 0 => {
                let took_part = |(who, score): &(String, u64)| {
                    *score > 0 || self.work_of(who) == Some(Kind::Fight(at))
                };
                let fighters = round.scores.into_iter().filter(took_part);
                fighters.map(|(who, _)| who).collect()
            }
            ContestKind::Fight => Vec::new(),
        };
        let names: Vec<String> = winners.iter().map(|who| person(&self.name_of(who))).collect();
        let text = match kind {
            _ if names.is_empty() => format!("{} is over. Nobody has won.", title(&name)),
            _ => format!(
                "{} is over. {} won: {}.",
                title(&name),
                crate::paint::list(&names),
                coins(prize)
            ),
        };
        self.deliver("", &Audience::All, &text);
        for who in winners {
            if self.work_of(&who) == Some(Kind::Fight(at)) && self.stop_work(&who) {
                self.tell(&who, "You lean back.");
            }
            let id = format!("contest/{}/{at}", self.region);
            self.reward(&who, (&id, self.now_ms()), prize, &name);
        }
        self.plan_contest(at);
    }

    fn running(&self, room: &str, kind: ContestKind) -> Option<usize> {
        let mut all = self.world.contests.iter().zip(&self.rounds);
        all.position(|(it, round)| round.is_running && it.kind == kind && it.room == room)
    }

    /// The fight in progress in a room.
    pub(super) fn fight_in(&self, room: &str) -> Option<usize> {
        self.running(room, ContestKind::Fight)
    }

    /// Scores a find in a race, whatever its size.
    pub(super) fn strike(&mut self, who: &str) {
        if let Some(at) = self.running(&self.room_of(who), ContestKind::Race) {
            let score = self.rounds[at].scores.entry(who.to_owned()).or_default();
            *score += 1;
            let text =
                format!("That counts: {score} so far in {}.", title(&self.world.contests[at].name));
            self.tell(who, text);
        }
    }

    /// Each participant adds their share of steps to the fight.
    pub(super) fn join_fight(&mut self, who: &str, at: usize) {
        let steps = self.world.contests[at].steps.max(1);
        let round = &mut self.rounds[at];
        if !round.scores.contains_key(who) {
            round.scores.insert(who.to_owned(), 0);
            round.left = round.left.saturating_add(steps);
        }
        let text = format!(
            "You join {}. {}.",
            title(&self.world.contests[at].name),
            steps_left(round.left)
        );
        self.tell(who, text);
        self.act(who, "sits down and joins in.");
    }

    /// One attempt in a fight. False once it is over.
    pub(super) fn fight_once(&mut self, who: &str, at: usize, works: bool) -> bool {
        let round = &mut self.rounds[at];
        if !round.is_running {
            self.stop_work(who);
            self.tell(who, bad("Too late: it is over."));
            return false;
        }
        if !works {
            self.tell(who, self.world.phrases.fight_fail.clone());
            return true;
        }
        round.left = round.left.saturating_sub(1);
        *round.scores.entry(who.to_owned()).or_default() += 1;
        let left = round.left;
        if left == 0 {
            self.tell(who, good("That was the last step!"));
            self.end_contest(at);
            return false;
        }
        self.tell(who, format!("It works. {} for all of you.", steps_left(left)));
        true
    }

    /// `contests`
    pub(crate) fn contests(&mut self, who: &str, _: &str) {
        let mut text = title("Contests");
        for (contest, round) in self.world.contests.iter().zip(&self.rounds) {
            let due = round.turns_at.map_or(Duration::ZERO, |at| at.since(self.now));
            let when = if round.is_running { "runs for another" } else { "begins in" };
            text += &format!("\n{} {when} {}. {}", title(&contest.name), span(due), contest.text);
        }
        self.tell(who, text);
    }
}

fn steps_left(count: u64) -> String {
    match count {
        1 => "1 step is left".to_owned(),
        _ => format!("{count} steps are left"),
    }
}
