//! Parses a world file, and rejects unknown or duplicate ids, and values out of range.

use std::collections::BTreeSet;

use crate::commands;
use crate::directions::{canonicalize, direction};
use crate::speech::phrase;
use crate::words::normalized;
use crate::world::{Condition, Quest, Trigger, World, WorldError};

/// Longest period of anything that recurs: a century.
const MINUTES_MAX: u64 = 100 * 525_600;

impl World {
    /// Parses a world file.
    ///
    /// # Errors
    ///
    /// When it is invalid; the error names the problem and its location.
    pub fn parse(text: &str) -> Result<Self, WorldError> {
        // TOML keeps the carriage returns of CRLF files inside multi-line strings.
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let mut world: Self =
            toml::from_str(&text).map_err(|error| WorldError::Syntax(error.to_string()))?;
        world.normalize();
        validate(&world).map_err(WorldError::Sense)?;
        Ok(world)
    }

    /// Normalizes all strings that are compared with typed text.
    fn normalize(&mut self) {
        for room in &mut self.rooms {
            canonicalize(&mut room.exits);
        }
        for lock in &mut self.locks {
            lock.exit = direction(&lock.exit);
        }
        let steps = self.quests.iter_mut().flat_map(|quest| &mut quest.steps);
        let said = steps.map(|step| &mut step.say);
        for words in said.chain(self.triggers.iter_mut().map(|it| &mut it.words)).flatten() {
            *words = phrase(words);
        }
        let aliases = core::mem::take(&mut self.aliases).into_iter();
        self.aliases = aliases.map(|(alias, to)| (normalized(&alias), to)).collect();
    }
}

/// The ids of one kind of entry.
struct Ids<'a> {
    kind: &'static str,
    ids: BTreeSet<&'a str>,
}

impl<'a> Ids<'a> {
    fn new(kind: &'static str, names: impl Iterator<Item = &'a String>) -> Result<Self, String> {
        let mut ids = BTreeSet::new();
        for name in names {
            let plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
            if name.is_empty() || !name.chars().all(plain) {
                return Err(format!(
                    "{kind} `{name}`: an id must consist of letters, digits and dashes"
                ));
            }
            if !ids.insert(name.as_str()) {
                return Err(format!("{kind} `{name}` is defined twice"));
            }
        }
        Ok(Self { kind, ids })
    }

    /// Fails if the entry `at` refers to an unknown id.
    fn resolve<'b>(
        &self,
        at: &str,
        names: impl IntoIterator<Item = &'b String>,
    ) -> Result<(), String> {
        match names.into_iter().find(|it| !self.ids.contains(it.as_str())) {
            Some(name) => Err(format!("{at}: there is no {} `{name}`", self.kind)),
            None => Ok(()),
        }
    }
}

struct Validator<'a> {
    world: &'a World,
    rooms: Ids<'a>,
    things: Ids<'a>,
    folk: Ids<'a>,
    quests: Ids<'a>,
}

fn validate(world: &World) -> Result<(), String> {
    let validator = Validator {
        world,
        rooms: Ids::new("room", world.rooms.iter().map(|it| &it.id))?,
        things: Ids::new("thing", world.things.iter().map(|it| &it.id))?,
        folk: Ids::new("folk", world.folk.iter().map(|it| &it.id))?,
        quests: Ids::new("quest", world.quests.iter().map(|it| &it.id))?,
    };
    world.rules.validate()?;
    validator.places()?;
    for quest in &world.quests {
        validator.quest(quest)?;
    }
    for (number, trigger) in (1..).zip(&world.triggers) {
        validator.trigger(&format!("trigger {number}"), trigger)?;
    }
    for (alias, command) in &world.aliases {
        if !commands::names().any(|name| name == command) {
            return Err(format!("alias `{alias}`: there is no command `{command}`"));
        }
        if alias.is_empty() || alias.contains(' ') {
            return Err(format!("alias `{alias}`: an alias is one word"));
        }
    }
    Ok(())
}

