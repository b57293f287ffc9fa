//! Changing a password from inside the game.
//!
//! Clients resume a lost connection with a token over the string in [`Shown::Playing`]. That string
//! includes the time of the last password change, so a change revokes all earlier tokens.

use stdx::Instant;

use crate::game::identity::base;
use crate::game::login::PASSWORD_MIN;
use crate::game::state::Dialog;
use crate::game::{Game, NotSigned, PasswordChange, SessionId, Shown};
use crate::paint::{bad, good};
use crate::records::{encode, key};

impl Game {
    /// `password`
    pub(crate) fn password(&mut self, who: &str, _: &str) {
        let Some(id) = self.people.get(who).and_then(|it| it.session) else {
            return;
        };
        // Work would replace the prompt.
        self.interrupt_work(who);
        self.tell(who, "Change your password. An empty line cancels.");
        self.show(id, Shown::Secret(true));
        self.prompt_dialog(id, Dialog::default(), "Current password: ");
    }

    fn prompt_dialog(&mut self, id: SessionId, dialog: Dialog, prompt: &str) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.dialog = Some(dialog);
        }
        self.show(id, Shown::Prompt(prompt.to_owned()));
    }

    pub(super) fn answer_dialog(
        &mut self,
        id: SessionId,
        who: &str,
        mut dialog: Dialog,
        line: String,
    ) {
        if line.is_empty() {
            return self.end_dialog(id, "Your password stays as it is.".to_owned());
        }
        dialog.0.push(line);
        match &dialog.0[..] {
            [_] => self.prompt_dialog(id, dialog, "New password: "),
            // Checked only after the third line, which would otherwise be run as a command.
            [_, _] => self.prompt_dialog(id, dialog, "The same again: "),
            [_, new, _] if new.chars().count() < PASSWORD_MIN => {
                self.end_dialog(
                    id,
                    bad(&format!("That is too short: {PASSWORD_MIN} characters at least.")),
                );
            }
            [old, new, again] if new == again => {
                let change = PasswordChange {
                    name: base(who).to_owned(),
                    old: old.clone(),
                    new: new.clone(),
                };
                self.hold(who);
                self.changing.insert(id, who.to_owned());
                self.output.passwords.push((id, change));
            }
            _ => self.end_dialog(id, bad("The passwords do not match.")),
        }
    }

    fn end_dialog(&mut self, id: SessionId, text: String) {
        self.show(id, Shown::Secret(false));
        self.show(id, Shown::Text(text));
        self.show(id, Shown::Prompt("> ".to_owned()));
    }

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
            self.keep(key("password", &who), Some(record));
            self.show(id, Shown::Playing(self.subject(&who)));
        }
        let text = match answer {
            Ok(()) => good("Your password is changed."),
            Err(NotSigned::Later(why)) => {
                bad(&format!("The change could not be confirmed ({why})."))
            }
            Err(_) => bad("That is not your current password."),
        };
        self.end_dialog(id, text);
        self.go_on(id);
    }

    /// What a resume token for a character is issued for.
    pub(super) fn subject(&self, who: &str) -> String {
        match self.people.get(who).map_or(0, |it| it.password_ms) {
            0 => who.to_owned(),
            changed_ms => format!("{who} {changed_ms}"),
        }
    }

    /// The character of a token's subject, unless the token has been revoked.
    pub(super) fn bearer<'a>(&self, subject: &'a str) -> Option<&'a str> {
        let who = subject.split_once(' ').map_or(subject, |(who, _)| who);
        (self.is_registered(who) && self.subject(who) == subject).then_some(who)
    }
}
