//! The rules of a group, on three nodes whose messages arrive at once or never.

mod leaders;
mod trio;
mod writes;
