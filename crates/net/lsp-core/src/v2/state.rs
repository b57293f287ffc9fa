//! The state transitions of a version 2 connection, as a table.
//!
//! As in version 1, [`State::next`] is the whole table, and no other code decides a transition.
//! There are two more states: a server's connection whose handshake is not confirmed yet, and a
//! drained one that is sending its close frame.

#[cfg(test)]
use core::fmt;

use crate::state::Phase;

/// A connection's lifecycle state.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum State {
    /// A client's offer is in flight.
    Connecting,
    /// A server's Accept is in flight. The connection is not reported to the application yet.
    Accepting,
    /// Data flows in both directions.
    Open,
    /// Closed by the application; what it wrote before is still being delivered.
    Draining,
    /// Everything was delivered, and the close frame is being sent.
    Closing,
    /// Closed.
    Closed,
    /// Ended by the peer, a timeout or a protocol violation.
    Lost,
}

/// An event that changes a connection's state.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum Trigger {
    /// The peer proved that it has the keys.
    Established,
    /// The application closes the connection.
    CloseRequested,
    /// All written messages are acknowledged.
    Drained,
    /// The close frame was acknowledged, or has reached its retransmission limit.
    PeerNotified,
    /// The peer closed the connection.
    PeerClosed,
    /// The peer sent a stateless reset.
    Reset,
    /// The peer violated the protocol.
    Violation,
    /// The peer was silent for `epoch_limit` epochs.
    SilenceLimit,
}

impl State {
    /// All states, in lifecycle order.
    #[cfg(test)]
    pub(crate) const ALL: [Self; 7] = [
        Self::Connecting,
        Self::Accepting,
        Self::Open,
        Self::Draining,
        Self::Closing,
        Self::Closed,
        Self::Lost,
    ];

    /// The state after `trigger`; `None` where it can't happen or changes nothing.
    // spec: LSP2-7.1
    pub(crate) const fn next(self, trigger: Trigger) -> Option<Self> {
        match (self, trigger) {
            (Self::Connecting | Self::Accepting, Trigger::Established) => Some(Self::Open),
            (Self::Connecting | Self::Accepting, Trigger::CloseRequested)
            | (Self::Accepting, Trigger::SilenceLimit)
            | (
                Self::Closing,
                Trigger::PeerNotified
                | Trigger::PeerClosed
                | Trigger::Reset
                | Trigger::Violation
                | Trigger::SilenceLimit,
            ) => Some(Self::Closed),
            (Self::Open, Trigger::CloseRequested) => Some(Self::Draining),
            (Self::Draining, Trigger::Drained) => Some(Self::Closing),
            (Self::Connecting, Trigger::SilenceLimit)
            | (
                Self::Open | Self::Draining,
                Trigger::PeerClosed | Trigger::Reset | Trigger::Violation | Trigger::SilenceLimit,
            ) => Some(Self::Lost),
            (
                Self::Connecting | Self::Accepting,
                Trigger::Drained
                | Trigger::PeerNotified
                | Trigger::PeerClosed
                | Trigger::Reset
                | Trigger::Violation,
            )
            | (Self::Open, Trigger::Established | Trigger::Drained | Trigger::PeerNotified)
            | (
                Self::Draining,
                Trigger::Established | Trigger::CloseRequested | Trigger::PeerNotified,
            )
            | (Self::Closing, Trigger::Established | Trigger::CloseRequested | Trigger::Drained)
            | (Self::Closed | Self::Lost, _) => None,
        }
    }

    /// Whether the connection is over.
    pub(crate) const fn is_over(self) -> bool {
        matches!(self, Self::Closed | Self::Lost)
    }

    /// The corresponding version 1 phase.
    pub(crate) const fn phase(self) -> Phase {
        match self {
            Self::Connecting | Self::Accepting => Phase::Connecting,
            Self::Open => Phase::Open,
            Self::Draining | Self::Closing => Phase::Draining,
            Self::Closed => Phase::Closed,
            Self::Lost => Phase::Lost,
        }
    }
}

#[cfg(test)]
impl Trigger {
    /// All triggers.
    pub(crate) const ALL: [Self; 8] = [
        Self::Established,
        Self::CloseRequested,
        Self::Drained,
        Self::PeerNotified,
        Self::PeerClosed,
        Self::Reset,
        Self::Violation,
        Self::SilenceLimit,
    ];
}

#[cfg(test)]
/// The table as Markdown: one row per state, one column per trigger.
pub(crate) struct TransitionTable;

#[cfg(test)]
impl fmt::Display for TransitionTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "| state |")?;
        for trigger in Trigger::ALL {
            write!(f, " {trigger:?} |")?;
        }
        write!(f, "\n| --- |{}", " --- |".repeat(Trigger::ALL.len()))?;
        for state in State::ALL {
            write!(f, "\n| {state:?} |")?;
            for trigger in Trigger::ALL {
                match state.next(trigger) {
                    Some(next) => write!(f, " {next:?} |")?,
                    None => write!(f, " - |")?,
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    // spec: LSP2-7.1
    #[test]
    fn the_table_is_the_specifications() {
        let table = TransitionTable.to_string();
        expect![[r#"
            | state | Established | CloseRequested | Drained | PeerNotified | PeerClosed | Reset | Violation | SilenceLimit |
            | --- | --- | --- | --- | --- | --- | --- | --- | --- |
            | Connecting | Open | Closed | - | - | - | - | - | Lost |
            | Accepting | Open | Closed | - | - | - | - | - | Closed |
            | Open | - | Draining | - | - | Lost | Lost | Lost | Lost |
            | Draining | - | - | Closing | - | Lost | Lost | Lost | Lost |
            | Closing | - | - | - | Closed | Closed | Closed | Closed | Closed |
            | Closed | - | - | - | - | - | - | - | - |
            | Lost | - | - | - | - | - | - | - | - |"#]].assert_eq(&table);
        let spec = include_str!("../../../../../docs/spec/lsp2.md");
        assert!(spec.contains(&table), "docs/spec/lsp2.md has another table");
    }

    #[test]
    fn what_is_over_stays_over() {
        for state in State::ALL.into_iter().filter(|state| state.is_over()) {
            for trigger in Trigger::ALL {
                assert_eq!(state.next(trigger), None);
            }
        }
    }
}
