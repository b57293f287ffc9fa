//! Converting text to UTF-8.
//!
//! Text is UTF-8 unless a byte order mark or the user says otherwise. Nothing is guessed.

use core::fmt;
use std::io::Read;
use std::str::FromStr;

use encoding_rs::{Encoding as Table, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;
use serde::{Deserialize, Serialize};

/// The text encoding of a file.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub enum Encoding {
    /// No detection: the bytes are used as they are, decompressed according to the file's name.
    #[default]
    Bytes,
    /// UTF-8, unless a byte order mark says otherwise; the compression is detected.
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

/// Bytes that are not text in their encoding.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "the text is not {0}: name its encoding, as in --encoding windows-1252 or --encoding utf-16le"
)]
pub struct NotText(CodePage);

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

    /// The encoding for input that must be valid text, such as a table.
    #[must_use]
    pub fn or_utf8(self) -> Self {
        if self == Self::Auto { Self::Named(CodePage(UTF_8)) } else { self }
    }

    /// The conversion for a file that starts with `head`, and the length of a byte order mark that
    /// the caller must skip first.
    #[must_use]
    pub fn writing(self, head: &[u8]) -> (Writing, usize) {
        match self.page(head) {
            _ if self.is_bytes() => (Writing::Plain, 0),
            (page, mark) if page.0 == UTF_8 => (Writing::Plain, mark),
            (page, _) => (page.writing(), 0),
        }
    }

    /// Checks that some lines are valid, if they are said to be UTF-8.
    ///
    /// # Errors
    ///
    /// The offset of the first invalid byte, and the message.
    #[inline]
    pub fn check(self, lines: &[u8]) -> Result<(), (usize, NotText)> {
        if self != Self::Named(CodePage(UTF_8)) {
            return Ok(());
        }
        let valid = Table::utf8_valid_up_to(lines);
        if valid == lines.len() { Ok(()) } else { Err((valid, NotText(CodePage(UTF_8)))) }
    }

    /// The code page of a file that starts with `head`, and the length of its byte order mark. A
    /// mark chooses only among the encodings of Unicode: elsewhere its bytes are characters.
    fn page(self, head: &[u8]) -> (CodePage, usize) {
        let stated = if let Self::Named(CodePage(table)) = self { table } else { UTF_8 };
        let marked = Table::for_bom(head).filter(|_| stated.output_encoding() == UTF_8);
        let (table, mark) = marked.unwrap_or((stated, 0));
        (CodePage(table), mark)
    }
}

/// Decodes a whole text, without its byte order mark.
///
/// # Errors
///
/// If it is not valid in its encoding, or has a null character, as UTF-16 read as UTF-8 does.
pub fn decode(bytes: &[u8], encoding: Encoding) -> Result<String, NotText> {
    let (page, mark) = encoding.page(bytes);
    let text = page.0.decode_without_bom_handling_and_without_replacement(&bytes[mark..]);
    text.filter(|text| !text.contains('\0')).map(String::from).ok_or(NotText(page))
}

/// The conversion that turns a file into UTF-8.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Writing {
    /// No conversion: the file is UTF-8, or its bytes stay as they are.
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
        Box::new(DecodeReaderBytesBuilder::new().encoding(Some(self.0)).build(source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "Gr\u{f6}\u{df}e, H\u{f6}he\n1,2\n";
    const LATIN: &[u8] = b"Gr\xf6\xdfe, H\xf6he\n1,2\n";

    fn utf16(order: fn(u16) -> [u8; 2], text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    fn streamed(bytes: &[u8], encoding: Encoding) -> Vec<u8> {
        let (writing, mark) = encoding.writing(bytes);
        let rest = bytes[mark..].to_vec();
        match writing {
            Writing::Plain => rest,
            Writing::Narrow(page) => page.convert(&rest).unwrap_or(rest),
            Writing::Wide(page) => {
                let mut text = Vec::new();
                page.reader(Box::new(std::io::Cursor::new(rest))).read_to_end(&mut text).unwrap();
                text
            }
        }
    }

    #[test]
    fn a_byte_order_mark_or_the_user_names_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        for (bytes, name) in [
            (TEXT.as_bytes().to_vec(), "auto"),
            (marked.as_bytes().to_vec(), "auto"),
            (utf16(u16::to_le_bytes, &marked), "auto"),
            (utf16(u16::to_be_bytes, &marked), "auto"),
            (utf16(u16::to_be_bytes, &marked), "utf-16"),
            (utf16(u16::to_le_bytes, TEXT), "utf-16le"),
            (LATIN.to_vec(), "windows-1252"),
        ] {
            let encoding = name.parse().unwrap();
            assert_eq!(streamed(&bytes, encoding), TEXT.as_bytes(), "{bytes:?}");
            assert_eq!(decode(&bytes, encoding).unwrap(), TEXT, "{bytes:?}");
        }
    }

    #[test]
    fn other_text_is_refused_and_never_guessed() {
        for bytes in [LATIN.to_vec(), utf16(u16::to_le_bytes, "a,b\n")] {
            let error = decode(&bytes, Encoding::Auto).unwrap_err();
            assert!(error.to_string().contains("--encoding"), "{error}");
            assert_eq!(streamed(&bytes, Encoding::Auto), bytes);
        }
        assert_eq!(Encoding::Auto.check(LATIN), Ok(()));
        assert_eq!(Encoding::Auto.or_utf8().check(LATIN).unwrap_err().0, 2);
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
