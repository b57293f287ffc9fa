//! Writes a dump file without holding a value in memory, except for a stream's consumer groups.
//!
//! A value's type and length precede it, so its elements are passed twice: to a [`Shape`], and then
//! to the [`FileWriter`].

use core::fmt;
use std::io::{self, Write};

use crc::{Digest, Table};

use super::encoding::{ListpackLayout, put_number, put_string};
use super::stream::StreamWriter;
use crate::codes;
use crate::event::Element;
use crate::input::CRC;

/// The output is written in pieces of about this size.
const PIECE_BYTES_AIM: usize = 256 << 10;

/// What must be known of a value before it is written.
#[derive(Debug, Default)]
pub struct Shape {
    /// `None` without elements.
    code: Option<u8>,
    /// The number of elements, or the bytes of a string, which may come in several.
    count: u64,
    /// The first deadline of a hash field.
    earliest_ms: Option<u64>,
    stream: StreamWriter,
}

/// A dump that is being written.
///
/// Its header names the version of Redis 7.0, and each value has the oldest type that can express
/// it: servers refuse a newer header, but load any type that they know. Redis and Valkey share no
/// type for hashes with field expiry, so that needs a choice.
pub struct FileWriter<'w> {
    target: &'w mut dyn Write,
    is_for_valkey: bool,
    layout: ListpackLayout,
    out: Vec<u8>,
    digest: Digest<'static, u64, Table<16>>,
    database: Option<u8>,
    /// The value that is being written.
    shape: Shape,
}

impl Shape {
    /// Counts an element.
    pub fn push(&mut self, element: Element<'_>) {
        self.count += if let Element::String(it) = element { it.len() as u64 } else { 1 };
        self.code = Some(match element {
            Element::String(_) => codes::STRING,
            Element::Item(_) => codes::LIST,
            Element::Member(_) => codes::SET,
            Element::Scored(..) => codes::SORTED_SET,
            Element::Field(.., expires_ms) => {
                self.earliest_ms = self.earliest_ms.into_iter().chain(expires_ms).min();
                codes::HASH
            }
            Element::Pending(_) => codes::STREAM,
            _ => {
                self.stream.push(element);
                self.stream.nodes().clear();
                codes::STREAM
            }
        });
    }

    /// Whether it is a hash with field expiry.
    #[must_use]
    pub const fn has_expiring_fields(&self) -> bool {
        self.earliest_ms.is_some()
    }

    /// The length of a stream's name or value for which the [`ListpackLayout`] matters.
    #[must_use]
    pub const fn disputed_length(&self) -> Option<usize> {
        self.stream.disputed_length()
    }
}

impl<'w> FileWriter<'w> {
    /// Begins a dump. Only Valkey 9 and later load one that `is_for_valkey`.
    pub fn new(target: &'w mut dyn Write, is_for_valkey: bool, layout: ListpackLayout) -> Self {
        let out = if is_for_valkey { b"VALKEY080" } else { b"REDIS0010" }.to_vec();
        let (digest, shape) = (CRC.digest(), Shape::default());
        Self { target, is_for_valkey, layout, out, digest, database: None, shape }
    }

    /// Adds a function library, before the first key.
    pub fn library(&mut self, source: &[u8]) {
        self.out.push(codes::FUNCTION);
        put_string(&mut self.out, source);
    }

    /// Begins a key, unless it has no elements. The elements of its shape must follow.
    pub fn key(
        &mut self,
        database: u8,
        name: &[u8],
        expires_ms: Option<u64>,
        shape: Shape,
    ) -> bool {
        self.end_value();
        let Shape { code, count, earliest_ms, stream } = shape;
        let (stored_code, count) = match (code, earliest_ms) {
            (None, _) => return false,
            (Some(codes::STREAM), _) => stream.head(),
            (_, Some(_)) if self.is_for_valkey => (codes::VALKEY_HASH_EXPIRING, count),
            (_, Some(_)) => (codes::HASH_EXPIRING, count),
            (Some(code), None) => (code, count),
        };
        let out = &mut self.out;
        if self.database.replace(database) != Some(database) {
            out.push(codes::SELECT);
            put_number(out, database.into());
        }
        if let Some(expires_ms) = expires_ms {
            out.push(codes::EXPIRES_MS);
            out.extend(i64::try_from(expires_ms).unwrap_or(i64::MAX).to_le_bytes());
        }
        out.push(stored_code);
        put_string(out, name);
        if let Some(earliest_ms) = earliest_ms.filter(|_| !self.is_for_valkey) {
            out.extend(earliest_ms.to_le_bytes());
        }
        put_number(out, count);
        self.shape = Shape { code, count: 0, earliest_ms, stream: StreamWriter::new(self.layout) };
        true
    }

    /// Adds an element to the current key.
    ///
    /// # Errors
    ///
    /// When the target fails.
    pub fn push(&mut self, element: Element<'_>) -> io::Result<()> {
        let (out, shape) = (&mut self.out, &mut self.shape);
        match element {
            Element::String(bytes) => out.extend_from_slice(bytes),
            Element::Item(bytes) | Element::Member(bytes) => put_string(out, bytes),
            Element::Scored(member, score) => {
                put_string(out, member);
                out.extend(score.to_le_bytes());
            }
            Element::Field(name, value, expires_ms) => {
                if let Some(earliest_ms) = shape.earliest_ms.filter(|_| !self.is_for_valkey) {
                    put_number(
                        out,
                        expires_ms.map_or(0, |it| (it - earliest_ms).saturating_add(1)),
                    );
                }
                put_string(out, name);
                put_string(out, value);
                if self.is_for_valkey && shape.has_expiring_fields() {
                    out.extend(expires_ms.unwrap_or(u64::MAX).to_le_bytes());
                }
            }
            _ => {
                shape.stream.push(element);
                out.append(shape.stream.nodes());
            }
        }
        if out.len() >= PIECE_BYTES_AIM {
            self.digest.update(out);
            self.target.write_all(out)?;
            out.clear();
        }
        Ok(())
    }

    /// Writes the rest, and the checksum.
    ///
    /// # Errors
    ///
    /// When the target fails.
    pub fn finish(mut self) -> io::Result<()> {
        self.end_value();
        self.out.push(codes::END);
        self.digest.update(&self.out);
        self.out.extend(self.digest.finalize().to_le_bytes());
        self.target.write_all(&self.out)
    }

    fn end_value(&mut self) {
        if self.shape.code.take() == Some(codes::STREAM) {
            self.shape.stream.finish(&mut self.out);
        }
    }
}

impl fmt::Debug for FileWriter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileWriter").finish_non_exhaustive()
    }
}
