//! Detecting a text encoding from a file's first bytes, and converting to UTF-8.
//!
//! Unrecognised bytes pass through unchanged.

use core::fmt;
use std::io::{self, Read};
use std::str::FromStr;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Decoder, Encoding as Table, UTF_8, UTF_16BE, UTF_16LE};
use serde::{Deserialize, Serialize};

/// The text encoding of a file.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub enum Encoding {
    /// No detection: the bytes are used as they are, decompressed according to the file's name.
    #[default]
    Bytes,
    /// The compression and the encoding are detected from the first bytes.
    Auto,
    /// This encoding; the compression is detected.
    Named(CodePage),
}

/// An encoding from the WHATWG Encoding Standard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CodePage(&'static Table);

/// There is no such encoding.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "`{0}` is not a known encoding: write auto, utf-8, utf-16le, windows-1252 or another WHATWG \
     encoding label, or bytes for data that must stay as it is"
)]
pub struct UnknownEncoding(String);

impl fmt::Display for CodePage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.name().to_ascii_lowercase())
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes => f.write_str("bytes"),
            Self::Auto => f.write_str("auto"),
            Self::Named(page) => page.fmt(f),
        }
    }
}

impl FromStr for Encoding {
    type Err = UnknownEncoding;

    fn from_str(text: &str) -> Result<Self, UnknownEncoding> {
        Ok(match text {
            "bytes" => Self::Bytes,
            "auto" => Self::Auto,
            _ => {
                let table = Table::for_label_no_replacement(text.as_bytes());
                Self::Named(CodePage(table.ok_or_else(|| UnknownEncoding(text.to_owned()))?))
            }
        })
    }
}

impl TryFrom<String> for Encoding {
    type Error = UnknownEncoding;

    fn try_from(text: String) -> Result<Self, UnknownEncoding> {
        text.parse()
    }
}

impl From<Encoding> for String {
    fn from(encoding: Encoding) -> Self {
        encoding.to_string()
    }
}

impl Encoding {
    /// Whether detection is off.
    #[must_use]
    pub fn is_bytes(&self) -> bool {
        *self == Self::Bytes
    }
}

/// Decodes a whole text to UTF-8, with the detection of [`Encoding::Auto`]. Also returns the code
/// page if it was guessed.
#[must_use]
pub fn decode(bytes: &[u8]) -> (String, Option<CodePage>) {
    let look = Look::at(bytes, true, Encoding::Auto);
    let bytes = &bytes[look.mark..];
    match look.writing {
        Writing::Plain => (String::from_utf8_lossy(bytes).into_owned(), None),
        Writing::Narrow(page) | Writing::Wide(page) => {
            let (text, _) = page.0.decode_with_bom_removal(bytes);
            (text.into_owned(), look.is_guessed.then_some(page))
        }
    }
}

/// The conversion that turns a file into UTF-8.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Writing {
    /// No conversion: the file is UTF-8, or its encoding is unknown.
    Plain,
    /// Each byte is a character, so lines can be found first and converted afterwards.
    Narrow(CodePage),
    /// The file is converted as a stream, from its start.
    Wide(CodePage),
}

impl CodePage {
    /// The conversion for this code page.
    #[must_use]
    pub fn writing(self) -> Writing {
        if self.0.is_single_byte() { Writing::Narrow(self) } else { Writing::Wide(self) }
    }

    /// Converts lines to UTF-8; `None` if they need no conversion.
    #[must_use]
    pub fn convert(self, lines: &[u8]) -> Option<Vec<u8>> {
        let (text, _) = self.0.decode_without_bom_handling(lines);
        match text {
            std::borrow::Cow::Borrowed(_) => None,
            std::borrow::Cow::Owned(text) => Some(text.into_bytes()),
        }
    }

    /// Wraps a source in a reader that converts it to UTF-8.
    #[must_use]
    pub fn reader(self, source: Box<dyn Read>) -> Box<dyn Read> {
        Box::new(Converted {
            source,
            decoder: self.0.new_decoder_with_bom_removal(),
            bytes: vec![0; CONVERTED_BYTES],
            text: Vec::new(),
            at: 0,
            state: State::Reading,
        })
    }
}

