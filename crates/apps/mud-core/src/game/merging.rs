//! Applies records from the store: all of them at startup, then changes from any region.
//!
//! After each local write the store reports the key's resulting value. Until then remote changes to
//! that key are ignored: the local write either supersedes them or is reported to have lost.

use core::time::Duration;
use std::collections::BTreeMap;

use stdx::Instant;

use crate::directions::canonicalize;
use crate::game::login::span;
use crate::game::rewards::PAYER_TIMEOUT;
use crate::game::{BEAT, Game, Shown};
use crate::paint::bad;
use crate::records::{Audience, Character, Heartbeat, Location, PREFIX, Presence, Talk, decode};
use crate::standing::Standing;
use crate::world::{Place, Room, Thing};

/// Room messages older than this are dropped.
const ROOM_TALK: Duration = Duration::from_secs(15);
/// Messages older than this are shown with their age.
pub(super) const FRESH: Duration = Duration::from_secs(20);
/// A region without a heartbeat for longer than this is cut off.
const SILENCE_MAX: Duration = BEAT.saturating_mul(3);
/// How often balances are read after a region has returned: its accounts may follow its heartbeat.
const REFRESHES: u8 = 3;
/// Other messages older than this are dropped.
const TALK_MAX: Duration = Duration::from_secs(24 * 3_600);

impl Game {
    /// Applies a key's current value. `is_own`: it is reported after a write by this game.
    pub fn on_record(&mut self, now: Instant, key: &str, value: Option<&[u8]>, is_own: bool) {
        self.now = now;
        if is_own {
            self.heard(key);
        }
        if self.unheard.contains_key(key) {
            self.ignored.insert(key.to_owned(), value.map(<[u8]>::to_vec));
            return;
        }
        self.ignored.remove(key);
        let name = key.strip_prefix(PREFIX).and_then(|name| name.split_once('/'));
        match name {
            Some(("person", who))
                if self.people.get(who).is_some_and(|it| it.session.is_some()) =>
            {
                self.see_connected(who, decode(value).filter(|_| !is_own));
            }
            Some(("person", who)) => self.set_character(who, decode(value)),
            Some(("here", who)) => self.see_presence(who, decode(value)),
            Some(("location", who)) => self.see_location(who, decode(value)),
            Some((kind, who)) if Standing::has_kind(kind) => {
                let person = self.people.entry(who.to_owned()).or_default();
                person.standing.apply(kind, value);
                if self.is_open {
                    self.enforce_ban(who);
                }
            }
            Some(("password", who)) => {
                self.people.entry(who.to_owned()).or_default().password_ms =
                    decode(value).unwrap_or(0);
            }
            Some(("mail", id)) => self.see_mail(id, value),
            Some(("claim", id)) => self.see_claim(id, value),
            Some(("receipt", id)) => self.see_receipt(id, value),
            Some(("room", id)) => self.set_room(id, decode(value)),
            Some(("thing", id)) => self.see_thing(id, decode(value)),
            Some(("rest", id)) => self.see_rest(id, value),
            Some(("talk", id)) => self.hear(id, decode(value)),
            Some(("region", region)) if region != self.region => {
                if let Some(Heartbeat { at_ms }) = decode(value) {
                    // The sender's clock may be wrong, so use the arrival time once the game is
                    // open.
                    let said = Instant::from_nanos(at_ms.saturating_mul(1_000_000));
                    let heard = if self.is_open { now } else { said.min(now) };
                    let before = self.regions.insert(region.to_owned(), heard);
                    if before.is_some_and(|before| now.since(before) > SILENCE_MAX) {
                        self.refreshes = REFRESHES;
                    }
                }
            }
            Some(("edit", id)) => {
                if let Some(edit) = decode(value) {
                    self.edits.insert(id.to_owned(), edit);
                }
            }
            Some(("complaint", id)) => self.see_complaint(id, decode(value)),
            _ => {}
        }
    }

    /// Whether a disconnected player may have signed in at a region that this one has not caught
    /// up with. Saving their character here would undo their progress there.
    pub(super) fn may_play_elsewhere(&self, who: &str) -> bool {
        let is_silent =
            |heard: &Instant| (SILENCE_MAX..PAYER_TIMEOUT).contains(&self.now.since(*heard));
        self.people.get(who).is_some_and(|it| it.session.is_none())
            && (self.refreshes > 0 || self.regions.values().any(is_silent))
    }

