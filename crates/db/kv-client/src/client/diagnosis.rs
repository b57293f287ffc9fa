//! Diagnoses an address that does not answer as a node: usually another port of the same node, or a
//! TLS port dialled without TLS.

use core::error::Error as _;
use std::collections::BTreeMap;

use listen::grpc::distrust;
use listen::{Boxed, Protocol, probe};
use stdx::error::chain;
use tonic::{Code, Status};

use super::channels::Target;
use super::outcome::{Failed, UNTRUSTED, was_not_sent};

/// One call's diagnoses of the addresses that it tried. Retrying helps only while one of them may
/// be a node.
#[derive(Debug)]
pub(super) struct Search {
    is_encrypted: bool,
    /// The addresses at which no node serves this client, each with the reason unless nothing
    /// listens there.
    vain: BTreeMap<String, Option<Failed>>,
}

impl Search {
    /// `is_encrypted`: the client uses TLS.
    pub(super) const fn new(is_encrypted: bool) -> Self {
        Self { is_encrypted, vain: BTreeMap::new() }
    }

    /// A better error than the transport's if the server is not a node; otherwise `None`.
    pub(super) fn explain<'a>(
        &'a mut self,
        target: &'a Target,
        status: &'a Status,
    ) -> Boxed<'a, Option<Failed>> {
        Box::pin(async move {
            let address = &target.address;
            // A status from a node has no error source, and a plain HTTP server implements no gRPC
            // method.
            let is_strange = status.source().is_some() || status.code() == Code::Unimplemented;
            let trouble = status.source().filter(|_| was_not_sent(status));
            let why = if let Some(trouble) = trouble.and_then(distrust) {
                Some(Failed {
                    code: Code::Unimplemented,
                    message: format!("{address}: {trouble}").into(),
                    reason: UNTRUSTED.into(),
                })
            } else if !is_strange {
                self.vain.remove(address);
                return None;
            } else if let Some(Some(known)) = self.vain.get(address) {
                Some(known.clone())
            } else if was_not_sent(status) {
                None
            } else {
                let protocol = probe(address).await;
                let what = protocol.and_then(|protocol| self.describe(protocol, status));
                what.map(|what| Failed {
                    code: Code::Unimplemented,
                    message: format!("{address} {what}").into(),
                    reason: Box::default(),
                })
            };
            if why.is_some() || was_not_sent(status) {
                self.vain.insert(address.clone(), why.clone());
            }
            why
        })
    }

    /// Describes the mismatch with a server that answers plaintext in this protocol.
    fn describe(&self, protocol: Protocol, status: &Status) -> Option<&'static str> {
        match protocol {
            Protocol::Redis => {
                Some("is a port for Redis clients, not the gRPC port of a node (7379 by default)")
            }
            Protocol::Encrypted if !self.is_encrypted => Some(
                "speaks TLS only: name a directory with its ca.crt (--tls-dir, KONTIKI_TLS_DIR)",
            ),
            Protocol::Encrypted if !is_of_http(status) => None,
            Protocol::Http | Protocol::Encrypted => {
                Some("is a port for HTTP, not the gRPC port of a node (7379 by default)")
            }
            Protocol::Grpc => None,
        }
    }

    /// The error that ends the call, once none of the `addresses` addresses has a usable node.
    pub(super) fn end(&self, addresses: usize) -> Option<&Failed> {
        let is_everywhere = self.vain.len() >= addresses;
        self.vain.values().flatten().next().filter(|_| is_everywhere)
    }

    /// Whether none of this many addresses can have executed anything.
    pub(super) fn has_found_no_node(&self, addresses: usize) -> bool {
        self.vain.values().flatten().count() >= addresses
    }
}

/// Whether an HTTP/1 server answered. Its first bytes are then taken for an impossibly large frame
/// length.
fn is_of_http(status: &Status) -> bool {
    if status.message().contains("HTTP status code 404") {
        return true;
    }
    let mut causes = chain(status).skip(1);
    causes.any(|cause| cause.to_string().contains("frame with invalid size"))
}
