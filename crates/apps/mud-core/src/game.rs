//! The state machine of one region's game.
//!
//! Inputs are the `on_..` methods, which take a monotonic Unix time. [`Game::take`] returns the
//! resulting writes, messages and requests. The driver must make the writes durable before it shows
//! the messages, so that a crash never undoes anything a player has seen.
//!
//! [`Game`] itself only stores records and delivers text. Each feature is a module of functions on
//! it, which [`events`], [`input`], [`merging`] and [`settlement`] call.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use stdx::{Instant, Prng};

use crate::paint::{person, title};
use crate::records::{Audience, Character, Complaint, Edit, Location, Presence, Talk, encode, key};
use crate::standing::Standing;
use crate::things::Things;
use crate::words::normalized;
use crate::world::{Room, World};

mod bank;
pub(crate) mod building;
pub(crate) mod contests;
mod events;
mod folk;
mod identity;
pub(crate) mod input;
pub(crate) mod items;
mod login;
pub(crate) mod looking;
pub(crate) mod mail;
pub(crate) mod map;
mod merging;
mod messages;
pub(crate) mod moderation;
pub(crate) mod moving;
pub(crate) mod password;
mod placement;
mod planned_restart;
pub(crate) mod presence;
mod progress;
pub(crate) mod quests;
pub(crate) mod ranking;
mod reconcile;
mod relay;
mod rewards;
pub(crate) mod settings;
mod settlement;
mod state;
mod status;
pub(crate) mod talking;
pub(crate) mod things;
pub(crate) mod trading;
mod triggers;
mod unconfirmed;
pub(crate) mod working;

pub use messages::{
    Account, Deal, Exit, NotSigned, Output, PasswordChange, Refused, Scene, SessionId, Shown, Spot,
    Ticket, Vitals, Write,
};
use relay::Relay;
use state::{
    Dialog, Kind, Letter, Offer, Pending, Progress, Rewards, Round, SavedPlayer, SavedRegion,
    Stage, Work,
};
use unconfirmed::UnconfirmedWrites;

/// Rate limit per connection: a token bucket with this cost per command.
pub const COMMAND_COST: Duration = Duration::from_millis(150);

/// Lines buffered for a disconnected player.
const MISSED_MAX: usize = 200;

/// The interval of heartbeats to other regions.
const BEAT: Duration = Duration::from_secs(2);

/// A region without a heartbeat for longer than this is partitioned.
const SILENCE_MAX: Duration = BEAT.saturating_mul(3);
/// Messages older than this are shown with their age.
const FRESH: Duration = Duration::from_secs(20);

/// The state of the game in one region.
#[derive(Debug)]
pub struct Game {
    world: World,
    region: String,
    topology: Topology,
    admins: BTreeSet<String>,
    /// See [`Self::require_admin_code`].
    admin_code: Option<String>,
    /// Registered names by their UTS 39 skeletons.
    skeletons: BTreeMap<String, String>,
    rewards: Rewards,
    /// The character of each password change in flight.
    changing: BTreeMap<SessionId, String>,
    now: Instant,
    prng: Prng,
    rooms: BTreeMap<String, Room>,
    /// Counts room changes, so that clients' maps are refreshed.
    maps: u64,
    things: Things,
    people: BTreeMap<String, Person>,
    /// The players in each room.
    inside: BTreeMap<String, BTreeSet<String>>,
    sessions: BTreeMap<SessionId, Session>,
    /// Connections that draw no maps.
    mapless: BTreeSet<SessionId>,
    /// Other regions, with the time of their last heartbeat.
    regions: BTreeMap<String, Instant>,
    edits: BTreeMap<String, Edit>,
    complaints: BTreeMap<String, Complaint>,
    rounds: Vec<Round>,
    offers: BTreeMap<(String, String), Offer>,
    pending: BTreeMap<Ticket, (Pending, Vec<Write>)>,
    tickets: Ticket,
    relay: Relay,
    unconfirmed: UnconfirmedWrites,
    /// The heartbeats at which balances are still read again, because a region has returned.
    refreshes: u8,
    wakes: BTreeSet<(Instant, Wake)>,
    is_open: bool,
    /// State saved by the previous run; consumed by `open`.
    rest: Option<SavedRegion>,
    saved_players: BTreeMap<String, SavedPlayer>,
    /// Whether the previous run shut down cleanly.
    rested: bool,
    /// The sign-in stages of the connections that outlived the previous run.
    stages: BTreeMap<u64, Stage>,
    output: Output,
}

