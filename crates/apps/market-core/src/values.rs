//! Amounts, times, parties and texts, with their limits and refusals. They depend on nothing else.

pub mod limits;
pub(crate) mod moment;
pub(crate) mod money;
pub(crate) mod party;
pub(crate) mod refusal;
pub(crate) mod text;
