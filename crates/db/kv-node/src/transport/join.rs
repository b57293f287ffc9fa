//! Requests to join a running cluster.
//!
//! A node that is not a member has no cluster id yet, so it cannot send a hello. It sends one
//! request on a dedicated connection instead, and the response carries the cluster's id and address
//! book.

use core::time::Duration;

use bytes::{BufMut, Bytes};
use listen::Tls;
use raft::Zone;
use stdx::NodeId;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::error::AdminError;
use crate::features::{Advertisement, Levels};
use crate::transport::dial::dial_either;
use crate::transport::frame::{
    FrameError, ItemBuilder, ItemReader, Kind, PREFACE, put_levels, put_text, take_levels,
    take_text, take_u8, take_u64,
};
use crate::transport::peers::{PeerRequest, Transport};
use crate::transport::{Book, Identity};

/// The timeout for one member's response. A membership change needs a round of replication.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

const JOIN: u8 = 1;
const PROMOTE: u8 = 2;
const HOME: u8 = 3;
const REPLACE: u8 = 4;

/// Precedes the asker's data directory id. It differs from the tag of the optional levels before it.
const STORE: u8 = 0x80;

/// The feature levels and the data directory id of a request that needs neither.
const NO_DETAILS: (Advertisement, u64) = (Advertisement::OLDEST, 0);

const DONE: u8 = 0;
const NOT_LEADER: u8 = 1;
const REFUSED: u8 = 2;

/// A member's response.
#[derive(Debug)]
pub(crate) enum Joined {
    /// The request succeeded. `level` is the cluster's feature level.
    Done { cluster: u64, book: Book, level: u32 },
    /// A redirect to the leader, if its address is known.
    NotLeader { address: Option<String> },
    /// The request was refused.
    Refused { reason: String },
}

/// Asks one member to add this node as a learner.
pub(crate) async fn join(
    tls: Option<&Tls>,
    member: &str,
    node: NodeId,
    own: &str,
    supported: u32,
) -> Result<Joined, FrameError> {
    let levels = Levels::OLDEST;
    let advertised = Advertisement { supported, levels };
    ask(tls, member, 0, JOIN, node, own, (advertised, 0)).await
}

/// Asks one member to promote this node to voter.
pub(crate) async fn promote(
    tls: Option<&Tls>,
    member: &str,
    cluster: u64,
    node: NodeId,
) -> Result<Joined, FrameError> {
    ask(tls, member, cluster, PROMOTE, node, "", NO_DETAILS).await
}

/// Asks one member to remove this node and add it again as a learner, which voids its earlier votes
/// and acknowledgements.
pub(crate) async fn replace(
    tls: Option<&Tls>,
    member: &str,
    asker: Identity,
    own: &str,
) -> Result<Joined, FrameError> {
    let details = (Advertisement::OLDEST, asker.store);
    ask(tls, member, asker.cluster, REPLACE, asker.node, own, details).await
}

/// Reports this node's zone to one member.
pub(crate) async fn declare_home(
    tls: Option<&Tls>,
    member: &str,
    cluster: u64,
    node: NodeId,
    zone: &Zone,
) -> Result<Joined, FrameError> {
    ask(tls, member, cluster, HOME, node, zone.name(), NO_DETAILS).await
}

