//! Stores the files of pictures, in the market's database or in an object store.
//!
//! The database is the default: its files are replicated and backed up with the records. With a
//! [`PictureStore`], new files go there, and files that the database still has are read from it.
//! A file never changes, because every picture has a new name.

pub(crate) mod convert;
mod logo;

use core::fmt;
use core::time::Duration;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kv::store::Store;
use market_core::picture::{Format, Picture, UNUSED, Unused, attach, prepare};
use market_core::{Entity as _, Key, Party, Refusal, Transaction, decode};
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::counter::now;
use crate::integrations::random_id;
use crate::records::unreadable;
use crate::site::Site;

/// Pictures that are decoded at the same time; each can take [`convert::DECODED_BYTES_MAX`].
const CONVERSIONS_MAX: usize = 2;

/// Concurrent calls to a [`PictureStore`]. Each takes a thread.
const CALLS_MAX: usize = 32;

/// How long a request waits for a [`PictureStore`]. The call itself cannot be cancelled.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How often unused pictures are deleted.
const SWEEP_PERIOD: Duration = Duration::from_hours(1);

/// An object store or a directory for the files of pictures. Calls may block.
pub trait PictureStore: fmt::Debug + Send + Sync {
    /// Reads a file; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// When the store cannot be read.
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Writes a file durably.
    ///
    /// # Errors
    ///
    /// When the store cannot be written.
    fn put(&self, name: &str, content: &[u8]) -> io::Result<()>;

    /// Deletes a file if it exists.
    ///
    /// # Errors
    ///
    /// When the store cannot be written.
    fn delete(&self, name: &str) -> io::Result<()>;
}

/// The files of all pictures.
#[derive(Debug)]
pub(crate) struct Pictures {
    pub(crate) external: Option<Arc<dyn PictureStore>>,
    conversions: Arc<Semaphore>,
    calls: Arc<Semaphore>,
}

/// Returns the database key of a file.
pub(crate) fn file_key(name: &str) -> Key {
    Key::of(FILE_KIND, &[name])
}

/// The kind of the database records that hold files.
pub(crate) const FILE_KIND: &str = "picture-file";

impl Pictures {
    pub(crate) fn new(external: Option<Arc<dyn PictureStore>>) -> Self {
        Self {
            external,
            conversions: Arc::new(Semaphore::new(CONVERSIONS_MAX)),
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
        }
    }

    pub(crate) async fn get(&self, database: &Store, name: &str) -> Result<Option<Bytes>, Refusal> {
        let found = database.get(file_key(name).as_str().as_bytes()).await;
        if let Some(found) = found.map_err(|error| unreadable(&error))? {
            return Ok(Some(found.value));
        }
        let name = name.to_owned();
        let found = self.externally(move |store| store.get(&name)).await?;
        Ok(found.flatten().map(Bytes::from))
    }

    async fn put(&self, database: &Store, name: String, content: Vec<u8>) -> Result<(), Refusal> {
        if self.external.is_some() {
            let stored = self.externally(move |store| store.put(&name, &content));
            return stored.await.map(drop);
        }
        let key = file_key(&name);
        let stored = database.put(key.as_str().as_bytes(), &content).await;
        stored.map(drop).map_err(|error| unreadable(&error))
    }

    async fn delete(&self, database: &Store, name: String) -> Result<(), Refusal> {
        let deleted = database.delete(file_key(&name).as_str().as_bytes()).await;
        deleted.map_err(|error| unreadable(&error))?;
        self.externally(move |it| it.delete(&name)).await.map(drop)
    }

    /// Calls the external store, if there is one.
    async fn externally<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn PictureStore) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, Refusal> {
        let Some(store) = self.external.clone() else {
            return Ok(None);
        };
        let outcome = timeout(CALL_TIMEOUT, blocking(&self.calls, move || call(&*store))).await;
        outcome
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .and_then(|outcome| outcome)
            .map(Some)
            .map_err(|error| {
                // The error can name buckets and hosts, which visitors are not told.
                warn!(error = stdx::error::describe(&error), "the picture store failed");
                Refusal::Unavailable("the picture store failed".into())
            })
    }
}

