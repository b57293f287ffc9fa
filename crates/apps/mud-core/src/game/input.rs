//! Queues each connection's lines, and dispatches them within its rate limit.

use core::time::Duration;

use stdx::Instant;

use crate::commands::{self, Command};
use crate::game::state::Stage;
use crate::game::{
    COMMAND_COST, Game, SessionId, Shown, Wake, identity, login, moving, password, status,
};
use crate::paint::{bad, clean, exit};
use crate::records::Role;
use crate::words::{collapsed, first, normalized};

/// The limit on queued lines per connection.
const QUEUE_MAX: usize = 100;
/// Input lines are truncated to this many characters.
const LINE_MAX: usize = 1_000;
/// The size of the token bucket: see [`COMMAND_COST`].
const COMMAND_CREDIT: Duration = Duration::from_secs(3);

impl Game {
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
        serve(self, id);
    }
}

/// Runs a connection's queued lines, within its rate limit.
pub(super) fn serve(game: &mut Game, id: SessionId) {
    while let Some(session) = game.sessions.get_mut(&id) {
        if session.waits || !session.loading.is_empty() || session.queue.is_empty() {
            return;
        }
        let free_at = session.free_at;
        if free_at > game.now.after(COMMAND_CREDIT) {
            let wait = free_at.since(game.now.after(COMMAND_CREDIT));
            return game.wake_after(wait, Wake::Session(id));
        }
        session.free_at = free_at.max(game.now).after(COMMAND_COST);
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
                    Some(dialog) => password::answer_dialog(game, id, &who, dialog, line),
                    None => execute(game, &who, &line),
                }
                status::update(game, &who);
            }
            _ => login::greet(game, id, &line),
        }
    }
}

/// Resumes a connection's input after a request has completed.
pub(super) fn resume(game: &mut Game, id: SessionId) {
    if let Some(session) = game.sessions.get_mut(&id) {
        session.waits = false;
        serve(game, id);
    }
}

pub(super) fn release(game: &mut Game, who: &str) {
    if let Some(id) = game.people.get(who).and_then(|person| person.session) {
        resume(game, id);
    }
}

/// Parses and executes a command line.
fn execute(game: &mut Game, who: &str, line: &str) {
    // Padding could push a player's text to the start of a row, where it looks like the game's.
    let line = &collapsed(line);
    if line.is_empty() {
        return;
    }
    // 'hello and :smiles need no space.
    let short = line.chars().next().filter(|mark| "'\":?".contains(*mark));
    let (word, rest) = match short {
        Some(mark) => line.split_at(mark.len_utf8()),
        None => first(line),
    };
    let may = permissions(game, who);
    if !commands::ESSENTIAL.contains(&normalized(line).as_str())
        && moving::try_exit(game, who, line)
    {
        return;
    }
    let command = commands::find(unaliased(game, word), &may);
    if let Some(command) = command {
        return (command.run)(game, who, rest.trim());
    }
    let text = match commands::meant(word) {
        Some(meant) => format!("There is no {word}. Did you mean {}?", exit(meant)),
        None => format!("There is no {word} here. {} lists what there is.", exit("help")),
    };
    game.tell(who, text);
}

/// The command that a word stands for in this world.
fn unaliased<'a>(game: &'a Game, word: &'a str) -> &'a str {
    game.world.aliases.get(&normalized(word)).map_or(word, String::as_str)
}

/// A predicate for the commands that a player may use.
fn permissions(game: &Game, who: &str) -> impl Fn(&Command) -> bool + use<> {
    let roles = Role::ALL.map(|role| identity::has_role(game, who, role));
    move |command: &Command| match command.role() {
        None => true,
        Some(role) => Role::ALL.iter().zip(roles).any(|(it, has)| *it == role && has),
    }
}

/// `help`
pub(crate) fn help(game: &mut Game, who: &str, rest: &str) {
    let may = permissions(game, who);
    let text = if rest.is_empty() {
        let aliases = game.world.aliases.iter();
        let aliases: Vec<String> =
            aliases.map(|(alias, to)| format!("{} ({to})", exit(alias))).collect();
        let mut text = commands::overview(may);
        if !aliases.is_empty() {
            text += &format!("\nAlso, in this world: {}", aliases.join(", "));
        }
        text
    } else if let Some(command) = commands::find(unaliased(game, first(rest).0), &may) {
        commands::page(command)
    } else {
        format!("There is no {rest}. {} lists what there is.", exit("help"))
    };
    game.tell(who, text);
}
