//! A proxy between nodes that can partition them or break links, dropping their traffic silently,
//! or make their links narrow.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use kv_node::config::Config;
use stdx::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::cluster::{TestCluster, free_address, n};

/// The size of the preface and of the first item's header, whose last byte is its kind.
const HEAD: usize = 8 + 9;

/// The kinds of first items that need special treatment.
const ASK: u8 = 7;
const FOLLOW: u8 = 11;
const PROBE: u8 = 20;
const RELAY: u8 = 21;

/// The start of a question for a peer's standing.
const STANDING: [u8; 9] = [0, 0, 0, 0, 0, 0, 0, 0, 2];

/// The time for which a narrow link makes up after a late timer.
const BURST: Duration = Duration::from_millis(20);

/// The node that dials, and the one that accepts.
type Link = [NodeId; 2];

/// The proxies in front of all nodes.
#[derive(Default)]
pub(crate) struct Switch {
    shared: Arc<Shared>,
    ports: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    faults: watch::Sender<Faults>,
    /// Tunnels that were asked for. All nodes have one IP address, so only this tells a relay's
    /// connection from one of the origin.
    tunnels: Mutex<Vec<Link>>,
    /// The same for a tunnel to the leader, which names neither end.
    has_leader_tunnel: AtomicBool,
    /// The rate at which each node sends on all connections that it has dialled, if it is limited.
    bytes_per_second: OnceLock<u32>,
    /// When each node's link has sent all that it has taken.
    free_at: Mutex<BTreeMap<NodeId, Instant>>,
    sent_bytes: AtomicUsize,
}

impl Shared {
    /// Passes on what a node sends, at the rate of its link.
    async fn send(
        &self,
        node: NodeId,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
    ) -> std::io::Result<()> {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let length = from.read(&mut buffer).await?;
            if length == 0 {
                return to.shutdown().await;
            }
            if let Some(rate) = self.bytes_per_second.get() {
                let takes = Duration::from_secs(length as u64) / *rate;
                let sent_at = {
                    let (mut links, now) = (self.free_at.lock().unwrap(), Instant::now());
                    let free_at = links.entry(node).or_insert(now);
                    *free_at = (*free_at).max(now - BURST) + takes;
                    *free_at
                };
                sleep_until(sent_at).await;
                self.sent_bytes.fetch_add(length, Ordering::Relaxed);
            }
            to.write_all(&buffer[..length]).await?;
        }
    }
}

#[derive(Default)]
struct Faults {
    links: Vec<Link>,
    spares_tunnels: bool,
}

impl Switch {
    /// Starts the three nodes of a cluster behind a switch.
    pub(crate) async fn start(cluster: &mut TestCluster) -> Self {
        let mut switch = Self::default();
        for id in [1, 2, 3].map(n) {
            let (address, listen) = (cluster.address(id).to_owned(), free_address());
            switch.plug(&address, id, &listen).await;
            let config = Config { listen, advertise: Some(address), ..cluster.config(id) };
            let node = cluster.try_start_with(config).await.unwrap();
            cluster.nodes.insert(id, node);
        }
        switch
    }

    /// Limits the rate at which each node sends.
    pub(crate) fn narrow(&self, bytes_per_second: u32) {
        self.shared.bytes_per_second.set(bytes_per_second).unwrap();
    }

    /// The bytes that the nodes have sent since then.
    pub(crate) fn sent_bytes(&self) -> usize {
        self.shared.sent_bytes.load(Ordering::Relaxed)
    }

    /// Forwards `address` to a node that listens at `listen`.
    pub(crate) async fn plug(&mut self, address: &str, node: NodeId, listen: &str) {
        let listener = TcpListener::bind(address).await.unwrap();
        let (shared, listen) = (Arc::clone(&self.shared), Arc::<str>::from(listen));
        self.ports.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(pass(client, node, Arc::clone(&listen), Arc::clone(&shared)));
            }
        });
    }

    /// Partitions two nodes from each other, so that no relay helps, or heals them with `None`.
    pub(crate) fn cut(&self, between: Option<[NodeId; 2]>) {
        let links = between.into_iter().flat_map(|[a, b]| [[a, b], [b, a]]).collect();
        self.shared.faults.send_replace(Faults { links, spares_tunnels: false });
    }

    /// Breaks exactly these links, each in one direction.
    pub(crate) fn break_links(&self, links: &[Link]) {
        self.shared.faults.send_replace(Faults { links: links.to_vec(), spares_tunnels: true });
    }
}

async fn pass(
    mut client: TcpStream,
    to: NodeId,
    listen: Arc<str>,
    shared: Arc<Shared>,
) -> std::io::Result<()> {
    let mut head = vec![0; HEAD];
    client.read_exact(&mut head).await?;
    let length = u32::from_le_bytes(head[8..12].try_into().unwrap());
    head.resize(HEAD - 1 + length as usize, 0);
    client.read_exact(&mut head[HEAD..]).await?;
    let kind = head[HEAD - 1];
    let hello = match kind {
        // After the group, the question, the revision, and a prefix with its length.
        FOLLOW => HEAD + 21 + usize::from(head[HEAD + 17]),
        RELAY => HEAD + 8,
        _ => HEAD,
    };
    let node = |at: usize| NodeId::new(u64::from_le_bytes(head[at..at + 8].try_into().unwrap()));
    let is_to_leader = kind == RELAY && node(HEAD) == NodeId::ZERO;
    shared.has_leader_tunnel.fetch_or(is_to_leader, Ordering::SeqCst);
    // A request for a membership change fails at once, which saves its timeout of ten seconds.
    if kind == ASK
        && !head[HEAD..].starts_with(&STANDING)
        && !shared.has_leader_tunnel.swap(false, Ordering::SeqCst)
        && shared.faults.borrow().links.contains(&[node(HEAD + 9), to])
    {
        return Ok(());
    }
    let link = [if is_to_leader { NodeId::ZERO } else { node(hello + 8) }, to];
    let is_tunnel = {
        let mut tunnels = shared.tunnels.lock().unwrap();
        tunnels.extend((kind == RELAY).then(|| [link[0], node(HEAD)]));
        let at = tunnels.iter().position(|it| *it == link && ![PROBE, RELAY].contains(&kind));
        at.map(|at| tunnels.remove(at)).is_some()
    };
    let is_cut = |it: &Faults| it.links.contains(&link) && !(is_tunnel && it.spares_tunnels);
    let mut faults = shared.faults.subscribe();
    let mut server = TcpStream::connect(&*listen).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let passing = async {
        server.write_all(&head).await?;
        let ((requests, mut to_client), (mut replies, to_server)) =
            (client.split(), server.split());
        let back = async {
            copy(&mut replies, &mut to_client).await?;
            to_client.shutdown().await
        };
        tokio::try_join!(shared.send(link[0], requests, to_server), back)
    };
    tokio::select! {
        biased;
        _ = faults.wait_for(is_cut) => {}
        passed = passing => return passed.map(drop),
    }
    // Both ends stay open during the partition.
    drop(faults.wait_for(|it| !is_cut(it)).await);
    Ok(())
}
