//! The identity of a TLS peer.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::x509::{common_name, parse};

/// A peer that presented a certificate from a trusted CA.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Identity {
    /// A node: its certificate allows server authentication, and names a host that this process
    /// dialled or has authorized (see [`Tls::authorize_members`](crate::Tls::authorize_members)).
    Node,
    /// A client, identified by the common name in its certificate.
    Client(Box<[u8]>),
}

impl Identity {
    /// The client that a verified certificate names.
    pub(crate) fn client(certificate: &CertificateDer<'_>) -> Option<Self> {
        Some(Self::Client(common_name(&parse(certificate)?)?.into()))
    }
}

/// The subject's common name in the first certificate of a PEM text.
#[must_use]
pub fn name_in(pem: &[u8]) -> Option<String> {
    let certificate = CertificateDer::from_pem_slice(pem).ok()?;
    let certificate = parse(&certificate)?;
    let name = common_name(&certificate)?;
    String::from_utf8(name.to_vec()).ok()
}
