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

use crate::bootstrap::Standing;
use crate::error::AdminError;
use crate::levels::negotiation::{Advertisement, Levels};
use crate::transport::dial::{CONNECT_TIMEOUT, dial_either};
use crate::transport::frame::{
    FrameError, ItemBuilder, ItemReader, Kind, PREFACE, put_levels, put_text, take_levels,
    take_text, take_u8, take_u64,
};
use crate::transport::peers::{PeerRequest, Transport};
use crate::transport::standing::{take_cluster_id, take_standing};
use crate::transport::{Book, Identity, relay};

/// The timeout for one member's response. A membership change needs a round of replication.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

const JOIN: u8 = 1;
const PROMOTE: u8 = 2;
const HOME: u8 = 3;
const REPLACE: u8 = 4;

/// A request for promotion in this cluster asks for the peer's standing instead.
const NO_CLUSTER: u64 = 0;

/// Precedes the asker's data directory id. It differs from the tag of the optional levels before it.
const STORE: u8 = 0x80;

/// The parts of a request that only some kinds have.
#[derive(Clone, Copy, Debug, Default)]
struct Details {
    /// The newest feature level that the asker supports.
    supported: Option<u32>,
    /// The id of the asker's data directory.
    store: Option<u64>,
}

const DONE: u8 = 0;
const NOT_LEADER: u8 = 1;
const REFUSED: u8 = 2;

/// The member that gets a request.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Recipient {
    /// The one at this address.
    At(String),
    /// The leader, through the one at this address.
    LeaderBehind(String),
}

impl Recipient {
    /// The leader, on the route that this node's other traffic to it takes.
    pub(crate) fn leader(transport: &Transport, leader: NodeId) -> Option<Self> {
        let relay = *transport.routes().watch(leader).borrow();
        Some(match relay {
            Some(relay) => Self::LeaderBehind(transport.address(relay)?.to_string()),
            None => Self::At(transport.address(leader)?.to_string()),
        })
    }
}

/// A member's response.
#[derive(Debug)]
pub(crate) enum Joined {
    /// The request succeeded.
    Done(Welcome),
    /// A redirect to the leader, if its address is known.
    NotLeader { address: Option<String> },
    /// The request was refused.
    Refused { reason: String },
}

/// What a member tells a node that it has admitted.
#[derive(Debug)]
pub(crate) struct Welcome {
    pub(crate) cluster: u64,
    /// The cluster's unique id, if it has one.
    pub(crate) id: Option<u64>,
    pub(crate) book: Book,
    /// The cluster's feature level.
    pub(crate) level: u32,
}

impl Transport {
    /// Asks a peer whether it has data, and what this node is to its cluster.
    pub(crate) async fn standing_of(&self, peer: NodeId) -> Standing {
        let Identity { cluster, node, store } = self.identity();
        let details = Details { store: Some(store), ..Details::default() };
        let question = question(NO_CLUSTER, PROMOTE, node, "", details);
        let known = self.address(peer);
        let configured = self.configured_address(peer).filter(|it| Some(it) != known.as_ref());
        for address in [known, configured].into_iter().flatten() {
            let member = Recipient::At(address.to_string());
            let answer = exchange(self.tls(), &member, &question, CONNECT_TIMEOUT).await;
            // The link to the peer logs why it is unreachable.
            if let Ok((Kind::Answer, body)) = answer
                && let Ok(standing) = decode_standing(body, cluster, peer)
                && standing != Standing::Silent
            {
                return standing;
            }
        }
        Standing::Silent
    }

    /// Learns the addresses that a member of this node's cluster knows.
    pub(crate) async fn fetch_book(&self, address: &str) -> Result<(), FrameError> {
        let Identity { cluster, node, .. } = self.identity();
        let question = question(NO_CLUSTER, PROMOTE, node, "", Details::default());
        let member = Recipient::At(address.to_owned());
        let (_, mut body) = exchange(self.tls(), &member, &question, CONNECT_TIMEOUT).await?;
        let theirs = take_u64(&mut body)?;
        take_u8(&mut body)?;
        take_text(&mut body)?;
        let book = Book::decode(&mut body)?;
        take_levels(&mut body)?;
        let ids = take_cluster_id(&mut body)?.zip(self.owner().enrolment().id.get());
        if theirs != cluster || ids.is_some_and(|(theirs, own)| theirs != own) {
            return Err(FrameError::Refused("it belongs to another cluster".into()));
        }
        self.off_thread(move |transport| {
            transport.merge_book(&book);
            Ok(())
        })
        .await
    }
}

