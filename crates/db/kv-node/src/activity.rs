//! The traffic, clients and slow commands of a node's frontends, for the console and `kontiki top`.
//!
//! Frontends do not import each other. Each one registers a [`Reporter`], which is queried only on
//! an operator's request.

use core::time::Duration;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use kv_core::database::DATABASES;
use parking_lot::Mutex;

/// A frontend that reports its activity.
pub trait Reporter: Send + Sync {
    /// Adds its counters.
    fn add_traffic(&self, traffic: &mut Traffic);

    /// Describes its connections with these [ids](crate::visitors::Entry::id).
    fn clients(&self, _ids: &[u64]) -> Vec<(u64, ClientDetails)> {
        Vec::new()
    }

    /// Runs a peer's `CLIENT LIST` or `CLIENT KILL`. Returns the number of closed connections, and
    /// the listed lines.
    fn select_clients(&self, _request: &[u8]) -> (u64, String) {
        (0, String::new())
    }

    /// Its latest slow commands, the latest first.
    fn slow_commands(&self, _count_max: usize) -> Vec<SlowCommand> {
        Vec::new()
    }
}

/// Counters since the node started. The line protocol's are in the node's status.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Traffic {
    /// Commands of Redis clients.
    pub resp_commands: u64,
    /// The same, by the database that the client had selected.
    pub database_commands: [u64; DATABASES as usize],
    /// Those of them that were answered with an error.
    pub database_errors: [u64; DATABASES as usize],
    /// Operations of gRPC clients.
    pub grpc_operations: u64,
    /// A histogram of the reads of Redis pipelines: bucket `i` counts those that took less than
    /// 2^i microseconds, and are in no earlier bucket.
    pub read_latency: Vec<u64>,
    /// The same for their writes.
    pub write_latency: Vec<u64>,
}

/// The state of a connection that has a session.
#[derive(Clone, Debug)]
pub struct ClientDetails {
    /// The name that the client gave itself, or else its library's.
    pub name: Vec<u8>,
    /// Its user, once it has authenticated.
    pub user: Option<Vec<u8>>,
    /// Its selected database.
    pub database: u8,
    /// The name of its last command.
    pub command: Option<&'static str>,
    /// The time since that command.
    pub idle: Duration,
    /// How long it has waited in a blocking command.
    pub blocked: Option<Duration>,
    /// The part of that time beyond the command's timeout.
    pub overdue: Option<Duration>,
}

/// An entry of the slow log.
#[derive(Clone, Debug)]
pub struct SlowCommand {
    /// Its end, as Unix time.
    pub at_seconds: u64,
    /// Its duration.
    pub duration: Duration,
    /// Its name and arguments, abridged.
    pub arguments: Vec<Vec<u8>>,
    /// The client's address.
    pub peer: SocketAddr,
    /// The client's user.
    pub user: Vec<u8>,
}

/// The reporters of one node.
#[derive(Debug, Default)]
pub struct Activity(Mutex<Vec<Weak<dyn Reporter>>>);

impl Activity {
    /// Adds a frontend for as long as it lives. It holds the node, so the node must not hold it.
    pub fn register(&self, reporter: Weak<dyn Reporter>) {
        let mut reporters = self.0.lock();
        reporters.retain(|it| it.strong_count() > 0);
        reporters.push(reporter);
    }

    /// The counters of all frontends.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        let mut traffic = Traffic::default();
        for reporter in self.reporters() {
            reporter.add_traffic(&mut traffic);
        }
        traffic
    }

    /// The details of those connections with these ids that have any.
    #[must_use]
    pub fn clients(&self, ids: &[u64]) -> BTreeMap<u64, ClientDetails> {
        let reporters = self.reporters().into_iter();
        reporters.flat_map(|it| it.clients(ids)).collect()
    }

    /// The latest slow commands of each frontend.
    #[must_use]
    pub fn slow_commands(&self, count_max: usize) -> Vec<SlowCommand> {
        let reporters = self.reporters().into_iter();
        let commands = reporters.flat_map(|it| it.slow_commands(count_max));
        commands.collect()
    }

    pub(crate) fn reporters(&self) -> Vec<Arc<dyn Reporter>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
