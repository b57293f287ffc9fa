//! Asks every node of a cluster for its status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use kv::client::{Client, Failed, StatusResponse};
use kv_proto::admin::v1::DiagnoseResponse;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::foreign::{self, ByAddress};
use crate::client::{ClientArgs, unanswered};
use crate::error::Hint;

/// A node waits half a second for its peers, and as long for its search for large keys.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_millis(1_500);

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

impl Answers {
    /// Keeps the nodes of one cluster. Another cluster's node at a member's address is a failure of
    /// that member; at any other of the `endpoints`, it is the user's mistake.
    pub(super) fn sort(
        answered: ByAddress,
        mut failures: BTreeMap<String, Failed>,
        reference: &StatusResponse,
        endpoints: &[String],
    ) -> Result<Self> {
        let (ours, others): (ByAddress, ByAddress) =
            answered.into_iter().partition(|(_, it)| foreign::belongs(it, reference));
        let members = ours.values().flat_map(|it| &it.members);
        let addresses: BTreeSet<_> = members.map(|it| it.address.clone()).collect();
        // An endpoint may be another name of a member's address.
        let is_at_member = |node: &StatusResponse| {
            let mut found = others.iter().filter(|(address, _)| addresses.contains(*address));
            found.any(|(_, it)| (it.node_id, &it.cluster_id) == (node.node_id, &node.cluster_id))
        };
        for (address, status) in &others {
            if endpoints.contains(address) && status.last_index > 0 && !is_at_member(status) {
                bail!(Hint::new(
                    "the endpoints belong to different clusters",
                    "name nodes of one cluster"
                ));
            }
            failures.insert(address.clone(), foreign::failure(status));
        }
        let mut ours = Vec::from_iter(ours);
        // A node that answers under two names is shown under its own, which comes last.
        ours.sort_by_key(|(address, _)| addresses.contains(address));
        let statuses = ours.into_iter().map(|(address, it)| (it.node_id, (address, it)));
        Ok(Self { statuses: statuses.collect(), failures })
    }
}

impl Survey {
    pub(super) const fn new(args: ClientArgs) -> Self {
        Self { args, clients: BTreeMap::new(), members: Vec::new() }
    }

    /// Asks the named nodes, then the members that they know.
    pub(super) async fn ask(&mut self) -> Result<Answers> {
        let (mut answered, mut reference) = (ByAddress::new(), None);
        let mut failures: BTreeMap<String, Failed> = BTreeMap::new();
        let mut asked = BTreeSet::new();
        let mut waiting: BTreeSet<String> = self.args.endpoint.iter().cloned().collect();
        waiting.extend(self.members.iter().cloned());
        let named: Vec<_> = waiting.iter().cloned().collect();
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
                        Ok(status) => drop(answered.insert(address, status)),
                        Err(failed) => drop(failures.insert(address, failed)),
                    }
                }
            }
            // The named nodes decide which cluster is meant, unless they are empty.
            if reference.as_ref().is_none_or(|it: &StatusResponse| it.last_index == 0) {
                reference = foreign::reference(&answered, &named).cloned();
            }
            let is_ours = |it: &&StatusResponse| {
                reference.as_ref().is_some_and(|reference| foreign::belongs(it, reference))
            };
            let members = answered.values().filter(is_ours).flat_map(|it| &it.members);
            waiting.extend(members.map(|it| it.address.clone()));
            waiting.retain(|address| !address.is_empty() && !asked.contains(address));
        }
        let Some(reference) = reference else {
            let error = failures.values().next().map_or_else(
                || anyhow!(Hint::new("no node was named", "pass --endpoint host:port")),
                unanswered,
            );
            return Err(error.context("no node answers"));
        };
        let answers = Answers::sort(answered, failures, &reference, &self.args.endpoint)?;
        self.members = answers.statuses.values().map(|(at, _)| at.clone()).collect();
        Ok(answers)
    }

    /// Asks the first node that has answered for the causes of an incident. `None` if it is slow,
    /// refuses, or runs an older release: the rest of a report is still worth showing.
    pub(super) async fn diagnose(&self, answers: &Answers) -> Option<DiagnoseResponse> {
        let client = self.clients.get(&answers.statuses.values().next()?.0)?;
        timeout(DIAGNOSIS_TIMEOUT, client.diagnose()).await.ok()?.ok()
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
