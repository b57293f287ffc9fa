//! Asks every node of a cluster for its status.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow, bail};
use kv::client::{Client, Failed, StatusResponse};
use tokio::task::JoinSet;

use crate::client::{ClientArgs, unanswered};
use crate::error::Hint;

/// The connections to a cluster's nodes. It runs on a `LocalSet`.
pub(super) struct Survey {
    args: ClientArgs,
    clients: BTreeMap<String, Client>,
    /// The addresses that answered last time, in case the named ones stop answering.
    members: Vec<String>,
}

/// The outcome of one round. At least one node has answered.
pub(super) struct Answers {
    /// The address and status of each node that answered.
    pub(super) statuses: BTreeMap<u64, (String, StatusResponse)>,
    pub(super) failures: BTreeMap<String, Failed>,
}

impl Survey {
    pub(super) const fn new(args: ClientArgs) -> Self {
        Self { args, clients: BTreeMap::new(), members: Vec::new() }
    }

    /// Asks the named nodes, then the members that they know.
    pub(super) async fn ask(&mut self) -> Result<Answers> {
        let mut statuses: BTreeMap<u64, (String, StatusResponse)> = BTreeMap::new();
        let mut failures: BTreeMap<String, Failed> = BTreeMap::new();
        let mut asked = BTreeSet::new();
        let mut waiting: BTreeSet<String> = self.args.endpoint.iter().cloned().collect();
        waiting.extend(self.members.iter().cloned());
        while !waiting.is_empty() {
            // Concurrently, on this thread, so that unreachable nodes cost only one timeout.
            let mut calls = JoinSet::new();
            for address in std::mem::take(&mut waiting) {
                asked.insert(address.clone());
                let client = self.client(address)?;
                calls.spawn_local(async move { client.status_of_all().await });
            }
            while let Some(answers) = calls.join_next().await {
                for (address, answer) in answers? {
                    match answer {
                        Ok(status) => {
                            let members =
                                status.members.iter().map(|member| member.address.clone());
                            waiting.extend(members.filter(|address| !address.is_empty()));
                            statuses.insert(status.node_id, (address, status));
                        }
                        Err(failed) => {
                            failures.insert(address, failed);
                        }
                    }
                }
            }
            waiting.retain(|address| !asked.contains(address));
        }
        if statuses.is_empty() {
            let error = failures.values().next().map_or_else(
                || anyhow!(Hint::new("no node was named", "pass --endpoint host:port")),
                unanswered,
            );
            return Err(error.context("no node answers"));
        }
        let ids: BTreeSet<_> =
            statuses.values().map(|(_, status)| status.cluster_id.clone()).collect();
        if ids.len() > 1 {
            bail!(Hint::new(
                "the endpoints belong to different clusters",
                "name nodes of one cluster"
            ));
        }
        self.members = statuses.values().map(|(at, _)| at.clone()).collect();
        Ok(Answers { statuses, failures })
    }

    fn client(&mut self, address: String) -> Result<Client> {
        if let Some(client) = self.clients.get(&address) {
            return Ok(client.clone());
        }
        let client = self.args.connect_to(&address)?;
        self.clients.insert(address, client.clone());
        Ok(client)
    }
}
