//! Money as an integer count of a currency's smallest unit.

use core::fmt;
use core::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use unicode_normalization::UnicodeNormalization as _;

use crate::Refusal;

/// A three-letter currency code (ISO 4217).
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Currency([u8; 3], Unit);

/// The unit in which amounts of a currency are counted.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
enum Unit {
    /// The minor unit of ISO 4217.
    Standard,
    /// Hundredths of one of [`ONCE_IN_HUNDREDTHS`].
    Hundredths,
}

/// Currencies without a minor unit that formats up to 4 stored in hundredths. In a record, their
/// bare code still means hundredths, and the code with [`WHOLE`] means the standard unit.
const ONCE_IN_HUNDREDTHS: [&[u8; 3]; 7] = [b"BIF", b"DJF", b"GNF", b"KMF", b"RWF", b"VUV", b"XPF"];
const WHOLE: &str = ":whole";

/// Currencies that do not have two decimal places, with their number.
const DIGITS: &[(&[u8; 3], usize)] = &[
    (b"BHD", 3),
    (b"CLP", 0),
    (b"IQD", 3),
    (b"ISK", 0),
    (b"JOD", 3),
    (b"JPY", 0),
    (b"KRW", 0),
    (b"KWD", 3),
    (b"LYD", 3),
    (b"OMR", 3),
    (b"PYG", 0),
    (b"TND", 3),
    (b"UGX", 0),
    (b"VND", 0),
    (b"XAF", 0),
    (b"XOF", 0),
];

/// The symbols and abbreviations that an amount may have: one `CODE symbol ..` per line. No minor
/// unit is listed, because `50 ct` would be read as 50 whole units.
const SYMBOLS: &str = include_str!("currency_symbols.txt");

/// The symbols with which amounts are shown.
const SIGNS: &[(&[u8; 3], &str)] = &[
    (b"EUR", "\u{20ac}"),
    (b"GBP", "\u{a3}"),
    (b"INR", "\u{20b9}"),
    (b"JPY", "\u{a5}"),
    (b"USD", "$"),
];

impl Currency {
    /// The only currency of the course's original market.
    pub const USD: Self = Self(*b"USD", Unit::Standard);

    /// The number of decimal places.
    #[must_use]
    pub fn digits(self) -> usize {
        if self.needs_suffix() {
            return 0;
        }
        let known = DIGITS.iter().find(|(code, _)| **code == self.0);
        known.map_or(2, |(_, digits)| *digits)
    }

    /// Returns whether its amounts are hundredths, although it has no minor unit.
    #[must_use]
    pub fn is_in_hundredths(self) -> bool {
        self.1 == Unit::Hundredths
    }

    /// Returns `other` if it has the same code. A code alone does not name a unit.
    #[must_use]
    pub fn or_unit_of(self, other: Self) -> Self {
        if self.0 == other.0 { other } else { self }
    }

    fn needs_suffix(self) -> bool {
        self.1 == Unit::Standard && ONCE_IN_HUNDREDTHS.contains(&&self.0)
    }

    /// Whether the prefix and suffix of an amount denote this currency.
    fn may_be_called(self, before: &str, behind: &str) -> bool {
        // The point of `Rs.99` ends an abbreviation, but that of `$.99` is a decimal point.
        let has_decimal_point = before.strip_suffix('.').is_some_and(|name| {
            name.eq_ignore_ascii_case(self.code())
                || !name.ends_with(|c: char| c.is_alphabetic() || c == '/')
        });
        // `K5` is an amount in kwacha, but `5k` may mean 5,000.
        let is_multiplier = matches!(behind, "k" | "K" | "m" | "M");
        let is_name = |name: &str| name.is_empty() || self.is_called(name);
        !has_decimal_point && !is_multiplier && is_name(before) && is_name(behind)
    }

    /// Whether a name is the code or a symbol. A symbol may be qualified: `US$`, `$ US`, `USD $`.
    fn is_called(self, name: &str) -> bool {
        let folded = |text: &str| text.to_lowercase().replace(['.', ' '], "");
        let (name, code) = (folded(name), folded(self.code()));
        let line = SYMBOLS.lines().find_map(|it| it.strip_prefix(self.code()));
        let mut symbols = line.unwrap_or_default().split_whitespace().map(folded);
        let is_qualifier = |rest: &str| ["", &code[..2], &code[..]].contains(&rest);
        name == code
            || symbols.any(|symbol| {
                let rests = [name.strip_prefix(&symbol), name.strip_suffix(&symbol)];
                rests.into_iter().flatten().any(is_qualifier)
            })
    }

