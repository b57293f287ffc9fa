//! The fields of an X.509 certificate that `webpki` does not expose. Nothing here verifies one.

use std::collections::BTreeSet;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::oid_registry::{
    OID_X509_COMMON_NAME, OID_X509_EXT_SUBJECT_ALT_NAME, OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
};
use x509_parser::prelude::{FromDer as _, RelativeDistinguishedName, X509Certificate, X509Version};

/// What `kontiki cert` needs to know of a certificate that it has not made.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CertificateFields {
    /// The whole certificate.
    pub der: CertificateDer<'static>,
    /// Its subject's common name, if it has one.
    pub common_name: Option<Vec<u8>>,
    /// Its subject has two attributes of one type, as in `DC=example, DC=com`.
    pub repeats_attribute: bool,
    /// It has a subject key identifier.
    pub has_key_id: bool,
    /// It may sign certificates: it says `CA:TRUE`, or is a version 1 certificate.
    pub is_ca: bool,
    /// The day on which it expires, as `YYYY-MM-DD` in UTC.
    pub last_day: String,
}

impl CertificateFields {
    /// Reads the first certificate of a PEM text.
    #[must_use]
    pub fn of_pem(pem: &[u8]) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(pem).ok()?;
        let (certificate, mut types) = (parse(&der)?, BTreeSet::new());
        let mut attributes = certificate.subject().iter_attributes();
        Some(Self {
            der: der.clone(),
            common_name: common_name(&certificate).map(<[u8]>::to_vec),
            repeats_attribute: attributes.any(|it| !types.insert(it.attr_type().to_id_string())),
            has_key_id: (certificate.iter_extensions())
                .any(|it| it.oid == OID_X509_EXT_SUBJECT_KEY_IDENTIFIER),
            is_ca: certificate.version() == X509Version::V1 || certificate.is_ca(),
            last_day: certificate.validity().not_after.to_datetime().date().to_string(),
        })
    }
}

pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

/// The subject alternative names as they are encoded.
pub(crate) fn alt_names<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    let mut extensions = certificate.iter_extensions();
    extensions.find(|it| it.oid == OID_X509_EXT_SUBJECT_ALT_NAME).map(|it| it.value)
}

/// The subject's common name. Names are compared as bytes, whatever the string type.
pub(crate) fn common_name<'a>(certificate: &'a X509Certificate<'a>) -> Option<&'a [u8]> {
    certificate.subject().iter_common_name().next().map(|it| it.attr_value().data)
}

/// The common name of a trust anchor, whose subject lacks its outer sequence.
pub(crate) fn anchor_name(mut subject: &[u8]) -> Option<&[u8]> {
    loop {
        let (rest, attributes) = RelativeDistinguishedName::from_der(subject).ok()?;
        if let Some(name) = attributes.iter().find(|it| *it.attr_type() == OID_X509_COMMON_NAME) {
            return Some(name.attr_value().data);
        }
        subject = rest;
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    fn certificate(attributes: &[(DnType, &str)]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in attributes {
            params.distinguished_name.push(kind.clone(), *value);
        }
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
    }

    #[test]
    fn the_common_name_is_found_among_others() {
        let attributes = [(DnType::OrganizationName, "a shop"), (DnType::CommonName, "zo\u{eb}")];
        for (count, expected) in [(1, None), (2, Some("zo\u{eb}".as_bytes()))] {
            let der = certificate(&attributes[..count]);
            assert_eq!(common_name(&parse(&der).unwrap()), expected);
            let anchor = webpki::anchor_from_trusted_cert(&der).unwrap();
            assert_eq!(anchor_name(&anchor.subject), expected);
        }
    }
}
