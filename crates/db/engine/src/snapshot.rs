//! The snapshot stream format, common to all engines.
//!
//! ```text
//! stream   header frame | record frames .. | trailer frame
//! frame    length of the body u32 LE | CRC32C of the body u32 LE | body
//! header   1 | magic "KTSN" | format version u8 | index u64 | term u64 | state
//! records  2 | (key length u32 | stored value length u32 | key | stored value) ..
//! trailer  3 | number of records u64 | CRC32C of all frames' checksums u32
//! ```
//!
//! A body may be stored as `4 | its length u32 | LZ4 block`. It keeps its checksum.
//!
//! Integers are little-endian. `kv_core::layout` defines stored values, and
//! `kv_core::StateMachine::encode` the state (in version 1 it was the time in ms, u64). A reader
//! that reaches the trailer has seen every record exactly once and in order.

use std::fmt;
use std::io::{self, Read, Write};

use bytes::{Buf, BufMut, BytesMut};
use kv_core::layout::{put_header, split_value, take_record};
use kv_core::limits::{KEY_BYTES_MAX, PARTS_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{Meta, StateMachine, lz4};
use stdx::{LogIndex, Term};

use crate::error::EngineError;

/// The version of the stream's format; version 1 is read, too.
const FORMAT_VERSION: u8 = 2;
const MAGIC: &[u8; 4] = b"KTSN";
const HEADER: u8 = 1;
const RECORDS: u8 = 2;
const TRAILER: u8 = 3;
const COMPRESSED: u8 = 4;

/// A frame of records ends when it is longer than this.
const FRAME_BYTES: usize = 64 << 10;
/// The longest frame of records that a reader accepts: one record of the largest size.
const FRAME_BYTES_MAX: usize = FRAME_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX + 1_024;
/// The longest header frame. Prepared transactions are most of the largest state.
const HEADER_BYTES_MAX: usize = 2 * PARTS_BYTES_MAX;
/// The bytes before a frame's body.
const FRAME_HEADER_BYTES: usize = 8;

/// A snapshot being read: a stream of bytes with its own checksums, the same for every
/// engine. It keeps disk space in use until it is dropped.
pub trait SnapshotSource: Read + Send {
    /// The last entry that the snapshot contains.
    fn index(&self) -> LogIndex;

    /// That entry's term.
    fn term(&self) -> Term;

    /// Appends the next `bytes` bytes of the stream, or fewer at its end.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    fn append_to(&mut self, out: &mut Vec<u8>, bytes: usize) -> io::Result<()> {
        Read::take(self, bytes as u64).read_to_end(out)?;
        Ok(())
    }
}

/// A snapshot's log position and state.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Header {
    /// The last entry in it.
    pub(crate) index: LogIndex,
    /// That entry's term.
    pub(crate) term: Term,
    /// The state machine's state other than records.
    pub(crate) machine: StateMachine,
}

/// Encodes the stream incrementally.
pub(crate) struct Writer {
    out: Vec<u8>,
    /// Where the open frame begins in `out`.
    frame: usize,
    count: u64,
    checksum: u32,
}

impl Writer {
    /// A stream that begins with the header.
    pub(crate) fn new(header: &Header) -> Self {
        let mut writer = Self { out: Vec::new(), frame: 0, count: 0, checksum: 0 };
        writer.open(HEADER);
        writer.out.put_slice(MAGIC);
        writer.out.put_u8(FORMAT_VERSION);
        writer.out.put_u64_le(header.index.get());
        writer.out.put_u64_le(header.term.get());
        let mut state = BytesMut::new();
        header.machine.encode(&mut state);
        writer.out.put_slice(&state);
        writer.close();
        writer.open(RECORDS);
        writer
    }

    /// Adds a record.
    pub(crate) fn record(&mut self, key: &[u8], meta: Meta, value: &[u8]) {
        let mut header = Vec::with_capacity(kv_core::layout::HEADER_BYTES_MAX);
        put_header(&mut header, meta);
        self.stored(key, &[&header, value]);
    }

    /// Adds a record whose stored value consists of the parts.
    pub(crate) fn stored(&mut self, key: &[u8], parts: &[&[u8]]) {
        let length = |bytes: usize| u32::try_from(bytes).expect("records are below 4 GiB");
        self.out.put_u32_le(length(key.len()));
        self.out.put_u32_le(length(parts.iter().map(|part| part.len()).sum()));
        self.out.put_slice(key);
        for part in parts {
            self.out.put_slice(part);
        }
        self.count += 1;
        if self.out.len() - self.frame > FRAME_BYTES {
            self.close();
            self.open(RECORDS);
        }
    }

