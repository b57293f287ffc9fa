//! The economy: mining, shops, and the shared problem of each level.

use crate::game::state::{Kind, Pending, Purchase, Work};
use crate::game::{Deal, Game, Wake};
use crate::paint::{bad, coins, exit, good, list, number, person, thing, title};
use crate::records::{Audience, encode, key};
use crate::words::first;
use crate::world::{Attempt, Level, fill};

/// The limit on mining attempts per command.
const TIMES_MAX: u32 = 1_000;

impl Game {
    fn rank_of(&self, who: &str) -> usize {
        self.character(who).map_or(0, |it| self.world.rules.rank(&it.level))
    }

    pub(super) fn level_of(&self, who: &str) -> &Level {
        &self.world.rules.levels[self.rank_of(who)]
    }

    /// The power of a player's goods, with the bonus of what they wear.
    pub(super) fn power_of(&self, who: &str) -> u64 {
        let Some(character) = self.character(who) else {
            return 1;
        };
        let worn = character.worn.iter().filter(|kind| self.wears(who, kind));
        let bonuses = worn.filter_map(|kind| Some(self.world.thing(kind)?.bonus_percent));
        self.world.rules.power(&character.computers, bonuses.fold(0, u64::saturating_add))
    }

    /// A line that lists a player's goods.
    pub(super) fn goods_of(&self, who: &str) -> String {
        let rules = &self.world.rules;
        let owned = self.character(who).into_iter().flat_map(|it| rules.owned(&it.computers));
        let owned: Vec<String> = owned
            .map(|(index, count)| format!("{} {}", number(count), rules.goods[index].id))
            .collect();
        format!("{}: {}.", self.world.phrases.goods, list(&owned))
    }

    fn attempt(&mut self, who: &str) -> Attempt {
        let holdings = self.people.get(who).map(|it| &it.character.computers);
        holdings.map_or(Attempt::Fails, |it| self.world.rules.attempt(&mut self.prng, it))
    }

    /// Ends a player's work, if any, and tells them.
    pub(super) fn interrupt_work(&mut self, who: &str) {
        if self.stop_work(who) {
            self.tell(who, self.world.phrases.interrupted.clone());
        }
    }

    fn is_solving(&self, who: &str) -> bool {
        self.work_of(who).is_some_and(|kind| !matches!(kind, Kind::Mine(_)))
    }

    pub(super) fn begin_work(&mut self, who: &str, kind: Kind) {
        let pause = self.world.rules.pause(&mut self.prng);
        let due = self.now.after(pause);
        if let Some(it) = self.people.get_mut(who) {
            it.work = Some(Work { kind, due });
            self.wake_after(pause, Wake::Work(who.to_owned()));
        }
    }

    pub(super) fn work_of(&self, who: &str) -> Option<Kind> {
        self.people.get(who).and_then(|it| it.work).map(|work| work.kind)
    }

    /// Whether a player is at work, or has yet to be told the result.
    pub(super) fn is_working(&self, who: &str) -> bool {
        let is_result = |pending: &Pending| matches!(pending, Pending::Mined(of, _) | Pending::Worked(of, ..) if of == who);
        self.work_of(who).is_some() || self.pending.values().any(|(it, _)| is_result(it))
    }

    /// Ends a player's work. Returns whether there was any.
    pub(super) fn stop_work(&mut self, who: &str) -> bool {
        let work = self.people.get_mut(who).and_then(|it| it.work.take());
        if work.is_some_and(|work| !matches!(work.kind, Kind::Mine(_))) {
            self.set_prompt(who, "> ");
        }
        work.is_some()
    }

    /// Makes a player's next attempt, if it is due.
    pub(super) fn work_on(&mut self, who: &str) {
        let work = self.people.get(who).and_then(|it| it.work);
        match work.filter(|work| work.due <= self.now).map(|work| work.kind) {
            Some(Kind::Mine(left)) => self.mine_once(who, left),
            Some(kind @ Kind::Solve(_)) if self.may_play_elsewhere(who) => {
                self.begin_work(who, kind);
            }
            Some(Kind::Solve(since)) => self.solve_once(who, since),
            Some(Kind::Fight(at)) => {
                let works = self.attempt(who) == Attempt::Works;
                if self.fight_once(who, at, works) {
                    self.begin_work(who, Kind::Fight(at));
                }
            }
            Some(Kind::Read) | None => {}
        }
        self.update(who);
    }

    /// `stop`
    pub(crate) fn stop(&mut self, who: &str, _: &str) {
        let work = self.work_of(who);
        let text = match work {
            Some(Kind::Mine(_)) => self.world.phrases.mine_stop.clone(),
            Some(_) => self.world.phrases.solve_stop.clone(),
            None => "You are doing nothing that could be stopped.".to_owned(),
        };
        self.stop_work(who);
        self.tell(who, text);
        if matches!(work, Some(Kind::Mine(_))) {
            self.sum_up_mining(who);
        }
    }

