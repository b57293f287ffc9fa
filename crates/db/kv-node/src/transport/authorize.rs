//! Authorization of peers: gives TLS the members' hosts, and rejects other certificates.

use core::time::Duration;
use std::io;
use std::net::SocketAddr;

use listen::{Identity, NODES_FILE, Stream, Tls};
use stdx::NodeId;
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::time::timeout;

use crate::transport::Book;
use crate::transport::frame::{ItemBuilder, Kind};

/// How long a refused peer has to read the reason.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Authorizes the hosts in the address book as nodes.
///
/// The book is used rather than the Raft membership because it spreads with every connection: a
/// node that was down learns of a new leader from any old member, before it has caught up.
pub(super) fn authorize_book(tls: Option<&Tls>, book: &Book, own: NodeId) {
    let others = book.addresses_without(own);
    let Some(tls) = tls.filter(|_| !others.is_empty()) else {
        return;
    };
    tls.authorize_members(others);
    if let Some(Err(error)) = book.address(own).map(|own| tls.require_node(&own)) {
        tracing::warn!("the other nodes will refuse this one: {error}");
    }
}

/// Whether a connection may speak the node protocol. The listener has already decided whether
/// plaintext is acceptable.
pub(super) fn is_authorized(stream: &Stream) -> bool {
    !stream.is_encrypted() || stream.identity() == Some(&Identity::Node)
}

/// Sends an unauthorized peer a refusal with the remedy, without decoding anything it sent.
pub(super) async fn refuse(mut stream: Stream, peer: SocketAddr) {
    let whose = match stream.identity() {
        Some(Identity::Client(name)) => format!("the certificate of \"{}\"", name.escape_ascii()),
        _ => "this certificate".to_owned(),
    };
    let reason = format!(
        "{whose} is not authorized as a node: run `kontiki member add ID HOST:PORT` with a host that \
         it is valid for, or list that host in {NODES_FILE} on the members"
    );
    tracing::warn!("refused the connection from {peer}: {reason}");
    let mut refusal = ItemBuilder::new(Kind::Refusal);
    refusal.body().extend_from_slice(reason.as_bytes());
    let sent = async {
        stream.write_all(&refusal.finish()).await?;
        stream.shutdown().await?;
        // Closing with unread input would reset the connection and discard the reason.
        copy(&mut stream, &mut sink()).await?;
        io::Result::Ok(())
    };
    if let Ok(Err(error)) = timeout(REFUSAL_TIMEOUT, sent).await {
        tracing::debug!("connection from {peer} ended: {error}");
    }
}
