//! Idempotent requests, which take effect once however often they are retried.
//!
//! The client gives each request an idempotency key. The reply is saved under that key in the hash
//! slot of the request's first key, so that it migrates with the data, and a retry gets the saved
//! reply. Saved replies are ordinary table records of [`crate::Kind::Answer`], so they are included
//! in checkpoints and snapshots, leave memory like other records, and expire by cluster time.
//!
//! There are two kinds of idempotency key:
//!
//! * a *token* for a single request. In place of a sequence number it has the request's
//!   [`Fingerprint`], or else 0;
//! * a *session*, which numbers its requests and sends one at a time. Each reply replaces the
//!   previous one, so an idle session costs one small record.

mod fingerprint;

use smallvec::SmallVec;

use crate::command::Command;
use crate::slot::{SLOT_COUNT, tag_of};

pub use self::fingerprint::Fingerprint;

/// An idempotent request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Once<'a> {
    /// Its idempotency key.
    pub name: RequestName<'a>,
    /// The command, which cannot be another idempotent request.
    pub command: Command<'a>,
}

/// An idempotency key, which tells a retry from a new request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestName<'a> {
    /// The token or session: any bytes that no other client uses.
    pub bytes: &'a [u8],
    /// The number of the request within its session, from 1; see [`Self::is_token`].
    pub sequence: u64,
    /// The slot of the session's previous saved reply, which is dropped.
    pub previous: Option<u16>,
    /// How long the reply is saved, in milliseconds.
    pub keep_ms: u64,
}

/// The upper bits of a sequence number that is a fingerprint. No session gets so far.
const FINGERPRINT_MARK: u64 = 0xf17e << FINGERPRINT_BITS;
const FINGERPRINT_BITS: u32 = 48;

/// Whether a sequence number is the fingerprint of a token's request.
#[must_use]
pub const fn is_fingerprint(sequence: u64) -> bool {
    sequence >> FINGERPRINT_BITS << FINGERPRINT_BITS == FINGERPRINT_MARK
}

pub(crate) const fn is_token(sequence: u64) -> bool {
    sequence == 0 || is_fingerprint(sequence)
}

impl RequestName<'_> {
    /// Whether it names one request, and no session.
    #[must_use]
    pub const fn is_token(&self) -> bool {
        is_token(self.sequence)
    }
}

/// The key prefix of saved replies. The hash tag after it selects their slot.
const PREFIX: &[u8] = b"\0{";

/// The bytes of a saved reply's key before the idempotency key.
const FRONT: usize = PREFIX.len() + 3;

/// The key of a saved reply. Every idempotent request needs several, so typical ones do not
/// allocate.
pub type AnswerKey = SmallVec<[u8; 64]>;

/// The key under which a reply is saved in a slot.
#[must_use]
pub fn answer_key(slot: u16, name: &[u8]) -> AnswerKey {
    debug_assert!(slot < SLOT_COUNT);
    let [high, low] = tag_of(slot);
    let front = [PREFIX[0], PREFIX[1], high, low, b'}'];
    let mut key = AnswerKey::from_slice(&front);
    key.extend_from_slice(name);
    key
}

/// Whether a key could be that of a saved reply. Only its record's type tells for certain.
#[inline]
#[must_use]
pub fn may_be_answer(key: &[u8]) -> bool {
    name_in(key).is_some()
}

/// The idempotency key within a saved reply's key.
#[inline]
#[must_use]
pub fn name_in(key: &[u8]) -> Option<&[u8]> {
    let (front, name) = key.split_at_checked(FRONT)?;
    (front.starts_with(PREFIX) && front.ends_with(b"}")).then_some(name)
}
