//! `KONTIKI.LOCK name owner ttl [wait]`: takes a lock, and may wait for it.

use core::pin::pin;
use core::time::Duration;
use std::io;

use accounts::commands::Access;
use kv_commands::arguments::unsigned;
use kv_node::api::accounts::{Bounds, Caller, Permissions};
use kv_node::api::push::Awaited;
use resp::Encoder;

use super::Connection;
use crate::error::{CommandError, FromNode as _};

/// The number of arguments in the command's longest form.
const ARGUMENTS_MAX: usize = 5;

/// The parsed request.
struct Wanted {
    name: Vec<u8>,
    owner: Vec<u8>,
    ttl: Duration,
    wait: Duration,
}

impl Connection {
    /// Runs the `KONTIKI.LOCK` that the input begins with. False if the client has disconnected
    /// meanwhile: its place in the queue expires soon.
    pub(super) async fn take_lock(&mut self) -> io::Result<bool> {
        let wanted = match self.wanted_lock() {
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
        let mut taken = pin!(handle.database().acquire_lock_while(
            (name, owner),
            *ttl,
            *wait,
            self.pushes(),
            check
        ));
        let ended = tokio::select! {
            ended = self.block_on(taken.as_mut()) => ended?,
            // The owner keeps its place in the queue if it retries at another node.
            () = handle.database().until_outage(Awaited::Cluster), if !wait.is_zero() => None,
        };
        let taken = match ended {
            Some(taken) => taken,
            // Disconnected because permissions were revoked: the lock request is being withdrawn.
            None if check().is_err() => taken.await,
            None => return Ok(false),
        };
        match taken.and_then(|taken| taken.map_err(CommandError::of_lock)) {
            Ok(token) => {
                let mut out = Encoder::new(&mut self.output, self.protocol);
                match token {
                    Some(token) => out.integer(i64::try_from(token).unwrap_or(i64::MAX)),
                    None => out.null(),
                }
            }
            Err(error) => self.refuse(error),
        }
        Ok(true)
    }

    fn wanted_lock(&mut self) -> Result<Wanted, CommandError> {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Err(CommandError::SYNTAX);
        };
        self.done += request.consumed();
        if request.len() > ARGUMENTS_MAX {
            return Err(CommandError::SYNTAX);
        }
        let millis = |text| unsigned(text).map(Duration::from_millis);
        Ok(Wanted {
            name: request[1].to_vec(),
            owner: request[2].to_vec(),
            ttl: millis(&request[3])?,
            wait: request.get(4).map_or(Ok(Duration::ZERO), millis)?,
        })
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
    let allowed = Bounds { catalogue, known }.allow("kontiki.lock", &[name], Access::BOTH);
    allowed.map_err(|forbidden| CommandError::new(format!("NOPERM {forbidden}")))
}
