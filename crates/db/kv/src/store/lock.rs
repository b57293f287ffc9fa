//! Locks of an embedded store, with the errors that a remote client would get.

use core::time::Duration;

use bytes::Bytes;
use kv_client::client::Failed;
use kv_client::lock::{Call, LockOptions, LockService};
use kv_core::{Claimant, Fence, ReplyError};
use kv_node::api::Database;
use kv_node::node::{ExecuteError, LockError};
use kv_proto::reason::FENCED;
use tonic::Code;

use crate::store::embedded::Embedded;

impl LockService for Embedded {
    fn acquire<'a>(
        &'a self,
        name: &'a Bytes,
        owner: &'a Bytes,
        options: &'a LockOptions,
    ) -> Call<'a, Option<u64>> {
        Box::pin(async move {
            let database = database(self)?;
            let taken = database.acquire_lock(name, owner, options.ttl, options.wait);
            taken.await.map_err(failed)
        })
    }

    fn renew<'a>(&'a self, name: &'a Bytes, token: u64, ttl: Duration) -> Call<'a, ()> {
        Box::pin(async move {
            let renewed = database(self)?.renew_lock(Fence { name, token }, ttl).await;
            renewed.map_err(failed)
        })
    }

    fn release<'a>(&'a self, name: &'a Bytes, who: Claimant<'a>) -> Call<'a, bool> {
        Box::pin(async move { database(self)?.release_lock(name, who).await.map_err(failed) })
    }
}

fn database(store: &Embedded) -> Result<Database, Failed> {
    let handle = store.handle().map_err(|error| Failed {
        code: Code::Unavailable,
        message: error.to_string().into(),
        reason: Box::default(),
    })?;
    Ok(handle.database().clone())
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn failed(error: LockError) -> Failed {
    let (code, reason) = match &error {
        LockError::Invalid { .. } => (Code::InvalidArgument, ""),
        LockError::Refused(ReplyError::Fenced { .. } | ReplyError::UnknownToken) => {
            (Code::FailedPrecondition, FENCED)
        }
        LockError::Refused(_) => (Code::ResourceExhausted, ""),
        LockError::Execute(ExecuteError::Unknown) => (Code::Aborted, ""),
        LockError::Execute(_) => (Code::Unavailable, ""),
    };
    Failed { code, message: error.to_string().into(), reason: reason.into() }
}
