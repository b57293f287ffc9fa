//! The game server's metrics and readiness.

use monitor::{Exposition, Refusal, Reply, Service, reply};
use tokio::sync::watch;

use crate::relay::RelayHandle;

/// The state that the supervisor publishes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Instances {
    /// Instances of the game that have become ready.
    pub(crate) started: u64,
    /// Whether the latest one still serves.
    pub(crate) is_serving: bool,
}

/// The sources of the server's pages.
#[derive(Debug)]
pub(crate) struct Pages {
    pub(crate) relay: RelayHandle,
    pub(crate) instances: watch::Receiver<Instances>,
}

impl Service for Pages {
    fn check_ready(&self) -> Reply<'_, ()> {
        let is_serving = self.instances.borrow().is_serving;
        reply(match is_serving {
            true if self.relay.is_paused() => Err(Refusal::unavailable(
                "the game is paused, because it cannot write to its data directory",
            )),
            true => Ok(()),
            false => Err(Refusal::unavailable("the game is restarting or stopping")),
        })
    }

    fn metrics(&self) -> Reply<'_, Exposition> {
        let (mut text, relay) = (Exposition::default(), &self.relay);
        let help = "Players who are signed in at this server.";
        text.value("kontiki_mud_players", help, relay.playing());
        let help = "Telnet and browser connections accepted.";
        text.value("kontiki_mud_connections_total", help, relay.accepted());
        let restarts = self.instances.borrow().started.saturating_sub(1);
        let help = "Restarts of the game, on request or after a failure.";
        text.value("kontiki_mud_restarts_total", help, restarts);
        reply(Ok(text))
    }
}
