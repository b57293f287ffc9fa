//! Whatever players give away, sell or drop, each of them can still finish every quest.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use mud_core::{COMMAND_COST, World};
use stdx::Prng;
use toml::{Table, Value};

use crate::parser::{INN, ann_and_bob_in};
use crate::partitions::{expect, play};
use crate::stage::Stage;

/// A command that the world file suggests, with the room and the NPC that it needs.
struct Move {
    room: Option<String>,
    folk: Option<String>,
    line: String,
}

/// Bots that know a world's file, but no solution: they try every move until they are done.
struct Bots {
    stage: Stage,
    file: Table,
}

fn text<'a>(entry: &'a Value, key: &str) -> Option<&'a str> {
    entry.get(key)?.as_str()
}

impl Bots {
    /// Ann and Bob, on the last level, because some rooms and quests need one.
    fn new(world: &str) -> Self {
        let mut bots = Self { stage: ann_and_bob_in(world), file: world.parse().unwrap() };
        let levels = bots.file["rules"]["level"].as_array().unwrap().clone();
        for who in ["ann", "bob"] {
            for level in &levels[..levels.len() - 1] {
                let (name, steps) = (text(level, "name").unwrap(), level["steps"].as_integer());
                bots.stage.problems.insert(name.to_owned(), steps.unwrap().unsigned_abs() - 1);
                let is_solved = (0..20).any(|_| {
                    play(&mut bots.stage, who, "solve;;;;;;;;");
                    !bots.types(who, "stats").lines().next().unwrap().ends_with(name)
                });
                assert!(is_solved, "{name}");
            }
        }
        bots
    }

    fn all(&self, kind: &str) -> &[Value] {
        self.file[kind].as_array().unwrap()
    }

    fn field(&self, kind: &str, id: &str, key: &str) -> Option<&str> {
        text(self.all(kind).iter().find(|it| text(it, "id") == Some(id))?, key)
    }

    fn moves(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        let mut add = |room: Option<&str>, folk: Option<&str>, line: String| {
            let room = room.or_else(|| self.field("folk", folk?, "room")).map(str::to_owned);
            let folk = folk.and_then(|it| self.field("folk", it, "name")).map(str::to_owned);
            moves.push(Move { room, folk, line });
        };
        let name = |id: &str| self.field("thing", id, "name").unwrap();
        for thing in self.all("thing").iter().filter(|it| it.get("fixed").is_none()) {
            if let Some(room) = text(thing, "room") {
                add(Some(room), None, "get all".to_owned());
            }
            if thing.get("wear").is_some() {
                add(None, None, format!("wear {}", text(thing, "name").unwrap()));
            }
        }
        for quest in self.all("quest") {
            let giver = text(quest, "giver").unwrap();
            add(None, Some(giver), format!("ask {giver}"));
            for step in quest["steps"].as_array().unwrap() {
                let line = match (text(step, "say"), text(step, "bring"), text(step, "to")) {
                    (Some(words), ..) => format!("say {words}"),
                    (_, Some(thing), Some(to)) => format!("give {} to {to}", name(thing)),
                    _ => String::new(),
                };
                add(text(step, "visit").or_else(|| text(step, "at")), text(step, "to"), line);
            }
        }
        for trigger in self.all("trigger") {
            let (thing, folk) = (text(trigger, "thing"), text(trigger, "folk"));
            let line = match text(trigger, "on").unwrap() {
                "enter" => continue,
                "say" => format!("say {}", text(trigger, "words").unwrap()),
                "give" => format!("give {} to {}", name(thing.unwrap()), folk.unwrap()),
                verb => format!("{verb} {}", name(thing.unwrap())),
            };
            let lies_in = || self.field("thing", thing.filter(|_| folk.is_none())?, "room");
            add(text(trigger, "room").or_else(lies_in), folk, line);
        }
        moves
    }

    fn types(&mut self, who: &str, line: &str) -> String {
        self.stage.clear();
        self.stage.pass(COMMAND_COST);
        self.stage.answer(who, line).join("\n")
    }

    fn room_of(&self, who: &str) -> String {
        self.stage.regions[0].game.place_of(who).unwrap().to_owned()
    }