    /// The three-letter code.
    #[must_use]
    pub fn code(&self) -> &str {
        core::str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl Serialize for Currency {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.needs_suffix() {
            return serializer.collect_str(&format_args!("{self}{WHOLE}"));
        }
        serializer.serialize_str(self.code())
    }
}

impl<'de> Deserialize<'de> for Currency {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let whole = text.strip_suffix(WHOLE);
        let currency: Self = whole.unwrap_or(&text).parse().map_err(D::Error::custom)?;
        if whole.is_none() && currency.needs_suffix() {
            return Ok(Self(currency.0, Unit::Hundredths));
        }
        Ok(currency)
    }
}

impl fmt::Display for Currency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

impl FromStr for Currency {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let code = text.trim().to_ascii_uppercase();
        match <[u8; 3]>::try_from(code.as_bytes()) {
            Ok(code) if code.iter().all(u8::is_ascii_uppercase) => Ok(Self(code, Unit::Standard)),
            _ => Err(Refusal::invalid(format!(
                "{text:?} is not a currency: use its three-letter code, such as USD"
            ))),
        }
    }
}

impl TryFrom<String> for Currency {
    type Error = Refusal;

    fn try_from(text: String) -> Result<Self, Refusal> {
        text.parse()
    }
}

impl From<Currency> for String {
    fn from(currency: Currency) -> Self {
        currency.code().to_owned()
    }
}

/// An amount of a currency.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
pub struct Money {
    /// The amount in minor units, such as cents.
    pub minor: i64,
    /// The currency.
    pub currency: Currency,
}

impl Money {
    /// Creates an amount from minor units.
    #[must_use]
    pub const fn new(minor: i64, currency: Currency) -> Self {
        Self { minor, currency }
    }

    /// Converts it to the unit of `target`, if that has the same code. Hundredths are rounded to
    /// the nearest whole unit.
    #[must_use]
    pub(crate) fn rescaled(self, target: Currency) -> Self {
        let currency = self.currency.or_unit_of(target);
        let minor = match (self.currency.1, currency.1) {
            (Unit::Standard, Unit::Hundredths) => self.minor.saturating_mul(100),
            (Unit::Hundredths, Unit::Standard) => self.minor.saturating_add(50).div_euclid(100),
            (Unit::Standard, Unit::Standard) | (Unit::Hundredths, Unit::Hundredths) => self.minor,
        };
        Self { minor, currency }
    }

    /// Converts it to the minor unit of ISO 4217.
    #[must_use]
    pub fn standard(self) -> Self {
        self.rescaled(Currency(self.currency.0, Unit::Standard))
    }

    /// The amount without its currency: `1299.00`.
    #[must_use]
    pub fn decimal(&self) -> String {
        let digits = self.currency.digits();
        let sign = if self.minor < 0 { "-" } else { "" };
        let minor = self.minor.unsigned_abs();
        if digits == 0 {
            return format!("{sign}{minor}");
        }
        let unit = (0..digits).fold(1, |unit, _| unit * 10);
        format!("{sign}{}.{:0digits$}", minor / unit, minor % unit)
    }