/// How this region relates to others.
#[derive(Debug, Default)]
struct Topology {
    joins: bool,
    has_local_accounts: bool,
}

/// A player, online or not.
#[derive(Clone, Debug, Default)]
struct Person {
    character: Character,
    /// Absent until the first move.
    location: Option<Location>,
    standing: Standing,
    mail: BTreeMap<String, Letter>,
    /// Time of the last password change in Unix milliseconds, or zero.
    password_ms: u64,
    /// A restart or a lost connection interrupted a password change.
    resumes_dialog: bool,
    /// Set while the player is in the world.
    presence: Option<Presence>,
    /// The room that lists them.
    seen_in: Option<String>,
    session: Option<SessionId>,
    missed: VecDeque<String>,
    /// Input that was queued before a restart.
    typed: VecDeque<String>,
    leaves_at: Option<Instant>,
    work: Option<Work>,
    /// Outlasts `work`, because the result of its last attempt arrives later.
    progress: Progress,
    /// The reports that were last listed to this moderator.
    reports_read: Vec<String>,
    /// The target of `reply`.
    last_from: Option<String>,
    /// The cached balance.
    coins: u64,
    problem_left: u64,
    /// The room, map version and status last sent to the client.
    shown: (Option<(String, u64)>, Option<Vitals>),
}

/// A connection and what it is waiting for.
#[derive(Debug)]
struct Session {
    stage: Stage,
    /// A password change in progress.
    dialog: Option<Dialog>,
    queue: VecDeque<String>,
    is_flooding: bool,
    free_at: Instant,
    /// Set while a request is in flight; input is not processed until it completes.
    waits: bool,
    /// Reads of the balance and the problem after sign-in. Input waits for them too.
    loading: Vec<Ticket>,
}

/// A timer.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Wake {
    Session(SessionId),
    Work(String),
    Leaves(String),
    Contest(usize),
    Folk(usize),
    Respawn(String),
    Heartbeat,
}

impl Game {
    /// Creates a game without players. `admins` have every role.
    #[must_use]
    pub fn new(world: World, region: &str, admins: &[String], seed: u64) -> Self {
        Self {
            region: region.to_owned(),
            topology: Topology::default(),
            admins: admins.iter().map(|name| normalized(name)).collect(),
            admin_code: None,
            skeletons: BTreeMap::new(),
            rewards: Rewards::default(),
            changing: BTreeMap::new(),
            now: Instant::EPOCH,
            prng: Prng::from_seed(seed),
            rooms: world.rooms(),
            maps: 0,
            things: world.things().into_iter().collect(),
            people: BTreeMap::new(),
            inside: BTreeMap::new(),
            sessions: BTreeMap::new(),
            mapless: BTreeSet::new(),
            regions: BTreeMap::new(),
            edits: BTreeMap::new(),
            complaints: BTreeMap::new(),
            rounds: world.contests.iter().map(|_| Round::default()).collect(),
            offers: BTreeMap::new(),
            pending: BTreeMap::new(),
            tickets: 0,
            relay: Relay::default(),
            unconfirmed: UnconfirmedWrites::default(),
            refreshes: 0,
            wakes: BTreeSet::new(),
            is_open: false,
            rest: None,
            saved_players: BTreeMap::new(),
            rested: false,
            stages: BTreeMap::new(),
            output: Output::default(),
            world,
        }
    }

    fn wake_after(&mut self, duration: Duration, wake: Wake) {
        self.wakes.insert((self.now.after(duration), wake));
    }

    /// Blocks a player's input until `release`.
    fn hold(&mut self, who: &str) {
        let session = self.people.get(who).and_then(|person| person.session);
        if let Some(session) = session.and_then(|id| self.sessions.get_mut(&id)) {
            session.waits = true;
        }
    }

    fn store(&mut self, key: String, value: Option<String>) {
        self.unconfirmed.add(&key);
        self.output.keep.push((key, value));
    }

    /// Stores a player's character.
    fn save(&mut self, who: &str) {
        let seen_ms = self.now_ms();
        if let Some(person) = self.people.get_mut(who) {
            person.character.seen_ms = seen_ms;
            let record = encode(&person.character);
            let location = person.location.as_ref();
            let has_moved = location.is_some_and(|it| it.room != person.character.room);
            self.store(key("person", who), Some(record));
            if has_moved {
                self.save_location(who);
            }
        }
    }

    /// Stores only the room of a player's character.
    fn save_location(&mut self, who: &str) {
        let at_ms = self.now_ms();
        if let Some(person) = self.people.get_mut(who) {
            let room = person.character.room.clone();
            let record = encode(person.location.insert(Location { room, at_ms }));
            self.store(key("location", who), Some(record));
        }
    }

