//! Messaging between processes.
//!
//! A [`Node`] [publishes](Node::publish) actors under names, and makes references to those of other
//! nodes. Sending queues a message and never blocks. One gRPC stream carries all messages from one
//! node to another, batched in frames. Messages have sequence numbers, are kept until acknowledged,
//! and are resent after a reconnect; the receiver drops duplicates. Delivery is exactly once while
//! both processes live.
//!
//! There is no remote `ask`: a request carries the address of the actor that wants the reply.

mod inbound;
mod link;

use core::fmt;
use core::future::Future;
use core::marker::PhantomData;
use core::pin::Pin;
use core::sync::atomic::{AtomicU64, Ordering};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::task::AbortHandle;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};

use crate::actor_ref::{ActorRef, TellError};
use link::{Letter, Link};

pub use inbound::Inbound;

/// The messages and stubs of package `kontiki.actors.v1`.
#[expect(
    unused_qualifications,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::clone_on_ref_ptr,
    clippy::doc_markdown,
    clippy::missing_errors_doc,
    reason = "generated code"
)]
pub mod proto {
    tonic::include_proto!("kontiki.actors.v1");
}

/// The gRPC service that receives messages from other nodes.
pub type Service = proto::remote_server::RemoteServer<Inbound>;

/// Opens a connection to the node at `host:port`, for example with TLS.
pub type Connect = Arc<dyn Fn(Endpoint, &str) -> Connecting + Send + Sync>;

/// The result of [`Connect`].
pub type Connecting =
    Pin<Box<dyn Future<Output = Result<Channel, tonic::transport::Error>> + Send>>;

/// The metadata, such as credentials, for a new connection to the node at `host:port`.
pub type Sign = Arc<dyn Fn(&str) -> MetadataMap + Send + Sync>;

/// The version of the protocol between nodes.
const VERSION: u32 = 1;

/// The longest message.
pub const LETTER_BYTES_MAX: usize = 32 << 20;

/// Bytes of messages in one frame, unless a single one is longer.
const FRAME_BYTES: usize = 256 << 10;

/// The limits of the queue for one other node.
const QUEUE_BYTES_MAX: usize = 64 << 20;
const QUEUE_LETTERS_MAX: usize = 1 << 20;

/// The limit on outgoing links of one node.
const LINKS_MAX: usize = 1_024;

/// A message that can be sent to another process.
pub trait Wire: Send + Sized + 'static {
    /// Encodes the message.
    fn encode(&self) -> Bytes;

    /// Decodes a message.
    ///
    /// # Errors
    ///
    /// Returns a description of the defect.
    fn decode(bytes: Bytes) -> Result<Self, String>;
}

/// A message for another node that was not queued.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum RemoteError {
    /// The queue for that node is full: it is slow or unreachable.
    #[error("the queue for that node is full (64 MiB or a million messages)")]
    Full,
    /// The message exceeds the size limit.
    #[error("the message is longer than 32 MiB")]
    TooLong,
}

/// This process's endpoint for remote messaging.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
    sign: Sign,
}

struct Inner {
    incarnation: u64,
    links_opened: AtomicU64,
    connect: Connect,
    links: Mutex<Links>,
    names: Arc<Names>,
    inbound: Inbound,
}

/// The outgoing links, by address.
type Links = BTreeMap<Box<str>, (Arc<Link>, AbortHandle)>;

/// The published actors, by name.
type Names = Mutex<BTreeMap<Box<str>, Arc<dyn Target>>>;

/// A type-erased actor.
trait Target: Send + Sync {
    fn deliver(&self, body: Bytes) -> Delivered;
    /// Returns when the mailbox has room again, or has no receiver.
    fn room(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

enum Delivered {
    Yes,
    Full,
    /// No such actor, or an undecodable message: it is logged once and dropped.
    Lost(String),
}

impl<M: Wire> Target for ActorRef<M> {
    fn deliver(&self, body: Bytes) -> Delivered {
        // Checked first, so that a message is not decoded repeatedly while the mailbox is full.
        if self.room() == 0 {
            return Delivered::Full;
        }
        match M::decode(body).map(|message| self.tell(message)) {
            Ok(Ok(())) => Delivered::Yes,
            Ok(Err(TellError::Full(_))) => Delivered::Full,
            Ok(Err(TellError::Ended(_))) => Delivered::Lost("the actor has stopped".to_owned()),
            Err(error) => Delivered::Lost(error),
        }
    }

    fn room(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            // Wait for room for many messages, so that a slow actor is not woken for each.
            self.mail.has_much_room().await;
        })
    }
}

