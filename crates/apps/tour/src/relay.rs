//! A TCP relay that can be cut, to partition two processes without privileges.

use std::net::SocketAddr;

use anyhow::Result;
use listen::{Listener, Reach};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::ports::Port;

/// Forwards the connections to its own address to a target.
#[derive(Debug)]
pub(crate) struct Relay {
    port: Port,
    target: SocketAddr,
    /// The task that accepts and forwards; empty while the relay is cut.
    task: JoinSet<()>,
}

impl Relay {
    pub(crate) fn start(target: SocketAddr) -> Result<Self> {
        let mut relay = Self { port: Port::reserve()?, target, task: JoinSet::new() };
        relay.heal()?;
        Ok(relay)
    }

    /// Closes all connections, and refuses new ones.
    pub(crate) async fn cut(&mut self) {
        self.task.shutdown().await;
    }

    pub(crate) fn heal(&mut self) -> Result<()> {
        let listener = listen::bind(&self.address().to_string(), Reach::ThisMachine)?.listener()?;
        self.task.spawn(forward_all(listener, self.target));
        Ok(())
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.port.address()
    }
}

async fn forward_all(mut listener: Listener, target: SocketAddr) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            client = listener.accept() => drop(connections.spawn(forward(client.stream, target))),
            // A failed connection is closed, which its client sees as on any network.
            Some(_ended) = connections.join_next() => {}
        }
    }
}

async fn forward(mut client: TcpStream, target: SocketAddr) -> std::io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