    /// Parses an amount in a common notation: `12`, `12.5`, `12,50`, `1,299.00`, `1.299,00`, `$
    /// 12`.
    ///
    /// # Errors
    ///
    /// When it is not an amount, or has more decimal places than the currency.
    pub fn parse(text: &str, currency: Currency) -> Result<Self, Refusal> {
        let refuse = |why: &str| Refusal::invalid(format!("{text:?} is not a price: {why}"));
        let like =
            if currency.digits() == 0 { "write it like 1250" } else { "write it like 12.50" };
        // Normalization would turn superscript cents or a footnote mark into more whole digits.
        let is_ordinary = |c: char| matches!(c, '0'..='9' | '\u{ff10}'..='\u{ff19}');
        if text.contains(|c: char| c.is_numeric() && !is_ordinary(c)) {
            return Err(refuse(like));
        }
        // Normalize full-width digits and all kinds of spaces, and drop directional marks.
        let is_mark = |c: &char| matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}');
        let plain: String = text.nfkc().filter(|c| !is_mark(c)).collect();
        let is_digit = |c: char| c.is_ascii_digit();
        let (Some(begin), Some(end)) = (plain.find(is_digit), plain.rfind(is_digit)) else {
            return Err(refuse(like));
        };
        let (before, bare, behind) = (&plain[..begin], &plain[begin..=end], &plain[end + 1..]);
        if bare.contains(['e', 'E']) {
            return Err(refuse(
                "a spreadsheet has shortened it: choose Number as the format of its cells",
            ));
        }
        // As in "12.-".
        let behind = behind.trim_start_matches([',', '.']);
        let behind = match behind.strip_prefix(['-', '\u{2013}', '\u{2014}']) {
            Some(rest) if plain[end + 1..].starts_with([',', '.']) => rest,
            _ => behind,
        };
        if !currency.may_be_called(before.trim(), behind.trim()) {
            let why = format!("{like}; prices are in {currency}");
            return Err(refuse(&why));
        }
        let known = |c: char| is_digit(c) || matches!(c, '.' | ',' | ' ' | '\'' | '\u{2019}');
        if !bare.chars().all(known) {
            return Err(refuse(like));
        }
        let digits = currency.digits();
        if let Some((whole, part)) = bare.split_once('.')
            && (1..3).contains(&digits)
            && part.len() == 3
            && whole.bytes().all(|it| it.is_ascii_digit())
            && !is_zero(whole)
        {
            let why = format!("it could mean about {whole} or {whole}{part}: {like}");
            return Err(refuse(&why));
        }
        // `Display` groups thousands with commas, also where three decimals could follow one.
        if let Some((whole, part)) = bare.split_once(',')
            && (digits, part.len()) == (3, 3)
            && whole.len() <= 3
            && !is_zero(whole)
        {
            return Err(refuse(&format!("write {whole}.{part} or {whole}{part}")));
        }
        // The last point or comma is the decimal separator, unless exactly three digits follow and
        // the currency has fewer decimals: then it groups thousands, except in `0,125`.
        let cut = bare.rfind(['.', ',']).filter(|&at| {
            let behind = bare.len() - at - 1;
            behind <= digits || behind != 3 || is_zero(&bare[..at])
        });
        let (whole, part) = cut.map_or((bare, ""), |at| (&bare[..at], &bare[at + 1..]));
        if part.len() > digits {
            return Err(refuse(&format!("{currency} has {digits} decimal places")));
        }
        let point = cut.map(|at| bare.as_bytes()[at]);
        if !is_grouped(whole) || point.is_some_and(|point| whole.as_bytes().contains(&point)) {
            return Err(refuse(like));
        }
        let figures = whole.chars().chain(part.chars()).filter(char::is_ascii_digit);
        let figures: String = figures.chain("0".repeat(digits - part.len()).chars()).collect();
        let minor = figures.parse().map_err(|_| refuse("it is too large"))?;
        Ok(Self::new(minor, currency))
    }
}

/// Whether the digits before a separator are all zeros. Such a separator cannot group thousands.
pub(crate) fn is_zero(digits: &str) -> bool {
    digits.bytes().all(|it| it == b'0')
}

/// Whether an integer's separators group its digits validly: by thousands, or the Indian way.
fn is_grouped(whole: &str) -> bool {
    let mut marks = whole.chars().filter(|c| !c.is_ascii_digit());
    if let Some(first) = marks.next()
        && marks.any(|mark| mark != first)
    {
        return false;
    }
    let first = whole.split_once(|c: char| !c.is_ascii_digit());
    if first.is_some_and(|(first, _)| is_zero(first)) {
        return false;
    }
    let mut groups = whole.rsplit(|c: char| !c.is_ascii_digit()).map(str::len);
    let last = groups.next().unwrap_or(0);
    let others: Vec<usize> = groups.collect();
    let is_group = |(at, digits): (usize, &usize)| {
        (2..=3).contains(digits) || (*digits == 1 && at + 1 == others.len())
    };
    others.is_empty() || (last == 3 && others.iter().enumerate().all(is_group))
}