    /// Counts a local write of a key as reported.
    pub(super) fn heard(&mut self, key: &str) {
        if let Some(count) = self.unheard.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                self.unheard.remove(key);
            }
        }
    }

    /// Applies what was ignored for the sake of a write that has been refused.
    pub(super) fn apply_ignored(&mut self, key: &str) {
        if let Some(value) = self.ignored.remove(key) {
            self.on_record(self.now, key, value.as_deref(), false);
        }
    }

    /// Prepares for a resync. Call it when the store has dropped events and resends
    /// its whole state.
    pub fn forget_unheard(&mut self) {
        self.unheard.clear();
        self.ignored.clear();
    }

    /// Applies the character of a connected player only if another region has saved it later.
    /// Otherwise the next save here would undo that progress.
    fn see_connected(&mut self, who: &str, character: Option<Character>) {
        let known_ms = self.character(who).map_or(0, |it| it.seen_ms);
        if let Some(character) = character.filter(|it| it.seen_ms > known_ms) {
            self.stop_work(who);
            self.set_character(who, Some(character));
            self.tell(who, "Your progress from another region has arrived.");
            self.refresh_balance(who);
            self.look_around(who);
            self.update(who);
        }
    }

    fn set_character(&mut self, who: &str, character: Option<Character>) {
        let Some(mut character) = character else {
            return;
        };
        if !self.is_registered(who) {
            self.index_name(who);
        }
        let person = self.people.entry(who.to_owned()).or_default();
        if let Some(location) = &person.location {
            character.room.clone_from(&location.room);
        }
        if person.character == character {
            return;
        }
        person.character = character;
        if person.presence.is_some() {
            let room = person.character.room.clone();
            self.place(who, Some(room));
        }
    }

    /// A connected player follows only a later move in another region.
    fn see_location(&mut self, who: &str, location: Option<Location>) {
        let Some(location) = location else {
            return;
        };
        let person = self.people.entry(who.to_owned()).or_default();
        let is_connected = person.session.is_some();
        let known_ms = person.location.as_ref().map_or(0, |it| it.at_ms);
        if is_connected && location.at_ms <= known_ms {
            return;
        }
        let room = person.location.insert(location).room.clone();
        if person.character.room == room {
            return;
        }
        person.character.room.clone_from(&room);
        if person.presence.is_some() {
            self.place(who, Some(room));
        }
        if is_connected {
            self.stop_work(who);
            self.tell(who, "You are where you last went in another region.");
            self.look_around(who);
            self.update(who);
        }
    }

    fn see_presence(&mut self, who: &str, presence: Option<Presence>) {
        let person = self.people.entry(who.to_owned()).or_default();
        if person.presence == presence {
            return;
        }
        if presence.as_ref().is_some_and(|it| it.region == self.region) {
            return self.set_presence(who, presence);
        }
        if let (Some(known), Some(other)) = (&person.presence, &presence)
            && known.region == self.region
            && known.outranks(other)
        {
            let lost = known.lost;
            return self.note_presence(who, lost);
        }
        if let Some(id) = person.session {
            // A connection that another region has lost or closed does not displace a live one.
            let Some(live) = presence.as_ref().filter(|it| !it.lost) else {
                return self.note_presence(who, false);
            };
            person.session = None;
            let region = &live.region;
            let text = format!("You have come in by the region {region}, and go on there.");
            self.show(id, Shown::Text(bad(&text)));
            self.end(id);
        }
        self.stop_work(who);
        if let Some(person) = self.people.get_mut(who) {
            person.leaves_at = None;
            person.missed.clear();
        }
        self.set_presence(who, presence);
    }

    /// Sets a room. `None` reverts it to the world file's version, or removes it if there is none.
    pub(super) fn set_room(&mut self, id: &str, room: Option<Room>) {
        self.maps += 1;
        let room = room.or_else(|| self.world.rooms().remove(id));
        if let Some(mut room) = room {
            canonicalize(&mut room.exits);
            self.rooms.insert(id.to_owned(), room);
        } else if self.rooms.remove(id).is_some() {
            self.evacuate(id);
        }
    }

    pub(super) fn set_thing(&mut self, id: &str, thing: Option<Thing>) {
        match thing.or_else(|| self.world.thing(id).map(crate::world::ThingEntry::spawn)) {
            Some(thing) => {
                self.plan_respawn(id, &thing);
                self.things.insert(id, thing);
            }
            None => self.things.remove(id),
        }
    }

    /// Applies a remote change to a thing, and tells a player who loses it.
    fn see_thing(&mut self, id: &str, thing: Option<Thing>) {
        let before = self.things.get(id).map(|thing| (thing.place.clone(), thing.name.clone()));
        self.set_thing(id, thing);
        let after = self.things.get(id).map(|thing| &thing.place);
        if let Some((Place::Person(who), name)) = before
            && after != Some(&Place::Person(who.clone()))
        {
            let is_gone = after.is_none_or(|place| *place == Place::Gone);
            let why = match is_gone {
                true => "it was sold, used up or removed in another region",
                false => "somebody in another region has taken it",
            };
            self.lost_thing(&who, &name, why);
        }
    }

    /// Delivers the messages that arrived during a planned restart: those that the last run has not
    /// `heard`. After a crash that is unknown, and none is delivered.
    pub(super) fn hear_early_talks(&mut self, heard: Option<BTreeMap<String, u64>>) {
        let all = self.new_talks.iter().map(|(id, talk)| (id.clone(), talk.at_ms));
        self.talks_heard = heard.unwrap_or_else(|| all.collect());
        self.deliver_talks();
    }

    /// Delivers messages in the order in which they were sent. After a partition, they arrive in
    /// the order of their keys.
    pub(super) fn deliver_talks(&mut self) {
        let mut talks = core::mem::take(&mut self.new_talks);
        talks.sort_by_key(|(_, talk)| talk.at_ms);
        for (id, talk) in talks {
            self.deliver_talk(id, talk);
        }
    }

    /// Queues a message from another region.
    fn hear(&mut self, id: &str, talk: Option<Talk>) {
        let (region, slot) = id.split_once('/').unwrap_or((id, ""));
        let is_ours = region == self.region;
        if is_ours
            && !self.is_open
            && let (Some(talk), Ok(slot)) = (&talk, slot.parse())
        {
            self.last_talk = self.last_talk.max((talk.at_ms, slot));
        }
        if let Some(talk) = talk.filter(|_| !is_ours) {
            self.new_talks.push((id.to_owned(), talk));
        }
    }

    fn deliver_talk(&mut self, id: String, talk: Talk) {
        // The store resends all records after it has dropped events.
        if self.talks_heard.insert(id, talk.at_ms) == Some(talk.at_ms) {
            return;
        }
        let age = Duration::from_millis(self.now_ms().saturating_sub(talk.at_ms));
        let max = match talk.to {
            Audience::Room(_) => ROOM_TALK,
            _ => TALK_MAX,
        };
        if age > max {
            return;
        }
        let text =
            if age > FRESH { format!("({} ago) {}", span(age), talk.text) } else { talk.text };
        if let Audience::Person(who) = &talk.to {
            if let Some(person) = self.people.get_mut(who)
                && !talk.from.is_empty()
                && !person.character.ignored.contains(&talk.from)
            {
                person.last_from = Some(talk.from.clone());
            }
            // The player may have received coins.
            self.refresh_balance(who);
        }
        self.deliver(&talk.from, &talk.to, &text);
    }
}

/// State that tests compare between regions.
impl Game {
    /// The room in which a player is listed.
    #[must_use]
    pub fn place_of(&self, who: &str) -> Option<&str> {
        let person = self.people.get(&self.registered(who)?)?;
        person.seen_in.as_deref()
    }

    /// Whether a player is connected to this region.
    #[must_use]
    pub fn is_connected(&self, who: &str) -> bool {
        self.registered(who).is_some_and(|who| self.people[&who].session.is_some())
    }

    /// All things, and where they are.
    #[must_use]
    pub fn things_by_place(&self) -> Vec<(&str, String)> {
        let things = self.things.iter();
        things.map(|(id, thing)| (id.as_str(), crate::records::encode(&thing.place))).collect()
    }
}
