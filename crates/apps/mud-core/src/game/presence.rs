//! Whether a player is in the world: lost connections, and leaving.

use core::time::Duration;

use stdx::Instant;

use crate::game::state::Stage;
use crate::game::{Game, SessionId, Shown, Wake, placement, progress};
use crate::records::{Presence, key};

/// Time for which a disconnected player stays in the world.
const LINGER: Duration = Duration::from_secs(10 * 60);

impl Game {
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
            lose(self, &who);
            self.act(&who, "stares into the distance: the connection is lost.");
        }
    }
}

/// Publishes that a player is present in this region.
pub(super) fn note_presence(game: &mut Game, who: &str, lost: bool) {
    publish_presence(game, who, lost, entered_ms(game, who));
}

pub(super) fn entered_ms(game: &Game, who: &str) -> u64 {
    let presence = game.people.get(who).and_then(|it| it.presence.as_ref());
    presence.map_or(0, |it| it.entered_ms)
}

pub(super) fn publish_presence(game: &mut Game, who: &str, lost: bool, entered_ms: u64) {
    let presence =
        Presence { region: game.region.clone(), lost, since_ms: game.now_ms(), entered_ms };
    let record = crate::records::encode(&presence);
    game.set_presence(who, Some(presence));
    game.store(key("here", who), Some(record));
}

/// Marks a player as disconnected, and starts their timeout.
pub(super) fn lose(game: &mut Game, who: &str) {
    let leaves_at = game.now.after(LINGER);
    if let Some(person) = game.people.get_mut(who) {
        person.session = None;
        person.leaves_at = Some(leaves_at);
    }
    note_presence(game, who, true);
    game.wake_after(LINGER, Wake::Leaves(who.to_owned()));
}

pub(super) fn leave_if_due(game: &mut Game, who: &str) {
    let due = game.people.get(who).and_then(|person| person.leaves_at);
    if due.is_some_and(|due| due <= game.now) {
        leave(game, who, "goes to sleep.");
    }
}

/// Removes a player from the world.
pub(super) fn leave(game: &mut Game, who: &str, how: &str) {
    progress::stop_work(game, who);
    placement::release_quest_things(game, who);
    game.act(who, how);
    game.set_presence(who, None);
    game.store(key("here", who), None);
    if let Some(person) = game.people.get_mut(who) {
        person.leaves_at = None;
        person.missed.clear();
        if let Some(id) = person.session.take() {
            end(game, id);
        }
    }
}

/// `quit`. A client whose input has ended repeats `quit idle`, which is ignored during work.
pub(crate) fn quit(game: &mut Game, who: &str, rest: &str) {
    if rest == "idle" && progress::is_working(game, who) {
        return;
    }
    placement::release_quest_things(game, who);
    game.tell(who, "Goodbye. Everything you have stays yours.");
    leave(game, who, "goes home.");
}

/// Closes a connection after its pending output.
pub(super) fn end(game: &mut Game, id: SessionId) {
    game.sessions.remove(&id);
    game.show(id, Shown::End);
}
