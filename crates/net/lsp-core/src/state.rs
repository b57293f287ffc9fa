//! A connection's state transitions, as a table.
//!
//! A connection has five phases and four triggers. [`Phase::next`] is the whole transition table,
//! and no other code decides a transition. A test prints every phase against every trigger, and the
//! table in `docs/spec/lsp.md` is its output.
//!
//! ```text
//!              Acknowledged           CloseRequested            Drained
//!  Connecting --------------> Open -------------------> Draining -------> Closed
//!      |  \                     |                           |               ^
//!      |   `----------- CloseRequested ------------------------------------'
//!      |                        |                           |
//!      `---- SilenceLimit ------+------ SilenceLimit -------'---> Lost
//! ```
//!
//! Version 1 has no close message: a peer that has closed stops sending, and the other side
//! declares it lost. `Closed` therefore results only from a local close.

use core::fmt;

/// A connection's lifecycle phase.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Phase {
    /// A client's Connect is in flight. Servers skip this phase.
    Connecting,
    /// Data flows in both directions.
    Open,
    /// Closed by the application; what it wrote before is still being delivered.
    Draining,
    /// Closed, and everything that was written was acknowledged.
    Closed,
    /// The peer timed out: it was silent for `epoch_limit` epochs.
    Lost,
}

/// An event that changes a connection's phase.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Trigger {
    /// The server acknowledged the Connect.
    Acknowledged,
    /// The application closes the connection.
    CloseRequested,
    /// All written messages are acknowledged.
    Drained,
    /// The peer was silent for `epoch_limit` epochs.
    SilenceLimit,
}

impl Phase {
    /// All phases, in lifecycle order.
    pub const ALL: [Self; 5] =
        [Self::Connecting, Self::Open, Self::Draining, Self::Closed, Self::Lost];

    /// The phase after `trigger`; `None` where it can't happen or changes nothing.
    // spec: LSP-7.1
    #[must_use]
    pub const fn next(self, trigger: Trigger) -> Option<Self> {
        match (self, trigger) {
            (Self::Connecting, Trigger::Acknowledged) => Some(Self::Open),
            (Self::Connecting, Trigger::CloseRequested) => Some(Self::Closed),
            (Self::Connecting, Trigger::Drained) => None,
            (Self::Open, Trigger::Acknowledged | Trigger::Drained) => None,
            (Self::Open, Trigger::CloseRequested) => Some(Self::Draining),
            (Self::Draining, Trigger::Acknowledged | Trigger::CloseRequested) => None,
            (Self::Draining, Trigger::Drained) => Some(Self::Closed),
            (Self::Connecting | Self::Open | Self::Draining, Trigger::SilenceLimit) => {
                Some(Self::Lost)
            }
            (Self::Closed | Self::Lost, _) => None,
        }
    }

    /// Whether the connection is over: it sends nothing more and has no timer.
    #[must_use]
    pub const fn is_over(self) -> bool {
        matches!(self, Self::Closed | Self::Lost)
    }
}

impl Trigger {
    /// All triggers.
    pub const ALL: [Self; 4] =
        [Self::Acknowledged, Self::CloseRequested, Self::Drained, Self::SilenceLimit];
}

/// The table as Markdown: one row per phase, one column per trigger.
#[derive(Clone, Copy, Debug)]
pub struct TransitionTable;

impl fmt::Display for TransitionTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "| phase |")?;
        for trigger in Trigger::ALL {
            write!(f, " {trigger:?} |")?;
        }
        write!(f, "\n| --- |{}", " --- |".repeat(Trigger::ALL.len()))?;
        for phase in Phase::ALL {
            write!(f, "\n| {phase:?} |")?;
            for trigger in Trigger::ALL {
                match phase.next(trigger) {
                    Some(next) => write!(f, " {next:?} |")?,
                    None => write!(f, " - |")?,
                }
            }
        }
        Ok(())
    }
}