    /// Moves the completed frames into `ready`, which must have been consumed. Its buffer is
    /// reused.
    pub(crate) fn pass(&mut self, ready: &mut io::Cursor<Vec<u8>>) {
        let mut open = std::mem::take(ready).into_inner();
        open.clear();
        open.extend_from_slice(&self.out[self.frame..]);
        self.out.truncate(self.frame);
        self.frame = 0;
        *ready = io::Cursor::new(std::mem::replace(&mut self.out, open));
    }

    /// Ends the stream and returns the remaining bytes.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.close();
        self.open(TRAILER);
        self.out.put_u64_le(self.count);
        self.out.put_u32_le(self.checksum);
        self.close();
        self.out
    }

    fn open(&mut self, tag: u8) {
        self.frame = self.out.len();
        self.out.put_bytes(0, FRAME_HEADER_BYTES);
        self.out.put_u8(tag);
    }

    fn close(&mut self) {
        let body = &self.out[self.frame + FRAME_HEADER_BYTES..];
        let checksum = crc32c::crc32c(body);
        let length = u32::try_from(body.len()).expect("frames are below 4 GiB");
        let mut header = &mut self.out[self.frame..];
        header.put_u32_le(length);
        header.put_u32_le(checksum);
        self.checksum = crc32c::crc32c_append(self.checksum, &checksum.to_le_bytes());
    }
}

/// Copies a stream, and compresses the frames of records that shrink by an eighth.
///
/// # Errors
///
/// When the stream is damaged, or reading or writing fails.
pub fn compress_snapshot(source: &mut dyn Read, out: &mut dyn Write) -> io::Result<()> {
    let (mut frames, mut block) = (Frames { source, body: Vec::new(), checksum: 0 }, Vec::new());
    let length = |bytes: usize| u32::try_from(bytes).map_err(io::Error::other);
    loop {
        let checksum = frames.read_stored(HEADER_BYTES_MAX.max(FRAME_BYTES_MAX));
        let checksum = checksum.map_err(io::Error::other)?;
        let (tag, mut body, mut front) = (frames.body.first(), &frames.body[..], Vec::<u8>::new());
        if tag == Some(&RECORDS) {
            block.resize(lz4::get_maximum_output_size(body.len()), 0);
            let bytes = lz4::compress_into(body, &mut block).map_err(io::Error::other)?;
            if bytes < body.len() / 8 * 7 {
                front.put_u8(COMPRESSED);
                front.put_u32_le(length(body.len())?);
                body = &block[..bytes];
            }
        }
        out.write_all(&length(front.len() + body.len())?.to_le_bytes())?;
        out.write_all(&checksum.to_le_bytes())?;
        out.write_all(&front)?;
        out.write_all(body)?;
        if tag == Some(&TRAILER) {
            return Ok(());
        }
    }
}

/// Reads a whole stream; `record` is called for each record in order.
pub(crate) fn read(
    source: &mut dyn Read,
    mut record: impl FnMut(&[u8], Meta, &[u8]) -> Result<(), EngineError>,
) -> Result<Header, EngineError> {
    let mut reader = SnapshotReader::open(source)?;
    while reader.advance()? {
        let mut records = reader.records();
        while let Some((key, stored)) = take_record(&mut records) {
            let (meta, value) = split_value(stored).ok_or_else(|| damaged("a value's header"))?;
            record(key, meta, value)?;
        }
    }
    Ok(reader.header)
}

/// Reads and verifies a snapshot stream, without interpreting its records.
pub struct SnapshotReader<R> {
    frames: Frames<R>,
    header: Header,
    count: u64,
    is_over: bool,
}

impl<R> fmt::Debug for SnapshotReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader")
            .field("header", &self.header)
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the stream's header.
    ///
    /// # Errors
    ///
    /// [`EngineError::Snapshot`] when it is not a snapshot, [`EngineError::SnapshotRead`] when
    /// `source` fails.
    pub fn open(source: R) -> Result<Self, EngineError> {
        let mut frames = Frames { source, body: Vec::new(), checksum: 0 };
        let header = read_header(frames.next(HEADER_BYTES_MAX)?)?;
        Ok(Self { frames, header, count: 0, is_over: false })
    }

    /// The last entry in it.
    pub const fn index(&self) -> LogIndex {
        self.header.index
    }

    /// That entry's term.
    pub const fn term(&self) -> Term {
        self.header.term
    }

    /// The state machine's state besides its records.
    pub const fn machine(&self) -> &StateMachine {
        &self.header.machine
    }

    /// The number of records read so far.
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// Returns the underlying reader.
    pub fn into_source(self) -> R {
        self.frames.source
    }

    /// The underlying reader.
    pub const fn source_mut(&mut self) -> &mut R {
        &mut self.frames.source
    }

    /// The records that [`Self::advance`] read, for [`take_record`].
    pub fn records(&self) -> &[u8] {
        // Skip the first byte, which marks the frame as records.
        self.frames.body.get(1..).unwrap_or_default()
    }

    /// Reads the next records; false at the end.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn advance(&mut self) -> Result<bool, EngineError> {
        if self.is_over {
            return Ok(false);
        }
        let checksum = self.frames.checksum;
        match self.frames.next(FRAME_BYTES_MAX)? {
            [RECORDS, records @ ..] => {
                let mut rest = records;
                while !rest.is_empty() {
                    take_record(&mut rest).ok_or_else(|| damaged("a record"))?;
                    self.count += 1;
                }
                Ok(true)
            }
            [TRAILER, trailer @ ..] => {
                let mut expected = self.count.to_le_bytes().to_vec();
                expected.put_u32_le(checksum);
                if trailer != expected {
                    return Err(damaged("its trailer doesn't match its records"));
                }
                self.is_over = true;
                Ok(false)
            }
            _ => Err(damaged("an unknown frame")),
        }
    }
}

