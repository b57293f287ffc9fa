//! The economy: mining, shops, and the shared problem of each level.

use stdx::Instant;

use crate::game::rewards::PAYER_TIMEOUT;
use crate::game::state::{Kind, Pending, Purchase};
use crate::game::{Deal, Game, SILENCE_MAX, bank, contests, progress, status};
use crate::paint::{bad, coins, exit, good, list, number, person, thing, title};
use crate::records::{Audience, encode, key};
use crate::words::first;
use crate::world::{Attempt, fill};

/// The limit on mining attempts per command.
const TIMES_MAX: u32 = 1_000;

fn attempt(game: &mut Game, who: &str) -> Attempt {
    let holdings = game.people.get(who).map(|it| &it.character.computers);
    holdings.map_or(Attempt::Fails, |it| game.world.rules.attempt(&mut game.prng, it))
}

/// Makes a player's next attempt, if it is due.
pub(super) fn work_on(game: &mut Game, who: &str) {
    let work = game.people.get(who).and_then(|it| it.work);
    match work.filter(|work| work.due <= game.now).map(|work| work.kind) {
        Some(Kind::Mine(left)) => mine_once(game, who, left),
        Some(kind @ Kind::Solve(_)) if may_play_elsewhere(game, who) => {
            progress::begin_work(game, who, kind);
        }
        Some(Kind::Solve(since)) => solve_once(game, who, since),
        Some(Kind::Fight(at)) => {
            let works = attempt(game, who) == Attempt::Works;
            if contests::fight_once(game, who, at, works) {
                progress::begin_work(game, who, Kind::Fight(at));
            }
        }
        Some(Kind::Read) | None => {}
    }
    status::update(game, who);
}

/// `stop`
pub(crate) fn stop(game: &mut Game, who: &str, _: &str) {
    let work = game.work_of(who);
    let text = match work {
        Some(Kind::Mine(_)) => game.world.phrases.mine_stop.clone(),
        Some(_) => game.world.phrases.solve_stop.clone(),
        None => "You are doing nothing that could be stopped.".to_owned(),
    };
    progress::stop_work(game, who);
    game.tell(who, text);
    if matches!(work, Some(Kind::Mine(_))) {
        progress::sum_up_mining(game, who);
    }
}

/// `mine`
pub(crate) fn mine(game: &mut Game, who: &str, rest: &str) {
    let times = if rest.is_empty() { Ok(1) } else { rest.parse::<u32>() };
    let Some(times) = times.ok().filter(|times| (1..=TIMES_MAX).contains(times)) else {
        let text = format!("How often? From 1 to {TIMES_MAX} times, as in {}.", exit("mine 10"));
        return game.tell(who, text);
    };
    if progress::is_solving(game, who) {
        let text = format!("{} Type {} first.", game.world.phrases.busy, exit("stop"));
        return game.tell(who, text);
    }
    let start = &game.world.phrases.mine_start;
    let text = if times == 1 {
        format!("{start}.")
    } else {
        format!("{start}, {times} times. {} ends it.", exit("stop"))
    };
    game.tell(who, text);
    progress::start_work(game, who, Kind::Mine(times));
}

fn mine_once(game: &mut Game, who: &str, left: u32) {
    progress::count_attempt(game, who);
    let power = status::power_of(game, who);
    match game.world.rules.mine(&mut game.prng, power) {
        Some(found) => {
            contests::strike(game, who);
            let deal = Deal::Earn(who.to_owned(), found);
            bank::request(game, Pending::Mined(who.to_owned(), found), deal, Vec::new());
        }
        None => progress::tell_attempt(game, who, game.world.phrases.mine_nothing.clone()),
    }
    if left > 1 {
        return progress::begin_work(game, who, Kind::Mine(left - 1));
    }
    progress::stop_work(game, who);
    if progress::is_quiet(game, who) {
        game.tell(who, game.world.phrases.mine_stop.clone());
        progress::sum_up_mining(game, who);
    }
}

/// `shop`
pub(crate) fn shop(game: &mut Game, who: &str, _: &str) {
    let Some(character) = game.character(who) else {
        return;
    };
    let (rules, rank) = (&game.world.rules, status::rank_of(game, who));
    let (mut text, mut best) = (title(&game.world.phrases.goods), None);
    for it in &rules.goods {
        let (owned, from) = (character.computers.count(&it.id), rules.unlocks_at(it));
        text += &if owned >= it.units_max() {
            format!("\n{}: you have all that you can use", it.id)
        } else if from <= rank {
            best = Some(&it.id);
            let (price, power) = (coins(it.cost(owned, 1)), coins(it.power));
            format!("\n{}: {price}, finds up to {power}", thing(&it.id))
        } else {
            let (price, level) = (coins(it.cost(owned, 1)), &rules.levels[from].name);
            format!("\n{}: {price}, from {level} on", it.id)
        };
    }
    if !sells(game, who) {
        text += &format!("\nThey are sold in {}.", shop_name(game));
    } else if let Some(best) = best {
        text += &format!("\n{} buys as many as you can pay.", exit(&format!("buy {best}")));
    }
    game.tell(who, text);
}

