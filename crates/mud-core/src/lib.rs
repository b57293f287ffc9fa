//! The text game as state machines: no connection, no store, no clock.
//!
//! [`Game`] is a world with everybody in it. Lines that people type go in, and what they see comes out, with what
//! has to be kept and what has to be asked. [`classic`] has the rules that the game is built on: places, computers,
//! levels and odds of a course's text game, which can be played by itself, too.

pub mod classic;
pub mod commands;
mod directions;
mod game;
mod names;
pub mod paint;
mod records;
mod things;
mod words;
mod world;

pub use game::{
    Account, Deal, Exit, Game, NotSigned, Output, PasswordChange, Refused, Scene, SessionId, Shown,
    Spot, Ticket, Vitals, Write,
};
pub use names::{NameError, folded};
pub use records::PREFIX;
pub use world::{World, WorldError};