/// Inserts thousands separators.
fn grouped(number: &str) -> String {
    let end = number.find('.').unwrap_or(number.len());
    let mut text = String::with_capacity(number.len() + number.len() / 3);
    for (at, c) in number.char_indices() {
        if at < end && (end - at).is_multiple_of(3) && text.ends_with(|c: char| c.is_ascii_digit())
        {
            text.push(',');
        }
        text.push(c);
    }
    text
}

/// Formats as `$500`, `$1,299.50` or `12.50 CHF`. Whole amounts have no cents.
impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimal = self.decimal();
        let zeros = ".000";
        let end = &zeros[..=self.currency.digits()];
        let short = grouped(decimal.strip_suffix(end).unwrap_or(&decimal));
        match SIGNS.iter().find(|(code, _)| **code == self.currency.0) {
            Some((_, sign)) => write!(f, "{sign}{short}"),
            None => write!(f, "{short} {}", self.currency),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_as_people_write_them() {
        let [eur, jpy, chf, sek, pln, cad, kwd] = ["eur", "jpy", "chf", "SEK", "PLN", "CAD", "KWD"]
            .map(|code| code.parse::<Currency>().unwrap());
        let cases = [
            ("12", Currency::USD, 1_200),
            ("12.5", Currency::USD, 1_250),
            ("12,50", Currency::USD, 1_250),
            ("$ 1,299.00", Currency::USD, 129_900),
            ("1.299,00 USD", Currency::USD, 129_900),
            ("1,299", Currency::USD, 129_900),
            ("1 299,95", Currency::USD, 129_995),
            ("1,00,000.50", Currency::USD, 10_000_050),
            ("0.99", Currency::USD, 99),
            ("1200", jpy, 1_200),
            ("1,200", jpy, 1_200),
            ("1.200", jpy, 1_200),
            ("\u{a5}1200", jpy, 1_200),
            ("$12 USD", Currency::USD, 1_200),
            ("US$ 12", Currency::USD, 1_200),
            ("\u{ff11}\u{ff12}\u{ff0e}\u{ff15}\u{ff10}", Currency::USD, 1_250),
            ("Fr. 1'299.\u{2013}", chf, 129_900),
            ("12,- kr", sek, 1_200),
            ("12 z\u{142}", pln, 1_200),
            ("$12", cad, 1_200),
            ("1.234", kwd, 1_234),
            ("1,234.500", kwd, 1_234_500),
        ];
        for (text, currency, minor) in cases {
            assert_eq!(Money::parse(text, currency).unwrap().minor, minor, "{text}");
        }
        for text in [
            "",
            "free",
            "-1",
            "1.2345",
            "1e3",
            "1,2,3",
            "1,299,50",
            "1234,567",
            "1,2,345",
            "1 2",
            "99999999999999999999",
            "ab5c",
            ".99",
            "1,299.500",
            "from 12",
            "#DIV/0!",
            "5-",
            "-5",
            "12 or 13",
        ] {
            Money::parse(text, Currency::USD).unwrap_err();
        }
        for (text, currency, why) in [
            ("12.345", Currency::USD, "it could mean about 12 or 12345"),
            ("12 EUR", Currency::USD, "prices are in USD"),
            ("\u{20ac}12", Currency::USD, "prices are in USD"),
            ("$12", eur, "prices are in EUR"),
            ("1.2E+05", Currency::USD, "choose Number as the format"),
            ("1.2345", Currency::USD, "USD has 2 decimal places"),
            ("12.50", jpy, "JPY has 0 decimal places"),
        ] {
            let error = Money::parse(text, currency).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn superscripts_are_not_digits() {
        for text in ["12\u{2079}\u{2079}", "$12\u{b2}", "\u{2460}5"] {
            Money::parse(text, Currency::USD).unwrap_err();
        }
    }

    #[test]
    fn a_displayed_amount_is_never_read_as_another() {
        for code in ["USD", "JPY", "KWD"] {
            for minor in [1, 250, 1_250, 125_000, 1_250_000, 1_250_500, 1_250_000_000] {
                let money = Money::new(minor, code.parse().unwrap());
                let read = Money::parse(&money.to_string(), money.currency);
                assert!(read.map_or(code == "KWD", |it| it == money), "{money}");
            }
        }
    }

    #[test]
    fn zero_is_not_a_thousands_group() {
        for (text, code, why) in [
            ("0,125", "EUR", "EUR has 2 decimal places"),
            ("0.125", "EUR", "EUR has 2 decimal places"),
            ("0 125", "EUR", "write it like 12.50"),
            ("0.500", "JPY", "JPY has 0 decimal places"),
        ] {
            let error = Money::parse(text, code.parse().unwrap()).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        }
    }

    #[test]
    fn only_the_code_and_the_symbols_of_the_currency_are_accepted() {
        let parse = |text: &str, code: &str| Money::parse(text, code.parse().unwrap());
        for (code, texts) in [
            ("EUR", "12 eur|12\u{20ac}|EUR 12,-|12 Euro|\u{200f}12"),
            ("USD", "12 usd|12 $US|USD $12"),
            ("JPY", "12\u{5186}|\u{ffe5}12|JP\u{a5}12"),
            ("INR", "Rs.12|\u{20a8} 12"),
            ("RUB", "12 \u{440}\u{443}\u{431}.|12 \u{20bd}"),
            ("BRL", "R$ 12,00"),
            ("PEN", "S/.12"),
            ("ZMW", "K12"),
            ("XTS", "12 xts"),
        ] {
            for text in texts.split('|') {
                assert_eq!(parse(text, code), Ok(parse("12", code).unwrap()), "{text}");
            }
        }
        for (code, texts) in [
            ("EUR", "99\u{a2}|50 ct|12 z\u{142}|1200\u{5186}|12 usd|5k"),
            ("USD", "$.99|USD.99|99c|C$12|R$12|\u{20ac}12 USD"),
            ("GBP", "50p"),
            ("PLN", "$12|50 gr"),
            ("ZMW", "5k"),
        ] {
            for text in texts.split('|') {
                let error = parse(text, code).unwrap_err().to_string();
                assert!(error.ends_with(&format!("prices are in {code}")), "{error}");
            }
        }
        for symbol in SYMBOLS.split_whitespace() {
            assert!(symbol.nfkc().eq(symbol.chars()), "{symbol} is not normalized");
        }
    }

    #[test]
    fn stored_amounts_keep_their_unit_and_new_ones_have_that_of_iso_4217() {
        for code in ["BIF", "DJF", "GNF", "KMF", "RWF", "VUV", "XPF"] {
            let stored = format!(r#"{{"minor":70050,"currency":"{code}"}}"#);
            let old: Money = serde_json::from_str(&stored).unwrap();
            assert_eq!(old.to_string(), format!("700.50 {code}"));
            assert_eq!(serde_json::to_string(&old).unwrap(), stored);
            let new = Money::parse("701", code.parse().unwrap()).unwrap();
            assert_eq!((new.minor, old.standard()), (701, new));
            assert_eq!(new.rescaled(old.currency).minor, 70_100);
            assert_eq!(new.rescaled(Currency::USD), new);
            let stored = serde_json::to_string(&new).unwrap();
            assert_eq!(serde_json::from_str::<Money>(&stored).unwrap(), new);
            Money::parse("700.50", new.currency).unwrap_err();
        }
    }

    #[test]
    fn a_currency_is_three_letters() {
        assert_eq!(" usd".parse(), Ok(Currency::USD));
        for text in ["", "us", "usdx", "u5d", "\u{20ac}"] {
            text.parse::<Currency>().unwrap_err();
        }
    }

    #[test]
    fn amounts_are_shown_with_their_currency() {
        let show = |minor, code: &str| Money::new(minor, code.parse().unwrap()).to_string();
        assert_eq!(show(50_000, "USD"), "$500");
        assert_eq!(show(1_250, "USD"), "$12.50");
        assert_eq!(show(5, "CHF"), "0.05 CHF");
        assert_eq!(show(500, "JPY"), "\u{a5}500");
        assert_eq!(show(1_234, "KWD"), "1.234 KWD");
        assert_eq!(show(123_456_789, "USD"), "$1,234,567.89");
        assert_eq!(show(-100_000, "CHF"), "-1,000 CHF");
    }
}
