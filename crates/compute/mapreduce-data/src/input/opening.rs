//! Opening text: undoes the compression, and converts a known encoding to UTF-8.

use std::io::{self, Cursor, Read};

use crate::error::InputError;
use crate::input::encoding::{Encoding, Writing};
use crate::input::packing;
use crate::split::Compression;

/// The number of leading bytes that are inspected.
const HEAD_BYTES: u64 = 64 << 10;

/// A file opened at its start.
pub(super) struct Opened {
    pub(super) source: Box<dyn Read>,
    /// Bytes of the file before `source`.
    pub(super) before: u64,
    /// Whether `source` converts its text. A single-byte code page is left to the reader of lines.
    pub(super) is_converted: bool,
    /// Whether the bytes are read as stored, so that the file is splittable.
    pub(super) is_cuttable: bool,
    /// Whether it matches its extension and is UTF-8 without a byte order mark, so it needs no
    /// detection.
    pub(super) is_plain: bool,
    /// Decisions to report to the user.
    pub(super) notes: Vec<String>,
}

/// Detects a file's compression and byte order mark, and opens it as text.
pub(super) fn open(
    location: &str,
    file: Box<dyn Read>,
    named: Compression,
    encoding: Encoding,
) -> Result<Opened, InputError> {
    let failed = |error| InputError::io(location, error);
    let (mut head, mut source) = peek(file).map_err(failed)?;
    let found = packing::recognise(&head, named);
    let unsupported = |reason| InputError::Unsupported { location: location.to_owned(), reason };
    let compression = found.map_err(unsupported)?;
    if compression != Compression::None {
        source = packing::unpack(compression, source).map_err(failed)?;
        (head, source) = peek(source).map_err(failed)?;
    }
    if let Some(reason) = packing::unsupported(&head, location) {
        return Err(unsupported(reason.to_owned()));
    }
    let (writing, mark) = encoding.writing(&head);
    if encoding == Encoding::Auto && writing == Writing::Plain && head.contains(&0) {
        return Err(unsupported(
            "it has null bytes, so it is not text: leave it out of the input, pass --encoding \
             utf-16le if it is UTF-16, pass --encoding bytes to read its lines as they are, or \
             give a MapReduce job whole files with --format files (in Python, whole_files=True)"
                .to_owned(),
        ));
    }
    io::copy(&mut source.by_ref().take(mark as u64), &mut io::sink()).map_err(failed)?;
    let mut opened = Opened {
        source,
        before: mark as u64,
        is_converted: matches!(writing, Writing::Wide(_)),
        is_cuttable: compression == Compression::None,
        is_plain: compression == named && writing == Writing::Plain && mark == 0,
        notes: Vec::new(),
    };
    opened.notes.extend(match writing {
        Writing::Plain => None,
        Writing::Narrow(page) | Writing::Wide(page) => Some(format!("written in {page}")),
    });
    if let Writing::Wide(page) = writing {
        opened.source = page.reader(opened.source);
        opened.is_cuttable = false;
    }
    if has_old_ends(&head) {
        opened.source = Box::new(OldEnds(opened.source));
        opened.is_cuttable = false;
        opened.is_plain = false;
        let note = "written with carriage returns alone at the ends of lines";
        opened.notes.push(note.to_owned());
    }
    Ok(opened)
}

/// Returns the first bytes of a source, and a reader that still includes them.
fn peek(mut source: Box<dyn Read>) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut head = Vec::new();
    source.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    let all = Cursor::new(head.clone()).chain(source);
    Ok((head, Box::new(all)))
}

/// Old Macintosh programs, and spreadsheets that write for them, end lines with `\r`.
fn has_old_ends(head: &[u8]) -> bool {
    let inner = head.trim_ascii_end();
    memchr::memchr(b'\n', head).is_none()
        && memchr::memchr(b'\r', inner).is_some()
        && !head.contains(&0)
}

struct OldEnds(Box<dyn Read>);

impl Read for OldEnds {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(into)?;
        for byte in &mut into[..count] {
            if *byte == b'\r' {
                *byte = b'\n';
            }
        }
        Ok(count)
    }
}
