//! The layout of the market's database keys.
//!
//! A prefix listing scans one hash slot if the prefix has a hash tag, and all slots otherwise. Each
//! key's tag therefore follows how its records are listed:
//!
//! | key | placement |
//! | --- | --- |
//! | `market/{order.17}/u:Anna/..` | 64 slots per kind; one party's records share a slot |
//! | `market/{refund}/..` | one slot for a kind with few records |
//! | `market/{journal.2026-12-20T04}/..` | one slot per hour of the ledger |
//! | `market/catalogue` | a singleton |

/// Slots over which a kind is spread.
const PLACES: u32 = 64;

const DIGITS: &str = "0123456789";

/// A record's key in the database.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Key(Box<str>);

impl Key {
    /// The key of a record, from its kind and identifying parts. The encoding is unambiguous, and
    /// keys with the same first part can be listed.
    #[must_use]
    pub fn of(kind: &str, parts: &[&str]) -> Self {
        let Some(first) = parts.first() else {
            return Self(["market/", kind].concat().into());
        };
        let place = place(first) as usize;
        let [tens, ones] = [place / 10, place % 10].map(|digit| &DIGITS[digit..=digit]);
        Self::joined(&[kind, ".", tens, ones], parts)
    }

    /// The key of a record of a kind that has few, which can all be listed.
    #[must_use]
    pub fn among(kind: &str, parts: &[&str]) -> Self {
        Self::tagged(kind, parts)
    }

    pub(crate) fn tagged(tag: &str, parts: &[&str]) -> Self {
        Self::joined(&[tag], parts)
    }

    /// A purchase makes a dozen keys, so this allocates once unless a part needs escaping.
    fn joined(tag: &[&str], parts: &[&str]) -> Self {
        let bytes: usize = tag.iter().chain(parts).map(|it| it.len()).sum();
        let mut key = String::with_capacity("market/{}".len() + bytes + parts.len());
        key.push_str("market/{");
        key.extend(tag.iter().copied());
        key.push('}');
        for part in parts {
            key.push('/');
            if part.bytes().any(|byte| matches!(byte, b'/' | b'%')) {
                key.push_str(&part.replace('%', "%25").replace('/', "%2F"));
            } else {
                key.push_str(part);
            }
        }
        Self(key.into())
    }

    /// The key as stored in the database.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The prefix of all keys that extend this one with more parts.
    #[must_use]
    pub fn prefix(&self) -> String {
        format!("{}/", self.0)
    }

    /// The key's first part.
    #[must_use]
    pub fn first_part(&self) -> Option<String> {
        parts(&self.0).1.into_iter().next()
    }

    /// The key prefixes of all records of a kind.
    pub fn prefixes(kind: &str) -> impl Iterator<Item = String> + use<> {
        let kind = kind.to_owned();
        (0..PLACES).map(move |place| format!("market/{{{kind}.{place:02}}}/"))
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

/// Hashes a text to one of `PLACES` slots (FNV-1a).
fn place(text: &str) -> u32 {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = text.bytes().fold(0x811c_9dc5, mix);
    // The low bits alone are poorly distributed.
    (hash ^ hash >> 16) % PLACES
}

/// The kind of the record under a key.
pub(crate) fn kind(key: &str) -> &str {
    let tag = key.split('/').nth(1).unwrap_or_default();
    let kind = tag.trim_start_matches('{').split(['.', '}']).next();
    kind.unwrap_or_default()
}

/// Splits a key into its kind and its unescaped parts.
pub(crate) fn parts(key: &str) -> (&str, Vec<String>) {
    let part = |part: &str| part.replace("%2F", "/").replace("%25", "%");
    (kind(key), key.split('/').skip(2).map(part).collect())
}

/// Formats a number so that keys sort numerically.
pub(crate) fn digits(number: u64) -> String {
    format!("{number:020}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_found_again_whatever_is_in_them() {
        for known in [
            Key::of("order", &["u:a/b%2F{x}", "", "\u{e9}."]),
            Key::among("order", &["u:a/b%2F{x}", "", "\u{e9}."]),
        ] {
            let (kind, found) = parts(known.as_str());
            assert_eq!(kind, "order");
            assert_eq!(found, ["u:a/b%2F{x}", "", "\u{e9}."]);
        }
        assert_eq!(parts("market/catalogue"), ("catalogue", Vec::new()));
    }

    #[test]
    fn keys_keep_their_stored_form() {
        let key = Key::of("order", &["u:a/b%2F", "7"]);
        let place = place("u:a/b%2F");
        let expected = format!("market/{{order.{place:02}}}/u:a%2Fb%252F/7");
        assert_eq!(key.as_str(), expected);
        assert_eq!(Key::of("catalogue", &[]).as_str(), "market/catalogue");
        assert_eq!(Key::among("refund", &["x"]).as_str(), "market/{refund}/x");
    }

    #[test]
    fn every_key_begins_with_a_prefix_of_its_kind_and_they_are_spread() {
        let mut often = [0_u32; PLACES as usize];
        for number in 0..6_400 {
            let key = Key::of("item", &[&digits(number)]);
            let mut prefixes = Key::prefixes("item");
            let at = prefixes.position(|prefix| key.as_str().starts_with(&prefix));
            often[at.unwrap()] += 1;
        }
        assert!(often.iter().all(|count| (50..200).contains(count)), "{often:?}");
    }
}