/// The encoding that a file's first bytes indicate.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Look {
    /// The conversion to apply.
    pub writing: Writing,
    /// The length of the byte order mark that the caller must skip.
    pub mark: usize,
    /// Whether the encoding is a statistical guess.
    pub is_guessed: bool,
}

impl Look {
    const fn known(writing: Writing, mark: usize) -> Self {
        Self { writing, mark, is_guessed: false }
    }

    const fn guessed(writing: Writing) -> Self {
        Self { writing, mark: 0, is_guessed: true }
    }

    /// Inspects the start of a file, which may be all of it.
    #[must_use]
    pub fn at(head: &[u8], is_whole: bool, encoding: Encoding) -> Self {
        let mark = if head.starts_with(b"\xef\xbb\xbf") { 3 } else { 0 };
        match encoding {
            Encoding::Bytes => Self::known(Writing::Plain, 0),
            Encoding::Named(CodePage(table)) if table == UTF_8 => Self::known(Writing::Plain, mark),
            // The label `utf-16` means little-endian, unless a byte order mark says otherwise.
            Encoding::Named(CodePage(table))
                if table == UTF_16LE && head.starts_with(b"\xfe\xff") =>
            {
                Self::known(Writing::Wide(CodePage(UTF_16BE)), 0)
            }
            Encoding::Named(page) => Self::known(page.writing(), 0),
            Encoding::Auto if mark > 0 => Self::known(Writing::Plain, mark),
            // The decoder strips these byte order marks itself.
            Encoding::Auto => match head {
                [0xff, 0xfe, ..] => Self::known(Writing::Wide(CodePage(UTF_16LE)), 0),
                [0xfe, 0xff, ..] => Self::known(Writing::Wide(CodePage(UTF_16BE)), 0),
                _ => guess(head, is_whole),
            },
        }
    }
}

/// Guesses the encoding of a text without a byte order mark.
fn guess(head: &[u8], is_whole: bool) -> Look {
    if head.is_ascii() && !head.contains(&0) {
        return Look::known(Writing::Plain, 0);
    }
    if let Some(table) = wide(head) {
        return Look::guessed(Writing::Wide(CodePage(table)));
    }
    let is_control = |byte: &u8| *byte < b'\t' || (0x0e..0x1a).contains(byte);
    let (mut wide, mut wrong) = (0, 0);
    let mut chunks = head.utf8_chunks().peekable();
    while let Some(chunk) = chunks.next() {
        wide += chunk.valid().chars().filter(|c| !c.is_ascii()).count();
        // The sample may end in the middle of a character.
        let is_cut = chunks.peek().is_none() && !is_whole;
        wrong += usize::from(!chunk.invalid().is_empty() && !is_cut);
    }
    // Binary data, or slightly damaged UTF-8: leave it unchanged.
    if wrong <= wide || head.iter().any(is_control) {
        return Look::known(Writing::Plain, 0);
    }
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(head, is_whole);
    let found = CodePage(detector.guess(None, Utf8Detection::Deny));
    Look::guessed(found.writing())
}

/// Detects UTF-16 without a byte order mark, in which every other byte is zero.
fn wide(head: &[u8]) -> Option<&'static Table> {
    const PAIRS_MAX: usize = 4_096;
    let (pairs, _) = head.as_chunks::<2>();
    let pairs = &pairs[..pairs.len().min(PAIRS_MAX)];
    let zeros = |side: usize| pairs.iter().filter(|pair| pair[side] == 0).count();
    let mostly = |count: usize| pairs.len() > 1 && count * 4 > pairs.len() * 3;
    match (zeros(0), zeros(1)) {
        (0, low) if mostly(low) => Some(UTF_16LE),
        (high, 0) if mostly(high) => Some(UTF_16BE),
        _ => None,
    }
}

/// The size of the conversion buffer.
const CONVERTED_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    Reading,
    Done,
}

