//! Structured delivery addresses, and the countries of ISO 3166-1.

use core::fmt;

use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

use crate::key::Key;
use crate::limits::ADDRESS_FIELD_CHARS_MAX;
use crate::transaction::Entity;
use crate::{Party, Refusal, text};

/// One `CODE Name` per line, sorted by name, after comments that start with `#`.
const COUNTRIES: &str = include_str!("countries.txt");

/// Other common English names. They are accepted, but never shown.
const ALIASES: &[(&str, &str)] = &[
    ("AE", "UAE"),
    ("CD", "Democratic Republic of the Congo"),
    ("CD", "DR Congo"),
    ("CG", "Republic of the Congo"),
    ("CI", "Ivory Coast"),
    ("CV", "Cabo Verde"),
    ("CZ", "Czech Republic"),
    ("GB", "Great Britain"),
    ("GB", "UK"),
    ("KR", "Republic of Korea"),
    ("MK", "Macedonia"),
    ("MM", "Burma"),
    ("MM", "Myanmar"),
    ("MO", "Macau"),
    ("NL", "Holland"),
    ("PS", "Palestine"),
    ("RU", "Russian Federation"),
    ("SK", "Slovak Republic"),
    ("SZ", "Swaziland"),
    ("TL", "East Timor"),
    ("TR", "Turkey"),
    ("US", "U.S."),
    ("US", "United States of America"),
    ("US", "USA"),
    ("VA", "Holy See"),
    ("VA", "Vatican"),
];

/// The member states of the European Union, which `EU` stands for in a list of countries.
const EU: &str = "AT BE BG CY CZ DE DK EE ES FI FR GR HR HU IE IT LT LU LV MT NL PL PT RO SE SI SK";

/// Countries whose addresses need a postal code. Elsewhere it is optional, as many have none.
const WITH_POSTAL_CODE: &str = "AT AU BE BR CA CH CN CZ DE DK EE ES FI FR GB GR HU IN IT JP KR LT \
                                LU LV MX NL NO NZ PL PT RO SE SG SI SK US ZA";

/// Countries whose addresses need a state or province, written between city and postal code.
const WITH_REGION: &str = "AU CA US";

/// A country's two-letter code.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct Country(Box<str>);

impl Country {
    /// Iterates over all codes and English names, sorted by name.
    pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
        let lines = COUNTRIES.lines().filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| line.split_once(' '))
    }

    /// Parses a code or a common English name, ignoring case, accents and punctuation.
    ///
    /// # Errors
    ///
    /// When it is neither.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let text = text.trim();
        if text.is_empty() {
            return Err(Refusal::invalid("the country is missing"));
        }
        let by_code = Self::all().find(|(code, _)| code.eq_ignore_ascii_case(text));
        let found = by_code.or_else(|| {
            let (wanted, mut names) = (folded(text), Self::all().chain(ALIASES.iter().copied()));
            names.find(|(_, name)| folded(name) == wanted)
        });
        found.map(|(code, _)| Self(code.into())).ok_or_else(|| {
            let why = format!("{text:?} is not a country: use its two-letter code, such as GB");
            Refusal::invalid(why)
        })
    }

    /// Parses countries that are separated by commas, or codes that are separated by spaces.
    ///
    /// # Errors
    ///
    /// When one is unknown.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, Refusal> {
        let mut list = Vec::new();
        for part in text.split([',', ';']) {
            let is_codes = part.split_whitespace().all(|word| word.len() == 2);
            let words = if is_codes { part.split_whitespace().collect() } else { vec![part] };
            for word in words {
                if word.eq_ignore_ascii_case("EU") {
                    list.extend(EU.split(' ').map(|code| Self(code.into())));
                } else {
                    list.push(Self::parse(word)?);
                }
            }
        }
        list.sort_unstable();
        list.dedup();
        Ok(list)
    }

    /// The two-letter code.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.0
    }

    /// The English name.
    #[must_use]
    pub fn name(&self) -> &str {
        let found = Self::all().find(|(code, _)| **code == *self.0);
        found.map_or(&self.0, |(_, name)| name)
    }

    fn is_in(&self, codes: &str) -> bool {
        codes.split(' ').any(|code| *code == *self.0)
    }
}