pub(super) fn sells(game: &Game, who: &str) -> bool {
    game.rooms.get(&game.room_of(who)).is_some_and(|room| room.shop)
}

pub(super) fn shop_name(game: &Game) -> String {
    let shop = game.rooms.values().find(|room| room.shop);
    shop.map_or_else(|| "no place at all".to_owned(), |room| title(&room.name))
}

/// `buy`
pub(crate) fn buy(game: &mut Game, who: &str, rest: &str) {
    let (first_word, second) = first(rest);
    // `buy 3 cpu` and `buy cpu 3`.
    let (name, count) = match first_word.parse::<u64>() {
        Ok(count) => (second, Some(count)),
        Err(_) => match second.parse::<u64>() {
            Ok(count) => (first_word, Some(count)),
            Err(_) => (rest, None),
        },
    };
    let Some(index) = game.world.rules.find_good(name) else {
        let text = format!("Which one? {} lists them.", exit("shop"));
        return game.tell(who, text);
    };
    let (count, price) = match quote(game, who, index, count) {
        Ok(quote) => quote,
        Err(text) => return game.tell(who, text),
    };
    let Some(mut character) = game.character(who).cloned() else {
        return;
    };
    let good = game.world.rules.goods[index].id.clone();
    character.seen_ms = game.now_ms();
    character.computers.add(&good, count);
    let purchase =
        Purchase { total: character.computers.count(&good), good, count, at_ms: character.seen_ms };
    let write = (key("person", who), Some(encode(&character)));
    game.hold(who);
    let pending = Pending::Bought(who.to_owned(), purchase);
    bank::request(game, pending, Deal::Pay(who.to_owned(), price), vec![write]);
}

/// The units that a player would buy and their price, or why they cannot.
fn quote(game: &Game, who: &str, index: usize, count: Option<u64>) -> Result<(u64, u64), String> {
    let (buyer, good) = (&game.people[who], &game.world.rules.goods[index]);
    if !sells(game, who) {
        return Err(format!("They are sold in {}.", shop_name(game)));
    }
    if game.world.rules.unlocks_at(good) > status::rank_of(game, who) {
        return Err(format!("The seller shakes his head: no {} for your level yet.", good.id));
    }
    if progress::is_solving(game, who) {
        return Err(format!("Not while you solve a problem. Type {} first.", exit("stop")));
    }
    let owned = buyer.character.computers.count(&good.id);
    let affordable = good.affordable(owned, buyer.coins);
    let count = count.unwrap_or(affordable);
    if owned.saturating_add(count.max(1)) > good.units_max() {
        let (max, owned) = (number(good.units_max()), number(owned));
        return Err(format!("You can use at most {max} {}, and have {owned}.", good.id));
    }
    let price = good.cost(owned, count.max(1));
    if count == 0 || count > affordable {
        return Err(format!("That costs {}, and you have {}.", coins(price), coins(buyer.coins)));
    }
    Ok((count, price))
}

/// `solve`
pub(crate) fn solve(game: &mut Game, who: &str, _: &str) {
    if let Some(at) = contests::fight_in(game, &game.room_of(who))
        && game.work_of(who) != Some(Kind::Fight(at))
    {
        contests::join_fight(game, who, at);
        status::set_prompt(game, who, "(solving) > ");
        return progress::start_work(game, who, Kind::Fight(at));
    }
    if progress::is_solving(game, who) {
        return game.tell(who, format!("You are at it. {} gives it up.", exit("stop")));
    }
    if status::level_of(game, who).steps.is_none() {
        return game.tell(who, game.world.phrases.finished.clone());
    }
    progress::start_work(game, who, Kind::Read);
    ask_problem(game, who, 0);
}

/// Adds steps to the problem of a player's level, if it has one, and reads its counter.
pub(super) fn ask_problem(game: &mut Game, who: &str, steps: u64) {
    let level = status::level_of(game, who);
    if level.steps.is_some() {
        let problem = level.name.clone();
        let pending = Pending::Worked(who.to_owned(), status::rank_of(game, who), steps);
        bank::request(game, pending, Deal::Work { problem, steps }, Vec::new());
    } else if game.work_of(who).is_some_and(|it| matches!(it, Kind::Read | Kind::Solve(_))) {
        // The world file has lost this level's problem.
        progress::stop_work(game, who);
    }
}

