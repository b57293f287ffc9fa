//! A directory or a prefix in an object store, with archives or dated backups.

use std::io::{self, Read, Write};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use backup::Contents;
use backup::archive::{Catalog, Timestamp};
use io_formats::storage::{self, Storage, StorageError};

use super::place::{Place, Target, explain};
use crate::error::Hint;

/// A file up to this size is written with one request, on a connection that is kept.
const SMALL_BYTES_MAX: usize = 4 << 20;

/// An archiver gives up a small request after this time, plus that of its bytes at the lowest rate.
/// The store's client would wait five minutes, as a large upload needs.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;

const DATED_SUFFIX: &str = ".backup";

#[derive(Clone, Debug)]
pub(super) struct Folder {
    storage: Arc<dyn Storage>,
    has_timeout: bool,
}

/// What a folder can restore.
#[derive(Debug)]
pub(super) struct Listing {
    /// One for each cluster.
    pub(super) archives: Vec<(Folder, Catalog)>,
    /// The backups of `kontiki backup --keep`, in order.
    pub(super) dated: Vec<Timestamp>,
}

impl Folder {
    /// Creates nothing, and sends no request.
    pub(super) fn new(location: &str) -> Result<Self> {
        let is_path = !location.contains("://") && !matches!(location, "" | "-");
        ensure!(
            is_path || storage::is_remote(location),
            Hint::new(
                format!("{location:?} is not a supported location"),
                "name a directory, or a prefix such as s3://bucket/folder, gs:// or az://"
            )
        );
        Ok(Self { storage: storage::open(location).map_err(explain)?, has_timeout: false })
    }

    /// The folder for a caller that repeats a request which hangs.
    pub(super) fn with_timeout(self) -> Self {
        Self { has_timeout: self.is_remote(), ..self }
    }

    /// Runs a request that sends this many bytes. After a timeout it may still take effect.
    fn request<T: Send + 'static>(
        &self,
        bytes: usize,
        request: impl FnOnce(&dyn Storage) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T> {
        if !self.has_timeout {
            return request(&*self.storage).map_err(explain);
        }
        let (storage, (sender, answer)) = (Arc::clone(&self.storage), mpsc::sync_channel(1));
        // The caller may have given up. The thread ends with the client's own timeout.
        let run = move || drop(sender.send(request(&*storage)));
        thread::Builder::new().name("archive-request".to_owned()).spawn(run)?;
        let limit = REQUEST_TIME_MAX + Duration::from_secs(bytes as u64 / BYTES_PER_SECOND_MIN);
        let late = |_| anyhow!("the store did not answer within {} s", limit.as_secs());
        answer.recv_timeout(limit).map_err(late)?.map_err(explain)
    }

    /// The content of a small file, if it exists.
    pub(super) fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>> {
        let name = name.to_owned();
        let read = self.request(0, move |storage| {
            Ok(storage.open(&name)?.map(|file| {
                let mut content = Vec::new();
                file.take(bytes_max).read_to_end(&mut content).map(|_| content)
            }))
        });
        Ok(read?.transpose()?)
    }

    pub(super) fn exists(&self, name: &str) -> Result<bool> {
        let name = name.to_owned();
        self.request(0, move |storage| storage.exists(&name))
    }

    pub(super) fn location(&self) -> &str {
        self.storage.location()
    }

