//! Starts, stops and reports a player's work. Its first attempts are shown; the others are silent.

use crate::game::state::{Kind, Pending, Progress, Work};
use crate::game::{Game, Wake, status};
use crate::paint::{coins, exit, number};

/// Attempts whose results are shown one by one.
const SHOWN_MAX: u32 = 10;

/// Starts work that a player has asked for.
pub(super) fn start_work(game: &mut Game, who: &str, kind: Kind) {
    if let Some(it) = game.people.get_mut(who) {
        it.progress = Progress::default();
    }
    begin_work(game, who, kind);
}

pub(super) fn is_quiet(game: &Game, who: &str) -> bool {
    game.people.get(who).is_some_and(|it| it.progress.is_quiet)
}

/// Counts an attempt that is about to be made.
pub(super) fn count_attempt(game: &mut Game, who: &str) {
    if let Some(it) = game.people.get_mut(who) {
        it.progress.attempts = it.progress.attempts.saturating_add(1);
        if it.progress.attempts > SHOWN_MAX {
            quieten(game, who);
        }
    }
}

/// Shows the result of an attempt, unless the work has become quiet.
pub(super) fn tell_attempt(game: &mut Game, who: &str, text: String) {
    if !is_quiet(game, who) {
        game.tell(who, text);
    }
}

fn quieten(game: &mut Game, who: &str) {
    if let Some(it) = game.people.get_mut(who)
        && !core::mem::replace(&mut it.progress.is_quiet, true)
    {
        let (stats, stop) = (exit("stats"), exit("stop"));
        let text =
            format!("Your work goes on quietly. {stats} shows how far it is, {stop} ends it.");
        game.tell(who, text);
    }
}

/// A player leaves their room. Only a fight is tied to it.
pub(super) fn take_work_along(game: &mut Game, who: &str) {
    match game.work_of(who) {
        Some(Kind::Fight(_)) => interrupt_work(game, who),
        Some(_) => quieten(game, who),
        None => {}
    }
}

pub(super) fn mined(game: &mut Game, who: &str, found: u64, balance: u64) {
    if let Some(it) = game.people.get_mut(who) {
        it.progress.found = it.progress.found.saturating_add(found);
    }
    tell_attempt(game, who, format!("You find {}. You have {}.", coins(found), coins(balance)));
    sum_up_mining(game, who);
}

/// Tells the total of quiet mining, once it has ended and its last find is in the account.
pub(super) fn sum_up_mining(game: &mut Game, who: &str) {
    if is_quiet(game, who)
        && !is_working(game, who)
        && let Some(it) = game.people.get_mut(who)
    {
        let found = coins(core::mem::take(&mut it.progress).found);
        let text = format!("You have found {found} in all. You have {}.", coins(it.coins));
        game.tell(who, text);
    }
}

/// A line on a player's work in progress.
pub(super) fn work_status(game: &Game, who: &str) -> Option<String> {
    let progress = game.people.get(who)?.progress;
    Some(match game.work_of(who)? {
        Kind::Mine(left) => {
            let (done, found) = (u64::from(progress.attempts), coins(progress.found));
            let (done, all) = (number(done), number(done + u64::from(left)));
            format!("You are at work: {found} found, after {done} of {all} attempts.")
        }
        Kind::Solve(_) | Kind::Read => "You are at work on it.".to_owned(),
        Kind::Fight(at) => format!("You are at work in {}.", game.world.contests[at].name),
    })
}

/// Ends a player's work, if any, and tells them.
pub(super) fn interrupt_work(game: &mut Game, who: &str) {
    if stop_work(game, who) {
        game.tell(who, game.world.phrases.interrupted.clone());
    }
}

pub(super) fn is_solving(game: &Game, who: &str) -> bool {
    game.work_of(who).is_some_and(|kind| !matches!(kind, Kind::Mine(_)))
}

pub(super) fn begin_work(game: &mut Game, who: &str, kind: Kind) {
    let pause = game.world.rules.pause(&mut game.prng);
    let due = game.now.after(pause);
    if let Some(it) = game.people.get_mut(who) {
        it.work = Some(Work { kind, due });
        game.wake_after(pause, Wake::Work(who.to_owned()));
    }
}

/// Whether a player is at work, or has yet to be told the result.
pub(super) fn is_working(game: &Game, who: &str) -> bool {
    let is_result = |pending: &Pending| matches!(pending, Pending::Mined(of, _) | Pending::Worked(of, ..) if of == who);
    game.work_of(who).is_some() || game.pending.values().any(|(it, _)| is_result(it))
}

/// Ends a player's work. Returns whether there was any.
pub(super) fn stop_work(game: &mut Game, who: &str) -> bool {
    let work = game.people.get_mut(who).and_then(|it| it.work.take());
    if work.is_some_and(|work| !matches!(work.kind, Kind::Mine(_))) {
        status::set_prompt(game, who, "> ");
    }
    work.is_some()
}
