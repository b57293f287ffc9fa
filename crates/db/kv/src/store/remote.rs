//! A store in a cluster, through the client library.

use core::time::Duration;

use bytes::Bytes;
use tonic::Code;

use crate::client::{self, Client, Consistency, Expiry, Failed, Listing, Options, Outcome, Swap};
use crate::lock::{Lock, LockOptions};
use crate::store::{Conflict, Done, Expected, Found, StoreError, Txn, txn};

/// A key that is read to check that the cluster serves. It is never written.
const PROBE_KEY: &[u8] = b"kontiki/probe";

/// How long a cluster may take to serve: longer than an ordinary election.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct Remote {
    pub(super) client: Client,
}

impl Remote {
    pub(super) async fn open(addresses: &[String]) -> Result<Self, StoreError> {
        let options = Options::from_environment(addresses)?;
        let store = Self { client: Client::new(&options)? };
        // The store's first call then goes to the node that has answered.
        let probe = store.client.with_timeout(OPEN_TIMEOUT);
        let key = Bytes::from_static(PROBE_KEY);
        let Err(failed) = probe.get(key, Consistency::Linearizable).await else {
            return Ok(store);
        };
        match failed.code {
            // The cluster serves, and the user is limited to other keys.
            Code::PermissionDenied => Ok(store),
            Code::Unauthenticated => Err(StoreError::Invalid { what: failed.message }),
            _ => Err(match refused(failed) {
                StoreError::Unavailable { what } => StoreError::Unavailable {
                    what: format!(
                        "no node serves at {}: {what}; start the cluster or correct the addresses",
                        addresses.join(",")
                    )
                    .into(),
                },
                other => other,
            }),
        }
    }

    pub(super) async fn get(&self, key: &[u8]) -> Result<Option<Found>, StoreError> {
        let key = Bytes::copy_from_slice(key);
        let found = self.client.get(key, Consistency::Linearizable).await;
        Ok(found.map_err(refused)?.map(found_value))
    }

    pub(super) async fn put(&self, key: &[u8], value: &[u8]) -> Result<u64, StoreError> {
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        committed(self.client.put_versioned(key, value, Expiry::Never).await)
    }

    pub(super) async fn put_if(
        &self,
        key: &[u8],
        value: &[u8],
        expected: Expected,
    ) -> Result<Result<u64, Conflict>, StoreError> {
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        let expected = match expected {
            Expected::Absent => client::Expected::Absent,
            Expected::Version(version) => client::Expected::Version(version),
        };
        let swap = self.client.compare_and_set(key, expected, value).await;
        Ok(match committed(swap)? {
            Swap::Stored(version) => Ok(version),
            Swap::Refused(current) => Err(Conflict::new(current)),
        })
    }

    pub(super) async fn transact(&self, txn: &Txn) -> Result<Done, StoreError> {
        txn::done(committed(self.client.txn(txn.request.clone()).await)?)
    }

    pub(super) async fn lock(
        &self,
        name: Bytes,
        options: &LockOptions,
    ) -> Result<Option<Lock>, StoreError> {
        self.client.lock(name, options).await.map_err(refused)
    }

    pub(super) fn fenced(&self, lock: Bytes, token: u64) -> Self {
        Self { client: self.client.fenced(lock, token) }
    }

    pub(super) async fn delete(&self, key: &[u8]) -> Result<bool, StoreError> {
        let keys = vec![Bytes::copy_from_slice(key)];
        Ok(committed(self.client.delete(keys).await)? > 0)
    }

    /// Reads the keys in one batch. After a failure they are read singly, which fails over.
    pub(super) async fn get_all(&self, keys: &[Bytes]) -> Option<Vec<Option<Found>>> {
        let reads = keys.iter().fold(Txn::new(), |reads, key| reads.get(key));
        let Outcome::Committed(results) = self.client.batch(reads.request.success).await else {
            return None;
        };
        let found = results.into_iter().map(|result| match result.result {
            Some(client::operation_result::Result::Get(get)) => Some(get.value.map(found_value)),
            _ => None,
        });
        found.collect::<Option<Vec<_>>>().filter(|found| found.len() == keys.len())
    }

    pub(super) async fn page(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> Result<(Vec<(Bytes, Found)>, bool), StoreError> {
        let listing = Listing {
            prefix: Bytes::copy_from_slice(prefix),
            after: after.map(Bytes::copy_from_slice),
            consistency: Consistency::Linearizable,
            ..Listing::default()
        };
        let page = self.client.list(&listing).await.map_err(refused)?;
        let entries = page.entries.into_iter();
        let found = entries.map(|(key, value)| (key, found_value(value.unwrap_or_default())));
        Ok((found.collect(), page.next.is_some()))
    }
}

fn found_value(value: client::Value) -> Found {
    Found { value: value.value, version: value.version }
}

fn committed<T>(outcome: Outcome<T>) -> Result<T, StoreError> {
    match outcome {
        Outcome::Committed(answer) => Ok(answer),
        Outcome::Rejected(failed) => Err(refused(failed)),
        Outcome::Unknown(failed) => Err(StoreError::Unknown { what: failed.message }),
    }
}

/// Converts the error of a call that certainly changed nothing.
pub(super) fn refused(failed: Failed) -> StoreError {
    let is_fenced = failed.is_fenced();
    let what = failed.message;
    if is_fenced {
        return StoreError::Fenced { what };
    }
    match failed.code {
        Code::InvalidArgument | Code::OutOfRange => StoreError::Invalid { what },
        Code::FailedPrecondition | Code::Unimplemented | Code::DataLoss => {
            StoreError::Failed { reason: what.into() }
        }
        _ => StoreError::Unavailable { what },
    }
}
