//! Changing a password from inside the game.
//!
//! Clients resume a lost connection with a token over the string in [`Shown::Playing`]. That string
//! includes the time of the last password change, so a change revokes all earlier tokens.

use stdx::Instant;

use crate::game::identity::base;
use crate::game::login::PASSWORD_MIN;
use crate::game::state::Dialog;
use crate::game::{Game, NotSigned, PasswordChange, SessionId, Shown, identity, input, progress};
use crate::paint::{bad, good};
use crate::records::{encode, key};

impl Game {
    /// The answer to a [`PasswordChange`].
    pub fn on_password_changed(
        &mut self,
        now: Instant,
        id: SessionId,
        answer: Result<(), NotSigned>,
    ) {
        self.now = now;
        // Tokens are revoked even if the connection is gone by now.
        let Some(who) = self.changing.remove(&id) else {
            return;
        };
        // A change that was not confirmed may have been stored.
        if matches!(answer, Ok(()) | Err(NotSigned::Later(_))) {
            let now_ms = self.now_ms();
            let person = self.people.entry(who.clone()).or_default();
            person.password_ms = now_ms.max(person.password_ms + 1);
            let record = encode(&person.password_ms);
            self.store(key("password", &who), Some(record));
            self.show(id, Shown::Playing(identity::subject_of(self, &who)));
        }
        let text = match answer {
            Ok(()) => good("Your password is changed."),
            Err(NotSigned::Later(why)) => {
                bad(&format!("The change could not be confirmed ({why})."))
            }
            Err(_) => bad("That is not your current password."),
        };
        end_dialog(self, id, text);
        input::resume(self, id);
    }
}

/// `password`
pub(crate) fn password(game: &mut Game, who: &str, _: &str) {
    let Some(id) = game.people.get(who).and_then(|it| it.session) else {
        return;
    };
    // Work would replace the prompt.
    progress::interrupt_work(game, who);
    game.tell(who, "Change your password. An empty line cancels.");
    game.show(id, Shown::Secret(true));
    prompt_dialog(game, id, Dialog::default(), "Current password: ");
}

fn prompt_dialog(game: &mut Game, id: SessionId, dialog: Dialog, prompt: &str) {
    if let Some(session) = game.sessions.get_mut(&id) {
        session.dialog = Some(dialog);
    }
    game.show(id, Shown::Prompt(prompt.to_owned()));
}

pub(super) fn answer_dialog(
    game: &mut Game,
    id: SessionId,
    who: &str,
    mut dialog: Dialog,
    line: String,
) {
    if line.is_empty() {
        return end_dialog(game, id, "Your password stays as it is.".to_owned());
    }
    dialog.0.push(line);
    match &dialog.0[..] {
        [_] => prompt_dialog(game, id, dialog, "New password: "),
        // Checked only after the third line, which would otherwise be run as a command.
        [_, _] => prompt_dialog(game, id, dialog, "The same again: "),
        [_, new, _] if new.chars().count() < PASSWORD_MIN => {
            end_dialog(
                game,
                id,
                bad(&format!("That is too short: {PASSWORD_MIN} characters at least.")),
            );
        }
        [old, new, again] if new == again => {
            let change =
                PasswordChange { name: base(who).to_owned(), old: old.clone(), new: new.clone() };
            game.hold(who);
            game.changing.insert(id, who.to_owned());
            game.output.passwords.push((id, change));
        }
        _ => end_dialog(game, id, bad("The passwords do not match.")),
    }
}

fn end_dialog(game: &mut Game, id: SessionId, text: String) {
    game.show(id, Shown::Secret(false));
    game.show(id, Shown::Text(text));
    game.show(id, Shown::Prompt("> ".to_owned()));
}
