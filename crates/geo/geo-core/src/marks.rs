//! Membership and clock information that travels in the spare bits of a packet's flags.
//!
//! Regions that predate these marks ignore unknown flag bits, so both kinds exchange packets of the
//! same version and a store can be upgraded one region at a time.

const PRESENT: u64 = 1 << 3;
const STAGE_SHIFT: u32 = 4;
const REJECTION_SHIFT: u32 = 6;
const CONTESTED: u64 = 1 << 8;
const CLOCK_SUSPECT: u64 = 1 << 9;
const ADDRESSEE_SHIFT: u32 = 10;
const READS_TIME: u64 = 1 << 42;
const HAS_TIME: u64 = 1 << 43;
const TIME_CONFIRMED: u64 = 1 << 44;
const TIME_EPOCH_SHIFT: u32 = 45;
const HAS_TRANSACTIONS: u64 = 1 << 61;
const READS_GENERATIONS: u64 = 1 << 62;
const HAS_GENERATIONS: u64 = 1 << 63;

/// The information in a packet beyond the fields of [`Packet`](crate::Packet).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Marks {
    pub(crate) stage: Stage,
    /// Set on a packet whose only purpose is to reject the receiver.
    pub(crate) rejection: Option<Rejection>,
    /// Another process used the receiver's name a moment ago, and may still be running.
    pub(crate) is_contested: bool,
    /// The sender's clock is behind timestamps that the sender holds.
    pub(crate) is_clock_suspect: bool,
    /// The [`addressee`] of a packet for a member; 0 for one sent to a `--join` address.
    pub(crate) addressee: u32,
    /// The sender can decode `time`. Release `cbb5205` cannot.
    pub(crate) reads_time: bool,
    /// The sender's feed may contain transactions.
    pub(crate) has_transactions: bool,
    /// The sender can read the generations of keys. Release `76200ece` cannot.
    pub(crate) reads_generations: bool,
    /// The sender's feed may contain them.
    pub(crate) has_generations: bool,
    /// Its offset follows the packet's fields, so it is sent only to a region that reads it.
    pub(crate) time: Option<StoreTime>,
}

/// The time that release `76200ece` elects. Later releases send the default: their wall clock.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct StoreTime {
    /// Its offset from the packet's wall clock.
    pub(crate) correction_ms: i64,
    /// A majority of the regions has had it.
    pub(crate) is_confirmed: bool,
    /// The number of steps that operators have confirmed.
    pub(crate) epoch: u16,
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
        PRESENT
            | stage << STAGE_SHIFT
            | rejection << REJECTION_SHIFT
            | if self.is_contested { CONTESTED } else { 0 }
            | if self.is_clock_suspect { CLOCK_SUSPECT } else { 0 }
            | u64::from(self.addressee) << ADDRESSEE_SHIFT
            | if self.has_transactions { HAS_TRANSACTIONS } else { 0 }
            | if self.reads_generations { READS_GENERATIONS } else { 0 }
            | if self.has_generations { HAS_GENERATIONS } else { 0 }
            | if self.reads_time { READS_TIME } else { 0 }
            | self.time.map_or(0, |it| HAS_TIME | if it.is_confirmed { TIME_CONFIRMED } else { 0 })
            | self.time.map_or(0, |it| u64::from(it.epoch) << TIME_EPOCH_SHIFT)
    }

    /// `None` if the sender predates marks. The caller reads the offset of `time`.
    pub(crate) fn of_flags(flags: u64) -> Option<Self> {
        let [a, b, c, d, ..] = (flags >> ADDRESSEE_SHIFT).to_le_bytes();
        let [low, high, ..] = (flags >> TIME_EPOCH_SHIFT).to_le_bytes();
        (flags & PRESENT != 0).then_some(Self {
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
            is_clock_suspect: flags & CLOCK_SUSPECT != 0,
            addressee: u32::from_le_bytes([a, b, c, d]),
            has_transactions: flags & HAS_TRANSACTIONS != 0,
            reads_generations: flags & READS_GENERATIONS != 0,
            has_generations: flags & HAS_GENERATIONS != 0,
            reads_time: flags & READS_TIME != 0,
            time: (flags & HAS_TIME != 0).then_some(StoreTime {
                correction_ms: 0,
                is_confirmed: flags & TIME_CONFIRMED != 0,
                epoch: u16::from_le_bytes([low, high]),
            }),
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
                    is_clock_suspect: rejection.is_none(),
                    addressee: u32::MAX,
                    has_transactions: rejection.is_some(),
                    reads_generations: stage == Stage::Established,
                    has_generations: rejection.is_none(),
                    reads_time: stage != Stage::Joining,
                    time: rejection.map(|it| StoreTime {
                        correction_ms: -3_600_000,
                        epoch: 0x8003,
                        is_confirmed: it == Rejection::NameTaken,
                    }),
                };
                let decoded = Packet::decode_marked(&packet.encode_marked(Some(marks)));
                assert_eq!(decoded, Ok((packet.clone(), Some(marks))));
            }
        }
        assert_eq!(Packet::decode_marked(&packet.encode()), Ok((packet, None)));
    }
}
