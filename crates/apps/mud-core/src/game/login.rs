//! Connections, sign-in and sign-up, and entering the world.

use std::collections::{BTreeSet, VecDeque};

use stdx::Instant;

use crate::game::identity::base;
use crate::game::state::Stage;
use crate::game::{
    Account, Game, NotSigned, Session, SessionId, Shown, bank, identity, input, looking, mail,
    moderation, presence, rewards, status, working,
};
use crate::names::{folded, shown};
use crate::paint::{bad, good, person, title};
use crate::records::{Audience, Character, Settings};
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
            Self::Code(_) => "Code: ",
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

    /// Lets only a player who knows `code` register an administrator's name.
    pub fn require_admin_code(&mut self, code: &str) {
        self.admin_code = Some(code.to_owned());
    }

    /// The administrators' names that no character has.
    #[must_use]
    pub fn unregistered_admins(&self) -> Vec<&str> {
        let names = self.admins.iter().map(String::as_str);
        names.filter(|name| identity::character_for(self, name).is_none()).collect()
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
        ask_for(self, id, Stage::Name);
    }

    /// Handles a reconnection with a verified resume token for the subject `who`.
    pub fn on_return(&mut self, now: Instant, id: SessionId, who: &str) {
        let Some(who) = identity::bearer(self, who) else {
            return self.on_connect(now, id, false);
        };
        self.now = now;
        self.sessions.insert(id, Session::new(now));
        enter(self, id, who);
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
            Ok(()) => match identity::character_for(self, &who)
                .filter(|it| !is_new && !identity::is_foreign(self, it))
            {
                Some(who) => enter(self, id, &who),
                None => ask_for(self, id, Stage::Reader(base(&who).to_owned())),
            },
            Err(NotSigned::Wrong) if tries + 1 >= TRIES => {
                say(
                    self,
                    id,
                    &bad("That is not the password either. Come back when you remember it."),
                );
                presence::end(self, id);
            }
            Err(NotSigned::Wrong) => {
                say(self, id, &bad("That is not the password."));
                if let Some(other) = identity::local_namesake(self, &who) {
                    let other = self.name_of(&other);
                    say(self, id, &format!("If you are {other}, connect again with that name."));
                }
                ask_for(self, id, Stage::Password(who, tries + 1));
            }
            Err(NotSigned::Taken) => {
                say(
                    self,
                    id,
                    "This name has an account already. If it is yours, type its password.",
                );
                ask_for(self, id, Stage::Password(who, 0));
            }
            Err(NotSigned::Elsewhere)
                if self.character(&who).is_some_and(|it| it.home == self.region)
                    || identity::is_shared_namesake(self, &who) =>
            {
                refuse(self, id, ACCOUNT_LOST);
            }
            Err(NotSigned::Elsewhere) => refuse(self, id, ELSEWHERE),
            Err(NotSigned::Later(why)) => {
                refuse(self, id, &format!("Nobody can come in for a moment ({why})."));
            }
        }
        input::resume(self, id);
    }

    /// Shows an announcement, such as a shutdown notice, to all players of this region.
    pub fn announce(&mut self, now: Instant, text: &str) {
        self.now = now;
        self.deliver("", &Audience::All, &title(text));
    }
}

pub(super) fn ask_for(game: &mut Game, id: SessionId, stage: Stage) {
    let prompt = stage.prompt();
    ask_with(game, id, stage, prompt);
}

/// Enters a stage with a custom prompt.
fn ask_with(game: &mut Game, id: SessionId, stage: Stage, prompt: &str) {
    let is_secret = matches!(stage, Stage::Password(..) | Stage::Choose(_) | Stage::Repeat(..));
    if let Some(session) = game.sessions.get_mut(&id) {
        session.stage = stage;
    }
    game.show(id, Shown::Secret(is_secret));
    game.show(id, Shown::Prompt(prompt.to_owned()));
}

fn say(game: &mut Game, id: SessionId, text: &str) {
    game.show(id, Shown::Text(text.to_owned()));
}

