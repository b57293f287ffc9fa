//! Internal: the text game as a pure state machine, without I/O or a clock.
//!
//! [`Game`] takes players' input and returns their output, the writes to store, and requests for
//! coins and accounts. [`World`] is a parsed world file. [`classic`] has the rules of the CMU
//! 15-440 coin-mining game, which are also the defaults for world files.

pub mod classic;
pub mod commands;
mod directions;
mod game;
mod names;
pub mod paint;
mod records;
mod speech;
mod standing;
mod things;
mod words;
mod world;

pub use game::{
    Account, COMMAND_COST, Deal, Exit, Game, NotSigned, Output, PasswordChange, Refused, Scene,
    SessionId, Shown, Spot, Ticket, Vitals, Write,
};
pub use names::{NameError, folded};
pub use records::PREFIX;
pub use world::{World, WorldError};
