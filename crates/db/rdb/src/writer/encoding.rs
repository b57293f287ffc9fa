//! Writes numbers, strings, listpacks and the end of a payload. Nothing is compressed.

use crate::input::CRC;
use crate::packed::TERMINATOR;

pub(crate) fn put_number(out: &mut Vec<u8>, number: u64) {
    let bytes = number.to_be_bytes();
    match number {
        0..0x40 => out.push(bytes[7]),
        0x40..0x4000 => out.extend([bytes[6] | 0x40, bytes[7]]),
        0x4000..0x1_0000_0000 => out.extend([0x80].iter().chain(&bytes[4..])),
        _ => out.extend([0x81].iter().chain(&bytes)),
    }
}

pub(crate) fn put_string(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends the version and the checksum.
pub(crate) fn seal(mut body: Vec<u8>, version: u16) -> Vec<u8> {
    body.extend(version.to_le_bytes());
    body.extend(CRC.checksum(&body).to_le_bytes());
    body
}

/// The sizes of an item at which the two [`ListpackLayout`]s differ.
const DISPUTED_SIZES: [usize; 3] = [(1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1];

/// The bytes that precede a long string in an item.
const LONG_HEAD_BYTES: usize = 5;

/// The layout of a listpack item whose size is one of three numbers.
///
/// Each item ends with its size. A server derives the width of that field from the size, and aborts
/// when it reads an item with another width. Redis 8.8 and Valkey 9.1 changed the width at three
/// sizes. A string of those lengths has no other encoding, and a stream consists of listpacks, so
/// no form of such a stream suits all servers.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ListpackLayout {
    /// The layout before Redis 8.8 and Valkey 9.1.
    Old,
    /// The layout of Redis 8.8, Valkey 9.1 and later.
    #[default]
    New,
}

/// Whether the two [`ListpackLayout`]s differ for a string of this length.
pub(super) fn is_disputed(length: usize) -> bool {
    DISPUTED_SIZES.contains(&(length + LONG_HEAD_BYTES))
}

/// The items of a listpack, which must stay below 4 GiB.
#[derive(Debug)]
pub(super) struct Listpack {
    pub(super) items: Vec<u8>,
    count: usize,
    layout: ListpackLayout,
}

impl Listpack {
    pub(super) const fn new(layout: ListpackLayout) -> Self {
        Self { items: Vec::new(), count: 0, layout }
    }

    pub(super) fn integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        match number {
            0..0x80 => self.item(&bytes[..1], &[]),
            -0x8000..0x8000 => self.item(&[0xf1], &bytes[..2]),
            _ => self.item(&[0xf4], &bytes),
        }
    }

    pub(super) fn count(&mut self, count: usize) {
        self.integer(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub(super) fn string(&mut self, bytes: &[u8]) {
        let [a, b, c, d, ..] = (bytes.len() as u64).to_le_bytes();
        match bytes.len() {
            0..0x40 => self.item(&[0x80 | a], bytes),
            0x40..0x1000 => self.item(&[0xe0 | b, a], bytes),
            _ => self.item(&[0xf0, a, b, c, d], bytes),
        }
    }

    /// Writes, as a string, the listpack of these items followed by those of `tail`.
    pub(super) fn put_with(&self, tail: &Self, out: &mut Vec<u8>) {
        let size = (self.items.len() + tail.items.len() + 7) as u64;
        let count = u16::try_from(self.count + tail.count).unwrap_or(u16::MAX);
        put_number(out, size);
        out.extend_from_slice(&size.to_le_bytes()[..4]);
        out.extend(count.to_le_bytes());
        out.extend_from_slice(&self.items);
        out.extend_from_slice(&tail.items);
        out.push(TERMINATOR);
    }

    fn item(&mut self, head: &[u8], content: &[u8]) {
        self.items.extend_from_slice(head);
        self.items.extend_from_slice(content);
        self.count += 1;
        let size = head.len() + content.len();
        let is_padded = self.layout == ListpackLayout::Old && DISPUTED_SIZES.contains(&size);
        // Each byte has seven bits of the size.
        let more = size.ilog2() / 7 + u32::from(is_padded);
        for at in (0..=more).rev() {
            let bits = (size >> (7 * at)).to_le_bytes()[0] & 0x7f;
            self.items.push(if at == more { bits } else { bits | 0x80 });
        }
    }
}
