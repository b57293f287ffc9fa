//! A database cluster whose nodes can be killed and restarted one by one.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use cli_base::process::READY;
use kv_client::client::{Client, Options, StatusResponse};

use crate::ports::Port;
use crate::process::Process;
use crate::shell::Shell;
use crate::wait::{TIMEOUT, poll};

pub(crate) const NODES: u64 = 3;

/// The processes of `kontiki serve`, by node id.
#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    shell: &'a Shell<'a>,
    running: BTreeMap<u64, Process>,
    grpc_ports: BTreeMap<u64, Port>,
}

impl<'a> Cluster<'a> {
    pub(crate) async fn start(shell: &'a Shell<'a>) -> Result<Self> {
        let ports = (1..=NODES).map(|id| Ok((id, Port::reserve()?)));
        let grpc_ports = ports.collect::<Result<_>>()?;
        let mut cluster = Self { shell, running: BTreeMap::new(), grpc_ports };
        cluster.start_all().await?;
        Ok(cluster)
    }

    /// Starts every node on its data directory, and waits until they serve.
    pub(crate) async fn start_all(&mut self) -> Result<()> {
        let peers = self.grpc_ports.iter().map(|(id, port)| format!("{id}={}", port.address()));
        let peers = Vec::from_iter(peers).join(",");
        for (id, port) in &self.grpc_ports {
            let node = self.shell.start(&format!(
                "serve --node-id {id} --data-dir node-{id} --peers {peers} --grpc-listen {} \
                 --resp-listen 127.0.0.1:0 --http-listen 127.0.0.1:0",
                port.address()
            ))?;
            self.running.insert(*id, node);
        }
        for node in self.running.values_mut() {
            node.wait_for(&format!("{READY}:")).await?;
        }
        Ok(())
    }

    pub(crate) fn kill(&mut self, id: u64) {
        self.shell.kill(self.running.remove(&id).expect("a node is killed only while it runs"));
    }

    /// The value of `--endpoint`.
    pub(crate) fn endpoint(&self) -> String {
        self.addresses().join(",")
    }

    /// A new client, which retries throughout an election or a restart.
    pub(crate) fn client(&self) -> Result<Client> {
        Ok(Client::new(&Options { timeout: TIMEOUT, ..Options::new(self.addresses()) })?)
    }

    /// Waits until a node leads and holds the lease, and returns its status.
    pub(crate) async fn leader(&self) -> Result<StatusResponse> {
        let client = self.client()?;
        let leader = poll(async || {
            // A killed node does not answer.
            let mut statuses = client.status_of_all().await.into_iter().flat_map(|(_, it)| it);
            Ok(statuses.find(|status| status.leader == status.node_id && status.has_lease))
        });
        leader.await?.context("no node became the leader")
    }

    fn addresses(&self) -> Vec<String> {
        self.grpc_ports.values().map(|port| port.address().to_string()).collect()
    }
}
