//! Drives the reads of the whole keyspace: `SCAN`, `KEYS`, `DBSIZE` and the like.

use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use kv_commands::{Command, Listing, ListingHandler, Method, Walk};
use kv_core::SlotSet;
use kv_node::api::accounts::Known;
use kv_node::api::{Database, Freshness};
use resp::{Encoder, Protocol};

use super::Connection;
use crate::error::CommandError;
use crate::query::read_all;
use crate::random;
use crate::session::Frontend;

/// A client's listing. It borrows nothing from the connection.
struct Job {
    listing: Listing,
    name: &'static str,
    protocol: Protocol,
    freshness: Freshness,
}

impl Connection {
    /// Runs the listing that the input begins with.
    pub(super) async fn list(&mut self, command: Command, parse: ListingHandler) {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return;
        };
        let (began, listing) = (Instant::now(), parse(&request));
        self.done += request.consumed();
        self.count(command);
        let job = listing.map(|listing| Job {
            listing: listing.in_database(self.client.database()),
            name: command.spec.name,
            protocol: self.protocol,
            freshness: self.freshness(),
        });
        let reply = match job {
            Ok(job) if job.listing.is_keys() => {
                let (frontend, user) = (Arc::clone(&self.frontend), self.auth.shared_user());
                let run = async move { job.run(&frontend, user.as_deref()).await };
                self.frontend.handle.database().run_bulk_read(run).await
            }
            Ok(job) => job.run(&self.frontend, self.auth.user()).await,
            Err(error) => Err(error),
        };
        match reply {
            Ok(reply) => {
                super::observe::replied_to_segment(self, reply.len());
                self.output.append(reply);
            }
            Err(error) => self.refuse(error),
        }
        let (stats, now) = (self.frontend.stats.thread(self.thread), Instant::now());
        stats.spend(command.index, now - began);
        self.took(now - began);
        stats.reads.record(now - self.arrived);
    }
}

impl Job {
    /// Returns the encoded reply.
    async fn run(
        self,
        frontend: &Frontend,
        user: Option<&Known>,
    ) -> Result<BytesMut, CommandError> {
        let (database, monitor) = (frontend.handle.database(), frontend.handle.monitor());
        // Cluster clients ask every node, so each lists only the slots that it leads.
        let is_partial = frontend.shows_leaders;
        let cursor = self.listing.cursor().filter(|_| is_partial);
        let slots = match cursor {
            Some(0) => monitor.scanned_slots(),
            Some(cursor) => frontend.scans.resume(cursor),
            None if is_partial => monitor.listed_slots(),
            None => SlotSet::all(),
        };
        let iteration = cursor.map(|cursor| (cursor, slots.clone()));
        let mut walk = self.listing.walk(slots, Method::Any, random::number());
        let is_visible = frontend.handle.admission().permissions().listable(user, self.name);
        let outcome = complete(&mut walk, database, self.freshness, is_visible).await;
        if let Some((cursor, slots)) = iteration {
            let next = if outcome.is_ok() { walk.cursor() } else { cursor };
            if next != 0 {
                frontend.scans.pause(next, &slots, Instant::now());
            }
        }
        outcome?;
        let mut reply = BytesMut::new();
        walk.write(&mut Encoder::new(&mut reply, self.protocol));
        Ok(reply)
    }
}

async fn complete(
    walk: &mut Walk,
    database: &Database,
    freshness: Freshness,
    is_visible: impl Fn(&[u8]) -> bool,
) -> Result<(), CommandError> {
    loop {
        let reply = match walk.next_read() {
            Some(command) => read_all(database, &[command], freshness).await?.0.pop(),
            None => return Ok(()),
        };
        walk.feed(&reply.ok_or(CommandError::NO_REPLY)?, &is_visible)?;
    }
}
