//! What the game exchanges with its driver: messages to clients, requests, and their answers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A connection.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct SessionId(pub u64);

/// The effects of a batch of inputs.
#[derive(Debug, Default)]
pub struct Output {
    /// Writes, to be stored atomically.
    pub keep: Vec<Write>,
    /// To be shown in this order, once everything above is durable.
    pub show: Vec<(SessionId, Shown)>,
    /// Coin transactions. The result goes to [`crate::Game::on_banked`].
    pub bank: Vec<(Ticket, Deal, Vec<Write>)>,
    /// Sign-ins and sign-ups. The answer goes to [`crate::Game::on_signed`].
    pub sign: Vec<(SessionId, Account)>,
    /// Password changes. The answer goes to [`crate::Game::on_password_changed`].
    pub passwords: Vec<(SessionId, PasswordChange)>,
    /// The connection of an administrator who has requested a restart.
    pub restart: Option<SessionId>,
}

impl Output {
    /// Whether there is nothing to do.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.keep.is_empty()
            && self.show.is_empty()
            && self.bank.is_empty()
            && self.sign.is_empty()
            && self.passwords.is_empty()
            && self.restart.is_none()
    }
}

/// A key and its new value.
pub type Write = (String, Option<String>);

/// A message to a client.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Shown {
    /// A paragraph; see [`crate::paint`].
    Text(String),
    /// Sets the prompt.
    Prompt(String),
    /// Turns hidden input on or off.
    Secret(bool),
    /// Turns screen reader mode on or off: no colours, no repeated prompts.
    Reader(bool),
    /// An opaque identity with which [`crate::Game::on_return`] resumes this player. A password change
    /// replaces it.
    Playing(String),
    /// The player's room, as structured data.
    Scene(Scene),
    /// The player's status, as structured data.
    Vitals(Vitals),
    /// The end of the connection.
    End,
}

/// A player's status, for clients to display.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Vitals {
    /// The name.
    pub name: String,
    /// The level.
    pub level: String,
    /// The cached balance.
    pub coins: u64,
    /// The player's power.
    pub power: u64,
    /// Steps until the problem of the level is solved.
    pub left: u64,
    /// The problem's total steps.
    pub steps: u64,
}

/// A player's room, as structured data for clients.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Scene {
    /// The room's id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The exits and their destination rooms.
    pub exits: BTreeMap<String, String>,
    /// The surrounding rooms, starting with this one. Empty for clients that draw no map.
    pub map: Vec<Spot>,
}

/// A room on a map.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Spot {
    /// The room's id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The horizontal offset from the map's centre; positive is right.
    pub x: i32,
    /// The vertical offset from the map's centre; positive is down.
    pub y: i32,
    /// Exits that are drawn.
    pub exits: Vec<Exit>,
}

/// A line on a map.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Exit {
    /// The horizontal component; positive is right.
    pub x: i32,
    /// The vertical component; positive is down.
    pub y: i32,
}

/// A request id.
pub type Ticket = u64;

/// An operation on an account or a counter. The answer is its new value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Deal {
    /// Reads a balance.
    Look(String),
    /// Credits an account.
    Earn(String, u64),
    /// Debits an account.
    Pay(String, u64),
    /// Transfers coins between accounts.
    Move {
        /// The payer.
        from: String,
        /// The payee.
        to: String,
        /// The number of coins.
        amount: u64,
    },
    /// Adds steps to a problem's counter. The answer is the new total.
    Work {
        /// The problem's name.
        problem: String,
        /// The steps to add; zero only reads.
        steps: u64,
    },
}

/// The reason a [`Deal`] failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Refused {
    /// The balance is only this many coins.
    TooLittle(u64),
    /// The balance suffices, but this region's share is only this many coins.
    Elsewhere(u64),
    /// The store is unavailable, for this reason.
    Later(String),
}

/// A sign-in or sign-up request.
#[derive(Clone, Eq, PartialEq)]
pub enum Account {
    /// Signs in to an existing account.
    SignIn {
        /// The folded name.
        name: String,
        /// The password as it was typed.
        password: String,
    },
    /// Creates an account.
    SignUp {
        /// The folded name.
        name: String,
        /// The password as it was typed.
        password: String,
    },
}

/// Omits the password.
impl core::fmt::Debug for Account {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::SignIn { name, .. } => write!(f, "{name} signs in"),
            Self::SignUp { name, .. } => write!(f, "{name} signs up"),
        }
    }
}

/// A request to replace the password of an account.
#[derive(Clone, Eq, PartialEq)]
pub struct PasswordChange {
    /// The account's name.
    pub name: String,
    /// The current password, as typed. It has not been checked.
    pub old: String,
    /// The new password.
    pub new: String,
}

/// Omits the passwords.
impl core::fmt::Debug for PasswordChange {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} changes the password", self.name)
    }
}

/// The reason a sign-in, sign-up or password change failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NotSigned {
    /// The password is wrong.
    Wrong,
    /// The name has an account already.
    Taken,
    /// The name is known, but its account is in another region.
    Elsewhere,
    /// Accounts are unavailable, for this reason.
    Later(String),
}