    fn show(&mut self, id: SessionId, shown: Shown) {
        self.output.show.push((id, shown));
    }

    /// Sends a player text, or buffers it while they are disconnected.
    fn tell(&mut self, who: &str, text: impl Into<String>) {
        let Some(person) = self.people.get_mut(who) else {
            return;
        };
        let text = text.into();
        if let Some(id) = person.session {
            self.show(id, Shown::Text(text));
        } else if person.is_here(&self.region) {
            if person.missed.len() == MISSED_MAX {
                person.missed.pop_front();
            }
            person.missed.push_back(text);
        }
    }

    /// Delivers a player's message in this region, and publishes it to the others.
    fn spread(&mut self, from: &str, to: Audience, text: &str) {
        self.deliver(from, &to, text);
        if !self.regions.is_empty() {
            let talk =
                Talk { at_ms: self.now_ms(), from: from.to_owned(), to, text: text.to_owned() };
            let slot = self.relay.next_slot(&self.region, &talk);
            self.store(key("talk", &slot), Some(encode(&talk)));
        }
    }

    /// Delivers a message to its audience in this region.
    fn deliver(&mut self, from: &str, to: &Audience, text: &str) {
        let names: Vec<String> = match to {
            Audience::Room(room) => self.inside.get(room).into_iter().flatten().cloned().collect(),
            Audience::Person(who) => vec![who.clone()],
            Audience::Channel | Audience::All => self.inside.values().flatten().cloned().collect(),
        };
        for name in names {
            let Some(person) = self.people.get(&name) else {
                continue;
            };
            let quiet = *to == Audience::Channel && person.character.settings.quiet;
            if name != from && !quiet && !person.character.ignored.contains(from) {
                self.tell(&name, text);
            }
        }
    }

    /// Tells a player's room what they do. `text` follows the name.
    fn act(&mut self, who: &str, text: &str) {
        let Some(character) = self.character(who) else {
            return;
        };
        let (room, name) = (character.room.clone(), person(&self.name_of(who)));
        self.spread(who, Audience::Room(room), &format!("{name} {text}"));
    }

    fn character(&self, who: &str) -> Option<&Character> {
        self.people.get(who).map(|person| &person.character)
    }

    fn ignores(&self, who: &str, other: &str) -> bool {
        self.character(who).is_some_and(|it| it.ignored.contains(other))
    }

    fn character_mut(&mut self, who: &str) -> Option<&mut Character> {
        self.people.get_mut(who).map(|person| &mut person.character)
    }

    /// A player's room.
    fn room_of(&self, who: &str) -> String {
        self.character(who).map(|character| character.room.clone()).unwrap_or_default()
    }

    /// The Unix time in milliseconds.
    fn now_ms(&self) -> u64 {
        self.now.as_nanos() / 1_000_000
    }

    /// Sets a player's presence, and updates the room index.
    fn set_presence(&mut self, who: &str, presence: Option<Presence>) {
        let person = self.people.entry(who.to_owned()).or_default();
        let is_in = presence.is_some();
        person.presence = presence;
        let room = person.character.room.clone();
        self.place(who, is_in.then_some(room));
    }

    /// Moves a player in the room index, or removes them from it.
    fn place(&mut self, who: &str, room: Option<String>) {
        let person = self.people.entry(who.to_owned()).or_default();
        if person.seen_in == room {
            return;
        }
        let before = core::mem::replace(&mut person.seen_in, room.clone());
        if let Some(before) = before
            && let Some(people) = self.inside.get_mut(&before)
        {
            people.remove(who);
            if people.is_empty() {
                self.inside.remove(&before);
            }
        }
        if let Some(room) = room {
            self.inside.entry(room).or_default().insert(who.to_owned());
        }
    }

    fn room_name(&self, id: &str) -> String {
        let room = self.rooms.get(id);
        room.map_or_else(|| "no place at all".to_owned(), |room| title(&room.name))
    }

    fn work_of(&self, who: &str) -> Option<Kind> {
        self.people.get(who).and_then(|it| it.work).map(|work| work.kind)
    }
}

impl Person {
    const fn is_registered(&self) -> bool {
        !self.character.name.is_empty()
    }

    /// Whether they are in the world through this region, connected or not.
    fn is_here(&self, region: &str) -> bool {
        let presence = self.presence.as_ref();
        presence.is_some_and(|presence| presence.region == region)
    }
}