/// Runs blocking work under a permit, which it keeps even if the caller is cancelled.
async fn blocking<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let permit = Arc::clone(permits).acquire_owned().await;
    let task = spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    task.await.map_err(io::Error::other)
}

impl Site {
    /// Validates and converts an uploaded file, and adds it to an item.
    pub(crate) async fn add_upload(
        &self,
        seller: &Party,
        item: u64,
        upload: Vec<u8>,
    ) -> Result<(), Refusal> {
        let work = move || {
            let files = convert::convert(&upload)?;
            Ok::<_, Refusal>((new_picture(&upload, Format::Jpeg), files))
        };
        let converted = blocking(&self.services.pictures.conversions, work).await;
        let (picture, files) = converted.map_err(|_| convert::damaged())??;
        let files = vec![files.full, files.thumbnail];
        self.add_picture(seller, item, picture, files).await
    }

    /// Adds built-in artwork to an item.
    pub(crate) async fn add_artwork(
        &self,
        seller: &Party,
        item: u64,
        svg: &str,
    ) -> Result<(), Refusal> {
        let picture = new_picture(svg.as_bytes(), Format::Svg);
        let files = vec![svg.as_bytes().to_vec()];
        self.add_picture(seller, item, picture, files).await
    }

    /// `files` are in the order of [`Picture::files`].
    async fn add_picture(
        &self,
        seller: &Party,
        item: u64,
        picture: Picture,
        files: Vec<Vec<u8>>,
    ) -> Result<(), Refusal> {
        let (counter, owner, new) = (&self.shop.counter, seller.clone(), picture.clone());
        let rule = move |txn: &mut Transaction<'_>| prepare(txn, &owner, item, &new);
        if !counter.run(rule).await? {
            return Ok(());
        }
        for (name, content) in picture.files().into_iter().zip(files) {
            self.services.pictures.put(&self.shop.records.store, name, content).await?;
        }
        let seller = seller.clone();
        let rule = move |txn: &mut Transaction<'_>| attach(txn, &seller, item, &picture);
        counter.run(rule).await
    }
}

fn new_picture(source: &[u8], format: Format) -> Picture {
    Picture {
        id: random_id().into(),
        source: format!("{:x}", Sha256::digest(source)).into(),
        format,
    }
}

/// Deletes the files of unused pictures, now and then periodically, until it is aborted.
pub(crate) async fn sweep(site: Arc<Site>) {
    loop {
        if let Err(refusal) = sweep_due(&site).await {
            warn!(%refusal, "cannot delete unused pictures");
        }
        sleep(SWEEP_PERIOD).await;
    }
}

async fn sweep_due(site: &Site) -> Result<(), Refusal> {
    if !site.is_live().await? {
        return Ok(());
    }
    let mut pages = site.shop.records.under([UNUSED.to_owned()]);
    while let Some(page) = pages.next().await? {
        for (key, found) in page {
            let Unused { picture, due } = decode(&String::from_utf8_lossy(&key), &found.value)?;
            if due > now() {
                continue;
            }
            for name in picture.files() {
                site.services.pictures.delete(&site.shop.records.store, name).await?;
            }
            let key = Unused::key(&picture.id);
            let rule = move |txn: &mut Transaction<'_>| {
                txn.remove_at(&key);
                Ok(())
            };
            site.shop.counter.run(rule).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Empty;

    impl PictureStore for Empty {
        fn get(&self, _: &str) -> io::Result<Option<Vec<u8>>> {
            Ok(None)
        }

        fn put(&self, _: &str, _: &[u8]) -> io::Result<()> {
            Ok(())
        }

        fn delete(&self, _: &str) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_does_not_wait_for_a_stalled_store() {
        let pictures = Pictures::new(Some(Arc::new(Empty)));
        let stalled = pictures.calls.acquire_many(CALLS_MAX.try_into().unwrap()).await.unwrap();
        let started = tokio::time::Instant::now();
        let found = pictures.externally(|store| store.get("a")).await;
        assert!(matches!(found, Err(Refusal::Unavailable(_))), "{found:?}");
        assert_eq!(started.elapsed(), CALL_TIMEOUT);
        drop(stalled);
        assert!(pictures.externally(|store| store.get("a")).await.is_ok());
    }
}
