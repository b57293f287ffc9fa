//! Connections, sign-in and sign-up, entering and leaving the world.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use stdx::Instant;

use crate::game::identity::base;
use crate::game::state::Stage;
use crate::game::{Account, Game, LINGER, NotSigned, Session, SessionId, Shown, Wake};
use crate::names::{folded, shown};
use crate::paint::{bad, good, person, title};
use crate::records::{Audience, Character, Presence, Settings, key};
use crate::world::World;

/// The shortest password.
pub(super) const PASSWORD_MIN: usize = 6;

/// Wrong passwords after which a connection ends.
const TRIES: u8 = 3;

const ELSEWHERE: &str =
    "This name belongs to somebody whose account is in another region. Connect there.";

const ACCOUNT_LOST: &str =
    "The server has lost the account of this character. Ask its operator to restore it.";

impl Stage {
    /// The prompt of this stage.
    const fn prompt(&self) -> &'static str {
        match self {
            Self::Name => "What is your name? ",
            Self::Password(..) | Self::Choose(_) => "Password: ",
            Self::IsNew(_) => "Are you new here? (yes or no) ",
            Self::Repeat(..) => "The same again: ",
            Self::Reader(_) => "Do you use a screen reader? (yes or no) ",
            Self::Playing(_) => "> ",
        }
    }
}

fn is_yes(line: &str) -> Option<bool> {
    match line.to_lowercase().as_str() {
        "yes" | "y" => Some(true),
        "no" | "n" => Some(false),
        _ => None,
    }
}

impl Game {
    /// Declares that a connection about to open draws no maps, so its scenes omit them.
    pub fn without_maps(&mut self, id: SessionId) {
        self.mapless.insert(id);
    }

    /// Handles a new connection. `reader`: the client reports a screen reader.
    pub fn on_connect(&mut self, now: Instant, id: SessionId, reader: bool) {
        self.now = now;
        self.sessions.insert(id, Session::new(now));
        if reader {
            self.show(id, Shown::Reader(true));
        }
        let count: usize = self.inside.values().map(BTreeSet::len).sum();
        let crowd = match count {
            0 => "Nobody is here at the moment.".to_owned(),
            1 => "One is here at the moment.".to_owned(),
            _ => format!("{count} are here at the moment."),
        };
        let welcome = World::paragraphs(&self.world.welcome);
        self.show(id, Shown::Text(format!("{welcome}\n{crowd}")));
        self.ask_for(id, Stage::Name);
    }

    /// Handles a reconnection with a verified resume token for the subject `who`.
    pub fn on_return(&mut self, now: Instant, id: SessionId, who: &str) {
        let Some(who) = self.bearer(who) else {
            return self.on_connect(now, id, false);
        };
        self.now = now;
        self.sessions.insert(id, Session::new(now));
        self.enter(id, who);
    }

    pub(super) fn ask_for(&mut self, id: SessionId, stage: Stage) {
        let prompt = stage.prompt();
        self.ask_with(id, stage, prompt);
    }

    /// Enters a stage with a custom prompt.
    fn ask_with(&mut self, id: SessionId, stage: Stage, prompt: &str) {
        let is_secret = matches!(stage, Stage::Password(..) | Stage::Choose(_) | Stage::Repeat(..));
        if let Some(session) = self.sessions.get_mut(&id) {
            session.stage = stage;
        }
        self.show(id, Shown::Secret(is_secret));
        self.show(id, Shown::Prompt(prompt.to_owned()));
    }

    fn say(&mut self, id: SessionId, text: &str) {
        self.show(id, Shown::Text(text.to_owned()));
    }