async fn ask(
    tls: Option<&Tls>,
    member: &str,
    cluster: u64,
    what: u8,
    node: NodeId,
    text: &str,
    (advertised, store): (Advertisement, u64),
) -> Result<Joined, FrameError> {
    let mut item = ItemBuilder::new(Kind::Ask);
    let body = item.body();
    body.put_u64_le(cluster);
    body.put_u8(what);
    body.put_u64_le(node.get());
    put_text(body, text);
    put_levels(body, advertised);
    if store != 0 {
        body.put_u8(STORE);
        body.put_u64_le(store);
    }
    let mut question = Vec::from(PREFACE);
    question.extend_from_slice(&item.finish());
    let exchange = async {
        let stream = dial_either(tls, member).await?;
        let (reader, mut writer) = stream.into_split();
        writer.write_all(&question).await?;
        writer.flush().await?;
        ItemReader::new(reader).next().await
    };
    let answered = timeout(ANSWER_TIMEOUT, exchange).await;
    let (kind, body) =
        answered.map_err(|_| FrameError::Io(std::io::ErrorKind::TimedOut.into()))??;
    if kind == Kind::Refusal {
        let reason = String::from_utf8_lossy(&body).into_owned();
        return Ok(Joined::Refused { reason });
    }
    if kind != Kind::Answer {
        return Err(FrameError::Malformed { what: "an answer" });
    }
    decode_answer(body)
}

pub(crate) fn decode_answer(mut body: Bytes) -> Result<Joined, FrameError> {
    let cluster = take_u64(&mut body)?;
    let code = take_u8(&mut body)?;
    let text = take_text(&mut body)?;
    Ok(match code {
        DONE => Joined::Done {
            cluster,
            book: Book::decode(&mut body)?,
            level: take_levels(&mut body)?.levels.enabled,
        },
        NOT_LEADER => Joined::NotLeader { address: (!text.is_empty()).then_some(text) },
        _ => Joined::Refused { reason: text },
    })
}

/// Serves another node's request, and sends the response.
pub(crate) async fn answer_ask(
    transport: &Transport,
    mut body: Bytes,
) -> Result<Bytes, FrameError> {
    let cluster = take_u64(&mut body)?;
    let what = take_u8(&mut body)?;
    let node = NodeId::new(take_u64(&mut body)?);
    let text = take_text(&mut body)?.into_boxed_str();
    let own_cluster = transport.identity().cluster;
    let features = transport.owner().features();
    let advertised = take_levels(&mut body)?;
    // Earlier releases send none.
    let has_store = take_u8(&mut body).is_ok_and(|tag| tag == STORE);
    let store = has_store.then(|| take_u64(&mut body)).transpose()?;
    let is_replaced = matches!((store, transport.store_of(node)), (Some(a), Some(b)) if a != b);
    let outcome = match what {
        JOIN => match features.admit(node, advertised.supported) {
            Ok(()) => {
                let address = text;
                transport.owner().asked(PeerRequest::Join { node, address }).await
            }
            Err(reason) => Err(AdminError::Refused { reason: reason.into() }),
        },
        PROMOTE if cluster == own_cluster => {
            transport.owner().asked(PeerRequest::Promote { node }).await
        }
        REPLACE if cluster == own_cluster && is_replaced => Err(AdminError::Refused {
            reason: format!("{node} now has a different data directory").into(),
        }),
        REPLACE if cluster == own_cluster => {
            let address = text;
            let asked = PeerRequest::Replace { node, address };
            transport.owner().asked(asked).await
        }
        HOME if cluster == own_cluster => {
            let malformed = |_| FrameError::Malformed { what: "a zone" };
            let zone = text.parse().map_err(malformed)?;
            transport.owner().asked(PeerRequest::Home { node, zone }).await
        }
        PROMOTE | HOME | REPLACE => {
            Err(AdminError::Refused { reason: "this is another cluster".into() })
        }
        _ => return Err(FrameError::Malformed { what: "a request" }),
    };
    let (code, text) = match outcome {
        Ok(()) => (DONE, String::new()),
        Err(AdminError::NotLeader { address, .. }) => {
            (NOT_LEADER, address.map_or_else(String::new, |address| address.to_string()))
        }
        Err(error) => (REFUSED, error.to_string()),
    };
    let mut item = ItemBuilder::new(Kind::Answer);
    let body = item.body();
    body.put_u64_le(own_cluster);
    body.put_u8(code);
    put_text(body, &text);
    transport.book().encode(body);
    put_levels(body, features.advertisement());
    Ok(item.finish())
}