    /// Walks the shortest way to a room, as far as the locks allow.
    fn walk(&mut self, who: &str, to: &str) -> bool {
        let from = self.room_of(who);
        let rooms = self.all("room").iter();
        let exits: BTreeMap<_, _> =
            rooms.map(|it| (text(it, "id").unwrap(), &it["exits"])).collect();
        let mut paths = BTreeMap::from([(from.as_str(), String::new())]);
        let mut ahead = VecDeque::from([from.as_str()]);
        while let Some(id) = ahead.pop_front() {
            for (way, next) in exits[id].as_table().unwrap() {
                let next = next.as_str().unwrap();
                if !paths.contains_key(next) {
                    paths.insert(next, format!("{} {way}", paths[id]));
                    ahead.push_back(next);
                }
            }
        }
        let path = paths[to].clone();
        path.split_whitespace().all(|way| {
            let before = self.room_of(who);
            self.types(who, way);
            self.room_of(who) != before
        })
    }

    fn make(&mut self, who: &str, it: &Move) {
        if it.room.as_ref().is_some_and(|room| !self.walk(who, room)) {
            return;
        }
        if let Some(folk) = &it.folk {
            let has_come = (0..20).any(|_| {
                let seen = self.types(who, "look").to_lowercase();
                let last = seen.lines().last().unwrap();
                last.contains(folk) || {
                    self.stage.pass(Duration::from_secs(60));
                    false
                }
            });
            assert!(has_come, "{folk}");
        }
        self.types(who, &it.line);
    }

    fn carried(&mut self, who: &str) -> Vec<String> {
        let seen = self.types(who, "inventory");
        let names = self.all("thing").iter().map(|it| text(it, "name").unwrap());
        names.filter(|name| seen.contains(name)).map(str::to_owned).collect()
    }

    /// Gives everything to the other bot, which comes as close as it can.
    fn give_all(&mut self, who: &str, other: &str) {
        self.walk(other, &self.room_of(who));
        self.walk(who, &self.room_of(other));
        for name in self.carried(who) {
            let seen = self.types(who, &format!("give {name} to {other}"));
            assert!(seen.starts_with("You give") || seen.contains("carry more"), "{seen}");
        }
    }

    /// Sells what a shop takes, and drops the rest.
    fn sell_all(&mut self, who: &str) {
        let shop = self.all("room").iter().find(|it| it.get("shop").is_some());
        let shop = text(shop.unwrap(), "id").unwrap().to_owned();
        self.types(who, "home");
        assert!(self.walk(who, &shop));
        for name in self.carried(who) {
            self.types(who, &format!("sell {name}"));
        }
        self.types(who, "drop all");
        assert_eq!(self.carried(who), [""; 0]);
    }

    /// Tries all moves until every quest is done.
    fn finish(&mut self, who: &str, case: &str) {
        let moves = self.moves();
        let is_done = (0..8).any(|_| {
            for it in &moves {
                self.make(who, it);
            }
            self.types(who, "quests").matches(": Done.").count() == self.all("quest").len()
        });
        assert!(is_done, "{case}: {who} is stuck\n{}", self.types(who, "quests"));
    }
}

/// Ann parts with each thing as soon as she has it, and Bob uses her gifts without earning them.
#[test]
fn a_player_who_gives_everything_away_and_one_who_gets_it_both_finish() {
    for world in [World::GATES, World::SALTMARSH] {
        let mut bots = Bots::new(world);
        let moves = bots.moves();
        for it in &moves {
            bots.make("ann", it);
            if !bots.carried("ann").is_empty() {
                bots.give_all("ann", "bob");
            }
        }
        // Ann needs new tools to earn the things behind them, and gives those away too.
        for it in &moves {
            let before = bots.carried("ann");
            bots.make("ann", it);
            for name in bots.carried("ann").into_iter().filter(|it| !before.contains(it)) {
                if it.line != "get all" && bots.walk("bob", &bots.room_of("ann")) {
                    bots.types("ann", &format!("give {name} to bob"));
                }
            }
        }
        for it in moves.iter().rev().filter(|it| it.line.starts_with("use")) {
            bots.make("bob", it);
        }
        bots.finish("bob", "gifts");
        bots.types("bob", "quit");
        bots.finish("ann", "gifts");
    }
}

