//! Group behavior on three nodes, whose messages are delivered at once or dropped.

mod leaders;
mod neighbours;
mod saturation;
mod tasks;
mod trio;
mod voters;
mod writes;
