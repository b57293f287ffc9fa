//! Stops a pipeline behind a write whose outcome is unknown.
//!
//! That write may still commit, so a later command that ran now could overtake it: an unlock could
//! precede the write that the lock protects. The client cannot have reacted to a reply that it has
//! not received, so everything that has arrived by the time the reply is sent is refused.

use kv_commands::{Command, Control, Handler, Role};

use crate::error::CommandError;

/// The reply to a command that has not run for this reason.
pub(super) const BEHIND_UNKNOWN: CommandError = CommandError::fixed(
    "TRYAGAIN not executed: the outcome of an earlier write in the pipeline is unknown",
);

/// Whether a write of the current pipeline has an unknown outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Doubt(bool);

impl Doubt {
    /// Takes note of the text of an error reply.
    pub(super) fn see_error(&mut self, text: &[u8]) {
        self.0 |= text.starts_with(CommandError::UNKNOWN.text().as_bytes());
    }

    /// Takes note of an encoded reply.
    #[inline]
    pub(super) fn see_reply(&mut self, reply: &[u8]) {
        if let [b'-', text @ ..] = reply {
            self.see_error(text);
        }
    }

    pub(super) const fn is_raised(self) -> bool {
        self.0
    }

    /// Ends the doubt, unless the pipeline goes on.
    #[inline]
    pub(super) fn end_unless(&mut self, has_more: impl FnOnce() -> bool) {
        self.0 = self.0 && has_more();
    }

    /// Whether a command must not run now. Those that only set up the connection may.
    #[inline]
    pub(super) const fn refuses(self, command: Command) -> bool {
        self.0
            && match command.spec.handler {
                Handler::Local => matches!(command.spec.role, Role::Publish { .. }),
                Handler::Control(control) => !matches!(
                    control,
                    Control::Multi
                        | Control::Discard
                        | Control::Watch
                        | Control::Unwatch
                        | Control::Auth
                        | Control::Hello
                ),
                Handler::Read(_) | Handler::Listing(_) | Handler::Write(_) => true,
                Handler::Container(_) => false,
            }
    }
}
