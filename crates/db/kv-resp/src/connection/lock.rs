//! `KONTIKI.LOCK name owner ttl [wait]`: takes a lock, and may wait for it.

use core::pin::pin;
use core::time::Duration;
use std::io;
use std::sync::Arc;

use accounts::commands::Access;
use kv_commands::arguments::unsigned;
use kv_node::api::accounts::{Bounds, Caller, Permissions};
use kv_node::api::locks::LockPlace;
use kv_node::api::push::{Awaited, Outages, PushQueue};
use resp::Request;

use super::Connection;
use crate::error::{CommandError, FromNode as _};
use crate::limits::PUSH_QUEUE;

/// The number of arguments in the command's longest form.
const ARGUMENTS_MAX: usize = 5;

/// The parsed request.
struct Wanted {
    name: Vec<u8>,
    owner: Vec<u8>,
    ttl: Duration,
    wait: Duration,
}

impl Wanted {
    fn parse(request: &Request<'_>) -> Result<Self, CommandError> {
        if request.len() > ARGUMENTS_MAX {
            return Err(CommandError::SYNTAX);
        }
        let millis = |text| unsigned(text).map(Duration::from_millis);
        Ok(Self {
            name: request[1].to_vec(),
            owner: request[2].to_vec(),
            ttl: millis(&request[3])?,
            wait: request.get(4).map_or(Ok(Duration::ZERO), millis)?,
        })
    }
}

impl Connection {
    /// Runs the `KONTIKI.LOCK` that the input begins with. False if the client has disconnected
    /// meanwhile.
    pub(super) async fn take_lock(&mut self) -> io::Result<bool> {
        let request = self.decoder.decode(&self.input[self.done..]).ok().flatten();
        self.done += request.map_or(0, |it| it.consumed());
        let wanted = match request.as_ref().map_or(Err(CommandError::SYNTAX), Wanted::parse) {
            Ok(wanted) => wanted,
            Err(error) => {
                self.refuse(error);
                return Ok(true);
            }
        };
        let handle = self.frontend.handle.clone();
        let Wanted { name, owner, ttl, wait } = &wanted;
        let caller = self.auth.caller();
        let check = || check_permission(handle.admission().permissions(), caller.clone(), name);
        let queue = Arc::clone(self.pushes.get_or_insert_with(|| PushQueue::new(PUSH_QUEUE)));
        let mut taken =
            pin!(handle.database().acquire_lock_while((name, owner), *ttl, *wait, queue, check));
        let place = LockPlace::new(handle.database(), name, owner);
        let ended = tokio::select! {
            ended = self.block_on(taken.as_mut()) => ended?,
            () = Outages(handle.database()).until(Awaited::Cluster), if !wait.is_zero() => {
                place.keep();
                return Ok(false);
            }
        };
        if ended.is_some() || self.frontend.clients.is_closed() {
            place.keep();
        }
        let taken = match ended {
            Some(taken) => taken,
            // Disconnected because permissions were revoked: the lock request is being withdrawn.
            None if check().is_err() => taken.await,
            None => return Ok(false),
        };
        match taken.and_then(|taken| taken.map_err(CommandError::of_lock)) {
            Ok(token) => {
                let mut out = self.output.encoder(self.protocol);
                match token {
                    Some(token) => out.integer(i64::try_from(token).unwrap_or(i64::MAX)),
                    None => out.null(),
                }
            }
            Err(error) => self.refuse(error),
        }
        Ok(true)
    }
}

/// Checks that a caller may still acquire a lock under the current permissions.
fn check_permission(
    permissions: &Permissions,
    mut caller: Caller,
    name: &[u8],
) -> Result<(), CommandError> {
    if !permissions.is_present(&caller) {
        permissions.refresh(&mut caller);
    }
    let Some(known) = caller.who() else {
        return Err(CommandError::fixed("NOAUTH Authentication required."));
    };
    let catalogue = &permissions.catalogue;
    let allowed = Bounds { catalogue, known }.allow_lock("kontiki.lock", name, Access::BOTH);
    allowed.map_err(|forbidden| CommandError::new(format!("NOPERM {forbidden}")))
}
