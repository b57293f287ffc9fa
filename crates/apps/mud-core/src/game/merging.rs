//! Applies records from the store: all of them at startup, then changes from any region.

use core::time::Duration;

use stdx::Instant;

use crate::game::unconfirmed::UnconfirmedWrites;
use crate::game::{
    FRESH, Game, SILENCE_MAX, Shown, bank, identity, looking, mail, moderation, moving, placement,
    planned_restart, presence, progress, status, talking,
};
use crate::paint::{bad, duration};
use crate::records::{Audience, Character, Heartbeat, Location, PREFIX, Presence, Talk, decode};
use crate::standing::Standing;
use crate::world::{Place, Thing};

/// Room messages older than this are dropped.
const ROOM_TALK: Duration = Duration::from_secs(15);
/// How often balances are read after a region has returned: its accounts may follow its heartbeat.
const REFRESHES: u8 = 3;
/// Other messages older than this are dropped.
const TALK_MAX: Duration = Duration::from_secs(24 * 3_600);

impl Game {
    /// Applies a key's current value. `is_own`: it is reported after a write by this game.
    pub fn on_record(&mut self, now: Instant, key: &str, value: Option<&[u8]>, is_own: bool) {
        self.now = now;
        if is_own {
            self.unconfirmed.confirm(key);
        }
        if !self.unconfirmed.admit(key, value) {
            return;
        }
        let name = key.strip_prefix(PREFIX).and_then(|name| name.split_once('/'));
        match name {
            Some(("person", who))
                if self.people.get(who).is_some_and(|it| it.session.is_some()) =>
            {
                on_connected_character(self, who, decode(value).filter(|_| !is_own));
            }
            Some(("person", who)) => set_character(self, who, decode(value)),
            Some(("here", who)) => on_presence(self, who, decode(value)),
            Some(("location", who)) => on_location(self, who, decode(value)),
            Some((kind, who)) if Standing::has_kind(kind) => {
                let person = self.people.entry(who.to_owned()).or_default();
                person.standing.apply(kind, value);
                if self.is_open {
                    moderation::enforce_ban(self, who);
                }
            }
            Some(("password", who)) => {
                self.people.entry(who.to_owned()).or_default().password_ms =
                    decode(value).unwrap_or(0);
            }
            Some(("mail", id)) => mail::on_mail(self, id, value),
            Some(("claim", id)) => self.rewards.on_claim(id, value),
            Some(("receipt", id)) => self.rewards.on_receipt(id, value),
            Some(("room", id)) => moving::set_room(self, id, decode(value)),
            Some(("thing", id)) => on_thing(self, id, decode(value)),
            Some(("rest", id)) => planned_restart::on_saved_state(self, id, value),
            Some(("talk", id)) if let Some(talk) = decode(value) => {
                self.relay.on_record(&self.region, self.is_open, id, talk);
            }
            Some(("region", region)) if region != self.region => {
                if let Some(Heartbeat { at_ms }) = decode(value) {
                    // The sender's clock may be wrong, so use the arrival time once the game is
                    // open.
                    let said = Instant::from_nanos(at_ms.saturating_mul(1_000_000));
                    let last_seen = if self.is_open { now } else { said.min(now) };
                    let before = self.regions.insert(region.to_owned(), last_seen);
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
            Some(("complaint", id)) => talking::on_complaint(self, id, decode(value)),
            _ => {}
        }
    }

    /// Prepares for a resync. Call it when the store has dropped events and resends
    /// its whole state.
    pub fn forget_unheard(&mut self) {
        self.unconfirmed = UnconfirmedWrites::default();
    }
}

/// Applies the character of a connected player only if another region has saved it later.
/// Otherwise the next save here would undo that progress.
fn on_connected_character(game: &mut Game, who: &str, character: Option<Character>) {
    let known_ms = game.character(who).map_or(0, |it| it.seen_ms);
    if let Some(character) = character.filter(|it| it.seen_ms > known_ms) {
        progress::stop_work(game, who);
        set_character(game, who, Some(character));
        game.tell(who, "Your progress from another region has arrived.");
        bank::refresh_balance(game, who);
        looking::look_around(game, who);
        status::update(game, who);
    }
}

fn set_character(game: &mut Game, who: &str, character: Option<Character>) {
    let Some(mut character) = character else {
        return;
    };
    if !identity::is_registered(game, who) {
        identity::index_name(game, who);
    }
    let person = game.people.entry(who.to_owned()).or_default();
    if let Some(location) = &person.location {
        character.room.clone_from(&location.room);
    }
    if person.character == character {
        return;
    }
    person.character = character;
    if person.presence.is_some() {
        let room = person.character.room.clone();
        game.place(who, Some(room));
    }
}

/// A connected player follows only a later move in another region.
fn on_location(game: &mut Game, who: &str, location: Option<Location>) {
    let Some(location) = location else {
        return;
    };
    let person = game.people.entry(who.to_owned()).or_default();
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
        game.place(who, Some(room));
    }
    if is_connected {
        progress::stop_work(game, who);
        game.tell(who, "You are where you last went in another region.");
        looking::look_around(game, who);
        status::update(game, who);
    }
}

fn on_presence(game: &mut Game, who: &str, presence: Option<Presence>) {
    let person = game.people.entry(who.to_owned()).or_default();
    if person.presence == presence {
        return;
    }
    if presence.as_ref().is_some_and(|it| it.region == game.region) {
        return game.set_presence(who, presence);
    }
    if let (Some(known), Some(other)) = (&person.presence, &presence)
        && known.region == game.region
        && known.outranks(other)
    {
        let lost = known.lost;
        return presence::note_presence(game, who, lost);
    }
    if let Some(id) = person.session {
        // A connection that another region has lost or closed does not displace a live one.
        let Some(live) = presence.as_ref().filter(|it| !it.lost) else {
            return presence::note_presence(game, who, false);
        };
        person.session = None;
        let region = &live.region;
        let text = format!("You have come in by the region {region}, and go on there.");
        game.show(id, Shown::Text(bad(&text)));
        presence::end(game, id);
    }
    progress::stop_work(game, who);
    if let Some(person) = game.people.get_mut(who) {
        person.leaves_at = None;
        person.missed.clear();
    }
    game.set_presence(who, presence);
}

/// Applies a remote change to a thing, and tells a player who loses it.
fn on_thing(game: &mut Game, id: &str, thing: Option<Thing>) {
    let before = game.things.get(id).map(|thing| (thing.place.clone(), thing.name.clone()));
    placement::set_thing(game, id, thing);
    let after = game.things.get(id).map(|thing| &thing.place);
    if let Some((Place::Person(who), name)) = before
        && after != Some(&Place::Person(who.clone()))
    {
        let is_gone = after.is_none_or(|place| *place == Place::Gone);
        let why = match is_gone {
            true => "it was sold, used up or removed in another region",
            false => "somebody in another region has taken it",
        };
        placement::lost_thing(game, &who, &name, why);
    }
}

/// Delivers the messages that have arrived from other regions.
pub(super) fn deliver_talks(game: &mut Game) {
    for talk in game.relay.take() {
        deliver_talk(game, talk);
    }
}

fn deliver_talk(game: &mut Game, talk: Talk) {
    let age = Duration::from_millis(game.now_ms().saturating_sub(talk.at_ms));
    let max = match talk.to {
        Audience::Room(_) => ROOM_TALK,
        _ => TALK_MAX,
    };
    if age > max {
        return;
    }
    let text =
        if age > FRESH { format!("({} ago) {}", duration(age), talk.text) } else { talk.text };
    if let Audience::Person(who) = &talk.to {
        if let Some(person) = game.people.get_mut(who)
            && !talk.from.is_empty()
            && !person.character.ignored.contains(&talk.from)
        {
            person.last_from = Some(talk.from.clone());
        }
        // The player may have received coins.
        bank::refresh_balance(game, who);
    }
    game.deliver(&talk.from, &talk.to, &text);
}

/// State that tests compare between regions.
impl Game {
    /// The room in which a player is listed.
    #[must_use]
    pub fn place_of(&self, who: &str) -> Option<&str> {
        let person = self.people.get(&identity::registered(self, who)?)?;
        person.seen_in.as_deref()
    }

    /// Whether a player is connected to this region.
    #[must_use]
    pub fn is_connected(&self, who: &str) -> bool {
        identity::registered(self, who).is_some_and(|who| self.people[&who].session.is_some())
    }

    /// All things, and where they are.
    #[must_use]
    pub fn things_by_place(&self) -> Vec<(&str, String)> {
        let things = self.things.iter();
        things.map(|(id, thing)| (id.as_str(), crate::records::encode(&thing.place))).collect()
    }
}
