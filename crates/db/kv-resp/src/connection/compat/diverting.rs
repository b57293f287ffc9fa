//! Sends a write or a transaction to the executor if its reply is likely to be large.

use bytes::Bytes;
use kv_core::Batch;
use kv_core::limits::{LOGGED_REPLY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::staging::Tail as _;
use kv_node::api::{Database, Feature};

use super::is_needed;
use super::overflow::{self, Forecast};
use crate::connection::Connection;
use crate::connection::exec::Plan;
use crate::connection::once::KeptTerms;
use crate::connection::output::Streamed;
use crate::error::CommandError;

impl Connection {
    /// See [`crate::connection::Next::Estimate`].
    pub(in crate::connection) async fn divert_if_large(&mut self, at: usize, read: Batch) {
        if !overflow::is_likely(self.frontend.handle.database(), &read).await {
            return;
        }
        self.mark();
        self.pending.pop();
        let all = core::mem::take(&mut self.batch);
        all.each().take(all.len() - 1).for_each(|(_, it)| self.batch.push_encoded(it));
        self.execute().await;
        let request = Bytes::copy_from_slice(&self.input[at..self.done]);
        self.output.stream(Streamed::Write(request));
    }
}

impl Plan {
    /// Whether the executor should run it: see [`overflow`]. Fails if the log would lose replies,
    /// and the executor cannot run it.
    pub(in crate::connection) async fn overflows(
        &self,
        database: &Database,
        terms: &KeptTerms,
    ) -> Result<bool, CommandError> {
        let is_level_11 = is_needed(database) && database.supports(Feature::Level11);
        if !is_level_11 || self.fetches == 0 || self.can_be_streamed() {
            return Ok(false);
        }
        let is_long = self.writes && self.count > overflow::UNMEASURED_MAX;
        let mut forecast = Forecast::new(self.pops.clone(), is_long);
        forecast.add(database, self.commands.bytes());
        if let Some(tail) = self.tail.clone() {
            let adding = database.run_bulk_read(async move {
                for piece in tail.pieces() {
                    forecast.add(tail.frontend.handle.database(), piece.bytes());
                }
                forecast
            });
            forecast = Box::pin(adding).await;
        }
        let may_divert = terms.is_empty() && !forecast.has_keyless;
        let mut rest = forecast.whole.take().unwrap_or_default();
        let mut bytes_max = LOGGED_REPLY_BYTES_MAX;
        if !may_divert || self.tail.is_some() {
            rest.append(&forecast.paged);
        } else if overflow::is_likely(database, &forecast.paged).await {
            return Ok(true);
        } else {
            bytes_max -= VALUE_BYTES_MAX;
        }
        let exceeds = self.writes && overflow::exceeds(database, &rest, bytes_max).await;
        if exceeds && !may_divert { Err(overflow::REFUSED) } else { Ok(exceeds) }
    }
}