impl Node {
    /// A node identified by `incarnation`, which must differ between processes and restarts.
    #[must_use]
    pub fn new(incarnation: u64) -> Self {
        let plaintext: Connect = Arc::new(|endpoint, _| {
            Box::pin(async move { listen::grpc::connect_plaintext(&endpoint).await })
        });
        Self::with_connect(incarnation, plaintext)
    }

    /// As [`new`](Self::new), with a custom way of connecting to other nodes.
    #[must_use]
    pub fn with_connect(incarnation: u64, connect: Connect) -> Self {
        let names = Arc::<Names>::default();
        Self {
            inner: Arc::new(Inner {
                incarnation,
                links_opened: AtomicU64::new(0),
                connect,
                links: Mutex::default(),
                inbound: Inbound::new(Arc::clone(&names)),
                names,
            }),
            sign: Arc::new(|_| MetadataMap::new()),
        }
    }

    /// Sends metadata on the links that it opens from now on.
    #[must_use]
    pub fn with_metadata(self, sign: Sign) -> Self {
        Self { sign, ..self }
    }

    /// Publishes an actor under a name, replacing any previous one.
    pub fn publish<M: Wire>(&self, name: &str, actor: &ActorRef<M>) {
        let target = Arc::new(actor.clone());
        self.inner.names.lock().insert(name.into(), target);
    }

    /// The service to put into the server that listens for other nodes.
    #[must_use]
    pub fn service(&self) -> Service {
        Service::new(self.inner.inbound.clone())
            .max_decoding_message_size(LETTER_BYTES_MAX + FRAME_BYTES)
    }

    /// A reference to the actor that the node at `address` (host:port) publishes under a name. It
    /// does not check that the actor exists. Call it on a tokio runtime.
    ///
    /// # Errors
    ///
    /// When this node already has connections to 1,024 others.
    pub fn remote<M: Wire>(&self, address: &str, name: &str) -> Result<RemoteRef<M>, TooManyNodes> {
        let mut links = self.inner.links.lock();
        if !links.contains_key(address) {
            if links.len() >= LINKS_MAX {
                return Err(TooManyNodes);
            }
            // Each link numbers its messages from 1, and two addresses may reach the same node.
            let number = self.inner.links_opened.fetch_add(1, Ordering::Relaxed);
            let sender = self.inner.incarnation ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let link = Arc::new(Link::new(sender, address));
            let connect = Arc::clone(&self.inner.connect);
            let task = tokio::spawn(link::run(Arc::clone(&link), connect, Arc::clone(&self.sign)))
                .abort_handle();
            links.insert(address.into(), (link, task));
        }
        let (link, _) = &links[address];
        Ok(RemoteRef { link: Arc::clone(link), name: name.into(), messages: PhantomData })
    }

    /// Stops sending to a node, and drops its queued messages.
    pub fn forget(&self, address: &str) {
        let link = self.inner.links.lock().remove(address);
        if let Some((_, task)) = link {
            task.abort();
        }
    }
}

/// The node already has connections to 1,024 others.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("this node already has connections to 1,024 others")]
pub struct TooManyNodes;

impl Drop for Inner {
    fn drop(&mut self) {
        for (_, task) in self.links.get_mut().values() {
            task.abort();
        }
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:016x}", self.inner.incarnation)
    }
}

/// The address of an actor of another node.
pub struct RemoteRef<M> {
    link: Arc<Link>,
    name: Arc<str>,
    messages: PhantomData<fn(M)>,
}

impl<M: Wire> RemoteRef<M> {
    /// Queues a message. It never blocks.
    ///
    /// # Errors
    ///
    /// If the message is too long, or the node's queue is full.
    pub fn tell(&self, message: &M) -> Result<(), RemoteError> {
        self.link.push(Letter { to: Arc::clone(&self.name), body: message.encode() })
    }

    /// The unacknowledged messages for that node, over all its actors.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.link.waiting()
    }
}

impl<M> Clone for RemoteRef<M> {
    fn clone(&self) -> Self {
        Self { link: Arc::clone(&self.link), name: Arc::clone(&self.name), messages: PhantomData }
    }
}

impl<M> fmt::Debug for RemoteRef<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.link.address())
    }
}
