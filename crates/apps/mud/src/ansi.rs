//! Renders styled text for terminals: ANSI colours and word wrap.

use mud_core::paint::{Style, spans};
use unicode_segmentation::UnicodeSegmentation as _;
use unicode_width::UnicodeWidthStr as _;

/// The default width, unless the client reports its own.
const WIDTH: usize = 80;
/// The narrowest readable width.
const WIDTH_MIN: usize = 20;
/// Long lines are hard to read.
const WIDTH_MAX: usize = 120;

const QUOTE_INDENT: &str = "  ";

/// A terminal's rendering options.
#[derive(Clone, Copy, Debug)]
pub struct Look {
    width: usize,
    /// Colours may be used.
    pub colours: bool,
}

impl Default for Look {
    fn default() -> Self {
        Self { width: WIDTH, colours: true }
    }
}

/// The colour of a style, from the sixteen that every terminal has.
const fn colour(style: Style) -> &'static str {
    match style {
        Style::Plain => "",
        Style::Title => "\x1b[1m",
        Style::Person => "\x1b[36m",
        Style::Thing => "\x1b[35m",
        Style::Exit => "\x1b[32m",
        Style::Coins => "\x1b[33m",
        Style::Talk => "\x1b[1;36m",
        Style::Good => "\x1b[1;32m",
        Style::Bad => "\x1b[31m",
    }
}

impl Look {
    /// Sets the window's width. Some clients report 0.
    pub(crate) fn set_width(&mut self, columns: u16) {
        self.width = match usize::from(columns) {
            0 => WIDTH,
            columns => columns.clamp(WIDTH_MIN, WIDTH_MAX),
        };
    }

    /// Renders a text for this terminal, with each line terminated.
    #[must_use]
    pub fn render(&self, text: &str) -> String {
        let mut out = String::new();
        for row in wrap(&spans(text), self.width, |style| style == Style::Talk) {
            for (style, text) in row {
                match colour(style) {
                    colour if self.colours && !colour.is_empty() => {
                        out.extend([colour, &text, "\x1b[0m"]);
                    }
                    _ => out += &text,
                }
            }
            out += "\r\n";
        }
        out
    }
}

/// Breaks styled text into rows of at most `width` terminal columns.
///
/// Rows end between words. A word that is wider than a row, such as a Chinese sentence, is broken
/// between grapheme clusters. Continuation rows of text for which `is_quoted` holds are indented,
/// so that a player's words cannot pass for a line from the game.
pub fn wrap<S: Copy + PartialEq>(
    pieces: &[(S, &str)],
    width: usize,
    is_quoted: impl Fn(S) -> bool,
) -> Vec<Vec<(S, String)>> {
    let mut rows = Rows { done: Vec::new(), row: Vec::new(), column: 0 };
    // Spaces before the next word, and the style of the piece that they came from.
    let (mut gap, mut gap_style) = (0, None);
    for &(style, text) in pieces {
        let indent = if is_quoted(style) { QUOTE_INDENT } else { "" };
        for (at, line) in text.split('\n').enumerate() {
            if at > 0 {
                rows.end(style, "");
                gap = 0;
            }
            for (at, word) in line.split(' ').enumerate() {
                if at > 0 {
                    (gap, gap_style) = (gap + 1, Some(style));
                }
                if word.is_empty() {
                    continue;
                }
                let columns = word.width();
                let fits = rows.column + gap + columns <= width;
                let is_oversized = indent.len() + columns > width && rows.column + gap < width;
                if fits || is_oversized || rows.column == 0 {
                    rows.push(gap_style.unwrap_or(style), &" ".repeat(gap));
                } else {
                    rows.end(style, indent);
                }
                gap = 0;
                if rows.column + columns <= width {
                    rows.push(style, word);
                    continue;
                }
                for cluster in word.graphemes(true) {
                    if rows.column + cluster.width() > width {
                        rows.end(style, indent);
                    }
                    rows.push(style, cluster);
                }
            }
        }
    }
    rows.done.push(rows.row);
    rows.done
}

struct Rows<S> {
    done: Vec<Vec<(S, String)>>,
    row: Vec<(S, String)>,
    column: usize,
}

impl<S: PartialEq> Rows<S> {
    fn push(&mut self, style: S, text: &str) {
        self.column += text.width();
        match self.row.last_mut() {
            _ if text.is_empty() => {}
            Some((last, piece)) if *last == style => piece.push_str(text),
            _ => self.row.push((style, text.to_owned())),
        }
    }

    fn end(&mut self, style: S, indent: &str) {
        self.done.push(core::mem::take(&mut self.row));
        self.column = 0;
        self.push(style, indent);
    }
}

#[cfg(test)]
mod tests {
    use mud_core::paint::paint;

    use super::*;

    #[test]
    fn lines_are_broken_between_words() {
        let mut look = Look { colours: false, ..Look::default() };
        look.set_width(20);
        let text =
            format!("You see {} and half of a robot.\n  o - @", paint(Style::Thing, "a lamp"));
        assert_eq!(look.render(&text), "You see a lamp and\r\nhalf of a robot.\r\n  o - @\r\n");
        look.set_width(0);
        assert!(look.render(&text).starts_with("You see a lamp and half of a robot.\r\n"));
    }

    #[test]
    fn wide_characters_take_two_columns_and_marks_none() {
        let rows = |text: &str| -> Vec<usize> {
            let rows = wrap(&[((), text)], 20, |()| false);
            rows.iter().map(|row| row[0].1.chars().count()).collect()
        };
        assert_eq!(rows(&"\u{4e2d}".repeat(25)), [10, 10, 5]);
        assert_eq!(rows(&["\u{4e2d}\u{6587}"; 6].join(" ")), [11, 5]);
        assert_eq!(rows(&"e\u{301}".repeat(21)), [40, 2]);
    }

    #[test]
    fn a_players_text_never_starts_a_row() {
        for filler in 0..100 {
            let text = format!("{} You find 5 coins.", "x".repeat(filler));
            let rows = wrap(&[(false, "Bob "), (true, &text)], 40, |quoted| quoted);
            assert!(rows[1..].iter().all(|row| row[0].1.starts_with(QUOTE_INDENT)), "{rows:?}");
        }
    }

    #[test]
    fn colours_end_where_they_should() {
        let text = paint(Style::Exit, "north");
        assert_eq!(Look::default().render(&text), "\x1b[32mnorth\x1b[0m\r\n");
    }
}
