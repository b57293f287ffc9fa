//! A proxy between nodes that can partition one link, dropping its traffic silently.

use std::sync::Arc;

use stdx::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Where a connection between nodes says who made it: behind the preface, the head of the hello, and the cluster.
const FROM: usize = 8 + 9 + 8;

/// The way to each node.
#[derive(Default)]
pub(crate) struct Switch {
    cut: watch::Sender<Option<[NodeId; 2]>>,
    ports: JoinSet<()>,
}

impl Switch {
    /// Leads from an address to a node that listens at another one.
    pub(crate) async fn plug(&mut self, address: &str, node: NodeId, listen: &str) {
        let listener = TcpListener::bind(address).await.unwrap();
        let (cut, listen) = (self.cut.subscribe(), Arc::<str>::from(listen));
        self.ports.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(pass(client, node, Arc::clone(&listen), cut.clone()));
            }
        });
    }

    /// Cuts the cable between two nodes, or mends it.
    pub(crate) fn cut(&self, between: Option<[NodeId; 2]>) {
        self.cut.send_replace(between);
    }
}

async fn pass(
    mut client: TcpStream,
    to: NodeId,
    listen: Arc<str>,
    mut cut: watch::Receiver<Option<[NodeId; 2]>>,
) -> std::io::Result<()> {
    let mut head = [0; FROM + 8];
    client.read_exact(&mut head).await?;
    let from = NodeId::new(u64::from_le_bytes(head[FROM..].try_into().unwrap()));
    let is_cut = |cut: &Option<[NodeId; 2]>| [Some([from, to]), Some([to, from])].contains(cut);
    let mut server = TcpStream::connect(&*listen).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let passing = async {
        server.write_all(&head).await?;
        copy_bidirectional(&mut client, &mut server).await
    };
    tokio::select! {
        biased;
        _ = cut.wait_for(is_cut) => {}
        passed = passing => return passed.map(drop),
    }
    // Both ends stay open for as long as it is cut.
    drop(cut.wait_for(|cut| !is_cut(cut)).await);
    Ok(())
}