/// Asks one member to add this node as a learner.
pub(crate) async fn join(
    tls: Option<&Tls>,
    member: &Recipient,
    node: NodeId,
    own: &str,
    supported: u32,
) -> Result<Joined, FrameError> {
    let details = Details { supported: Some(supported), ..Details::default() };
    ask(tls, member, NO_CLUSTER, JOIN, node, own, details).await
}

/// Asks one member to promote this node to voter.
pub(crate) async fn promote(
    tls: Option<&Tls>,
    member: &Recipient,
    cluster: u64,
    node: NodeId,
) -> Result<Joined, FrameError> {
    ask(tls, member, cluster, PROMOTE, node, "", Details::default()).await
}

/// Asks one member to remove this node and add it again as a learner, which voids its earlier votes
/// and acknowledgements.
pub(crate) async fn replace(
    tls: Option<&Tls>,
    member: &Recipient,
    asker: Identity,
    own: &str,
) -> Result<Joined, FrameError> {
    let details = Details { store: Some(asker.store), ..Details::default() };
    ask(tls, member, asker.cluster, REPLACE, asker.node, own, details).await
}

/// Reports this node's zone to one member.
pub(crate) async fn declare_home(
    tls: Option<&Tls>,
    member: &Recipient,
    cluster: u64,
    node: NodeId,
    zone: &Zone,
) -> Result<Joined, FrameError> {
    ask(tls, member, cluster, HOME, node, zone.name(), Details::default()).await
}

async fn ask(
    tls: Option<&Tls>,
    member: &Recipient,
    cluster: u64,
    what: u8,
    node: NodeId,
    text: &str,
    details: Details,
) -> Result<Joined, FrameError> {
    let question = question(cluster, what, node, text, details);
    match exchange(tls, member, &question, ANSWER_TIMEOUT).await? {
        (Kind::Refusal, body) => {
            Ok(Joined::Refused { reason: String::from_utf8_lossy(&body).into_owned() })
        }
        (Kind::Answer, body) => decode_answer(body),
        _ => Err(FrameError::Malformed { what: "an answer" }),
    }
}

fn question(
    cluster: u64,
    what: u8,
    node: NodeId,
    text: &str,
    Details { supported, store }: Details,
) -> Vec<u8> {
    let mut item = ItemBuilder::new(Kind::Ask);
    let body = item.body();
    body.put_u64_le(cluster);
    body.put_u8(what);
    body.put_u64_le(node.get());
    put_text(body, text);
    if let Some(supported) = supported {
        put_levels(body, Advertisement { supported, levels: Levels::LOWEST });
    }
    if let Some(store) = store {
        body.put_u8(STORE);
        body.put_u64_le(store);
    }
    let mut question = Vec::from(PREFACE);
    question.extend_from_slice(&item.finish());
    question
}

async fn exchange(
    tls: Option<&Tls>,
    member: &Recipient,
    question: &[u8],
    limit: Duration,
) -> Result<(Kind, Bytes), FrameError> {
    let exchange = async {
        let stream = match member {
            Recipient::At(address) => dial_either(tls, address).await?,
            Recipient::LeaderBehind(address) => relay::connect_to_leader(tls, address).await?,
        };
        let (reader, mut writer) = stream.into_split();
        writer.write_all(question).await?;
        writer.flush().await?;
        ItemReader::new(reader).next().await
    };
    let answered = timeout(limit, exchange).await;
    answered.map_err(|_| FrameError::Io(std::io::ErrorKind::TimedOut.into()))?
}

/// The standing of `peer` in an answer. A node with another cluster name is not that peer.
pub(crate) fn decode_standing(
    mut body: Bytes,
    cluster: u64,
    peer: NodeId,
) -> Result<Standing, FrameError> {
    if take_u64(&mut body)? != cluster {
        return Ok(Standing::Silent);
    }
    take_u8(&mut body)?;
    take_text(&mut body)?;
    Book::decode(&mut body)?;
    take_levels(&mut body)?;
    take_standing(&mut body, peer)
}

pub(crate) fn decode_answer(mut body: Bytes) -> Result<Joined, FrameError> {
    let cluster = take_u64(&mut body)?;
    let code = take_u8(&mut body)?;
    let text = take_text(&mut body)?;
    Ok(match code {
        DONE => {
            let book = Book::decode(&mut body)?;
            let level = take_levels(&mut body)?.levels.enabled;
            Joined::Done(Welcome { cluster, id: take_cluster_id(&mut body)?, book, level })
        }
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
    let has_data = !transport.owner().has_empty_log();
    transport.identities().put_cluster_id(body);
    if let (PROMOTE, NO_CLUSTER, Some(store)) = (what, cluster, store) {
        transport.identities().put_standing(body, has_data, (node, store));
    }
    Ok(item.finish())
}
