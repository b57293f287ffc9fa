//! The state machine of one region's game.
//!
//! Inputs are the `on_..` methods, which take a monotonic Unix time. [`Game::take`] returns the
//! resulting writes, messages and requests. The driver must make the writes durable before it shows
//! the messages, so that a crash never undoes anything a player has seen.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use stdx::{Instant, Prng};

use crate::paint::{bad, clean, person};
use crate::records::{
    Audience, Character, Complaint, Edit, Heartbeat, Location, Presence, Talk, encode, key,
};
use crate::standing::Standing;
use crate::things::Things;
use crate::words::normalized;
use crate::world::{Room, World};

mod bank;
mod building;
mod contests;
mod folk;
mod identity;
mod items;
mod login;
mod looking;
mod mail;
mod map;
mod merging;
mod messages;
mod moving;
mod order;
mod password;
mod planned_restart;
mod progress;
mod quests;
mod ranking;
mod reconcile;
mod rewards;
mod settings;
mod state;
mod talking;
mod things;
mod trading;
mod triggers;
mod working;

pub use messages::{
    Account, Deal, Exit, NotSigned, Output, PasswordChange, Refused, Scene, SessionId, Shown, Spot,
    Ticket, Vitals, Write,
};
use state::{
    Dialog, Letter, Offer, Pending, Progress, Rest, Rewards, Round, SavedPlayer, Stage, Work,
};

/// The limit on queued lines per connection.
const QUEUE_MAX: usize = 100;
/// Input lines are truncated to this many characters.
const LINE_MAX: usize = 1_000;

/// Rate limit per connection: a token bucket with this cost per command.
pub const COMMAND_COST: Duration = Duration::from_millis(150);
/// The bucket's size.
const COMMAND_CREDIT: Duration = Duration::from_secs(3);

/// Time for which a disconnected player stays in the world.
const LINGER: Duration = Duration::from_secs(10 * 60);
/// Lines buffered for a disconnected player.
const MISSED_MAX: usize = 200;

/// The interval of heartbeats to other regions.
const BEAT: Duration = Duration::from_secs(2);
/// The size of the ring of keys to which a region writes its messages. Events in rooms, which are
/// frequent and expire quickly, have a ring of their own.
const TALKS: u64 = 256;

