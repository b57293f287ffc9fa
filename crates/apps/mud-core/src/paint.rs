//! Styled text, encoded with control characters. Players cannot forge them: [`clean`] strips them.

use core::time::Duration;

const BEGIN: char = '\u{1}';
const END: char = '\u{2}';

/// The role of a piece of text. Frontends choose its appearance.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Style {
    /// Ordinary text.
    Plain,
    /// The name of a room, or a heading.
    Title,
    /// A player or NPC.
    Person,
    /// An object.
    Thing,
    /// An exit, or a command to type.
    Exit,
    /// Coins.
    Coins,
    /// Words written by a player or spoken by an NPC.
    Talk,
    /// A success.
    Good,
    /// A failure.
    Bad,
}

impl Style {
    const ALL: [(Self, char, &'static str); 9] = [
        (Self::Plain, 'a', "plain"),
        (Self::Title, 'b', "title"),
        (Self::Person, 'c', "person"),
        (Self::Thing, 'd', "thing"),
        (Self::Exit, 'e', "exit"),
        (Self::Coins, 'f', "coins"),
        (Self::Talk, 'g', "talk"),
        (Self::Good, 'h', "good"),
        (Self::Bad, 'i', "bad"),
    ];

    /// The name that clients receive.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::ALL[self as usize].2
    }

    fn of(letter: char) -> Self {
        let found = Self::ALL.iter().find(|(_, mark, _)| *mark == letter);
        found.map_or(Self::Plain, |(style, ..)| *style)
    }
}

/// A piece of text with a style.
#[must_use]
pub fn paint(style: Style, text: &str) -> String {
    format!("{BEGIN}{}{text}{END}", Style::ALL[style as usize].1)
}

pub(crate) fn title(text: &str) -> String {
    paint(Style::Title, text)
}

pub(crate) fn person(text: &str) -> String {
    paint(Style::Person, text)
}

pub(crate) fn thing(text: &str) -> String {
    paint(Style::Thing, text)
}

pub(crate) fn exit(text: &str) -> String {
    paint(Style::Exit, text)
}

pub(crate) fn talk(text: &str) -> String {
    paint(Style::Talk, text)
}

pub(crate) fn good(text: &str) -> String {
    paint(Style::Good, text)
}

pub(crate) fn bad(text: &str) -> String {
    paint(Style::Bad, text)
}

/// `1 coin`, `12,000 coins`.
#[must_use]
pub fn coins(count: u64) -> String {
    let unit = if count == 1 { "coin" } else { "coins" };
    paint(Style::Coins, &format!("{} {unit}", number(count)))
}

/// Formats a number with thousands separators: `12,000`.
#[must_use]
pub fn number(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Splits a text into its styled spans.
#[must_use]
pub fn spans(text: &str) -> Vec<(Style, &str)> {
    let mut spans = Vec::new();
    for piece in text.split(END) {
        let (before, painted) = piece.split_once(BEGIN).unwrap_or((piece, ""));
        if !before.is_empty() {
            spans.push((Style::Plain, before));
        }
        let mut letters = painted.chars();
        if let Some(mark) = letters.next()
            && !letters.as_str().is_empty()
        {
            spans.push((Style::of(mark), letters.as_str()));
        }
    }
    spans
}

/// Strips the styles.
#[must_use]
pub fn plain(text: &str) -> String {
    spans(text).into_iter().map(|(_, text)| text).collect()
}

/// Sanitizes input for display: one line, no control characters, at most `max` characters.
#[must_use]
pub fn clean(text: &str, max: usize) -> String {
    let space = |letter: char| if letter == '\t' { ' ' } else { letter };
    let letters = text.chars().map(space).filter(|letter| is_shown(*letter));
    let text: String = letters.take(max).collect();
    text.trim().to_owned()
}

/// Whether a character is safe to show: not a control, bidirectional or invisible character.
fn is_shown(letter: char) -> bool {
    !letter.is_control()
        && !matches!(letter, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// `a`, `a and b`, `a, b and c`.
#[must_use]
pub fn list(items: &[String]) -> String {
    let mut text = String::new();
    for (at, item) in items.iter().enumerate() {
        let before = match at {
            0 => "",
            _ if at + 1 == items.len() => " and ",
            _ => ", ",
        };
        text.push_str(before);
        text.push_str(item);
    }
    text
}

/// Formats a duration in one rounded unit.
pub(crate) fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (count, unit) = match seconds {
        0..=119 => (seconds.max(1), "second"),
        120..=7_199 => (seconds / 60, "minute"),
        7_200..=172_799 => (seconds / 3_600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {unit}{plural}")
}

/// Capitalizes the first letter, skipping style markers.
pub(crate) fn capital(text: &str) -> String {
    let at = text.char_indices().find(|(at, letter)| {
        // The character after a colour mark is its style code.
        let before = text[..*at].chars().next_back();
        letter.is_alphabetic() && !before.is_some_and(char::is_control)
    });
    match at {
        Some((at, letter)) => {
            let upper: String = letter.to_uppercase().collect();
            format!("{}{upper}{}", &text[..at], &text[at + letter.len_utf8()..])
        }
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_comes_apart_into_what_it_was_made_of() {
        let text = format!("You see {} and {}.", thing("a lamp"), person("Ann"));
        let expected = [
            (Style::Plain, "You see "),
            (Style::Thing, "a lamp"),
            (Style::Plain, " and "),
            (Style::Person, "Ann"),
            (Style::Plain, "."),
        ];
        assert_eq!(spans(&text), expected);
        assert_eq!(plain(&text), "You see a lamp and Ann.");
        assert_eq!(Style::Bad.name(), "bad");
    }

    #[test]
    fn players_cannot_type_colours_or_reverse_lines() {
        assert_eq!(clean("a\u{1}b\u{1b}[31mc\u{202e}d\te ", 80), "ab[31mcd e");
        assert_eq!(clean("12345", 3), "123");
    }

    #[test]
    fn numbers_and_lists_can_be_read() {
        assert_eq!((number(999), number(1_000)), ("999".into(), "1,000".into()));
        assert_eq!(number(12_345_678), "12,345,678");
        let items = |count| vec!["x".to_owned(); count];
        assert_eq!(list(&items(1)), "x");
        assert_eq!(list(&items(2)), "x and x");
        assert_eq!(list(&items(4)), "x, x, x and x");
    }
}
