//! The three encodings of a sequence inside one string: ziplist, listpack and intset.

use std::borrow::Cow;

use crate::error::{Error, Result, check};

/// The last byte of a ziplist or listpack.
pub(crate) const TERMINATOR: u8 = 0xff;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Format {
    Ziplist,
    Listpack,
    Intset,
}

/// The items that have not been read.
pub(crate) struct Packed<'a> {
    format: Format,
    rest: &'a [u8],
    /// The bytes of an intset's item.
    width: usize,
    /// The number of items, if the header can express it.
    left: Option<u32>,
}

enum Item<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
}

impl Format {
    const fn name(self) -> &'static str {
        match self {
            Self::Ziplist => "ziplist",
            Self::Listpack => "listpack",
            Self::Intset => "intset",
        }
    }
}

impl<'a> Packed<'a> {
    pub(crate) fn new(format: Format, bytes: &'a [u8]) -> Result<Self> {
        Self::open(format, bytes).ok_or_else(|| Error::Corrupt(format.name()))
    }

    fn open(format: Format, bytes: &'a [u8]) -> Option<Self> {
        let mut rest = bytes;
        // An intset's width, or else the total size.
        let width = usize::try_from(u32::from_le_bytes(take(&mut rest)?)).ok()?;
        let (left, is_valid) = if format == Format::Intset {
            let count = u32::from_le_bytes(take(&mut rest)?);
            (Some(count), matches!(width, 2 | 4 | 8))
        } else {
            if format == Format::Ziplist {
                // The offset of the last item.
                take::<4>(&mut rest)?;
            }
            let count = u16::from_le_bytes(take(&mut rest)?);
            let is_whole = width == bytes.len() && *rest.split_off_last()? == TERMINATOR;
            ((count != u16::MAX).then(|| count.into()), is_whole)
        };
        is_valid.then_some(Self { format, rest, width, left })
    }

    /// Returns true if an item is left.
    pub(crate) fn has_more(&self) -> Result<bool> {
        let has_more = !self.rest.is_empty();
        let agrees = self.left.is_none_or(|left| (left > 0) == has_more);
        check(agrees, self.format.name()).map(|()| has_more)
    }

    /// The next item; an integer in decimal.
    pub(crate) fn text(&mut self) -> Result<Cow<'a, [u8]>> {
        Ok(match self.item()? {
            Item::Integer(number) => number.to_string().into_bytes().into(),
            Item::Bytes(bytes) => bytes.into(),
        })
    }

    pub(crate) fn integer(&mut self) -> Result<i64> {
        match self.item()? {
            Item::Integer(number) => Ok(number),
            Item::Bytes(_) => Err(Error::Corrupt(self.format.name())),
        }
    }

    /// The next item, which must be an integer and not negative.
    pub(crate) fn unsigned(&mut self) -> Result<u64> {
        u64::try_from(self.integer()?).map_err(|_| Error::Corrupt(self.format.name()))
    }

    fn item(&mut self) -> Result<Item<'a>> {
        check(self.has_more()?, self.format.name())?;
        self.left = self.left.map(|left| left - 1);
        let item = match self.format {
            Format::Ziplist => ziplist_item(&mut self.rest),
            Format::Listpack => listpack_item(&mut self.rest),
            Format::Intset => signed(&mut self.rest, self.width),
        };
        item.ok_or_else(|| Error::Corrupt(self.format.name()))
    }
}

fn ziplist_item<'a>(rest: &mut &'a [u8]) -> Option<Item<'a>> {
    // The size of the previous item.
    if take(rest)? == [0xfe] {
        take::<4>(rest)?;
    }
    let [first] = take(rest)?;
    let length: u32 = match first {
        0..0x40 => first.into(),
        0x40..0x80 => u16::from_be_bytes([first & 0x3f, take::<1>(rest)?[0]]).into(),
        0x80 => u32::from_be_bytes(take(rest)?),
        0xfe => return signed(rest, 1),
        0xc0 => return signed(rest, 2),
        0xf0 => return signed(rest, 3),
        0xd0 => return signed(rest, 4),
        0xe0 => return signed(rest, 8),
        0xf1..=0xfd => return Some(Item::Integer((first - 0xf1).into())),
        _ => return None,
    };
    bytes(rest, length)
}

fn listpack_item<'a>(rest: &mut &'a [u8]) -> Option<Item<'a>> {
    let before = rest.len();
    let [first] = take(rest)?;
    let item = match first {
        0..0x80 => Item::Integer(first.into()),
        0x80..0xc0 => bytes(rest, (first & 0x3f).into())?,
        0xc0..0xe0 => {
            let bits = i16::from_be_bytes([first, take::<1>(rest)?[0]]);
            Item::Integer((bits << 3 >> 3).into())
        }
        0xe0..0xf0 => {
            let length = u16::from_be_bytes([first & 0x0f, take::<1>(rest)?[0]]);
            bytes(rest, length.into())?
        }
        0xf0 => {
            let length = u32::from_le_bytes(take(rest)?);
            bytes(rest, length)?
        }
        0xf1..=0xf3 => signed(rest, usize::from(first - 0xf1) + 2)?,
        0xf4 => signed(rest, 8)?,
        _ => return None,
    };
    // The item's size follows it, seven bits to a byte, for reading backwards.
    let size = before - rest.len();
    let mut stated = 0;
    for _ in 0..5 {
        stated = stated << 7 | u64::from(take::<1>(rest)?[0] & 0x7f);
        if stated == size as u64 {
            return Some(item);
        }
    }
    None
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn bytes<'a>(rest: &mut &'a [u8], length: u32) -> Option<Item<'a>> {
    let length = usize::try_from(length).ok()?;
    rest.split_off(..length).map(Item::Bytes)
}

/// A little-endian integer of one to eight bytes.
fn signed<'a>(rest: &mut &'a [u8], width: usize) -> Option<Item<'a>> {
    let mut bytes = [0; 8];
    bytes[8 - width..].copy_from_slice(rest.split_off(..width)?);
    Some(Item::Integer(i64::from_le_bytes(bytes) >> (64 - 8 * width)))
}
