//! Parses cell values as people, spreadsheets and other shops write them.

use html_escape::decode_html_entities;

use crate::goods::Category;
use crate::money::is_zero;

/// Parses a stock count. Spreadsheets add a zero fraction or thousands separators.
pub(super) fn quantity(text: &str) -> Result<i64, String> {
    let is_blank = |c: char| c.is_whitespace() || c == '\'';
    let figures = text.chars().filter(|c| !is_blank(*c));
    let figures: String = figures.map(narrow).collect();
    if figures.is_empty() {
        return Err("there is no quantity: write how many there are, 0 for none".to_owned());
    }
    let refuse = || format!("{text:?} is not a quantity: write a whole number, such as 12");
    if figures.starts_with(|c: char| c.is_ascii_digit()) && figures.contains(['e', 'E']) {
        return Err(format!(
            "a spreadsheet has shortened {text:?}: choose Number as the format of its cells"
        ));
    }
    let mut groups = figures.split(['.', ',']);
    let first = groups.next().unwrap_or_default();
    let rest: Vec<&str> = groups.collect();
    let whole = match rest[..] {
        // "1.000" is 1 to one program and 1000 to the next.
        ["000"] => {
            let thousand = format!("{first}000");
            return Err(format!(
                "{text:?} could mean {first} or {thousand}: write it without a point"
            ));
        }
        [] => first.to_owned(),
        [zeros] if zeros.len() < 3 && zeros.bytes().all(|it| it == b'0') => first.to_owned(),
        // "0,250" and "1234,500" are fractions.
        _ if is_zero(first) || first.len() > 3 => return Err(refuse()),
        _ if rest.iter().all(|group| group.len() == 3) => first.to_owned() + &rest.concat(),
        _ => return Err(refuse()),
    };
    let is_number = !whole.is_empty() && whole.bytes().all(|it| it.is_ascii_digit());
    let number = whole.parse().ok().filter(|_| is_number);
    number.ok_or_else(refuse)
}

/// Removes the zero fraction that a spreadsheet or a data frame adds to an id or a flag: `-1.0`.
pub(super) fn whole(text: &str) -> &str {
    match text.split_once(['.', ',']) {
        Some((number, "0" | "00")) if number.parse::<i64>().is_ok() => number,
        _ => text,
    }
}

/// The digits of a negative number, in any of a spreadsheet's formats: `-1`, `1-` or `(1)`.
pub(super) fn negated(text: &str) -> Option<&str> {
    let signed =
        text.strip_prefix(['-', '\u{2212}', '\u{2013}']).or_else(|| text.strip_suffix('-'));
    signed.or_else(|| text.strip_prefix('(')?.strip_suffix(')'))
}

/// Removes control characters, which are invisible and which the shop refuses. Those that separate
/// words become line breaks. Returns whether any were removed.
pub(super) fn remove_controls(text: &mut String) -> bool {
    let is_control = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    if !text.contains(is_control) {
        return false;
    }
    let breaks =
        text.replace("\r\n", "\n").replace(|c: char| is_control(c) && c.is_whitespace(), "\n");
    *text = breaks.replace(is_control, "");
    text.len() < breaks.len()
}

/// Converts a full-width character, as Japanese keyboards type digits, to ASCII.
fn narrow(c: char) -> char {
    match c {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0).unwrap_or(c),
        c => c,
    }
}

/// Returns the decimal mark of a table, if its prices show one and agree on it.
pub(super) fn decimal_mark<'a>(prices: impl Iterator<Item = &'a str>) -> Option<char> {
    let mut marks = prices.filter(|it| undecided_mark(it).is_none()).filter_map(|price| {
        let mut marks = figures(price).chars().filter(|c| matches!(c, '.' | ',')).rev();
        match (marks.next()?, marks.next()) {
            // Only the mark that groups thousands is repeated.
            ('.', Some('.')) => Some(','),
            (',', Some(',')) => Some('.'),
            (last, _) => Some(last),
        }
    });
    let first = marks.next()?;
    marks.all(|mark| mark == first).then_some(first)
}

/// Returns the mark of a price such as `5,355`, which could group thousands or begin the decimals.
pub(super) fn undecided_mark(price: &str) -> Option<char> {
    let figures = figures(price);
    let (whole, part) = figures.split_once(['.', ','])?;
    let is_number = |text: &str| text.chars().all(|c| narrow(c).is_ascii_digit());
    let fits =
        (1..=3).contains(&whole.chars().count()) && part.chars().count() == 3 && !is_zero(whole);
    figures[whole.len()..].chars().next().filter(|_| fits && is_number(whole) && is_number(part))
}

/// A price without its currency.
fn figures(price: &str) -> &str {
    price.trim_matches(|c: char| !c.is_numeric())
}

/// Writes a price of a table with this `decimal` mark so that it has one reading, if it can. Also
/// adds the leading zero that `WooCommerce` omits in `.75`.
pub(super) fn price(text: &str, decimal: Option<char>) -> String {
    if text.starts_with(['.', ',']) {
        return format!("0{text}");
    }
    let figures = figures(text);
    match undecided_mark(text).zip(decimal) {
        Some((mark, decimal)) => {
            text.replace(figures, &figures.replace(mark, if mark == decimal { "." } else { "" }))
        }
        None => text.to_owned(),
    }
}