/// Handles a line of the sign-in dialog.
pub(super) fn greet(game: &mut Game, id: SessionId, line: &str) {
    let Some(session) = game.sessions.get_mut(&id) else {
        return;
    };
    match core::mem::replace(&mut session.stage, Stage::Name) {
        Stage::Name => take_name(game, id, line),
        Stage::Code(name) if game.admin_code.as_deref() == Some(line.trim()) => {
            ask_for(game, id, Stage::IsNew(name));
        }
        Stage::Code(_) => refuse(game, id, "That is not the code. Choose another name."),
        Stage::IsNew(name) => match is_yes(line) {
            Some(true) => {
                let text = format!("Choose a password of at least {PASSWORD_MIN} characters.");
                say(game, id, &text);
                ask_for(game, id, Stage::Choose(name));
            }
            Some(false) => ask_with(game, id, Stage::Name, "What is your name, then? "),
            None => ask_with(game, id, Stage::IsNew(name), "Please answer yes or no: "),
        },
        Stage::Choose(name) if line.chars().count() < PASSWORD_MIN => {
            say(game, id, &bad(&format!("That is too short: {PASSWORD_MIN} characters at least.")));
            ask_for(game, id, Stage::Choose(name));
        }
        Stage::Choose(name) => {
            ask_for(game, id, Stage::Repeat(name, line.to_owned()));
        }
        Stage::Repeat(name, password) if password == line => {
            // An earlier run may have saved the name in its display form.
            let name = crate::words::normalized(&name);
            sign(
                game,
                id,
                Stage::Repeat(name.clone(), String::new()),
                Account::SignUp { name, password },
            );
        }
        Stage::Repeat(name, _) => {
            say(game, id, &bad("The passwords do not match."));
            ask_for(game, id, Stage::Choose(name));
        }
        Stage::Password(name, tries) => {
            let password = line.to_owned();
            let account = Account::SignIn { name: identity::account_for(game, &name), password };
            sign(game, id, Stage::Password(name, tries), account);
        }
        Stage::Reader(name) => match is_yes(line) {
            Some(reader) => begin(game, id, &name, reader),
            None => ask_with(game, id, Stage::Reader(name), "Please answer yes or no: "),
        },
        Stage::Playing(who) => unreachable!("{who} plays already"),
    }
}

fn take_name(game: &mut Game, id: SessionId, line: &str) {
    if line.is_empty() {
        return ask_for(game, id, Stage::Name);
    }
    // Registered names stay valid, even if they would be refused today.
    if let Some(who) = identity::character_for(game, line) {
        if identity::is_foreign(game, &who) {
            return refuse(game, id, ELSEWHERE);
        }
        return ask_for(game, id, Stage::Password(who, 0));
    }
    let name = match folded(line) {
        Ok(name) => name,
        Err(error) => return refuse(game, id, &format!("{line} can't be a name: {error}.")),
    };
    if is_distinct(game, id, &name) {
        say(game, id, &format!("Nobody here is called {} yet.", person(&shown(&name))));
        if game.admin_code.is_some() && game.admins.contains(&crate::words::normalized(&name)) {
            say(
                game,
                id,
                "This name is an administrator's. Type the code that the server has printed.",
            );
            return ask_for(game, id, Stage::Code(name));
        }
        ask_for(game, id, Stage::IsNew(name));
    }
}

/// Refuses a new name that could be mistaken for another. Returns whether it is acceptable.
fn is_distinct(game: &mut Game, id: SessionId, name: &str) -> bool {
    let other = identity::lookalike(game, name);
    if let Some(other) = &other {
        refuse(
            game,
            id,
            &format!("{} could be mistaken for {other}. Choose another name.", shown(name)),
        );
    }
    other.is_none()
}

/// Shows the reason, and prompts for a name again.
fn refuse(game: &mut Game, id: SessionId, why: &str) {
    say(game, id, &bad(why));
    ask_for(game, id, Stage::Name);
}

fn sign(game: &mut Game, id: SessionId, stage: Stage, account: Account) {
    if let Some(session) = game.sessions.get_mut(&id) {
        session.stage = stage;
        session.waits = true;
    }
    game.output.sign.push((id, account));
}

