//! Uploads the data of this node's groups as a segment, when the archiver asks for that.
//!
//! The segment goes to this node's own `--archive`, under a name that consists of numbers.

use std::io::{self, Write};
use std::mem::take;

use anyhow::{Context as _, Result, ensure};
use backup::archive::{FileWriter, Point, PointId, Positions, Segment};
use kv_node::api::{Upload, Uploaded, Uploader};

use super::files::{Archive, Files};
use crate::backup::folder::Sink;

/// A log up to this size is returned to the archiver, which spares the store a request and a file.
const INLINE_BYTES_MAX: usize = 16 << 10;

const GIVEN_UP: &str = "the archiver has given up the upload";

impl Uploader for Archive {
    fn upload(&self, upload: &Upload, is_wanted: &dyn Fn() -> bool) -> Result<Uploaded, String> {
        let uploaded = self.files().and_then(|files| write(&files, upload, is_wanted));
        uploaded.map_err(|error| format!("{error:#}"))
    }
}

fn write(files: &Files, upload: &Upload, is_wanted: &dyn Fn() -> bool) -> Result<Uploaded> {
    let parent = str::from_utf8(&upload.point).ok().and_then(Point::parse);
    let parent = parent.context("the request names no restore point")?;
    let id = PointId { time_ms: parent.id.time_ms, nonce: upload.nonce };
    let create = || {
        // Nothing would ever delete a segment in a location that the archiver does not see.
        let is_shared = files.folder.exists(&parent.to_string())?;
        ensure!(is_shared, "its {} is not the leader's archive", files.folder.location());
        let name = Segment { id, number: upload.number }.to_string();
        files.folder.create(&name, upload.tasks.iter().map(|it| it.data_bytes).sum())
    };
    // The archiver writes inline data last, but a snapshot must precede its group's log.
    let is_log = upload.tasks.iter().all(|it| it.to.is_some());
    let sink = if is_log { None } else { Some(create()?) };
    let mut output = Output { inline: Vec::new(), sink, create: &create, is_wanted };
    let mut file = FileWriter::new(&mut output, &files.about_at(id), &Positions::new())?;
    let uploaded = files.copy(&upload.tasks, &mut file, is_wanted)?;
    file.finish()?;
    if let Some(sink) = output.sink {
        ensure!(is_wanted(), GIVEN_UP);
        sink.finish()?;
    }
    Ok(Uploaded { inline: output.inline.into(), ..uploaded })
}

/// Keeps a segment in memory until it exceeds [`INLINE_BYTES_MAX`].
struct Output<'a> {
    inline: Vec<u8>,
    sink: Option<Sink>,
    create: &'a dyn Fn() -> Result<Sink>,
    is_wanted: &'a dyn Fn() -> bool,
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !(self.is_wanted)() {
            return Err(io::Error::other(GIVEN_UP));
        }
        if self.sink.is_none() && self.inline.len() + bytes.len() > INLINE_BYTES_MAX {
            let sink = self.sink.insert((self.create)().map_err(io::Error::other)?);
            sink.write_all(&take(&mut self.inline))?;
        }
        match &mut self.sink {
            Some(sink) => sink.write(bytes),
            None => self.inline.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
