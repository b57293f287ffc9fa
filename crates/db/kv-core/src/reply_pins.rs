//! What [pinned replies](crate::pinned) need from a table.

use crate::rules::Rules;
use crate::time::ClusterTime;
use crate::value::Meta;

/// A key that exists, as a pin needs to know it.
#[derive(Debug)]
pub struct PinnedKey {
    /// The key that commands name.
    pub name: Vec<u8>,
    /// The key of its record, which differs during a swap.
    pub record: Vec<u8>,
    /// Its metadata.
    pub meta: Meta,
    /// See [`crate::collections::page_count`].
    pub pages: Option<(Vec<u8>, u64)>,
}

/// All that is needed to repeat a command later.
#[derive(Debug)]
pub struct PinRequest {
    /// The encoded command, or a read with the same reply.
    pub command: Vec<u8>,
    /// Those of its keys that exist.
    pub keys: Vec<PinnedKey>,
    /// The time at which it runs.
    pub time: ClusterTime,
    /// The rules by which it runs.
    pub rules: Rules,
    /// The id of the pin, if every replica takes it.
    pub shared_id: Option<u64>,
}

/// The part of a table that keeps pins.
pub trait ReplyPins {
    /// Pins keys as they are now. Returns the node and the id of a [`crate::pinned::Handle`].
    fn pin(&self, request: PinRequest) -> (Option<u64>, u64);

    /// Drops a pin, if it exists.
    fn unpin(&self, id: u64);

    /// A lower limit on replies that are not saved, for tests; otherwise the greatest number.
    fn scaled_bytes_max(&self) -> usize;
}
