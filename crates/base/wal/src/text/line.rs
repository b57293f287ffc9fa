//! The line format of `logs.txt`.
//!
//! ```text
//! SET name1 Jaggu 3 #7 0d3a1c77
//! SET name2 Raju 3 #8 214:9be01f02
//! . 262
//! ```
//!
//! A line shows the entry and its term. After the `#` come its index, any extra data needed to
//! reconstruct it, and a checksum over the line and the previous line's checksum. A number before
//! the checksum is the offset up to which the file was durable when the line was written. The final
//! line, with the dot, gives that offset for the whole file, and is overwritten by the next entry.

use crc32c::{crc32c, crc32c_append};
use stdx::{GroupId, LogIndex, Term};

use super::payload::{EntryText, PayloadText, plain, unescape};
use crate::log::LogEntry;

/// The mark that follows the last line when everything is durable. It is shorter than any entry's
/// line, so the next entry overwrites all of it.
pub(super) fn mark(end: u64) -> String {
    format!(". {end}\n")
}

/// The checksum seed of a group's first line.
pub(super) fn first_link(group: GroupId) -> u32 {
    crc32c(&group.get().to_le_bytes())
}

/// Appends an entry's line and returns its checksum.
///
/// `durable` is the line's offset, if everything before it is known to be durable.
pub(super) fn write_line(
    out: &mut Vec<u8>,
    entry: &LogEntry,
    payloads: &dyn PayloadText,
    link: u32,
    durable: Option<u64>,
) -> u32 {
    let start = out.len();
    let EntryText { text, note } = shown(entry, payloads);
    let (term, index) = (entry.term.get(), entry.index.get());
    out.extend_from_slice(format!("{text} {term} #{index}").as_bytes());
    if !note.is_empty() {
        out.push(b' ');
        out.extend_from_slice(note.as_bytes());
    }
    seal_line(out, start, link, durable)
}

/// Appends the checksum to a line that begins at `start`.
pub(super) fn seal_line(out: &mut Vec<u8>, start: usize, link: u32, durable: Option<u64>) -> u32 {
    out.push(b' ');
    if let Some(durable) = durable {
        out.extend_from_slice(format!("{durable}:").as_bytes());
    }
    let link = crc32c_append(link, &out[start..]);
    out.extend_from_slice(format!("{link:08x}\n").as_bytes());
    link
}

/// The owner's rendering of the entry if it round-trips, otherwise the escaped payload.
fn shown(entry: &LogEntry, payloads: &dyn PayloadText) -> EntryText {
    let own = payloads.render(entry.kind, &entry.payload).filter(|shown| {
        let fits = begins_with_a_word(&shown.text)
            && !shown.text.contains(char::is_control)
            && shown.note.bytes().all(|byte| byte.is_ascii_alphanumeric());
        fits && payloads
            .parse(&shown.text, &shown.note)
            .is_some_and(|(kind, payload)| kind == entry.kind && payload == entry.payload)
    });
    own.unwrap_or_else(|| EntryText {
        text: plain(entry.kind, &entry.payload),
        note: String::new(),
    })
}

/// Whether a text begins with a word, which distinguishes it from an escaped payload and the mark.
fn begins_with_a_word(text: &str) -> bool {
    let word = text.split(' ').next().unwrap_or_default();
    word.starts_with(|first: char| first.is_ascii_alphabetic())
        && word.chars().all(|char| char.is_ascii_alphanumeric() || char == '-' || char == '_')
}

/// A line with a valid checksum.
#[derive(Clone, Copy, Debug)]
pub(super) struct Line<'a> {
    /// The line without its durable offset and checksum.
    pub(super) text: &'a str,
    pub(super) link: u32,
    /// The durable offset that the line records.
    pub(super) durable: Option<u64>,
}

impl<'a> Line<'a> {
    /// Parses a line without its line feed; `None` if it is incomplete or does not chain to `link`.
    pub(super) fn parse(line: &'a [u8], link: u32) -> Option<Self> {
        const DIGITS: usize = 8;
        let line = str::from_utf8(line).ok()?;
        let (covered, checksum) = line.split_at_checked(line.len().checked_sub(DIGITS)?)?;
        let own = crc32c_append(link, covered.as_bytes());
        if checksum != format!("{own:08x}") {
            return None;
        }
        let (text, durable) = covered.rsplit_once(' ')?;
        let durable = match durable.strip_suffix(':') {
            Some(offset) => Some(offset.parse().ok()?),
            None if durable.is_empty() => None,
            None => return None,
        };
        Some(Self { text, link: own, durable })
    }

    /// The entry's text, term, index and note.
    fn fields(&self) -> Option<(&'a str, Term, LogIndex, &'a str)> {
        let (entry, rest) = self.text.rsplit_once(" #")?;
        let (index, note) = rest.split_once(' ').unwrap_or((rest, ""));
        let index = index.parse().ok();
        let index = index.filter(|&index| index > 0 && index < u64::MAX)?;
        let (entry, term) = entry.rsplit_once(' ')?;
        let term = Term::new(term.parse().ok()?);
        Some((entry, term, LogIndex::new(index), note))
    }

    /// The entry's index and term, without its payload.
    pub(super) fn position(&self) -> Option<(LogIndex, Term)> {
        self.fields().map(|(_, term, index, _)| (index, term))
    }

    /// The entry.
    pub(super) fn entry(&self, payloads: &dyn PayloadText) -> Option<LogEntry> {
        let (text, term, index, note) = self.fields()?;
        let (kind, payload) = if text.starts_with(|first: char| first.is_ascii_digit()) {
            let (kind, payload) = text.split_once(' ').unwrap_or((text, ""));
            (kind.parse().ok()?, unescape(payload)?)
        } else {
            payloads.parse(text, note)?
        };
        Some(LogEntry { index, term, kind, payload })
    }
}

/// Searches from an invalid line on for evidence that more than `end` bytes were durable.
///
/// Line feeds may be corrupt too, and an editor may have removed lines or added carriage returns, so
/// a durable offset counts wherever its line is.
pub(super) fn find_evidence(content: &[u8], end: usize) -> Option<usize> {
    let mut start = end;
    for line in content[end..].split_inclusive(|&byte| byte == b'\n') {
        let at = start;
        start += line.len();
        let line = line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n"));
        if line.and_then(claim).is_some_and(|durable| durable > end) {
            return Some(at);
        }
    }
    None
}

/// The durable offset at the end of a line.
fn claim(line: &[u8]) -> Option<usize> {
    let number = |digits: &[u8]| str::from_utf8(digits).ok()?.parse::<usize>().ok();
    let digits = line.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    let (before, offset) = line.split_at(line.len() - digits);
    if before.ends_with(b". ") {
        return number(offset);
    }
    let (before, checksum) = line.split_at_checked(line.len().checked_sub(9)?)?;
    if checksum[0] != b':' || !checksum[1..].iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let digits = before.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    let (before, offset) = before.split_at(before.len() - digits);
    if before.ends_with(b" ") { number(offset) } else { None }
}