    /// `mine`
    pub(crate) fn mine(&mut self, who: &str, rest: &str) {
        let times = if rest.is_empty() { Ok(1) } else { rest.parse::<u32>() };
        let Some(times) = times.ok().filter(|times| (1..=TIMES_MAX).contains(times)) else {
            let text =
                format!("How often? From 1 to {TIMES_MAX} times, as in {}.", exit("mine 10"));
            return self.tell(who, text);
        };
        if self.is_solving(who) {
            let text = format!("{} Type {} first.", self.world.phrases.busy, exit("stop"));
            return self.tell(who, text);
        }
        let start = &self.world.phrases.mine_start;
        let text = if times == 1 {
            format!("{start}.")
        } else {
            format!("{start}, {times} times. {} ends it.", exit("stop"))
        };
        self.tell(who, text);
        self.start_work(who, Kind::Mine(times));
    }

    fn mine_once(&mut self, who: &str, left: u32) {
        self.count_attempt(who);
        let power = self.power_of(who);
        match self.world.rules.mine(&mut self.prng, power) {
            Some(found) => {
                self.strike(who);
                let deal = Deal::Earn(who.to_owned(), found);
                self.ask(Pending::Mined(who.to_owned(), found), deal, Vec::new());
            }
            None => self.tell_attempt(who, self.world.phrases.mine_nothing.clone()),
        }
        if left > 1 {
            return self.begin_work(who, Kind::Mine(left - 1));
        }
        self.stop_work(who);
        if self.is_quiet(who) {
            self.tell(who, self.world.phrases.mine_stop.clone());
            self.sum_up_mining(who);
        }
    }

    /// `shop`
    pub(crate) fn shop(&mut self, who: &str, _: &str) {
        let Some(character) = self.character(who) else {
            return;
        };
        let (rules, rank) = (&self.world.rules, self.rank_of(who));
        let (mut text, mut best) = (title(&self.world.phrases.goods), None);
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
        if !self.sells(who) {
            text += &format!("\nThey are sold in {}.", self.shop_name());
        } else if let Some(best) = best {
            text += &format!("\n{} buys as many as you can pay.", exit(&format!("buy {best}")));
        }
        self.tell(who, text);
    }

    pub(super) fn sells(&self, who: &str) -> bool {
        self.rooms.get(&self.room_of(who)).is_some_and(|room| room.shop)
    }

    pub(super) fn shop_name(&self) -> String {
        let shop = self.rooms.values().find(|room| room.shop);
        shop.map_or_else(|| "no place at all".to_owned(), |room| title(&room.name))
    }

    /// `buy`
    pub(crate) fn buy(&mut self, who: &str, rest: &str) {
        let (first_word, second) = first(rest);
        // `buy 3 cpu` and `buy cpu 3`.
        let (name, count) = match first_word.parse::<u64>() {
            Ok(count) => (second, Some(count)),
            Err(_) => match second.parse::<u64>() {
                Ok(count) => (first_word, Some(count)),
                Err(_) => (rest, None),
            },
        };
        let Some(index) = self.world.rules.find_good(name) else {
            let text = format!("Which one? {} lists them.", exit("shop"));
            return self.tell(who, text);
        };
        let (count, price) = match self.quote(who, index, count) {
            Ok(quote) => quote,
            Err(text) => return self.tell(who, text),
        };
        let Some(mut character) = self.character(who).cloned() else {
            return;
        };
        let good = self.world.rules.goods[index].id.clone();
        character.seen_ms = self.now_ms();
        character.computers.add(&good, count);
        let purchase = Purchase {
            total: character.computers.count(&good),
            good,
            count,
            at_ms: character.seen_ms,
        };
        let write = (key("person", who), Some(encode(&character)));
        self.hold(who);
        let pending = Pending::Bought(who.to_owned(), purchase);
        self.ask(pending, Deal::Pay(who.to_owned(), price), vec![write]);
    }

    /// The units that a player would buy and their price, or why they cannot.
    fn quote(&self, who: &str, index: usize, count: Option<u64>) -> Result<(u64, u64), String> {
        let (buyer, good) = (&self.people[who], &self.world.rules.goods[index]);
        if !self.sells(who) {
            return Err(format!("They are sold in {}.", self.shop_name()));
        }
        if self.world.rules.unlocks_at(good) > self.rank_of(who) {
            return Err(format!("The seller shakes his head: no {} for your level yet.", good.id));
        }
        if self.is_solving(who) {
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
            return Err(format!(
                "That costs {}, and you have {}.",
                coins(price),
                coins(buyer.coins)
            ));
        }
        Ok((count, price))
    }

