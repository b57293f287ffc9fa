//! Detects that a market's records were copied to another directory or cluster.
//!
//! The records name the store that holds them, by a property that no copy or restore preserves. A
//! server that finds them in another store marks the market as [`Restored`]. Records that name no
//! store are new, or those of an earlier release, and stay live.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use kv::client::{Client, Failed};
use kv::store::{Store, StoreError, Txn};
use market_core::Entity as _;
use market_core::notice::Inbox;
use market_core::settings::Restored;
use serde::{Deserialize, Serialize};
use tonic::Code;

use crate::server::ServeError;

const KEY: &[u8] = b"market/identity";

/// An empty file in a data directory, which is never replaced.
const FILE: &str = "market-identity";

/// What tells a store from its copies.
#[derive(Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Identity {
    Directory(FileIdentity),
    /// The origin of a watch. The cluster recognizes it until all its members have been replaced.
    Cluster(Vec<u8>),
}

/// The ctime would not do: `chown -R` changes it, which Kubernetes may run at every mount.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct FileIdentity {
    inode: u64,
    /// The birth time, if the file system and the C library report one.
    created: Option<Duration>,
}

impl FileIdentity {
    fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE);
        if !path.try_exists()? {
            files::replace(&path, &[])?;
        }
        let metadata = File::open(path)?.metadata()?;
        let created = metadata.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        Ok(Self { inode: metadata.ino(), created: created.filter(|it| !it.is_zero()) })
    }

    /// Prefers the birth time, because inode numbers are reused, and some change with each mount.
    fn is_same_file(self, other: Self) -> bool {
        self.created.zip(other.created).map_or(self.inode == other.inode, |(one, two)| one == two)
    }
}

/// Binds the records to their data directory.
pub(crate) async fn bind_directory(store: &Store, dir: &Path) -> Result<(), ServeError> {
    let file = FileIdentity::open(dir).map_err(ServeError::Identity)?;
    loop {
        let stored = Stored::read(store).await?;
        let is_same =
            matches!(stored.identity, Some(Identity::Directory(it)) if it.is_same_file(file));
        if stored.replace(store, Identity::Directory(file), is_same).await? {
            return Ok(());
        }
    }
}

/// Binds the records to their cluster. A server repeats this when the members change.
pub(crate) async fn bind_cluster(store: &Store, cluster: &Client) -> Result<(), StoreError> {
    let unavailable = |failed: Failed| StoreError::Unavailable { what: failed.to_string().into() };
    loop {
        let stored = Stored::read(store).await?;
        let is_same = match &stored.identity {
            Some(Identity::Cluster(earlier)) => match origin(store, cluster, earlier).await {
                Ok(_) => true,
                Err(failed) if failed.code == Code::OutOfRange => false,
                Err(failed) => return Err(unavailable(failed)),
            },
            Some(Identity::Directory(_)) | None => false,
        };
        let current = origin(store, cluster, &[]).await.map_err(unavailable)?;
        if stored.replace(store, Identity::Cluster(current), is_same).await? {
            return Ok(());
        }
    }
}

/// Returns the cluster's origin. Fails with `OutOfRange` if `earlier` is that of another cluster.
async fn origin(store: &Store, cluster: &Client, earlier: &[u8]) -> Result<Vec<u8>, Failed> {
    let prefix = store.names().stored(Inbox::PREFIX.as_bytes());
    let mut watch = cluster.watch(prefix, None).with_origin(earlier.to_vec().into());
    watch.next().await?;
    Ok(watch.origin().to_vec())
}

/// The record of the identity.
struct Stored {
    /// 0 if there is no record.
    version: u64,
    /// A damaged record has none, and so counts as that of another store.
    identity: Option<Identity>,
}

impl Stored {
    async fn read(store: &Store) -> Result<Self, StoreError> {
        let found = store.get(KEY).await?;
        Ok(Self {
            version: found.as_ref().map_or(0, |found| found.version),
            identity: found.and_then(|found| serde_json::from_slice(&found.value).ok()),
        })
    }

    /// Returns false after a conflict with another server.
    async fn replace(
        self,
        store: &Store,
        current: Identity,
        is_same: bool,
    ) -> Result<bool, StoreError> {
        if self.identity.as_ref() == Some(&current) {
            return Ok(true);
        }
        let value = serde_json::to_vec(&current).expect("it has no map");
        let mut txn = Txn::new().if_version(KEY, self.version).put(KEY, &value);
        if self.version > 0 && !is_same {
            txn = txn.put(Restored::key(&()).as_str().as_bytes(), Restored::RECORD);
        }
        Ok(store.transact(&txn).await?.succeeded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_inode_decides_only_without_a_birth_time() {
        let file = |inode, seconds: Option<u64>| FileIdentity {
            inode,
            created: seconds.map(Duration::from_secs),
        };
        assert!(file(1, Some(5)).is_same_file(file(2, Some(5))));
        assert!(!file(1, Some(5)).is_same_file(file(1, Some(6))));
        assert!(file(1, Some(5)).is_same_file(file(1, None)));
        assert!(!file(1, None).is_same_file(file(2, None)));
    }
}