    pub(super) fn is_remote(&self) -> bool {
        self.storage.directory().is_none()
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.location().trim_end_matches('/'))
    }

    pub(super) fn names(&self) -> Result<Vec<String>> {
        self.names_in("")
    }

    /// The files and folders in a subfolder.
    pub(super) fn names_in(&self, folder: &str) -> Result<Vec<String>> {
        self.storage.children(folder).map_err(explain)
    }

    pub(super) fn open(&self, name: &str) -> Result<Option<Box<dyn Read>>> {
        self.storage.open(name).map_err(explain)
    }

    /// Lists a folder that has the archives of clusters, is one of them, or has dated backups.
    pub(super) fn list(&self) -> Result<Listing> {
        let names = self.names()?;
        let mut archives = vec![(self.clone(), Catalog::new(&names))];
        for name in names.iter().filter(|it| it.len() == 16 && u64::from_str_radix(it, 16).is_ok())
        {
            let folder = Self::new(&self.path(name))?;
            let catalog = Catalog::new(&folder.names()?);
            archives.push((folder, catalog));
        }
        archives.retain(|(_, catalog)| catalog.last().is_some());
        archives.sort_by_key(|(_, catalog)| catalog.last().map(|it| it.id));
        let dated = dates(&names);
        ensure!(
            !archives.is_empty() || !dated.is_empty(),
            Hint::new(
                format!("{} has no archive and no dated backup", self.location()),
                "name the location of `kontiki serve --archive` or of `kontiki backup --keep`"
            )
        );
        Ok(Listing { archives, dated })
    }

    /// Begins a file of about `bytes` bytes, which appears once it is finished and durable. It
    /// replaces any other, so a request whose reply was lost can be repeated.
    pub(super) fn create(&self, name: &str, bytes: u64) -> Result<Sink> {
        let (folder, place) = (self.clone(), Place::new(&self.path(name))?);
        Ok(Sink { folder, name: name.to_owned(), place, bytes, buffer: Vec::new(), target: None })
    }

    /// Writes a small file, as [`Self::create`] does.
    pub(super) fn write(&self, name: &str, content: Vec<u8>) -> Result<()> {
        let name = name.to_owned();
        self.request(content.len(), move |it| it.replace(&name, &content))
    }

    /// Deletes a few files, with the timeout of a small request.
    pub(super) fn discard(&self, names: Vec<String>) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        self.request(0, move |it| it.remove(&Vec::from_iter(names.iter().map(String::as_str))))
    }

    pub(super) fn remove_folder(&self, folder: &str) -> Result<()> {
        self.storage.remove_folder(folder).map_err(explain)
    }

    pub(super) fn remove(&self, names: &[String], is_old: impl Fn(&str) -> bool) -> Result<()> {
        let old = Vec::from_iter(names.iter().map(String::as_str).filter(|it| is_old(it)));
        self.storage.remove(&old).map_err(explain)
    }

    /// The location of a dated backup. Some file systems allow no colon in a name.
    pub(super) fn dated_path(&self, time: Timestamp) -> String {
        self.path(&format!("{time}{DATED_SUFFIX}").replace(':', "_"))
    }

    /// The cluster of a dated backup, unless its header is damaged.
    pub(super) fn cluster_of(&self, time: Timestamp) -> Result<Option<String>> {
        let (file, _) = Place::new(&self.dated_path(time))?.open()?;
        Ok(Contents::open(file).ok().map(|it| it.about().cluster.clone()))
    }

    /// The cluster of the latest dated backup, if that can be read.
    pub(super) fn latest_cluster(&self) -> Result<Option<String>> {
        dates(&self.names()?).pop().map_or(Ok(None), |latest| self.cluster_of(latest))
    }

    /// Keeps the dated backup `newest` and `count - 1` earlier ones of its cluster, all those of other
    /// clusters, and no unfinished one.
    pub(super) fn rotate(&self, newest: Timestamp, count: usize) -> Result<()> {
        let (names, cluster, mut own) = (self.names()?, self.cluster_of(newest)?, Vec::new());
        for time in dates(&names).into_iter().filter(|it| *it < newest) {
            if self.cluster_of(time)? == cluster {
                own.push(time);
            }
        }
        own.truncate(own.len().saturating_sub(count - 1));
        self.remove(&names, |name| match name.strip_suffix(super::place::DRAFT_SUFFIX) {
            Some(unfinished) => date_of(unfinished).is_some_and(|it| it < newest),
            None => date_of(name).is_some_and(|it| own.contains(&it)),
        })
    }
}

fn date_of(name: &str) -> Option<Timestamp> {
    let text = name.strip_suffix(DATED_SUFFIX)?;
    let time = Timestamp::parse(&text.replace('_', ":"))?;
    (time.to_string().replace(':', "_") == text).then_some(time)
}

fn dates(names: &[String]) -> Vec<Timestamp> {
    let mut dates = Vec::from_iter(names.iter().filter_map(|name| date_of(name)));
    dates.sort_unstable();
    dates
}

/// Buffers a file, and streams it once it is large.
pub(super) struct Sink {
    folder: Folder,
    name: String,
    place: Place,
    bytes: u64,
    buffer: Vec<u8>,
    target: Option<Target>,
}

impl Sink {
    pub(super) fn finish(self) -> Result<()> {
        let Some(mut target) = self.target else {
            return self.folder.write(&self.name, self.buffer);
        };
        target.write_all(&self.buffer)?;
        target.finish()
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > SMALL_BYTES_MAX {
            let target = match &mut self.target {
                Some(target) => target,
                none => {
                    if let Place::File(path) = &self.place
                        && let Some(parent) = path.parent()
                    {
                        storage::make_directory(parent)?;
                    }
                    none.insert(self.place.create(true, self.bytes).map_err(io::Error::other)?)
                }
            };
            target.write_all(&self.buffer)?;
            self.buffer.clear();
        }
        self.buffer.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
