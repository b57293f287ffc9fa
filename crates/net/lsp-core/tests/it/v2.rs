//! Version 2 tests: also in virtual time, but with their own network model.

mod goodput;
mod handshake;
mod lifecycle;
mod migration;
mod net;
mod path;
mod soak;
mod unauthenticated;
