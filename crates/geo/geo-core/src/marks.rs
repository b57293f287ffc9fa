//! Membership and clock information that travels in the spare bits of a packet's flags.

const STAGE_SHIFT: u32 = 4;
const REJECTION_SHIFT: u32 = 6;
const CONTESTED: u64 = 1 << 8;
const ADDRESSEE_SHIFT: u32 = 10;
const HAS_SLOW_SOURCE: u64 = 1 << 44;
const BOUNDS_LAG: u64 = 1 << 45;
const IS_EXPRESS: u64 = 1 << 46;
const HAS_TRANSACTIONS: u64 = 1 << 61;
const READS_GENERATIONS: u64 = 1 << 62;

/// What every packet declares: it has marks, and its sender reads a trailer, and reads and writes
/// generations.
const CAPABILITIES: u64 = 1 << 3 | 1 << 42 | READS_GENERATIONS | 1 << 63;

/// A signed number without a meaning follows the packet's fields.
pub(crate) const HAS_TRAILER: u64 = 1 << 43;

/// The information in a packet beyond the fields of [`Packet`](crate::Packet).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "one for each flag on the wire")]
pub(crate) struct Marks {
    pub(crate) stage: Stage,
    /// Set on a packet whose only purpose is to reject the receiver.
    pub(crate) rejection: Option<Rejection>,
    /// Another process used the receiver's name a moment ago, and may still be running.
    pub(crate) is_contested: bool,
    /// The [`addressee`] of a packet for a member; 0 for one sent to a `--join` address.
    pub(crate) addressee: u32,
    /// The sender's feed may contain transactions.
    pub(crate) has_transactions: bool,
    /// One of the sender's inbound links is slower than the writes.
    pub(crate) has_slow_source: bool,
    /// The lag that the sender reports is never less than the true one.
    pub(crate) bounds_lag: bool,
    /// The packet takes [`Lane::Express`](crate::Lane::Express).
    pub(crate) is_express: bool,
}

/// The sender's progress in joining a store.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Stage {
    /// It belongs to no store yet.
    #[default]
    Joining,
    /// As `Joining`, but it has met every region that it knows of.
    Ready,
    /// It holds the history of a store.
    Established,
}

/// The reason for rejecting a region.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Rejection {
    OtherStore,
    NameTaken,
}

/// A nonzero hash of a region's name.
pub(crate) fn addressee(region: &str) -> u32 {
    crc32c::crc32c(region.as_bytes()).max(1)
}

impl Marks {
    pub(crate) fn flags(self) -> u64 {
        let stage: u64 = match self.stage {
            Stage::Joining => 0,
            Stage::Ready => 1,
            Stage::Established => 2,
        };
        let rejection: u64 = match self.rejection {
            None => 0,
            Some(Rejection::OtherStore) => 1,
            Some(Rejection::NameTaken) => 2,
        };
        CAPABILITIES
            | stage << STAGE_SHIFT
            | rejection << REJECTION_SHIFT
            | if self.is_contested { CONTESTED } else { 0 }
            | u64::from(self.addressee) << ADDRESSEE_SHIFT
            | if self.has_slow_source { HAS_SLOW_SOURCE } else { 0 }
            | if self.bounds_lag { BOUNDS_LAG } else { 0 }
            | if self.is_express { IS_EXPRESS } else { 0 }
            | if self.has_transactions { HAS_TRANSACTIONS } else { 0 }
    }

    /// `None` if the sender cannot read generations. A rejection need not declare that it can.
    pub(crate) fn of_flags(flags: u64) -> Option<Self> {
        let [a, b, c, d, ..] = (flags >> ADDRESSEE_SHIFT).to_le_bytes();
        (flags & (READS_GENERATIONS | 3 << REJECTION_SHIFT) != 0).then_some(Self {
            stage: match flags >> STAGE_SHIFT & 3 {
                0 => Stage::Joining,
                1 => Stage::Ready,
                _ => Stage::Established,
            },
            rejection: match flags >> REJECTION_SHIFT & 3 {
                0 => None,
                1 => Some(Rejection::OtherStore),
                _ => Some(Rejection::NameTaken),
            },
            is_contested: flags & CONTESTED != 0,
            addressee: u32::from_le_bytes([a, b, c, d]),
            has_slow_source: flags & HAS_SLOW_SOURCE != 0,
            // Beside a trailer, these bits have another meaning.
            bounds_lag: flags & (BOUNDS_LAG | HAS_TRAILER) == BOUNDS_LAG,
            is_express: flags & (IS_EXPRESS | HAS_TRAILER) == IS_EXPRESS,
            has_transactions: flags & HAS_TRANSACTIONS != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Packet;

    #[test]
    fn marks_round_trip_and_leave_the_packet_unchanged() {
        let packet = Packet::default();
        for stage in [Stage::Joining, Stage::Ready, Stage::Established] {
            let rejections = [Rejection::OtherStore, Rejection::NameTaken].map(Some);
            for rejection in rejections.into_iter().chain([None]) {
                let marks = Marks {
                    stage,
                    rejection,
                    is_contested: stage == Stage::Ready,
                    addressee: u32::MAX,
                    has_slow_source: rejection.is_none(),
                    bounds_lag: stage == Stage::Joining,
                    is_express: stage == Stage::Established,
                    has_transactions: rejection.is_some(),
                };
                let decoded = Packet::decode_marked(&packet.encode_marked(Some(marks)));
                assert_eq!(decoded, Ok((packet.clone(), Some(marks))));
            }
        }
        assert_eq!(Packet::decode_marked(&packet.encode()), Ok((packet, None)));
        assert!(!Marks::of_flags(CAPABILITIES | HAS_TRAILER | BOUNDS_LAG).unwrap().bounds_lag);
    }
}
