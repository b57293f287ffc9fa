//! Reserves keys for an optimistic transaction: see [`group_core::Reservations`].

use core::time::Duration;

use shard_core::{postpone_keys, release_keys, reserve_keys};

use super::Database;
use crate::error::ExecuteError;

impl Database {
    /// Makes the leaders of some keys delay other writes to them, until they are released or for
    /// `duration`. Returns once all earlier writes to them are committed or prepared.
    ///
    /// # Errors
    ///
    /// When a group does not answer. The caller still releases the keys.
    pub async fn reserve(&self, keys: &[&[u8]], duration: Duration) -> Result<(), ExecuteError> {
        reserve_keys(&self.router, keys, duration).await
    }

    /// Tries to keep reserved keys, and their fields, from expiring for `duration`.
    pub async fn postpone_expiry(&self, keys: &[&[u8]], duration: Duration) {
        postpone_keys(&self.router, keys, duration).await;
    }

    /// Ends reservations. Those of a group that does not answer expire.
    pub async fn release(&self, keys: &[&[u8]]) {
        release_keys(&self.router, keys).await;
    }
}
