//! The few fields of an X.509 certificate (RFC 5280) that `webpki` does not expose.
//!
//! Nothing here verifies a certificate.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

const BOOLEAN: u8 = 0x01;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

/// Object identifiers in DER: 2.5.4.3, 2.5.29.14, 2.5.29.17 and 2.5.29.19.
const COMMON_NAME: &[u8] = &[85, 4, 3];
const SUBJECT_KEY_ID: &[u8] = &[85, 29, 14];
const SUBJECT_ALT_NAME: &[u8] = &[85, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[85, 29, 19];

/// The fields of a CA's certificate that are needed to issue certificates.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IssuerFields {
    /// The attributes of its subject, in order.
    pub subject: Vec<NameAttribute>,
    /// Its subject key identifier, if it has one.
    pub key_id: Option<Vec<u8>>,
    /// It may sign certificates: it says `CA:TRUE`, or is a version 1 certificate.
    pub is_ca: bool,
    /// The day on which it expires, as `YYYY-MM-DD` in UTC.
    pub last_day: Option<String>,
}

/// One attribute of a distinguished name, such as `O=Example`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NameAttribute {
    /// The attribute type.
    pub oid: Vec<u64>,
    /// The ASN.1 tag of the value's string type.
    pub tag: u8,
    /// The encoded string.
    pub value: Vec<u8>,
}

impl IssuerFields {
    /// Reads the first certificate of a PEM text.
    #[must_use]
    pub fn of_pem(pem: &[u8]) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(pem).ok()?;
        let fields = Fields::parse(&der)?;
        let subject = attributes(fields.subject).map(|(oid, tag, value)| NameAttribute {
            oid: arcs(oid),
            tag,
            value: value.to_vec(),
        });
        let key_id = fields.extension(SUBJECT_KEY_ID);
        let key_id = key_id.and_then(|it| take(it, OCTET_STRING));
        Some(Self {
            subject: subject.collect(),
            key_id: key_id.map(|(id, _)| id.to_vec()),
            is_ca: fields.is_version_1 || fields.is_ca(),
            last_day: last_day(fields.validity),
        })
    }
}

/// Parts of a certificate, in DER.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fields<'a> {
    pub(crate) is_version_1: bool,
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    validity: &'a [u8],
    extensions: &'a [u8],
}

impl<'a> Fields<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let (certificate, _) = take(der, SEQUENCE)?;
        let (body, _) = take(certificate, SEQUENCE)?;
        let version = take(body, VERSION);
        // Serial number, signature algorithm, issuer, validity, subject, public key, the rest.
        let mut parts = elements(version.map_or(body, |(_, rest)| rest));
        let (_, issuer) = parts.nth(2)?;
        let (_, validity) = parts.next()?;
        let (_, subject) = parts.next()?;
        let extensions = parts.find(|(tag, _)| *tag == EXTENSIONS);
        let extensions = extensions.and_then(|(_, list)| take(list, SEQUENCE));
        Some(Self {
            is_version_1: version.is_none(),
            issuer,
            subject,
            validity,
            extensions: extensions.map_or(&[], |(list, _)| list),
        })
    }

    /// The subject alternative names as they are encoded.
    pub(crate) fn alt_names(&self) -> Option<&'a [u8]> {
        self.extension(SUBJECT_ALT_NAME)
    }

    pub(crate) fn is_ca(&self) -> bool {
        let constraints = self.extension(BASIC_CONSTRAINTS);
        let flag = constraints.and_then(|it| take(take(it, SEQUENCE)?.0, BOOLEAN));
        flag.is_some_and(|(flag, _)| flag != [0])
    }

    fn extension(&self, oid: &[u8]) -> Option<&'a [u8]> {
        elements(self.extensions).find_map(|(_, extension)| {
            let (_, rest) = take(extension, OBJECT_ID).filter(|(id, _)| *id == oid)?;
            // The value follows the optional `critical` flag.
            elements(rest).last().map(|(_, value)| value)
        })
    }
}

/// The date of `notAfter`. Two-digit years are 1950 to 2049 (RFC 5280, section 4.1.2.5.1).
fn last_day(validity: &[u8]) -> Option<String> {
    let (tag, time) = elements(validity).nth(1)?;
    let time = str::from_utf8(time).ok()?;
    let (century, time) = match tag {
        UTC_TIME if time < "50" => ("20", time),
        UTC_TIME => ("19", time),
        _ => time.split_at_checked(2)?,
    };
    let (year, month, day) = (time.get(..2)?, time.get(2..4)?, time.get(4..6)?);
    Some(format!("{century}{year}-{month}-{day}"))
}

/// The common name in a distinguished name. Names are compared as bytes, whatever the string type.
pub(crate) fn common_name(name: &[u8]) -> Option<&[u8]> {
    attributes(name).find_map(|(oid, _, value)| (oid == COMMON_NAME).then_some(value))
}

/// Type, string tag and value of each attribute of a distinguished name.
fn attributes(name: &[u8]) -> impl Iterator<Item = (&[u8], u8, &[u8])> {
    let sets = elements(name).filter(|(tag, _)| *tag == SET);
    sets.flat_map(|(_, set)| elements(set)).filter_map(|(_, pair)| {
        let (oid, rest) = take(pair, OBJECT_ID)?;
        let (tag, value, _) = element(rest)?;
        Some((oid, tag, value))
    })
}

/// Decodes an object identifier (X.690, section 8.19).
fn arcs(oid: &[u8]) -> Vec<u64> {
    let digits = oid.split_inclusive(|byte| byte & 0x80 == 0);
    let add = |sum: u64, byte: &u8| sum << 7 | u64::from(byte & 0x7f);
    let mut numbers = digits.map(|digits| digits.iter().fold(0, add));
    let first = numbers.next().unwrap_or(0);
    let root = (first / 40).min(2);
    let head = [root, first - 40 * root];
    head.into_iter().chain(numbers).collect()
}

/// Tag and content of consecutive elements, up to the first malformed one.
fn elements(mut input: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    core::iter::from_fn(move || {
        let (tag, content, rest) = element(input)?;
        input = rest;
        Some((tag, content))
    })
}

fn take(input: &[u8], expected: u8) -> Option<(&[u8], &[u8])> {
    let (tag, content, rest) = element(input)?;
    (tag == expected).then_some((content, rest))
}

/// The first DER element: its tag, its content, and what follows it.
fn element(input: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, first], rest) = input.split_first_chunk()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81 | 0x82 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(first & 3))?;
            let add = |sum, &byte| sum << 8 | usize::from(byte);
            (bytes.iter().fold(0, add), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((tag, content, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_identifiers_are_decoded() {
        assert_eq!(arcs(COMMON_NAME), [2, 5, 4, 3]);
        let email = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];
        assert_eq!(arcs(&email), [1, 2, 840, 113_549, 1, 9, 1]);
    }

    #[test]
    fn the_common_name_is_found_among_others() {
        let pair = |id: u8, name: &str| {
            let length = u8::try_from(name.len()).unwrap();
            let mut pair = vec![SET, length + 9, SEQUENCE, length + 7, OBJECT_ID, 3, 85, 4, id];
            pair.extend([0x0c, length]);
            pair.extend(name.bytes());
            pair
        };
        let subject = [pair(10, "a shop"), pair(3, "zo\u{eb}")].concat();
        assert_eq!(common_name(&subject), Some("zo\u{eb}".as_bytes()));
        assert_eq!(common_name(&pair(10, "a shop")), None);
        for end in 0..subject.len() {
            // A truncated name is simply not found.
            assert_eq!(common_name(&subject[..end]), None, "{end}");
        }
    }
}
