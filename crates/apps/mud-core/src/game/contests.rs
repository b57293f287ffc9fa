//! Scheduled contests. Each region runs its own.

use core::time::Duration;

use crate::game::state::{Kind, Round};
use crate::game::{Game, Wake, progress, rewards};
use crate::paint::{bad, coins, duration, good, person, title};
use crate::records::Audience;
use crate::world::ContestKind;

/// Resumes a contest from the state saved by the previous run.
pub(super) fn resume(game: &mut Game, at: usize, round: Round) {
    let left = round.turns_at.map_or(Duration::ZERO, |due| due.since(game.now));
    // The world file may have shortened it.
    let contest = &game.world.contests[at];
    let minutes = match round.is_running {
        true => contest.minutes,
        false => contest.every_minutes - contest.minutes,
    };
    let is_running = round.is_running;
    game.rounds[at] = round;
    turn_after(game, at, left.min(Duration::from_secs(60 * minutes)), is_running);
}

pub(super) fn plan(game: &mut Game, at: usize) {
    let contest = &game.world.contests[at];
    let pause = Duration::from_secs(60 * (contest.every_minutes - contest.minutes));
    turn_after(game, at, pause, false);
}

fn turn_after(game: &mut Game, at: usize, duration: Duration, is_running: bool) {
    game.rounds[at].turns_at = Some(game.now.after(duration));
    game.rounds[at].is_running = is_running;
    game.wake_after(duration, Wake::Contest(at));
}

/// Starts or ends a contest.
pub(super) fn turn(game: &mut Game, at: usize) {
    // A contest that was won has already ended early.
    let round = &game.rounds[at];
    if round.turns_at.is_none_or(|due| due > game.now) {
        return;
    }
    if round.is_running {
        return end_contest(game, at);
    }
    game.rounds[at] = Round::default();
    let contest = &game.world.contests[at];
    let minutes = Duration::from_secs(60 * contest.minutes);
    let text = format!("{} begins. {}", title(&contest.name), contest.text);
    turn_after(game, at, minutes, true);
    game.deliver("", &Audience::All, &text);
}

fn end_contest(game: &mut Game, at: usize) {
    let (name, prize) = (game.world.contests[at].name.clone(), game.world.contests[at].coins);
    let kind = game.world.contests[at].kind;
    let round = core::mem::take(&mut game.rounds[at]);
    let winners: Vec<String> = match kind {
        ContestKind::Race => {
            let best = round.scores.values().copied().max();
            let tied = round.scores.into_iter().filter(|it| Some(it.1) == best);
            tied.map(|(who, _)| who).collect()
        }
        ContestKind::Fight if round.left == 0 => {
            let took_part = |(who, score): &(String, u64)| {
                *score > 0 || game.work_of(who) == Some(Kind::Fight(at))
            };
            let fighters = round.scores.into_iter().filter(took_part);
            fighters.map(|(who, _)| who).collect()
        }
        ContestKind::Fight => Vec::new(),
    };
    let names: Vec<String> = winners.iter().map(|who| person(&game.name_of(who))).collect();
    let text = match kind {
        _ if names.is_empty() => format!("{} is over. Nobody has won.", title(&name)),
        _ => format!(
            "{} is over. {} won: {}.",
            title(&name),
            crate::paint::list(&names),
            coins(prize)
        ),
    };
    game.deliver("", &Audience::All, &text);
    for who in winners {
        if game.work_of(&who) == Some(Kind::Fight(at)) && progress::stop_work(game, &who) {
            game.tell(&who, "You lean back.");
        }
        let id = format!("contest/{}/{at}", game.region);
        rewards::reward(game, &who, (&id, game.now_ms()), prize, &name);
    }
    plan(game, at);
}

fn running(game: &Game, room: &str, kind: ContestKind) -> Option<usize> {
    let mut all = game.world.contests.iter().zip(&game.rounds);
    all.position(|(it, round)| round.is_running && it.kind == kind && it.room == room)
}

/// The fight in progress in a room.
pub(super) fn fight_in(game: &Game, room: &str) -> Option<usize> {
    running(game, room, ContestKind::Fight)
}

/// Scores a find in a race, whatever its size.
pub(super) fn strike(game: &mut Game, who: &str) {
    if let Some(at) = running(game, &game.room_of(who), ContestKind::Race) {
        let score = game.rounds[at].scores.entry(who.to_owned()).or_default();
        *score += 1;
        let text =
            format!("That counts: {score} so far in {}.", title(&game.world.contests[at].name));
        game.tell(who, text);
    }
}

/// Each participant adds their share of steps to the fight.
pub(super) fn join_fight(game: &mut Game, who: &str, at: usize) {
    let steps = game.world.contests[at].steps.max(1);
    let round = &mut game.rounds[at];
    if !round.scores.contains_key(who) {
        round.scores.insert(who.to_owned(), 0);
        round.left = round.left.saturating_add(steps);
    }
    let text =
        format!("You join {}. {}.", title(&game.world.contests[at].name), steps_left(round.left));
    game.tell(who, text);
    game.act(who, "sits down and joins in.");
}

/// One attempt in a fight. False once it is over.
pub(super) fn fight_once(game: &mut Game, who: &str, at: usize, works: bool) -> bool {
    let round = &mut game.rounds[at];
    if !round.is_running {
        progress::stop_work(game, who);
        game.tell(who, bad("Too late: it is over."));
        return false;
    }
    if !works {
        game.tell(who, game.world.phrases.fight_fail.clone());
        return true;
    }
    round.left = round.left.saturating_sub(1);
    *round.scores.entry(who.to_owned()).or_default() += 1;
    let left = round.left;
    if left == 0 {
        game.tell(who, good("That was the last step!"));
        end_contest(game, at);
        return false;
    }
    game.tell(who, format!("It works. {} for all of you.", steps_left(left)));
    true
}

/// `contests`
pub(crate) fn contests(game: &mut Game, who: &str, _: &str) {
    let mut text = title("Contests");
    for (contest, round) in game.world.contests.iter().zip(&game.rounds) {
        let due = round.turns_at.map_or(Duration::ZERO, |at| at.since(game.now));
        let when = if round.is_running { "runs for another" } else { "begins in" };
        text += &format!("\n{} {when} {}. {}", title(&contest.name), duration(due), contest.text);
    }
    game.tell(who, text);
}

fn steps_left(count: u64) -> String {
    match count {
        1 => "1 step is left".to_owned(),
        _ => format!("{count} steps are left"),
    }
}
