//! Tells a retry from another request with the same token.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{FINGERPRINT_BITS, FINGERPRINT_MARK};
use crate::batch::Batch;
use crate::command::Command;

/// A hash of a request's operations, which shows that a token is used again for other ones. It leaves
/// out what a retry may change: the comparisons, the fencing token, and the seeds of random choices.
#[derive(Clone, Debug, Default)]
pub struct Fingerprint {
    hash: u64,
    scratch: Batch,
}

impl Fingerprint {
    /// Adds the next operation, or all of a transaction.
    pub fn add(&mut self, command: &Command<'_>) {
        let mut mix = |bytes: &[u8]| self.hash = xxh3_64_with_seed(bytes, self.hash);
        match command {
            Command::Transaction(transaction) => transaction.commands().for_each(|it| self.add(it)),
            Command::Fenced(fenced) => self.add(&fenced.command),
            Command::Call(call) => {
                mix(call.op().name.as_bytes());
                call.args().iter().skip(1).for_each(|it| mix(it));
            }
            other => {
                self.scratch.clear();
                self.scratch.push(other);
                mix(self.scratch.bytes());
            }
        }
    }

    /// The [sequence number](super::RequestName::sequence) of a token with these operations. It needs feature level 13.
    #[must_use]
    pub const fn sequence(&self) -> u64 {
        FINGERPRINT_MARK | self.hash >> (u64::BITS - FINGERPRINT_BITS)
    }
}
