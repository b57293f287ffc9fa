//! The rules of a group, on three nodes whose messages arrive at once or never.

mod leaders;
mod saturation;
mod trio;
mod writes;