/// Creates the character of a new account.
fn begin(game: &mut Game, id: SessionId, name: &str, reader: bool) {
    let who = &identity::new_character_id(game, name);
    // A second connection of the same account was faster.
    let is_own = |id: &&str| game.character(id).is_some_and(|it| it.home == game.region);
    if let Some(who) = [who.as_str(), name].into_iter().find(is_own) {
        return enter(game, id, who);
    }
    if !is_distinct(game, id, name) {
        return;
    }
    let character = Character {
        name: shown(name),
        room: game.world.start.clone(),
        level: game.world.rules.levels[0].name.clone(),
        home: game.region.clone(),
        settings: Settings { reader, ..Settings::default() },
        made_ms: game.now_ms(),
        ..Character::default()
    };
    game.people.entry(who.clone()).or_default().character = character;
    game.save(who);
    identity::index_name(game, who);
    let intro = World::paragraphs(&game.world.intro);
    say(game, id, &format!("{}\n{intro}", good(&format!("Welcome, {}.", shown(name)))));
    rewards::reward(game, who, ("start", 0), game.world.coins, "");
    enter(game, id, who);
}

/// Puts a player into the world, or reattaches them.
fn enter(game: &mut Game, id: SessionId, who: &str) {
    if let Some(ban) = moderation::ban_of(game, who) {
        say(game, id, &bad(&format!("You can't come in for {ban}")));
        return presence::end(game, id);
    }
    let Some(person) = game.people.get_mut(who) else {
        return;
    };
    let (old, was_here) = (person.session.replace(id), person.is_here(&game.region));
    let replaced = old.and_then(|old| game.sessions.get(&old));
    let had_dialog = replaced.is_some_and(|it| it.dialog.is_some());
    let had_dialog = core::mem::take(&mut person.resumes_dialog) || had_dialog;
    let missed = core::mem::take(&mut person.missed);
    person.leaves_at = None;
    person.shown = (None, None);
    let stored = person.character.clone();
    if !game.rooms.contains_key(&person.character.room) {
        person.character.room.clone_from(&game.world.start);
    }
    game.world.rules.equip(&mut person.character.computers);
    let (reader, name) = (person.character.settings.reader, game.name_of(who));
    if let Some(old) = old.filter(|old| *old != id) {
        say(game, old, &bad("You have come in from somewhere else, and go on there."));
        presence::end(game, old);
    }
    if let Some(session) = game.sessions.get_mut(&id) {
        session.stage = Stage::Playing(who.to_owned());
        session.waits = false;
        if had_dialog && was_here {
            // Otherwise the password that the player types next would run as a command.
            session.queue.push_front("password".to_owned());
        }
    }
    // Later than the known sign-in, even if the other region's clock is ahead.
    let entered_ms = game.now_ms().max(presence::entered_ms(game, who).saturating_add(1));
    presence::publish_presence(game, who, false, entered_ms);
    // In a partition, saving an unchanged character would undo its progress in another region.
    if game.character(who) != Some(&stored) {
        game.save(who);
    }
    game.show(id, Shown::Secret(false));
    game.show(id, Shown::Reader(reader));
    game.show(id, Shown::Playing(identity::subject_of(game, who)));
    game.show(id, Shown::Prompt("> ".to_owned()));
    if was_here {
        say(game, id, &format!("Welcome back, {}.", crate::paint::person(&name)));
        game.act(who, "is back.");
    } else {
        game.act(who, "comes in.");
        tell_friends(game, who);
    }
    if !missed.is_empty() {
        say(game, id, &title("While you were away:"));
        for text in missed {
            say(game, id, &text);
        }
    }
    looking::look_around(game, who);
    if identity::handle(game, who) != base(who) {
        let text =
            format!("Another region had registered your name first. Others see you as {name}.");
        game.tell(who, text);
    }
    mail::mention_mail(game, who);
    load(game, id, who, true);
    status::update(game, who);
}

fn tell_friends(game: &mut Game, who: &str) {
    let name = game.name_of(who);
    let has = |it: &crate::game::Person| it.session.is_some() && it.character.friends.contains(who);
    let friends = game.people.iter().filter(|(_, person)| has(person));
    let friends: Vec<String> = friends.map(|(name, _)| name.clone()).collect();
    for friend in friends {
        if game.room_of(&friend) != game.room_of(who) {
            game.tell(&friend, format!("Your friend {} has come in.", person(&name)));
        }
    }
}

/// Reads a player's balance and, optionally, their problem. Commands typed ahead wait for the
/// answers, or they would see zeros.
pub(super) fn load(game: &mut Game, id: SessionId, who: &str, with_problem: bool) {
    let first = game.tickets + 1;
    bank::refresh_balance(game, who);
    if with_problem {
        working::ask_problem(game, who, 0);
    }
    if let Some(session) = game.sessions.get_mut(&id) {
        session.loading = (first..=game.tickets).collect();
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
