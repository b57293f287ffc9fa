//! The parts of the game's state that belong to its features: dialogs, work, trades, contests.
//!
//! They are plain data, so that the game can hold them without depending on the features' code.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use stdx::Instant;

/// The step of the sign-in dialog that a connection is at.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) enum Stage {
    Name,
    /// Asks for this player's password, and counts the failed attempts.
    Password(String, u8),
    /// Asks for the code that registering an administrator's name takes.
    Code(String),
    /// Asks whether to register this name.
    IsNew(String),
    Choose(String),
    Repeat(String, String),
    /// Asks a new player about a screen reader.
    Reader(String),
    Playing(String),
}

/// The answers typed so far. Never stored.
#[derive(Default)]
pub(super) struct Dialog(pub(super) Vec<String>);

/// Omits the passwords.
impl core::fmt::Debug for Dialog {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Dialog")
    }
}

/// A player's work in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    pub(super) kind: Kind,
    pub(super) due: Instant,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Kind {
    /// With the attempts left.
    Mine(u32),
    /// With the problem's number of solutions when the player joined.
    Solve(u64),
    /// Waiting for the first read of the problem's counter.
    Read,
    /// A contest, by number.
    Fight(usize),
}

/// The totals since a player last started to mine or solve.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Progress {
    pub(super) attempts: u32,
    /// The coins that were mined.
    pub(super) found: u64,
    /// The results of single attempts are no longer shown.
    pub(super) is_quiet: bool,
}

/// The purpose of a request in flight.
#[derive(Clone, Debug)]
pub(super) enum Pending {
    /// Refreshes a player's balance.
    Known(String),
    /// Coins that were mined.
    Mined(String, u64),
    Bought(String, Purchase),
    Reward(Claim),
    Paid {
        from: String,
        to: String,
        amount: u64,
    },
    Traded(Offer),
    /// Steps of the problem of a level.
    Worked(String, usize, u64),
}

/// The change to a character that a payment in the shop stores.
#[derive(Clone, Debug)]
pub(super) struct Purchase {
    pub(super) good: String,
    pub(super) count: u64,
    /// The units that the character has afterwards.
    pub(super) total: u64,
    pub(super) at_ms: u64,
}

/// An offer to sell a thing for coins.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Offer {
    pub(super) seller: String,
    pub(super) buyer: String,
    pub(super) thing: String,
    pub(super) price: u64,
    /// It replaced other terms that the buyer had not answered. `accept` may refer to those, so
    /// the first one only repeats the new terms.
    #[serde(default)]
    pub(super) is_changed: bool,
    /// Kept until the buyer answers, so that withdrawing and offering again counts as a change.
    #[serde(default)]
    pub(super) is_withdrawn: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Claim {
    pub(super) who: String,
    /// The key of its receipt: character and reward.
    pub(super) receipt: String,
    /// Grows with each occasion on which a repeatable reward can be earned.
    pub(super) serial: u64,
    pub(super) coins: u64,
    /// What the player is told it is for; empty for a silent payment.
    pub(super) what: String,
    pub(super) payer: String,
    pub(super) claimed_in: String,
}

#[derive(Debug, Default)]
pub(super) struct Rewards {
    pub(super) claims: BTreeMap<String, Claim>,
    /// The highest serial paid for each reward.
    pub(super) receipts: BTreeMap<String, u64>,
    /// Receipts whose payment is in flight.
    pub(super) paying: BTreeSet<String>,
}

/// The state of one contest.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Round {
    pub(super) is_running: bool,
    /// The time of its next start or end.
    #[serde(with = "crate::records::moment")]
    pub(super) turns_at: Option<Instant>,
    pub(super) scores: BTreeMap<String, u64>,
    /// The steps left in a fight.
    pub(super) left: u64,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Letter {
    pub(super) at_ms: u64,
    pub(super) from: String,
    pub(super) text: String,
    /// Listed to the recipient. Only such letters are cleared.
    #[serde(skip)]
    pub(super) is_read: bool,
}

/// The region's state for the next run.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct SavedRegion {
    /// Keyed by `planned_restart::round_key`.
    pub(super) rounds: BTreeMap<String, Round>,
    pub(super) offers: Vec<Offer>,
    /// The sign-in stage of each connection without a player.
    pub(super) stages: BTreeMap<u64, Stage>,
    /// See [`super::Relay::delivered`]. Earlier releases do not save it.
    #[serde(rename = "talks_heard")]
    pub(super) talks_delivered: Option<BTreeMap<String, u64>>,
}

/// One player's state for the next run.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct SavedPlayer {
    pub(super) work: Option<Kind>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) progress: Option<Progress>,
    /// The size of the problem whose solutions [`Kind::Solve`] counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) problem_steps: Option<u64>,
    /// The level that names that problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) level: Option<String>,
    pub(super) missed: VecDeque<String>,
    pub(super) last_from: Option<String>,
    /// Lines that were typed ahead.
    pub(super) typed: VecDeque<String>,
    /// A password change was in progress, and starts over.
    pub(super) resumes_dialog: bool,
}
