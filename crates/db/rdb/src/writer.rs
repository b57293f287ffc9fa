//! Writes the payload of `DUMP`.

pub(crate) mod encoding;
pub(crate) mod file;
mod stream;

use self::encoding::{put_number, put_string, seal};
use self::stream::StreamWriter;
use crate::codes;
use crate::event::Element;

/// Turns the elements of one value into a payload, or into several that each have a part of it.
///
/// A payload has the oldest version that can express its content, so that as many servers as
/// possible accept it:
///
/// | Content | Accepted by |
/// | --- | --- |
/// | strings, lists, sets, sorted sets, hashes | Redis 5 and later, Valkey |
/// | streams | Redis 7.0 and later, Valkey |
/// | streams with a consumer whose last attempt was not a success | Redis 7.2 and later, Valkey |
/// | hashes with field expiry | Redis 7.4 and later |
/// | streams with a name or value of 16,378, 2,097,146 or 268,435,450 bytes | Redis 8.8 and later |
#[derive(Debug, Default)]
pub struct Writer {
    /// The type of the elements since the last payload, and their number.
    code: u8,
    count: u64,
    body: Vec<u8>,
    /// For each field of a hash, its end in `body` and its deadline.
    fields: Vec<(usize, Option<u64>)>,
    stream: StreamWriter,
}

impl Writer {
    /// Adds an element. Elements must come in the order that [`Element`] describes.
    pub fn push(&mut self, element: Element<'_>) {
        self.count += 1;
        self.code = match element {
            Element::String(bytes) => self.plain(bytes, codes::STRING),
            Element::Item(bytes) => self.plain(bytes, codes::LIST),
            Element::Member(bytes) => self.plain(bytes, codes::SET),
            Element::Scored(member, score) => {
                put_string(&mut self.body, member);
                self.body.extend(score.to_le_bytes());
                codes::SORTED_SET
            }
            Element::Field(name, value, expires_ms) => {
                put_string(&mut self.body, name);
                put_string(&mut self.body, value);
                self.fields.push((self.body.len(), expires_ms));
                codes::HASH
            }
            _ => {
                self.stream.push(element);
                codes::STREAM
            }
        };
    }

    /// Takes the payload of the elements pushed since the last call; `None` if there are none.
    pub fn take(&mut self) -> Option<Vec<u8>> {
        let count = Some(core::mem::take(&mut self.count)).filter(|it| *it > 0)?;
        let (body, fields) = (core::mem::take(&mut self.body), core::mem::take(&mut self.fields));
        let mut out = Vec::with_capacity(body.len() + 32);
        let version = if self.code == codes::STREAM {
            self.stream.take(&mut out)
        } else if let Some(earliest_ms) = fields.iter().filter_map(|it| it.1).min() {
            out.push(codes::HASH_EXPIRING);
            out.extend(earliest_ms.to_le_bytes());
            put_number(&mut out, count);
            let mut start = 0;
            for (end, expires_ms) in fields {
                let later_ms = expires_ms.map(|it| (it - earliest_ms).saturating_add(1));
                put_number(&mut out, later_ms.unwrap_or(0));
                out.extend_from_slice(&body[start..end]);
                start = end;
            }
            codes::REDIS_7_4
        } else {
            out.push(self.code);
            if self.code != codes::STRING {
                put_number(&mut out, count);
            }
            out.extend_from_slice(&body);
            codes::REDIS_5
        };
        Some(seal(out, version))
    }

    fn plain(&mut self, bytes: &[u8], code: u8) -> u8 {
        put_string(&mut self.body, bytes);
        code
    }
}