/// A reader that converts its source to UTF-8.
struct Converted {
    source: Box<dyn Read>,
    decoder: Decoder,
    bytes: Vec<u8>,
    text: Vec<u8>,
    /// The first unread byte of `text`.
    at: usize,
    state: State,
}

impl Converted {
    fn convert_more(&mut self) -> io::Result<()> {
        let count = self.source.read(&mut self.bytes)?;
        let room = self.decoder.max_utf8_buffer_length(count);
        let room = room.ok_or_else(|| io::Error::from(io::ErrorKind::OutOfMemory))?;
        self.text.resize(room, 0);
        let bytes = &self.bytes[..count];
        // The buffer fits the whole output, and invalid bytes become U+FFFD.
        let (_, _, written, _) = self.decoder.decode_to_utf8(bytes, &mut self.text, count == 0);
        self.text.truncate(written);
        self.at = 0;
        if count == 0 {
            self.state = State::Done;
        }
        Ok(())
    }
}

impl Read for Converted {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.at == self.text.len() && self.state == State::Reading {
            self.convert_more()?;
        }
        let text = &self.text[self.at..];
        let count = text.len().min(into.len());
        into[..count].copy_from_slice(&text[..count]);
        self.at += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(bytes: &[u8], encoding: Encoding) -> String {
        let look = Look::at(bytes, true, encoding);
        let rest = bytes[look.mark..].to_vec();
        let bytes = match look.writing {
            Writing::Plain => rest,
            Writing::Narrow(page) => page.convert(&rest).unwrap_or(rest),
            Writing::Wide(page) => {
                let mut text = Vec::new();
                let mut reader = page.reader(Box::new(io::Cursor::new(rest)));
                let mut piece = [0; 5];
                while let Ok(count @ 1..) = reader.read(&mut piece) {
                    text.extend_from_slice(&piece[..count]);
                }
                text
            }
        };
        String::from_utf8_lossy(&bytes).into_owned()
    }

    #[test]
    fn a_byte_order_mark_settles_the_order_of_utf_16() {
        let named = Encoding::Named(CodePage(UTF_16LE));
        assert_eq!(text_of(b"\xfe\xff\0a\0\n", named), "a\n");
    }

    #[test]
    fn text_is_recognised_as_people_save_it() {
        let text = "Gr\u{f6}\u{df}e, H\u{f6}he\n1,2\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let marked = |mark: &[u8], text: &[u8]| [mark, text].concat();
        let latin = b"Gr\xf6\xdfe, H\xf6he\n1,2\n";
        for bytes in [
            text.as_bytes().to_vec(),
            marked(b"\xef\xbb\xbf", text.as_bytes()),
            marked(b"\xff\xfe", &little),
            marked(b"\xfe\xff", &big),
            little,
            big,
            latin.to_vec(),
        ] {
            assert_eq!(text_of(&bytes, Encoding::Auto), text, "{bytes:?}");
            assert_eq!(decode(&bytes).0, text, "{bytes:?}");
        }
        assert_eq!(text_of(b"\x80 1\n", "windows-1252".parse().unwrap()), "\u{20ac} 1\n");
    }

    #[test]
    fn data_that_is_no_text_stays_as_it_is() {
        for bytes in [&b"\xff\0\x01\x02"[..], b"\xc3\xa9 \xe9", b"a\x80\x01", b""] {
            assert_eq!(Look::at(bytes, true, Encoding::Auto).writing, Writing::Plain);
        }
        // A character that is truncated by the end of the sample.
        let cut = "\u{20ac}".repeat(3);
        let look = Look::at(&cut.as_bytes()[..7], false, Encoding::Auto);
        assert_eq!(look.writing, Writing::Plain);
    }

    #[test]
    fn names_come_back() {
        for name in ["auto", "bytes", "utf-8", "utf-16le", "windows-1252", "shift_jis"] {
            let encoding: Encoding = name.parse().unwrap();
            assert_eq!(encoding.to_string(), name);
        }
        assert!("utf-7".parse::<Encoding>().is_err());
        assert_eq!("latin1".parse::<Encoding>().unwrap().to_string(), "windows-1252");
    }
}