    pub(super) fn bought(&mut self, who: &str, purchase: &Purchase, balance: u64) {
        let (id, count) = (&purchase.good, purchase.count);
        if let Some(character) = self.character_mut(who) {
            // Without a session, the store's report of the purchase has been applied already.
            character.computers.set(id, purchase.total);
            character.seen_ms = character.seen_ms.max(purchase.at_ms);
        }
        let bought = good(&format!("You buy {} {id}.", number(count)));
        self.tell(who, format!("{bought} You have {} left.", coins(balance)));
        self.release(who);
    }

    /// `solve`
    pub(crate) fn solve(&mut self, who: &str, _: &str) {
        if let Some(at) = self.fight_in(&self.room_of(who))
            && self.work_of(who) != Some(Kind::Fight(at))
        {
            self.join_fight(who, at);
            self.set_prompt(who, "(solving) > ");
            return self.start_work(who, Kind::Fight(at));
        }
        if self.is_solving(who) {
            return self.tell(who, format!("You are at it. {} gives it up.", exit("stop")));
        }
        if self.level_of(who).steps.is_none() {
            return self.tell(who, self.world.phrases.finished.clone());
        }
        self.start_work(who, Kind::Read);
        self.ask_problem(who, 0);
    }

    /// Adds steps to the problem of a player's level, if it has one, and reads its counter.
    pub(super) fn ask_problem(&mut self, who: &str, steps: u64) {
        let level = self.level_of(who);
        if level.steps.is_some() {
            let problem = level.name.clone();
            let pending = Pending::Worked(who.to_owned(), self.rank_of(who), steps);
            self.ask(pending, Deal::Work { problem, steps }, Vec::new());
        } else if self.work_of(who).is_some_and(|it| matches!(it, Kind::Read | Kind::Solve(_))) {
            // The world file has lost this level's problem.
            self.stop_work(who);
        }
    }

    fn solve_once(&mut self, who: &str, since: u64) {
        self.count_attempt(who);
        match self.attempt(who) {
            Attempt::Works => {
                let left = self.people.get(who).map_or(0, |it| it.problem_left);
                // Continues in `worked`.
                return self.ask_problem(who, self.power_of(who).min(left.max(1)));
            }
            Attempt::Fails => self.tell_attempt(who, self.world.phrases.solve_fail.clone()),
            Attempt::Burns(index) => {
                let Some(player) = self.people.get_mut(who) else {
                    return;
                };
                let (rules, phrases) = (&self.world.rules, &self.world.phrases);
                let left = rules.burn(&mut player.character.computers, index);
                let is_over = rules.equip(&mut player.character.computers);
                let text = if is_over {
                    fill(&phrases.burn_all, &[&rules.goods[0].id])
                } else {
                    fill(&phrases.burn, &[&number(left), &rules.goods[index].id])
                };
                self.save(who);
                if is_over {
                    self.stop_work(who);
                    return self.tell(who, bad(&text));
                }
                self.tell(who, bad(&text));
            }
        }
        self.begin_work(who, Kind::Solve(since));
    }

    /// The counter of the problem of level `rank` stands at `done`, after `steps` by this player.
    pub(super) fn worked(&mut self, who: &str, rank: usize, steps: u64, done: u64) {
        let level = self.world.rules.levels[rank].clone();
        let Some(size) = level.steps.filter(|_| rank == self.rank_of(who)) else {
            return;
        };
        // The counter only grows: each multiple of the size is one solution.
        let (solved, left) = (done / size, size - done % size);
        if let Some(it) = self.people.get_mut(who) {
            it.problem_left = left;
        }
        let left = number(left);
        match self.work_of(who) {
            Some(Kind::Read) => {
                let text =
                    fill(&self.world.phrases.solve_start, &[&level.name, &left, &number(size)]);
                // Set only now, or the prompt would be printed twice.
                self.set_prompt(who, "(solving) > ");
                self.tell(who, text);
                self.begin_work(who, Kind::Solve(solved));
            }
            // Every player who is working on it advances, not only the one who did the last step.
            Some(Kind::Solve(since)) if solved > since => self.advance(who, rank),
            Some(Kind::Solve(since)) => {
                let unit = if steps == 1 { "step" } else { "steps" };
                self.tell_attempt(
                    who,
                    format!("You get {} {unit} further. {left} are left.", number(steps)),
                );
                self.begin_work(who, Kind::Solve(since));
            }
            Some(Kind::Mine(_) | Kind::Fight(_)) | None => {}
        }
        self.update(who);
    }

    fn advance(&mut self, who: &str, rank: usize) {
        self.stop_work(who);
        let (now_ms, name) = (self.now_ms(), person(&self.name_of(who)));
        let (rules, phrases) = (&self.world.rules, &self.world.phrases);
        let next = &rules.levels[rank + 1];
        if let Some(it) = self.people.get_mut(who) {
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
        self.save(who);
        self.tell(who, good(&text));
        self.spread(who, Audience::All, &news);
    }
}
