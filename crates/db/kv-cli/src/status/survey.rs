//! Asks every node of a cluster for its status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use kv::client::{Client, Failed, StatusResponse};
use kv_node::api::health::Facts;
use kv_proto::admin::v1::DiagnoseResponse;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Code;

use super::foreign::{self, ByAddress};
use crate::client::{ClientArgs, unanswered};
use crate::error::Hint;

/// A node waits half a second for its peers, and as long for its search for large keys.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_millis(1_500);

/// In a large cluster, some node is often frozen. So its members are asked once the named nodes
/// have been quiet for the first time, and a node is given up once all have been quiet for the
/// second. Both count from the latest answer, so a busy client gives up no node.
const NAMED_QUIET_MAX: Duration = Duration::from_millis(100);
const QUIET_MAX: Duration = Duration::from_secs(1);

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

/// The calls of one survey.
#[derive(Default)]
struct Round {
    calls: JoinSet<Vec<(String, Result<StatusResponse, Failed>)>>,
    asked: BTreeSet<String>,
    answered: ByAddress,
    failures: BTreeMap<String, Failed>,
    /// Some answer has shown a large cluster.
    is_large: bool,
}

impl Round {
    /// Takes answers until all calls have ended, or a large cluster has been quiet for this long.
    async fn receive(&mut self, quiet_max: Duration) -> Result<()> {
        loop {
            let next = match self.is_large {
                true => timeout(quiet_max, self.calls.join_next()).await.unwrap_or(None),
                false => self.calls.join_next().await,
            };
            let Some(answers) = next else { return Ok(()) };
            for (address, answer) in answers? {
                match answer {
                    Ok(status) => {
                        self.is_large |= status.members.len() > Facts::DETAILED_NODES_MAX;
                        self.answered.insert(address, status);
                    }
                    Err(failed) => drop(self.failures.insert(address, failed)),
                }
            }
        }
    }

    /// Gives up the calls that are left.
    fn finish(mut self) -> (ByAddress, BTreeMap<String, Failed>) {
        for address in self.asked.into_iter().filter(|it| !self.answered.contains_key(it)) {
            self.failures.entry(address).or_insert_with(|| Failed {
                code: Code::DeadlineExceeded,
                message: "no answer".into(),
                reason: "".into(),
            });
        }
        (self.answered, self.failures)
    }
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
        let addresses: BTreeSet<_> = members.map(|it| &it.address).collect();
        let addresses: BTreeSet<_> = addresses.into_iter().cloned().collect();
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
        let (mut round, mut reference) = (Round::default(), None);
        let named: BTreeSet<_> = self.args.endpoint.iter().chain(&self.members).cloned().collect();
        let (mut waiting, mut quiet_max) = (named.clone(), NAMED_QUIET_MAX);
        loop {
            // Concurrently, on this thread, so that unreachable nodes cost only one timeout.
            for address in std::mem::take(&mut waiting) {
                round.asked.insert(address.clone());
                let client = self.client(address)?;
                round.calls.spawn_local(async move { client.status_of_all().await });
            }
            round.receive(quiet_max).await?;
            let answered = &round.answered;
            // The named nodes decide which cluster is meant, unless they are empty.
            if reference.as_ref().is_none_or(|it: &StatusResponse| it.last_index == 0) {
                reference = foreign::reference(answered, &named).cloned();
            }
            let is_ours = |it: &&StatusResponse| {
                reference.as_ref().is_some_and(|reference| foreign::belongs(it, reference))
            };
            let members = answered.values().filter(is_ours).flat_map(|it| &it.members);
            let addresses = members.map(|it| &it.address).filter(|it| !it.is_empty());
            waiting.extend(addresses.filter(|it| !round.asked.contains(*it)).cloned());
            if waiting.is_empty() && (round.calls.is_empty() || quiet_max == QUIET_MAX) {
                break;
            }
            quiet_max = QUIET_MAX;
        }
        let (answered, failures) = round.finish();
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

    /// Asks the first node that has answered for the causes of an incident. `None` if it is slow
    /// or refuses: the rest of a report is still worth showing.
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

#[cfg(test)]
mod tests {
    use kv_proto::admin::v1::Member;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The time that a round takes, and its failures, if nodes answer after these times.
    async fn survey(members: usize, delays_ms: &[u64]) -> (u128, Vec<String>) {
        let (mut round, began) = (Round::default(), Instant::now());
        for &delay_ms in delays_ms {
            round.asked.insert(delay_ms.to_string());
            round.calls.spawn(async move {
                sleep(Duration::from_millis(delay_ms)).await;
                let members = vec![Member::default(); members];
                vec![(delay_ms.to_string(), Ok(StatusResponse { members, ..Default::default() }))]
            });
        }
        round.receive(QUIET_MAX).await.unwrap();
        (began.elapsed().as_millis(), round.finish().1.into_keys().collect())
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_nodes_cost_a_large_cluster_one_second_after_its_last_answer() {
        let frozen = vec!["8000".to_owned(), "9000".to_owned()];
        assert_eq!(survey(48, &[10, 900, 8_000, 9_000]).await, (1_900, frozen));
        assert_eq!(survey(48, &[10, 20]).await, (20, Vec::new()));
        assert_eq!(survey(3, &[10, 1_900]).await, (1_900, Vec::new()));
    }
}