/// Reads frames and checks their checksums.
struct Frames<R> {
    source: R,
    body: Vec<u8>,
    checksum: u32,
}

impl<R: Read> Frames<R> {
    /// Reads a body as it is stored, and returns the checksum that it should have.
    fn read_stored(&mut self, bytes_max: usize) -> Result<u32, EngineError> {
        let mut header = [0; FRAME_HEADER_BYTES];
        self.source.read_exact(&mut header).map_err(read_error)?;
        let mut header = &header[..];
        let (length, checksum) = (header.get_u32_le(), header.get_u32_le());
        match usize::try_from(length) {
            Ok(length) if length <= bytes_max => self.body.resize(length, 0),
            _ => return Err(damaged("a frame is too long")),
        }
        self.source.read_exact(&mut self.body).map_err(read_error)?;
        Ok(checksum)
    }

    fn next(&mut self, bytes_max: usize) -> Result<&[u8], EngineError> {
        let checksum = self.read_stored(bytes_max)?;
        if let [COMPRESSED, stored @ ..] = &self.body[..] {
            self.body = decompress(stored).ok_or_else(|| damaged("a compressed frame"))?;
        }
        if crc32c::crc32c(&self.body) != checksum {
            return Err(damaged("a checksum"));
        }
        self.checksum = crc32c::crc32c_append(self.checksum, &checksum.to_le_bytes());
        Ok(&self.body)
    }
}

fn decompress(mut stored: &[u8]) -> Option<Vec<u8>> {
    let length = usize::try_from(stored.try_get_u32_le().ok()?).ok()?;
    let mut body = (length <= FRAME_BYTES_MAX).then(|| vec![0; length])?;
    (lz4::decompress_into(stored, &mut body).ok()? == length).then_some(body)
}

fn read_header(frame: &[u8]) -> Result<Header, EngineError> {
    let [HEADER, b'K', b'T', b'S', b'N', version, rest @ ..] = frame else {
        return Err(damaged("it has no snapshot header"));
    };
    let Some((position, state)) = rest.split_first_chunk::<16>() else {
        return Err(damaged("its header"));
    };
    let machine = match *version {
        1 => {
            <[u8; 8]>::try_from(state).ok().map(|time| StateMachine::new(u64::from_le_bytes(time)))
        }
        FORMAT_VERSION => StateMachine::decode(state).ok(),
        _ => return Err(damaged("its format is unknown, perhaps of a newer release")),
    };
    let mut position = &position[..];
    Ok(Header {
        index: LogIndex::new(position.get_u64_le()),
        term: Term::new(position.get_u64_le()),
        machine: machine.ok_or(damaged("the state in its header"))?,
    })
}

pub(crate) const fn damaged(what: &'static str) -> EngineError {
    EngineError::Snapshot { what }
}

fn read_error(error: io::Error) -> EngineError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged("it ends too early"),
        _ => EngineError::SnapshotRead(error),
    }
}

/// A snapshot that is all in memory.
pub(crate) struct Buffered {
    header: Header,
    bytes: io::Cursor<Vec<u8>>,
}

impl Buffered {
    /// The stream with this header.
    pub(crate) fn new(header: Header, bytes: Vec<u8>) -> Self {
        Self { header, bytes: io::Cursor::new(bytes) }
    }
}

impl fmt::Debug for Buffered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Buffered").field("header", &self.header).finish_non_exhaustive()
    }
}

impl Read for Buffered {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.bytes.read(buf)
    }
}

impl SnapshotSource for Buffered {
    fn index(&self) -> LogIndex {
        self.header.index
    }

    fn term(&self) -> Term {
        self.header.term
    }
}