impl Validator<'_> {
    fn places(&self) -> Result<(), String> {
        let Self { world, rooms, .. } = self;
        rooms.resolve("start", [&world.start])?;
        for room in &world.rooms {
            for (way, to) in &room.exits {
                rooms.resolve(&format!("room `{}`, exit `{way}`", room.id), [to])?;
            }
        }
        for thing in &world.things {
            let at = format!("thing `{}`", thing.id);
            rooms.resolve(&at, &thing.room)?;
            let is_single = thing.room.is_some() && !thing.many && !thing.fixed;
            if (thing.value > 0 || thing.respawn_minutes > 0) && !is_single {
                return Err(format!(
                    "{at}: `value` and `respawn_minutes` need a `room`, and neither `many` nor \
                     `fixed`"
                ));
            }
            if thing.bonus_percent > 0 && !thing.wear {
                return Err(format!("{at}: `bonus_percent` needs `wear = true`"));
            }
            minutes(&at, "respawn_minutes", thing.respawn_minutes)?;
        }
        for folk in &world.folk {
            let at = format!("folk `{}`", folk.id);
            rooms.resolve(&at, folk.rooms())?;
            if folk.route.is_empty() != (folk.move_minutes == 0) {
                return Err(format!("{at}: `route` and `move_minutes` must be given together"));
            }
            minutes(&at, "move_minutes", folk.move_minutes)?;
        }
        for contest in &world.contests {
            let at = format!("contest `{}`", contest.name);
            rooms.resolve(&at, [&contest.room])?;
            if contest.minutes == 0 || contest.minutes >= contest.every_minutes {
                return Err(format!(
                    "{at}: `minutes` must be at least 1, and less than `every_minutes`"
                ));
            }
            minutes(&at, "every_minutes", contest.every_minutes)?;
        }
        for lock in &world.locks {
            let at = format!("lock of room `{}`", lock.room);
            rooms.resolve(&at, [&lock.room])?;
            let mut rooms = world.rooms.iter();
            if !rooms.any(|room| room.id == lock.room && room.exits.contains_key(&lock.exit)) {
                return Err(format!("{at}: there is no exit `{}`", lock.exit));
            }
            self.condition(&at, &lock.needs)?;
        }
        Ok(())
    }

    fn quest(&self, quest: &Quest) -> Result<(), String> {
        let at = format!("quest `{}`", quest.id);
        self.folk.resolve(&at, [&quest.giver])?;
        self.condition(&at, &quest.needs)?;
        for step in &quest.steps {
            self.rooms.resolve(&at, step.visit.iter().chain(&step.at))?;
            self.things.resolve(&at, &step.bring)?;
            self.folk.resolve(&at, &step.to)?;
            let goals = [&step.visit, &step.bring, &step.say, &step.flag];
            if goals.into_iter().flatten().count() != 1 || step.bring.is_some() != step.to.is_some()
            {
                return Err(format!(
                    "{at}: a step needs one of `visit`, `say`, `flag`, or `bring` with `to`"
                ));
            }
        }
        Ok(())
    }

    fn trigger(&self, at: &str, trigger: &Trigger) -> Result<(), String> {
        trigger.validate().map_err(|why| format!("{at}: {why}"))?;
        self.rooms.resolve(at, trigger.room.iter().chain(&trigger.teleport))?;
        let things = trigger.thing.iter().chain(&trigger.give);
        self.things.resolve(at, things.chain(&trigger.take))?;
        self.folk.resolve(at, &trigger.folk)?;
        if let Some(id) = trigger.target.as_deref()
            && !self.things.ids.contains(id)
            && !self.folk.ids.contains(id)
        {
            return Err(format!("{at}: there is no thing or folk `{id}`"));
        }
        self.condition(at, &trigger.needs)
    }

    fn condition(&self, at: &str, needs: &Condition) -> Result<(), String> {
        let things = needs.has.iter().chain(&needs.lacks);
        self.things.resolve(at, things.chain(&needs.wears))?;
        self.quests.resolve(at, &needs.quests)?;
        match &needs.level {
            Some(level) if self.world.rules.find_level(level).is_none() => {
                Err(format!("{at}: there is no level `{level}`"))
            }
            _ => Ok(()),
        }
    }
}

fn minutes(at: &str, field: &str, value: u64) -> Result<(), String> {
    if value > MINUTES_MAX {
        return Err(format!("{at}: `{field}` must be at most {MINUTES_MAX}"));
    }
    Ok(())
}