    /// Handles a line of the sign-in dialog.
    pub(super) fn greet(&mut self, id: SessionId, line: &str) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        match core::mem::replace(&mut session.stage, Stage::Name) {
            Stage::Name => self.take_name(id, line),
            Stage::IsNew(name) => match is_yes(line) {
                Some(true) => {
                    let text = format!("Choose a password of at least {PASSWORD_MIN} characters.");
                    self.say(id, &text);
                    self.ask_for(id, Stage::Choose(name));
                }
                Some(false) => self.ask_with(id, Stage::Name, "What is your name, then? "),
                None => self.ask_with(id, Stage::IsNew(name), "Please answer yes or no: "),
            },
            Stage::Choose(name) if line.chars().count() < PASSWORD_MIN => {
                self.say(
                    id,
                    &bad(&format!("That is too short: {PASSWORD_MIN} characters at least.")),
                );
                self.ask_for(id, Stage::Choose(name));
            }
            Stage::Choose(name) => {
                self.ask_for(id, Stage::Repeat(name, line.to_owned()));
            }
            Stage::Repeat(name, password) if password == line => {
                // An earlier run may have saved the name in its display form.
                let name = crate::words::normalized(&name);
                self.sign(
                    id,
                    Stage::Repeat(name.clone(), String::new()),
                    Account::SignUp { name, password },
                );
            }
            Stage::Repeat(name, _) => {
                self.say(id, &bad("The passwords do not match."));
                self.ask_for(id, Stage::Choose(name));
            }
            Stage::Password(name, tries) => {
                let password = line.to_owned();
                let account = Account::SignIn { name: base(&name).to_owned(), password };
                self.sign(id, Stage::Password(name, tries), account);
            }
            Stage::Reader(name) => match is_yes(line) {
                Some(reader) => self.begin(id, &name, reader),
                None => self.ask_with(id, Stage::Reader(name), "Please answer yes or no: "),
            },
            Stage::Playing(who) => unreachable!("{who} plays already"),
        }
    }

    fn take_name(&mut self, id: SessionId, line: &str) {
        if line.is_empty() {
            return self.ask_for(id, Stage::Name);
        }
        // Registered names stay valid, even if they would be refused today.
        if let Some(who) = self.character_for(line) {
            if self.is_foreign(&who) {
                return self.refuse(id, ELSEWHERE);
            }
            return self.ask_for(id, Stage::Password(who, 0));
        }
        let name = match folded(line) {
            Ok(name) => name,
            Err(error) => return self.refuse(id, &format!("{line} can't be a name: {error}.")),
        };
        if self.is_distinct(id, &name) {
            self.say(id, &format!("Nobody here is called {} yet.", person(&shown(&name))));
            self.ask_for(id, Stage::IsNew(name));
        }
    }

    /// Refuses a new name that could be mistaken for another. Returns whether it is acceptable.
    fn is_distinct(&mut self, id: SessionId, name: &str) -> bool {
        let other = self.lookalike(name);
        if let Some(other) = &other {
            self.refuse(
                id,
                &format!("{} could be mistaken for {other}. Choose another name.", shown(name)),
            );
        }
        other.is_none()
    }

    /// Shows the reason, and prompts for a name again.
    fn refuse(&mut self, id: SessionId, why: &str) {
        self.say(id, &bad(why));
        self.ask_for(id, Stage::Name);
    }

    fn sign(&mut self, id: SessionId, stage: Stage, account: Account) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.stage = stage;
            session.waits = true;
        }
        self.output.sign.push((id, account));
    }

    /// Handles the answer to an [`Account`] request.
    pub fn on_signed(&mut self, now: Instant, id: SessionId, answer: Result<(), NotSigned>) {
        self.now = now;
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let (who, tries, is_new) = match &session.stage {
            Stage::Password(who, tries) => (who.clone(), *tries, false),
            Stage::Repeat(who, _) => (who.clone(), 0, true),
            _ => return,
        };
        match answer {
            // A new account never opens a character that another region has created meanwhile.
            Ok(()) => match self.character_for(&who).filter(|it| !is_new && !self.is_foreign(it)) {
                Some(who) => self.enter(id, &who),
                None => self.ask_for(id, Stage::Reader(base(&who).to_owned())),
            },
            Err(NotSigned::Wrong) if tries + 1 >= TRIES => {
                self.say(
                    id,
                    &bad("That is not the password either. Come back when you remember it."),
                );
                self.end(id);
            }
            Err(NotSigned::Wrong) => {
                self.say(id, &bad("That is not the password."));
                self.ask_for(id, Stage::Password(who, tries + 1));
            }
            Err(NotSigned::Taken) => {
                self.say(
                    id,
                    "This name has an account already. If it is yours, type its password.",
                );
                self.ask_for(id, Stage::Password(who, 0));
            }
            Err(NotSigned::Elsewhere)
                if self.character(&who).is_some_and(|it| it.home == self.region) =>
            {
                self.refuse(id, ACCOUNT_LOST);
            }
            Err(NotSigned::Elsewhere) => self.refuse(id, ELSEWHERE),
            Err(NotSigned::Later(why)) => {
                self.refuse(id, &format!("Nobody can come in for a moment ({why})."));
            }
        }
        self.go_on(id);
    }

    /// Creates the character of a new account.
    fn begin(&mut self, id: SessionId, name: &str, reader: bool) {
        let who = &self.new_character_id(name);
        // A second connection of the same account was faster.
        let is_own = |id: &&str| self.character(id).is_some_and(|it| it.home == self.region);
        if let Some(who) = [who.as_str(), name].into_iter().find(is_own) {
            return self.enter(id, who);
        }
        if !self.is_distinct(id, name) {
            return;
        }
        let character = Character {
            name: shown(name),
            room: self.world.start.clone(),
            level: self.world.rules.levels[0].name.clone(),
            home: self.region.clone(),
            settings: Settings { reader, ..Settings::default() },
            made_ms: self.now_ms(),
            ..Character::default()
        };
        self.people.entry(who.clone()).or_default().character = character;
        self.save(who);
        self.index_name(who);
        let intro = World::paragraphs(&self.world.intro);
        self.say(id, &format!("{}\n{intro}", good(&format!("Welcome, {}.", shown(name)))));
        self.reward(who, ("start", 0), self.world.coins, "");
        self.enter(id, who);
    }

    /// Puts a player into the world, or reattaches them.
    fn enter(&mut self, id: SessionId, who: &str) {
        if let Some(ban) = self.ban_of(who) {
            self.say(id, &bad(&format!("You can't come in for {ban}")));
            return self.end(id);
        }
        let Some(person) = self.people.get_mut(who) else {
            return;
        };
        let (old, was_here) = (person.session.replace(id), person.is_here(&self.region));
        let replaced = old.and_then(|old| self.sessions.get(&old));
        let had_dialog = replaced.is_some_and(|it| it.dialog.is_some());
        let had_dialog = core::mem::take(&mut person.resumes_dialog) || had_dialog;
        let missed = core::mem::take(&mut person.missed);
        person.leaves_at = None;
        person.shown = (None, None);
        let stored = person.character.clone();
        if !self.rooms.contains_key(&person.character.room) {
            person.character.room.clone_from(&self.world.start);
        }
        self.world.rules.equip(&mut person.character.computers);
        let (reader, name) = (person.character.settings.reader, self.name_of(who));
        if let Some(old) = old.filter(|old| *old != id) {
            self.say(old, &bad("You have come in from somewhere else, and go on there."));
            self.end(old);
        }
        if let Some(session) = self.sessions.get_mut(&id) {
            session.stage = Stage::Playing(who.to_owned());
            session.waits = false;
            if had_dialog && was_here {
                // Otherwise the password that the player types next would run as a command.
                session.queue.push_front("password".to_owned());
            }
        }
        // Later than the known sign-in, even if the other region's clock is ahead.
        let entered_ms = self.now_ms().max(self.entered_ms(who).saturating_add(1));
        self.publish_presence(who, false, entered_ms);
        // In a partition, saving an unchanged character would undo its progress in another region.
        if self.character(who) != Some(&stored) {
            self.save(who);
        }
        self.show(id, Shown::Secret(false));
        self.show(id, Shown::Reader(reader));
        self.show(id, Shown::Playing(self.subject(who)));
        self.show(id, Shown::Prompt("> ".to_owned()));
        if was_here {
            self.say(id, &format!("Welcome back, {}.", crate::paint::person(&name)));
            self.act(who, "is back.");
        } else {
            self.act(who, "comes in.");
            self.tell_friends(who);
        }
        if !missed.is_empty() {
            self.say(id, &title("While you were away:"));
            for text in missed {
                self.say(id, &text);
            }
        }
        self.look_around(who);
        if self.handle(who) != base(who) {
            let text =
                format!("Another region had registered your name first. Others see you as {name}.");
            self.tell(who, text);
        }
        self.mention_mail(who);
        self.load(id, who, true);
        self.update(who);
    }

    fn tell_friends(&mut self, who: &str) {
        let name = self.name_of(who);
        let has =
            |it: &crate::game::Person| it.session.is_some() && it.character.friends.contains(who);
        let friends = self.people.iter().filter(|(_, person)| has(person));
        let friends: Vec<String> = friends.map(|(name, _)| name.clone()).collect();
        for friend in friends {
            if self.room_of(&friend) != self.room_of(who) {
                self.tell(&friend, format!("Your friend {} has come in.", person(&name)));
            }
        }
    }

    /// Publishes that a player is present in this region.
    pub(super) fn note_presence(&mut self, who: &str, lost: bool) {
        self.publish_presence(who, lost, self.entered_ms(who));
    }

    fn entered_ms(&self, who: &str) -> u64 {
        let presence = self.people.get(who).and_then(|it| it.presence.as_ref());
        presence.map_or(0, |it| it.entered_ms)
    }

    fn publish_presence(&mut self, who: &str, lost: bool, entered_ms: u64) {
        let presence =
            Presence { region: self.region.clone(), lost, since_ms: self.now_ms(), entered_ms };
        let record = crate::records::encode(&presence);
        self.set_presence(who, Some(presence));
        self.keep(key("here", who), Some(record));
    }

    /// Handles a closed connection. Its player stays in the world for a while.
    pub fn on_gone(&mut self, now: Instant, id: SessionId) {
        self.now = now;
        self.mapless.remove(&id);
        let session = self.sessions.remove(&id);
        let had_dialog = session.as_ref().is_some_and(|it| it.dialog.is_some());
        if let Some(Stage::Playing(who)) = session.map(|session| session.stage)
            && let Some(person) = self.people.get_mut(&who)
            && person.session == Some(id)
        {
            person.resumes_dialog = had_dialog;
            self.lose(&who);
            self.act(&who, "stares into the distance: the connection is lost.");
        }
    }

    /// Marks a player as disconnected, and starts their timeout.
    pub(super) fn lose(&mut self, who: &str) {
        let leaves_at = self.now.after(LINGER);
        if let Some(person) = self.people.get_mut(who) {
            person.session = None;
            person.leaves_at = Some(leaves_at);
        }
        self.note_presence(who, true);
        self.wake_after(LINGER, Wake::Leaves(who.to_owned()));
    }

    pub(super) fn leave_if_due(&mut self, who: &str) {
        let due = self.people.get(who).and_then(|person| person.leaves_at);
        if due.is_some_and(|due| due <= self.now) {
            self.leave(who, "goes to sleep.");
        }
    }

    /// Removes a player from the world.
    pub(super) fn leave(&mut self, who: &str, how: &str) {
        self.stop_work(who);
        self.release_quest_things(who);
        self.act(who, how);
        self.set_presence(who, None);
        self.keep(key("here", who), None);
        if let Some(person) = self.people.get_mut(who) {
            person.leaves_at = None;
            person.missed.clear();
            if let Some(id) = person.session.take() {
                self.end(id);
            }
        }
    }

    /// `quit`. A client whose input has ended repeats `quit idle`, which is ignored during work.
    pub(crate) fn quit(&mut self, who: &str, rest: &str) {
        if rest == "idle" && self.is_working(who) {
            return;
        }
        self.release_quest_things(who);
        self.tell(who, "Goodbye. Everything you have stays yours.");
        self.leave(who, "goes home.");
    }

    /// Closes a connection after its pending output.
    pub(super) fn end(&mut self, id: SessionId) {
        self.sessions.remove(&id);
        self.show(id, Shown::End);
    }

    /// Shows an announcement, such as a shutdown notice, to all players of this region.
    pub fn announce(&mut self, now: Instant, text: &str) {
        self.now = now;
        self.deliver("", &Audience::All, &title(text));
    }
}

impl Session {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            stage: Stage::Name,
            dialog: None,
            queue: VecDeque::new(),
            is_flooding: false,
            free_at: now,
            waits: false,
            loading: Vec::new(),
        }
    }
}

/// Formats a duration in one rounded unit.
pub(super) fn span(span: Duration) -> String {
    let seconds = span.as_secs();
    let (count, unit) = match seconds {
        0..=119 => (seconds.max(1), "second"),
        120..=7_199 => (seconds / 60, "minute"),
        7_200..=172_799 => (seconds / 3_600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {unit}{plural}")
}
