//! A lock on an object's name, for writers that must not replace each other.
//!
//! `object_store` cannot complete a multipart upload conditionally, and Google Cloud Storage has no
//! such request. A writer therefore creates a small object beside the name, conditionally, and
//! holds it only while it checks the name and completes its upload.
//!
//! The claim of a writer that was killed is never deleted by a waiting one, because two of those
//! could delete each other's new claim. They compete for the claim with the next number instead.

use core::time::Duration;
use std::sync::Arc;
use std::time::Instant;

use object_store::{Error, ObjectStoreExt as _, PutMode};
use stdx::Backoff;

use super::Objects;
use crate::storage::{Created, Storage as _, StorageError};

/// A claim that lasts longer than a request and its retries belongs to a writer that is gone.
pub(super) const CLAIM_TIMEOUT: Duration = Duration::from_secs(600);

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Runs `publish` unless the object exists, and while no other caller does so for this name.
pub(super) fn publish_once(
    storage: &Objects,
    name: &str,
    timeout: Duration,
    publish: impl FnOnce() -> Result<Created, StorageError>,
) -> Result<Created, StorageError> {
    let Some(claims) = claim(storage, name, timeout)? else { return Ok(Created::Existed) };
    let outcome = storage.len(name).and_then(|found| match found {
        Some(_) => Ok(Created::Existed),
        None => publish(),
    });
    // Until the object exists, the abandoned claims lead later writers to the current one.
    let first = if outcome.is_ok() { 0 } else { claims.len().saturating_sub(1) };
    // A claim that stays only delays the next writer, and the object may be complete.
    let _kept = storage.remove(&Vec::from_iter(claims[first..].iter().map(String::as_str)));
    outcome
}

/// Returns the abandoned claims and then this writer's, or `None` if the object appears meanwhile.
/// There are no claims in a store that does not permit them.
fn claim(
    storage: &Objects,
    name: &str,
    timeout: Duration,
) -> Result<Option<Vec<String>>, StorageError> {
    let (token, mut claims) = (format!("{:016x}", stdx::random_id()), Vec::new());
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut watched: Option<(Vec<u8>, Instant)> = None;
    loop {
        let claim = format!("{name}.claim-{}", claims.len());
        let holder = match take(storage, &claim, &token) {
            Err(error) if lacks_conditions(&error) => return Ok(Some(Vec::new())),
            // A policy may grant only the object's own name.
            Err(StorageError::Refused { .. }) => return Ok(Some(Vec::new())),
            holder => holder?,
        };
        if holder == token.as_bytes() {
            claims.push(claim);
            return Ok(Some(claims));
        }
        if storage.len(name)?.is_some() {
            return Ok(None);
        }
        watched.take_if(|it| it.0 != holder);
        if watched.get_or_insert_with(|| (holder, Instant::now())).1.elapsed() >= timeout {
            claims.push(claim);
            watched = None;
        } else {
            std::thread::sleep(backoff.advance());
        }
    }
}

/// Tries to create a claim, and returns its holder's token, which is empty if it has just ended.
fn take(storage: &Objects, claim: &str, token: &str) -> Result<Vec<u8>, StorageError> {
    let (store, key) = (Arc::clone(&storage.store), storage.key(claim));
    let token = token.as_bytes().to_vec();
    storage.ask(async move {
        match store.put_opts(&key, token.clone().into(), PutMode::Create.into()).await {
            // The holder is this writer if the request was repeated after a lost response.
            Err(Error::AlreadyExists { .. }) => match store.get(&key).await {
                Err(Error::NotFound { .. }) => Ok(Vec::new()),
                found => Ok(found?.bytes().await?.to_vec()),
            },
            created => created.map(|_| token),
        }
    })
}

/// Whether an error means that the store has no conditional writes.
pub(super) fn lacks_conditions(error: &StorageError) -> bool {
    match error {
        StorageError::Unsupported { .. } => true,
        StorageError::Away { reason, .. } => reason.starts_with("501"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::sync::Barrier;

    use object_store::memory::InMemory;

    use super::super::Upload;
    use super::*;

    fn storage(store: &Arc<InMemory>) -> Objects {
        let mut storage =
            Objects::new("s3://test/out", Arc::<InMemory>::clone(store), "out").unwrap();
        storage.part_bytes = 10;
        storage
    }

    #[test]
    fn of_uploads_that_finish_together_exactly_one_is_stored() {
        for lengths in [[25, 35, 45], [5, 25, 35]].repeat(5) {
            let (store, barrier) = (Arc::default(), Barrier::new(lengths.len()));
            let upload = |length| {
                let mut upload = Upload::of(storage(&store), "backup", 0);
                upload.write_all(&vec![1; length]).unwrap();
                upload.send_rest().unwrap();
                barrier.wait();
                (upload.finish_new().unwrap() == Created::New).then_some(length as u64)
            };
            let stored: Vec<_> = std::thread::scope(|scope| {
                let writers = lengths.map(|length| scope.spawn(move || upload(length)));
                writers.into_iter().filter_map(|it| it.join().unwrap()).collect()
            });
            assert_eq!(stored, [storage(&store).len("backup").unwrap().unwrap()]);
            assert_eq!(storage(&store).entries("", |_| false).unwrap(), ["backup"]);
        }
    }

    #[test]
    fn the_claim_of_a_killed_writer_is_passed_and_a_failure_releases_its_own() {
        let storage = storage(&Arc::default());
        let names = || storage.entries("", |_| false).unwrap();
        storage.replace("backup.claim-0", b"killed").unwrap();
        publish_once(&storage, "backup", Duration::ZERO, || Err(StorageError::Cancelled))
            .unwrap_err();
        assert_eq!(names(), ["backup.claim-0"]);
        let publish = || {
            assert_eq!(names(), ["backup.claim-0", "backup.claim-1"]);
            storage.create("backup", b"data")
        };
        let created = publish_once(&storage, "backup", Duration::ZERO, publish);
        assert_eq!((created.unwrap(), names()), (Created::New, vec!["backup".to_owned()]));
    }
}
