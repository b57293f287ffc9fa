//! A proxy between nodes that can partition them or break links, dropping their traffic silently.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use stdx::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The size of the preface and of the first item's header, whose last byte is its kind.
const HEAD: usize = 8 + 9;

/// The kinds of first items that need special treatment.
const ASK: u8 = 7;
const FOLLOW: u8 = 11;
const PROBE: u8 = 20;
const RELAY: u8 = 21;

/// The start of a question for a peer's standing.
const STANDING: [u8; 9] = [0, 0, 0, 0, 0, 0, 0, 0, 2];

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
}

#[derive(Default)]
struct Faults {
    links: Vec<Link>,
    spares_tunnels: bool,
}

impl Switch {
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
        copy_bidirectional(&mut client, &mut server).await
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
