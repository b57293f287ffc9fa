//! Splits the input into lines.

use bytes::{Bytes, BytesMut};
use memchr::memchr;

/// One line of input.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Line {
    /// The line, without its newline and a carriage return before it.
    Whole(Bytes),
    /// The line exceeded the limit, and is discarded.
    TooLong,
}

/// Buffered input that is not yet split into lines.
#[derive(Debug)]
pub(super) struct Lines {
    bytes_max: usize,
    input: BytesMut,
    /// The number of leading bytes of `input` known to have no newline.
    searched: usize,
    /// The input up to the next newline belongs to an overlong line.
    is_skipping: bool,
}

impl Lines {
    /// For lines of at most `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, input: BytesMut::new(), searched: 0, is_skipping: false }
    }

    /// Changes the limit on line length.
    pub(super) const fn set_limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// The input buffer. Once [`Self::take`] returns `None`, it holds at most one line.
    pub(super) const fn input(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// The next line, if it has arrived. An overlong line is reported as soon as it exceeds the
    /// limit.
    pub(super) fn take(&mut self) -> Option<Line> {
        loop {
            let Some(found) = memchr(b'\n', &self.input[self.searched..]) else {
                return self.hold();
            };
            let end = self.searched + found;
            let mut line = self.input.split_to(end + 1);
            self.searched = 0;
            if core::mem::take(&mut self.is_skipping) {
                continue;
            }
            if end > self.bytes_max {
                return Some(Line::TooLong);
            }
            line.truncate(end);
            if line.ends_with(b"\r") {
                line.truncate(end - 1);
            }
            return Some(Line::Whole(line.freeze()));
        }
    }

    /// Keeps a partial line, unless it is already too long.
    fn hold(&mut self) -> Option<Line> {
        let is_too_long = !self.is_skipping && self.input.len() > self.bytes_max;
        self.is_skipping |= is_too_long;
        if self.is_skipping {
            self.input.clear();
        }
        self.searched = self.input.len();
        is_too_long.then_some(Line::TooLong)
    }

    /// Whether there is a partial line that has not been reported.
    pub(super) fn has_rest(&self) -> bool {
        !self.input.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(pieces: &[&str]) -> (Vec<String>, bool) {
        let mut lines = Lines::new(5);
        let mut found = Vec::new();
        for piece in pieces {
            lines.input().extend_from_slice(piece.as_bytes());
            while let Some(line) = lines.take() {
                found.push(match line {
                    Line::Whole(line) => String::from_utf8(line.to_vec()).unwrap(),
                    Line::TooLong => "too long".to_owned(),
                });
            }
            assert!(lines.input().len() <= 5, "more is held than a line");
        }
        (found, lines.has_rest())
    }

    #[test]
    fn lines_end_with_a_newline_and_perhaps_a_carriage_return() {
        let found = ["a", "", "b", "\r", "c\rd"].map(str::to_owned).to_vec();
        assert_eq!(cut(&["a\n\nb\r\n\r\r\nc\rd\n"]), (found.clone(), false));
        assert_eq!(cut(&["a", "\n", "\nb\r", "\n\r\r", "\nc\rd\n"]), (found, false));
        assert_eq!(cut(&["a\nb"]), (vec!["a".to_owned()], true));
    }

    #[test]
    fn a_line_that_is_too_long_is_told_once_and_skipped() {
        let found = ["12345", "too long", "x"].map(str::to_owned).to_vec();
        assert_eq!(cut(&["12345\n123456\nx\n"]), (found.clone(), false));
        assert_eq!(cut(&["12345", "\n12345", "6", "7890123", "4\nx", "\n"]), (found, false));
        assert_eq!(cut(&["123456"]), (vec!["too long".to_owned()], false));
    }
}