/// The days that a date can mean, as `2026-01-31`: two for `01/02/2026`, and none if it is not a
/// date. A time of day is ignored, because the file does not name its zone.
pub(super) fn days(text: &str) -> Vec<String> {
    let date = text.split([' ', 'T', ',']).next().unwrap_or_default();
    let readings = match date.split(['-', '/', '.']).collect::<Vec<_>>()[..] {
        [year, month, day] if year.len() == 4 => vec![[year, month, day]],
        [day, month, year] if date.contains('.') => vec![[year, month, day]],
        [one, other, year] => vec![[year, one, other], [year, other, one]],
        _ => Vec::new(),
    };
    let iso = |parts: [&str; 3]| {
        let [year, month, day] = parts.map(|it| it.parse::<u16>().ok());
        let (year, month, day) = (year?, month?, day?);
        let is_valid = parts[0].len() == 4 && (1..=12).contains(&month) && (1..=31).contains(&day);
        is_valid.then(|| format!("{year:04}-{month:02}-{day:02}"))
    };
    readings.into_iter().filter_map(iso).collect()
}

/// Finds the category of a name, or of a path such as `Clothing > Hats` by its root.
pub(super) fn category(text: &str) -> Option<Category> {
    let root = text.split(['>', ',']).next().unwrap_or_default().trim();
    match &*root.to_lowercase() {
        "clothing" | "apparel" | "apparel & accessories" => Some(Category::Fashion),
        root => Category::named(root),
    }
}

/// Lists the categories of a path such as `Clothing > Hats`, the most specific first.
pub(super) fn category_names(path: &str) -> impl Iterator<Item = &str> {
    let names = path.rsplit('>').map(str::trim);
    // Shopify and WooCommerce both write this for no category.
    names.filter(|name| !name.is_empty() && *name != "Uncategorized")
}

/// Elements that start or end a line.
const BLOCKS: [&str; 9] = ["p", "br", "div", "li", "ul", "ol", "tr", "h", "hr"];

/// Converts a description that may be HTML to plain text.
pub(super) fn plain_text(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    if !["</", "<br", "<p>", "<img ", "<!--"].iter().any(|it| lower.contains(it)) {
        return without_entities(text);
    }
    let (mut plain, mut at) = (String::with_capacity(text.len()), 0);
    while let Some(start) = text[at..].find('<').map(|offset| at + offset) {
        plain.push_str(&text[at..start]);
        let (length, replacement) = markup(&lower[start..]).unwrap_or((1, "<"));
        plain.push_str(replacement);
        at = start + length;
    }
    plain.push_str(&text[at..]);
    let plain = without_entities(&plain);
    let lines = plain.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the length and the replacement of the tag, comment, style sheet or script at the start
/// of lower-case HTML; `None` if its `<` is text, as in `< 5 kg`.
fn markup(html: &str) -> Option<(usize, &'static str)> {
    let through = |end: &str| html.find(end).map(|at| at + end.len());
    if html.starts_with("<!--") {
        return Some((through("-->")?, ""));
    }
    let name = html[1..].trim_start_matches(['/', '!']);
    let name = name.split(|c: char| !c.is_ascii_alphabetic()).next()?;
    let replacement = match name {
        "" => return None,
        "style" | "script" if !html.starts_with("</") => {
            return Some((through(&format!("</{name}>")).unwrap_or(html.len()), ""));
        }
        "td" | "th" if html.starts_with("</") => " ",
        name if BLOCKS.contains(&name) => "\n",
        _ => "",
    };
    Some((through(">")?, replacement))
}

/// Decodes HTML character references.
pub(super) fn without_entities(text: &str) -> String {
    decode_html_entities(&text.replace("&nbsp;", " ")).into_owned()
}

/// Restores the line breaks that `WooCommerce` exports as `\n`; it exports a literal `\n` as `\\n`.
pub(super) fn with_line_breaks(text: &str) -> String {
    let pieces = text.split("\\\\n").map(|piece| piece.replace("\\n", "\n"));
    pieces.collect::<Vec<_>>().join("\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_spreadsheets_write_them() {
        for (text, number) in [
            ("12", 12),
            ("0", 0),
            (" 2,00", 2),
            ("2.0", 2),
            ("1,250", 1_250),
            ("1 250", 1_250),
            ("1'000", 1_000),
            ("1.250.000", 1_250_000),
            ("\u{ff11}\u{ff12}", 12),
        ] {
            assert_eq!(quantity(text), Ok(number), "{text}");
        }
        for (text, reason) in [
            ("", "there is no quantity"),
            ("many", "\"many\" is not a quantity"),
            ("-1", "\"-1\" is not"),
            ("0,250", "is not a quantity"),
            ("1234.500", "is not a quantity"),
            ("1.5", "\"1.5\" is not"),
            ("1.2E+05", "a spreadsheet has shortened \"1.2E+05\""),
            ("1.000", "could mean 1 or 1000"),
            ("99999999999999999999", "is not a quantity"),
        ] {
            let error = quantity(text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn marks_of_html_are_left_out() {
        for (text, plain) in [
            ("a < b > c", "a < b > c"),
            (
                "<p>Made of <b>oak</b>.</p><ul><li>Two &amp; three</li></ul>",
                "Made of oak.\nTwo & three",
            ),
            ("One<br/>two<br>three", "One\ntwo\nthree"),
            ("<h2 class=\"x\">Big</h2>small", "Big\nsmall"),
            ("<P>Under < 5 kg, > 2 kg</P><!-- a > b -->", "Under < 5 kg, > 2 kg"),
            ("<script>if (a < b) {}</script>R&D &amp;lt;", "R&D &lt;"),
            ("<tr><td>Size</td><td>M</td></tr>", "Size M"),
            ("<b>open</b> <a href", "open <a href"),
        ] {
            assert_eq!(plain_text(text), plain);
        }
    }
}