/// The state of the game in one region.
#[derive(Debug)]
pub struct Game {
    world: World,
    region: String,
    topology: Topology,
    admins: BTreeSet<String>,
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
    /// The time and the slot of the last message that this region wrote.
    last_talk: (u64, u64),
    /// The same slot for events in rooms.
    room_talk: u64,
    /// The time of the last message that was handled from each slot of the other regions.
    talks_heard: BTreeMap<String, u64>,
    /// Their messages that wait to be sorted and delivered, by slot.
    new_talks: Vec<(String, Talk)>,
    /// The number of local writes per key that the store has not reported yet.
    unheard: BTreeMap<String, u32>,
    /// The latest ignored value of such keys. It holds if the last of those writes is refused.
    ignored: BTreeMap<String, Option<Vec<u8>>>,
    /// The heartbeats at which balances are still read again, because a region has returned.
    refreshes: u8,
    wakes: BTreeSet<(Instant, Wake)>,
    is_open: bool,
    /// State saved by the previous run; consumed by `open`.
    rest: Option<Rest>,
    errands: BTreeMap<String, SavedPlayer>,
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
            last_talk: (0, 0),
            room_talk: 0,
            talks_heard: BTreeMap::new(),
            new_talks: Vec::new(),
            unheard: BTreeMap::new(),
            ignored: BTreeMap::new(),
            refreshes: 0,
            wakes: BTreeSet::new(),
            is_open: false,
            rest: None,
            errands: BTreeMap::new(),
            rested: false,
            stages: BTreeMap::new(),
            output: Output::default(),
            world,
        }
    }

    /// Starts the game, after all stored records were passed to [`Self::on_record`]. Players who
    /// were present when the last run ended are present and disconnected.
    pub fn open(&mut self, now: Instant) {
        self.now = now;
        self.is_open = true;
        let ours = |person: &Person| {
            let presence = person.presence.as_ref();
            presence.is_some_and(|presence| presence.region == self.region)
        };
        let people = self.people.iter().filter(|(_, person)| ours(person));
        let names: Vec<String> = people.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.lose(&name);
        }
        let heard = self.rest.as_mut().and_then(|rest| rest.talks_heard.take());
        self.go_on_from_rest();
        self.hear_early_talks(heard);
        self.reconcile();
        for at in 0..self.world.folk.len() {
            self.plan_stroll(at);
        }
        self.beat();
        self.wake_after(BEAT, Wake::Heartbeat);
    }

    /// Takes the output accumulated since the last call.
    pub fn take(&mut self) -> Output {
        if self.is_open {
            self.deliver_talks();
        }
        core::mem::take(&mut self.output)
    }

    /// The time at which [`Self::on_tick`] is next due.
    #[must_use]
    pub fn next(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Runs the timers that are due.
    pub fn on_tick(&mut self, now: Instant) {
        self.now = now;
        while let Some((at, _)) = self.wakes.first()
            && *at <= now
            && let Some((_, wake)) = self.wakes.pop_first()
        {
            match wake {
                Wake::Session(id) => self.serve(id),
                Wake::Work(who) => self.work_on(&who),
                Wake::Leaves(who) => self.leave_if_due(&who),
                Wake::Contest(at) => self.turn_contest(at),
                Wake::Folk(at) => self.stroll(at),
                Wake::Respawn(id) => self.respawn(&id),
                Wake::Heartbeat => {
                    self.pay_claims();
                    if self.refreshes == 1 {
                        // A region has returned, and its rooms and things have had time to arrive.
                        self.return_strays();
                    }
                    self.refresh_balances();
                    if !self.regions.is_empty() {
                        self.beat();
                    }
                    self.wake_after(BEAT, Wake::Heartbeat);
                }
            }
        }
    }

    fn wake_after(&mut self, span: Duration, wake: Wake) {
        self.wakes.insert((self.now.after(span), wake));
    }

    /// Publishes a heartbeat to other regions.
    fn beat(&mut self) {
        let at_ms = self.now_ms();
        self.keep(key("region", &self.region), Some(encode(&Heartbeat { at_ms })));
    }

    /// Handles a line of input.
    pub fn on_line(&mut self, now: Instant, id: SessionId, line: &str) {
        self.now = now;
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        if session.queue.len() < QUEUE_MAX {
            session.queue.push_back(clean(line, LINE_MAX));
        } else if !core::mem::replace(&mut session.is_flooding, true) {
            let text = "You type faster than the game can follow: some lines are not read.";
            self.show(id, Shown::Text(bad(text)));
        }
        self.serve(id);
    }

    /// Runs a connection's queued lines, within its rate limit.
    fn serve(&mut self, id: SessionId) {
        while let Some(session) = self.sessions.get_mut(&id) {
            if session.waits || !session.loading.is_empty() || session.queue.is_empty() {
                return;
            }
            let free_at = session.free_at;
            if free_at > self.now.after(COMMAND_CREDIT) {
                let wait = free_at.since(self.now.after(COMMAND_CREDIT));
                return self.wake_after(wait, Wake::Session(id));
            }
            session.free_at = free_at.max(self.now).after(COMMAND_COST);
            let Some(line) = session.queue.pop_front() else {
                return;
            };
            if session.queue.is_empty() {
                session.is_flooding = false;
            }
            match &session.stage {
                Stage::Playing(who) => {
                    let who = who.clone();
                    match session.dialog.take() {
                        Some(dialog) => self.answer_dialog(id, &who, dialog, line),
                        None => self.obey(&who, &line),
                    }
                    self.update(&who);
                }
                _ => self.greet(id, &line),
            }
        }
    }

    /// Resumes a connection's input after a request has completed.
    fn go_on(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.waits = false;
            self.serve(id);
        }
    }

    /// Blocks a player's input until `release`.
    fn hold(&mut self, who: &str) {
        let session = self.people.get(who).and_then(|person| person.session);
        if let Some(session) = session.and_then(|id| self.sessions.get_mut(&id)) {
            session.waits = true;
        }
    }

    fn release(&mut self, who: &str) {
        if let Some(id) = self.people.get(who).and_then(|person| person.session) {
            self.go_on(id);
        }
    }

    fn keep(&mut self, key: String, value: Option<String>) {
        *self.unheard.entry(key.clone()).or_default() += 1;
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
            self.keep(key("person", who), Some(record));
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
            self.keep(key("location", who), Some(record));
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
            let slot = if matches!(talk.to, Audience::Room(_)) {
                self.room_talk = (self.room_talk + 1) % TALKS;
                format!("{}/room{}", self.region, self.room_talk)
            } else {
                self.last_talk = (talk.at_ms, self.last_talk.1.wrapping_add(1) % TALKS);
                format!("{}/{}", self.region, self.last_talk.1)
            };
            self.keep(key("talk", &slot), Some(encode(&talk)));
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