#[test]
fn every_quest_can_be_finished_after_random_gifts_sales_and_losses() {
    for (world, seeds) in [(World::GATES, 0..3), (World::SALTMARSH, 0..12)] {
        for seed in seeds {
            let (mut bots, mut prng) = (Bots::new(world), Prng::from_seed(seed));
            let moves = bots.moves();
            for it in moves.iter().chain(&moves) {
                let (who, other) = [("ann", "bob"), ("bob", "ann")][prng.index(2)];
                bots.make(who, it);
                match prng.below(12) {
                    0..=2 => bots.give_all(who, other),
                    3 => bots.sell_all(who),
                    4 => drop(bots.types(who, "drop all")),
                    _ => bots.make(other, prng.choose(&moves).unwrap()),
                }
            }
            bots.give_all("ann", "bob");
            bots.types("bob", "quit");
            bots.finish("ann", &format!("seed {seed}"));
        }
    }
}

#[test]
fn using_a_gift_does_not_skip_the_flag_for_earning_it() {
    let mut bots = Bots::new(World::GATES);
    for (who, room, line, answer) in [
        ("ann", "campus-boathouse", "get net", "You take"),
        ("ann", "campus-pond", "use net", "You get a brass gear"),
        ("ann", "town-pub", "say keyboard", "You get a thick lens"),
        ("bob", "town-pub", "look", "Ann"),
        ("ann", "town-pub", "give gear to bob", "You give"),
        ("ann", "town-pub", "give lens to bob", "You give"),
        ("bob", "campus-clock", "put gear in clockwork", "The gear slides"),
        ("bob", "roof-dome", "use lens on telescope", "You fit the lens"),
    ] {
        assert!(bots.walk(who, room));
        let seen = bots.types(who, line);
        assert!(seen.contains(answer), "{line}: {seen}");
    }
    bots.finish("bob", "gear and lens");
}

#[test]
fn a_copy_that_was_given_away_is_replaced_and_stays_with_its_new_owner() {
    let mut stage = ann_and_bob_in(INN);
    play(&mut stage, "ann", "get candle;give candle to bob");
    play(&mut stage, "bob", "quit");
    expect(&mut stage, "ann", "get candle;up", "You take a candle.\nThe Loft");
    expect(&mut stage, "ann", "down;get candle", "You have a candle.");
    play(&mut stage, "ann", &"drop candle;get candle;".repeat(5));
    let places = stage.regions[0].game.things_by_place();
    let copies = places.iter().filter(|(id, _)| id.starts_with("candle~"));
    let owners: Vec<bool> = copies.map(|(_, place)| place.contains("bob")).collect();
    assert_eq!(owners, [true, false]);
}

#[test]
fn a_single_thing_that_a_quest_asks_for_does_not_leave_with_a_player() {
    let step = "{ task = '', bring = 'candle', to = 'host', text = '' }";
    let fields = "id = 'q', name = 'Q', giver = 'host', text = '', coins = 1";
    let world = INN.replace("many = true", "respawn_minutes = 1");
    let mut stage = ann_and_bob_in(&format!("{world}quest = [{{ {fields}, steps = [{step}] }}]"));
    expect(&mut stage, "bob", "get candle;quit", "other players need it");
    stage.pass(Duration::from_secs(60));
    expect(&mut stage, "ann", "get candle;give candle to host", "You have done it");
}

#[test]
fn a_key_that_cannot_be_replaced_is_a_problem() {
    let single = INN.replace(", many = true", "");
    let given = |once: &str| {
        single.replace("text = \"He waves.\"", &format!("text = '', give = ['candle']{once}"))
    };
    for (world, count) in [(single.clone(), 1), (given(", once = 'x'"), 1), (given(""), 0)] {
        let problems = World::parse(&world).unwrap().problems();
        let shut = problems.iter().filter(|it| it.contains("`hall` can stay shut for good"));
        assert_eq!((shut.count(), problems.len()), (count, count), "{problems:?}");
    }
}
