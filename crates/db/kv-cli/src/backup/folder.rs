//! A directory or a prefix in an object store, with archives or dated backups.

use std::io::{self, Read, Write};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use backup::archive::{Catalog, Timestamp};
use io_formats::storage::{self, Storage};

use super::place::{Place, Target, explain};
use crate::error::Hint;

/// A file up to this size is written with one request, on a connection that is kept.
const SMALL_BYTES_MAX: usize = 4 << 20;

const DATED_SUFFIX: &str = ".backup";

#[derive(Clone, Debug)]
pub(super) struct Folder(Arc<dyn Storage>);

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
        storage::open(location).map(Self).map_err(explain)
    }

    pub(super) fn location(&self) -> &str {
        self.0.location()
    }

    pub(super) fn is_remote(&self) -> bool {
        self.0.directory().is_none()
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.location().trim_end_matches('/'))
    }

    pub(super) fn names(&self) -> Result<Vec<String>> {
        self.0.entries("", |_| false).map_err(explain)
    }

    pub(super) fn open(&self, name: &str) -> Result<Option<Box<dyn Read>>> {
        self.0.open(name).map_err(explain)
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

    /// Writes a file of about `bytes` bytes, which appears once it is complete and durable. It
    /// replaces any other, so a request whose reply was lost can be repeated.
    pub(super) fn write(
        &self,
        name: &str,
        bytes: u64,
        content: &mut dyn FnMut(&mut dyn Write) -> Result<()>,
    ) -> Result<()> {
        let place = Place::new(&self.path(name))?;
        let mut sink = Sink { place, bytes, buffer: Vec::new(), target: None };
        content(&mut sink)?;
        let Some(mut target) = sink.target else {
            return self.0.replace(name, &sink.buffer).map_err(explain);
        };
        target.write_all(&sink.buffer)?;
        target.finish()
    }

    pub(super) fn remove(&self, names: &[String], is_old: impl Fn(&str) -> bool) -> Result<()> {
        let old = Vec::from_iter(names.iter().map(String::as_str).filter(|it| is_old(it)));
        self.0.remove(&old).map_err(explain)
    }

    /// The location of a dated backup. Some file systems allow no colon in a name.
    pub(super) fn dated_path(&self, time: Timestamp) -> String {
        self.path(&format!("{time}{DATED_SUFFIX}").replace(':', "_"))
    }

    /// Keeps the dated backup `newest` and `count - 1` earlier ones, and no unfinished one.
    pub(super) fn rotate(&self, newest: Timestamp, count: usize) -> Result<()> {
        let names = self.names()?;
        let mut earlier = dates(&names).into_iter().rev().filter(|it| *it < newest);
        let last_old = earlier.nth(count - 1);
        let removed = self.remove(&names, |name| match name.strip_suffix(".part") {
            Some(unfinished) => date_of(unfinished).is_some_and(|it| it < newest),
            None => date_of(name).is_some_and(|it| Some(it) <= last_old),
        });
        removed.context("the backup is complete, but older ones could not be deleted")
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
struct Sink {
    place: Place,
    bytes: u64,
    buffer: Vec<u8>,
    target: Option<Target>,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > SMALL_BYTES_MAX {
            let target = match &mut self.target {
                Some(target) => target,
                none => none.insert(self.place.create(true, self.bytes).map_err(io::Error::other)?),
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