/// A delivery address. As a record, it is the one that a buyer used last.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Address {
    /// The recipient.
    pub name: Box<str>,
    /// The street and house number.
    pub street: Box<str>,
    /// An optional second line, such as an apartment.
    pub extra: Box<str>,
    /// The city.
    pub city: Box<str>,
    /// The state or province, where the country has them.
    pub region: Box<str>,
    /// The postal code, where the country has them.
    pub postal_code: Box<str>,
    /// The country.
    pub country: Country,
    /// An optional phone number for the carrier.
    pub phone: Box<str>,
}

impl Entity for Address {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("address", &[party.id()])
    }
}

impl Address {
    /// Returns the address with normalized fields.
    ///
    /// # Errors
    ///
    /// When a field is too long, or missing although the country needs it.
    pub fn checked(&self) -> Result<Self, Refusal> {
        let field = |text: &str, what: &str, is_required: bool| {
            let check = if is_required { text::required } else { text::line };
            check(text, what, ADDRESS_FIELD_CHARS_MAX)
        };
        let needs = |codes| self.country.is_in(codes);
        Ok(Self {
            name: field(&self.name, "the recipient's name", true)?,
            street: field(&self.street, "the street", true)?,
            extra: field(&self.extra, "the second address line", false)?,
            city: field(&self.city, "the city", true)?,
            region: field(&self.region, "the state or province", needs(WITH_REGION))?,
            postal_code: field(&self.postal_code, "the postal code", needs(WITH_POSTAL_CODE))?,
            country: self.country.clone(),
            phone: field(&self.phone, "the phone number", false)?,
        })
    }
}

/// The lines of a shipping label, without the phone number.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (city, region, code) = (&self.city, &self.region, &self.postal_code);
        let place = if self.country.is_in(WITH_REGION) {
            format!("{city}, {region} {code}")
        } else if self.country.is_in("GB IE") {
            format!("{city}\n{region}\n{code}")
        } else {
            format!("{code} {city}\n{region}")
        };
        let lines = [&*self.name, &self.street, &self.extra].into_iter();
        for line in lines.chain(place.lines()).map(str::trim) {
            if !line.is_empty() {
                writeln!(f, "{line}")?;
            }
        }
        f.write_str(self.country.name())
    }
}

/// Reduces a country's name to what its spellings share: `St. Kitts & Nevis`, `Saint Kitts and
/// Nevis`.
fn folded(name: &str) -> String {
    let plain: String = name.nfkd().filter(|c| !is_combining_mark(*c)).collect();
    let plain = plain.to_lowercase();
    let words = plain.split(|c: char| !c.is_alphanumeric());
    let words = words.map(|word| match word {
        "and" | "the" => "",
        "saint" => "st",
        word => word,
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn countries_are_found_by_their_common_names() {
        let spellings = [
            ("TR", "Turkey"),
            ("TR", "T\u{fc}rkiye"),
            ("CZ", "Czech Republic"),
            ("BA", "Bosnia and Herzegovina"),
            ("CW", "Cura\u{e7}ao"),
            ("CI", "C\u{f4}te d\u{2019}Ivoire"),
            ("VC", "Saint Vincent and the Grenadines"),
            ("GB", "uk"),
            ("US", "U.S.A."),
        ];
        for (code, name) in Country::all().chain(ALIASES.iter().copied()).chain(spellings) {
            assert_eq!(Country::parse_list(name), Ok(vec![Country(code.into())]), "{name}");
        }
        for name in ["the", "&", "Saint", "Korea"] {
            Country::parse(name).unwrap_err();
        }
    }
}