fn solve_once(game: &mut Game, who: &str, since: u64) {
    progress::count_attempt(game, who);
    match attempt(game, who) {
        Attempt::Works => {
            let left = game.people.get(who).map_or(0, |it| it.problem_left);
            // Continues in `worked`.
            return ask_problem(game, who, status::power_of(game, who).min(left.max(1)));
        }
        Attempt::Fails => progress::tell_attempt(game, who, game.world.phrases.solve_fail.clone()),
        Attempt::Burns(index) => {
            let Some(player) = game.people.get_mut(who) else {
                return;
            };
            let (rules, phrases) = (&game.world.rules, &game.world.phrases);
            let left = rules.burn(&mut player.character.computers, index);
            let is_over = rules.equip(&mut player.character.computers);
            let text = if is_over {
                fill(&phrases.burn_all, &[&rules.goods[0].id])
            } else {
                fill(&phrases.burn, &[&number(left), &rules.goods[index].id])
            };
            game.save(who);
            if is_over {
                progress::stop_work(game, who);
                return game.tell(who, bad(&text));
            }
            game.tell(who, bad(&text));
        }
    }
    progress::begin_work(game, who, Kind::Solve(since));
}

/// The counter of the problem of level `rank` stands at `done`, after `steps` by this player.
pub(super) fn worked(game: &mut Game, who: &str, rank: usize, steps: u64, done: u64) {
    let level = game.world.rules.levels[rank].clone();
    let Some(size) = level.steps.filter(|_| rank == status::rank_of(game, who)) else {
        return;
    };
    // The counter only grows: each multiple of the size is one solution.
    let (solved, left) = (done / size, size - done % size);
    if let Some(it) = game.people.get_mut(who) {
        it.problem_left = left;
    }
    let left = number(left);
    match game.work_of(who) {
        Some(Kind::Read) => {
            let text = fill(&game.world.phrases.solve_start, &[&level.name, &left, &number(size)]);
            // Set only now, or the prompt would be printed twice.
            status::set_prompt(game, who, "(solving) > ");
            game.tell(who, text);
            progress::begin_work(game, who, Kind::Solve(solved));
        }
        // Every player who is working on it advances, not only the one who did the last step.
        Some(Kind::Solve(since)) if solved > since => advance(game, who, rank),
        Some(Kind::Solve(since)) => {
            let unit = if steps == 1 { "step" } else { "steps" };
            progress::tell_attempt(
                game,
                who,
                format!("You get {} {unit} further. {left} are left.", number(steps)),
            );
            progress::begin_work(game, who, Kind::Solve(since));
        }
        Some(Kind::Mine(_) | Kind::Fight(_)) | None => {}
    }
    status::update(game, who);
}

fn advance(game: &mut Game, who: &str, rank: usize) {
    progress::stop_work(game, who);
    let (now_ms, name) = (game.now_ms(), person(&game.name_of(who)));
    let (rules, phrases) = (&game.world.rules, &game.world.phrases);
    let next = &rules.levels[rank + 1];
    if let Some(it) = game.people.get_mut(who) {
        it.character.level.clone_from(&next.name);
        it.character.level_ms = now_ms;
        it.problem_left = next.steps.unwrap_or(0);
    }
    let unlocked = rules.goods.iter().filter(|it| rules.unlocks_at(it) == rank + 1);
    let unlocked: Vec<String> = unlocked.map(|it| it.id.clone()).collect();
    let solved = fill(&phrases.solved, &[&next.name]);
    let text = match next.steps {
        None => phrases.solved_last.clone(),
        Some(_) if unlocked.is_empty() => format!("{solved}."),
        Some(_) => format!("{solved}, and may buy {}.", list(&unlocked)),
    };
    let news = fill(&phrases.solved_news, &[&name, &rules.levels[rank].name, &next.name]);
    game.save(who);
    game.tell(who, good(&text));
    game.spread(who, Audience::All, &news);
}

/// Whether a disconnected player may have signed in at a region that this one has not caught
/// up with. Saving their character here would undo their progress there.
fn may_play_elsewhere(game: &Game, who: &str) -> bool {
    let is_silent =
        |last_seen: &Instant| (SILENCE_MAX..PAYER_TIMEOUT).contains(&game.now.since(*last_seen));
    game.people.get(who).is_some_and(|it| it.session.is_none())
        && (game.refreshes > 0 || game.regions.values().any(is_silent))
}
