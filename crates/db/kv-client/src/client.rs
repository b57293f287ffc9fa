//! The gRPC client, for the command line, tests and Rust programs.
//!
//! Given the addresses of some nodes, it finds the leader and remembers it, to avoid forwarding. It
//! retries reads, and also single writes, because each has an idempotency key. Batches and
//! membership changes have none, and are retried only if they were certainly not executed. An
//! unknown outcome is reported as such: see [`Outcome`].

mod attempt;
mod backup;
mod channels;
mod credentials;
mod diagnosis;
mod incident;
mod lock;
mod options;
mod outcome;
pub(crate) mod session;
mod shards;
mod users;
mod verify;
mod watch;

use core::error::Error;
use core::future::Future;
use core::time::Duration;

use bytes::Bytes;
use kv_proto::admin::v1 as admin_pb;
use kv_proto::admin::v1::admin_client::AdminClient;
use kv_proto::kv::v1 as pb;
use kv_proto::kv::v1::kv_client::KvClient;
use prost::Message;
use stdx::Backoff;
use stdx::error::chain;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, TimeoutExpired};

pub use backup::{Backup, RestoreAbandon, RestoreOutcome, RestoreResponse, RestoreStep};
pub use channels::AddressError;
use channels::Channels;
pub use credentials::{Credentials, CredentialsError, Signature, Signed};
pub use kv_proto::admin::v1::{LeaseClock, LeaseMode, LeasePolicy, StatusResponse};
pub use kv_proto::kv::v1::{
    Change, Compare, Consistency, Operation, OperationResult, TxnRequest, TxnResponse, Value,
    ValueType, WatchResponse, change, compare, operation, operation_result,
};
pub use kv_proto::shard::v1::{
    Configuration, Departure, Group, Sizing, SlotRange, change_request as shard_change,
};
pub use options::{EnvironmentError, Options};
pub use outcome::{Failed, Outcome};
use session::{Sessions, Slots, Write};
pub use users::{User, UserScope};
pub use watch::Watch;

/// The initial and maximum backoff between attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// Longer timeouts, such as `Duration::MAX`, are clamped to 100 years. They would overflow an
/// `Instant`, or the `grpc-timeout` header.
const TIMEOUT_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// Bytes of one message: the 32 MiB that a transaction may read, with room for its framing.
const MESSAGE_BYTES_MAX: usize = 34 << 20;

/// The longest request that a node accepts. It refuses a longer one without saying that nothing was
/// executed.
const REQUEST_BYTES_MAX: usize = 17 << 20;

/// The result of one attempt.
type Answer<R> = Result<Response<R>, Status>;

/// The retry policy of a failed write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Repeat {
    /// Always: it has an idempotency key.
    Always,
    /// Only if it was certainly not executed.
    IfNotExecuted,
}

/// A write that was sent, perhaps several times.
struct Sent<R> {
    outcome: Outcome<R>,
    /// An attempt got no reply, so it may still be in flight, for example in a paused node.
    may_arrive_again: bool,
    /// If it succeeded, the slots in the group of its saved reply.
    slots: Option<Slots>,
}

/// The condition of a [`Client::compare_and_set`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Expected {
    /// The key must not exist.
    Absent,
    /// The version that a read returned.
    Version(u64),
    /// These bytes.
    Value(Bytes),
}

/// The result of a [`Client::compare_and_set`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Swap {
    /// The value is stored; the key has this version now.
    Stored(u64),
    /// Nothing changed, because the key has this version; 0 if it does not exist.
    Refused(u64),
}

/// The effect of a put on the key's expiry.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Expiry {
    /// The key never expires.
    #[default]
    Never,
    /// Keeps the current expiry.
    Keep,
    /// After this time.
    After(Duration),
}

/// One page of a listing.
#[derive(Clone, Debug, PartialEq)]
pub struct Page {
    /// Keys in order, with their values if requested.
    pub entries: Vec<(Bytes, Option<Value>)>,
    /// The start of the next page, if there is one.
    pub next: Option<Bytes>,
    /// A watch from the next revision on misses nothing that is not in the page.
    pub revision: u64,
}

/// The parameters of a listing.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The key prefix.
    pub prefix: Bytes,
    /// Start after this key.
    pub after: Option<Bytes>,
    /// The maximum number of entries per page; the server has its own limit.
    pub limit: Option<u32>,
    /// Leave the values out.
    pub keys_only: bool,
    /// The consistency of each page.
    pub consistency: Consistency,
}

/// A client. Cheap to clone; clones share connections.
#[derive(Clone, Debug)]
pub struct Client {
    rpc: Rpc,
    sessions: Sessions,
    /// The lock that must be held for every write.
    fence: Option<pb::Fence>,
}

/// Sends requests to the nodes, with timeouts, retries and failover.
#[derive(Clone, Debug)]
struct Rpc {
    channels: Channels,
    timeout: Duration,
    attempt_timeout: Duration,
    /// The authorization header.
    authorization: Option<AsciiMetadataValue>,
    has_old_names: bool,
}

impl Client {
    /// Creates a client, which connects lazily.
    ///
    /// # Errors
    ///
    /// If there is no address, or one is invalid.
    pub fn new(options: &Options) -> Result<Self, AddressError> {
        let rpc = Rpc {
            channels: Channels::new(&options.addresses, options.connections, options.tls.clone())?,
            timeout: options.timeout.min(TIMEOUT_MAX),
            attempt_timeout: options.attempt_timeout.min(TIMEOUT_MAX),
            authorization: options.credentials.as_ref().map(Credentials::header),
            has_old_names: false,
        };
        Ok(Self { rpc, sessions: Sessions::new(), fence: None })
    }

    /// A clone whose calls have another timeout. It shares the connections.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let mut client = self.clone();
        client.rpc.timeout = timeout.min(TIMEOUT_MAX);
        client
    }

    /// A clone for a service's state in database 0, whose calls fail from feature level 13 with
    /// the reason [`kv_proto::reason::OLD_NAMES`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_old_names(&self) -> Self {
        let mut client = self.clone();
        client.rpc.has_old_names = true;
        client
    }

    /// Stores a value.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        expiry: Expiry,
    ) -> Outcome<()> {
        self.send_put(key.into(), value.into(), expiry, false).await.map(drop)
    }

    /// Stores a value; returns the key's version.
    pub async fn put_versioned(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        expiry: Expiry,
    ) -> Outcome<u64> {
        self.send_put(key.into(), value.into(), expiry, true).await
    }

    async fn send_put(
        &self,
        key: Bytes,
        value: Bytes,
        expiry: Expiry,
        return_version: bool,
    ) -> Outcome<u64> {
        let expiry = match expiry {
            Expiry::Never => None,
            Expiry::Keep => Some(pb::put_request::Expiry::KeepExpiry(true)),
            Expiry::After(time) => Some(pb::put_request::Expiry::ExpireAfterMs(
                u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
            )),
        };
        let request =
            pb::PutRequest { key, value, expiry, return_version, fence: None, once: None };
        self.write(request, |mut client, request| async move { client.put(request).await })
            .await
            .map(|response| response.version)
    }

    /// Appends to a value; returns its new length.
    pub async fn append(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Outcome<u64> {
        let request =
            pb::AppendRequest { key: key.into(), value: value.into(), fence: None, once: None };
        self.write(request, |mut client, request| async move { client.append(request).await })
            .await
            .map(|response| response.length)
    }

    /// Atomically evaluates the comparisons and runs one of two lists of operations. A request with
    /// an idempotency key (`once`) can be retried by any client, and takes effect once.
    pub async fn txn(&self, request: TxnRequest) -> Outcome<TxnResponse> {
        self.write(request, |mut client, request| async move { client.txn(request).await }).await
    }

    /// Removes keys; returns how many existed.
    pub async fn delete(&self, keys: Vec<Bytes>) -> Outcome<u64> {
        let request = pb::DeleteRequest { keys, fence: None, once: None };
        self.write(request, |mut client, request| async move { client.delete(request).await })
            .await
            .map(|response| response.deleted)
    }

    /// Stores a value if the key is in the expected state.
    pub async fn compare_and_set(
        &self,
        key: impl Into<Bytes>,
        expected: Expected,
        value: impl Into<Bytes>,
    ) -> Outcome<Swap> {
        let expected = match expected {
            Expected::Absent => None,
            Expected::Version(version) => {
                Some(pb::compare_and_set_request::Expected::Version(version))
            }
            Expected::Value(value) => {
                Some(pb::compare_and_set_request::Expected::ExpectedValue(value))
            }
        };
        let request = pb::CompareAndSetRequest {
            key: key.into(),
            expected,
            value: value.into(),
            fence: None,
            once: None,
        };
        self.write(
            request,
            |mut client, request| async move { client.compare_and_set(request).await },
        )
        .await
        .map(|response| match response.stored {
            true => Swap::Stored(response.version),
            false => Swap::Refused(response.version),
        })
    }

    /// Runs many operations in one call; one result for each, in order.
    pub async fn batch(&self, mut operations: Vec<Operation>) -> Outcome<Vec<OperationResult>> {
        operations.iter_mut().for_each(|it| self.put_fence_into(it));
        let request = pb::BatchRequest { operations };
        let call = |channel, request| async move { kv_client(channel).batch(request).await };
        self.attempt_write(request, Repeat::IfNotExecuted, call)
            .await
            .map(|response| response.results)
    }

    /// Reads a key.
    ///
    /// # Errors
    ///
    /// When no node answered in time, or the request is invalid.
    pub async fn get(
        &self,
        key: impl Into<Bytes>,
        consistency: Consistency,
    ) -> Result<Option<Value>, Failed> {
        let request = pb::GetRequest {
            key: key.into(),
            consistency: consistency.into(),
            max_staleness_ms: 0,
        };
        self.rpc
            .read(request, |mut client, request| async move { client.get(request).await })
            .await
            .map(|response| response.value)
    }

    /// A bounded-staleness read. The first configured node, taken to be the nearest, serves it
    /// locally if it can prove that its state is within the bound; otherwise another node does.
    ///
    /// # Errors
    ///
    /// When no node answered in time, or the request is invalid.
    pub async fn get_within(
        &self,
        key: impl Into<Bytes>,
        max_staleness: Duration,
    ) -> Result<Option<Value>, Failed> {
        let request = pb::GetRequest {
            key: key.into(),
            consistency: Consistency::BoundedStale.into(),
            max_staleness_ms: u64::try_from(max_staleness.as_millis()).unwrap_or(u64::MAX),
        };
        let nearest = self.rpc.channels.nearest();
        let attempt = self.rpc.attempt_timeout.min(self.rpc.timeout);
        let mut client = kv_client(nearest.channel);
        let call = client.get(self.rpc.request(&request, attempt));
        if let Ok(Ok(response)) = timeout_at(Instant::now() + attempt, call).await {
            return Ok(response.into_inner().value);
        }
        self.rpc
            .read(request, |mut client, request| async move { client.get(request).await })
            .await
            .map(|response| response.value)
    }

    /// Lists a page of keys.
    ///
    /// # Errors
    ///
    /// When no node answered in time.
    pub async fn list(&self, listing: &Listing) -> Result<Page, Failed> {
        let request = pb::ListRequest {
            prefix: listing.prefix.clone(),
            after: listing.after.clone().unwrap_or_default(),
            limit: listing.limit.unwrap_or(0),
            keys_only: listing.keys_only,
            consistency: listing.consistency.into(),
            max_staleness_ms: 0,
        };
        self.rpc
            .read(request, |mut client, request| async move { client.list(request).await })
            .await
            .map(|response| Page {
                entries: response
                    .entries
                    .into_iter()
                    .map(|entry| (entry.key, entry.value))
                    .collect(),
                next: Some(response.next).filter(|next| !next.is_empty()),
                revision: response.revision,
            })
    }

    /// The status of each configured node, with its address.
    pub async fn status_of_all(&self) -> Vec<(String, Result<StatusResponse, Failed>)> {
        let (mut found, timeout) = (Vec::new(), self.rpc.attempt_timeout.min(self.rpc.timeout));
        for target in self.rpc.channels.all() {
            let deadline = Instant::now() + timeout;
            let mut client = AdminClient::new(target.channel.clone());
            let call = timeout_at(
                deadline,
                client.status(self.rpc.request(&admin_pb::StatusRequest {}, timeout)),
            );
            let result = match call.await {
                Ok(Ok(response)) => Ok(response.into_inner()),
                Ok(Err(status)) => {
                    let diagnosis = self.rpc.channels.search().explain(&target, &status).await;
                    Err(diagnosis.unwrap_or_else(|| Failed::at(&target.address, &status)))
                }
                Err(_) => Err(Failed::new(&Status::deadline_exceeded("no answer"))),
            };
            found.push((target.address, result));
        }
        found
    }

    /// Adds a node as a learner.
    pub async fn add_member(&self, node_id: u64, address: &str) -> Outcome<()> {
        let request = admin_pb::AddMemberRequest { node_id, address: address.to_owned() };
        self.administer(
            request,
            |mut client, request| async move { client.add_member(request).await },
        )
        .await
        .map(|admin_pb::AddMemberResponse {}| ())
    }

    /// Promotes a learner to voter.
    pub async fn promote(&self, node_id: u64) -> Outcome<()> {
        let request = admin_pb::PromoteRequest { node_id };
        self.administer(request, |mut client, request| async move { client.promote(request).await })
            .await
            .map(|admin_pb::PromoteResponse {}| ())
    }

    /// Removes a node from the cluster.
    pub async fn remove_member(&self, node_id: u64) -> Outcome<()> {
        let request = admin_pb::RemoveMemberRequest { node_id };
        self.administer(request, |mut client, request| async move {
            client.remove_member(request).await
        })
        .await
        .map(|admin_pb::RemoveMemberResponse {}| ())
    }

    /// Transfers leadership, by default to the best voter; returns the new leader.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Outcome<u64> {
        let request = admin_pb::TransferLeadershipRequest { to: to.unwrap_or(0) };
        self.administer(request, |mut client, request| async move {
            client.transfer_leadership(request).await
        })
        .await
        .map(|response| response.leader)
    }

    /// Sets the lease policy, by which leaders serve linearizable reads locally.
    pub async fn set_lease(&self, policy: LeasePolicy) -> Outcome<()> {
        self.set_lease_in_zones(policy, Vec::new()).await
    }

    /// As [`Self::set_lease`]. With [`LeaseMode::Everywhere`], only the nodes in `zones` hold read
    /// leases, unless it is empty.
    pub async fn set_lease_in_zones(&self, policy: LeasePolicy, zones: Vec<String>) -> Outcome<()> {
        let request = admin_pb::SetLeaseRequest { policy: Some(policy), zones };
        self.administer(
            request,
            |mut client, request| async move { client.set_lease(request).await },
        )
        .await
        .map(|admin_pb::SetLeaseResponse {}| ())
    }

    /// Sets the preferred zones for leaders, best first, and the number of zones that a commit must
    /// span. `None` leaves a setting unchanged.
    pub async fn change_zones(
        &self,
        preferred: Option<Vec<String>>,
        commit: Option<u32>,
    ) -> Outcome<()> {
        let preferred = preferred.map(|zones| admin_pb::ZoneList { zones });
        let request = admin_pb::ChangeZonesRequest { preferred, commit };
        self.administer(
            request,
            |mut client, request| async move { client.change_zones(request).await },
        )
        .await
        .map(|admin_pb::ChangeZonesResponse {}| ())
    }

    /// Sends a write with an idempotency key.
    async fn write<Q: Message + Write, R, F: Future<Output = Answer<R>>>(
        &self,
        mut request: Q,
        call: impl Fn(KvClient<Channel>, Request<Q>) -> F,
    ) -> Outcome<R> {
        self.put_fence(request.fence());
        let call = |channel, request| call(kv_client(channel), request);
        if request.once().is_some() {
            return self.attempt_write(request, Repeat::Always, call).await;
        }
        let key = request.first_key();
        let session = self.sessions.take(&key);
        *request.once() = Some(session.name());
        let sent = self.rpc.send(request, Repeat::Always, call).await;
        // The session's next write lets the cluster discard this write's saved reply, and a
        // duplicate that arrived after that would be executed. So if one may be in flight, the
        // session is not reused and is left to expire.
        if !sent.may_arrive_again {
            self.sessions.give_back(session, key, sent.slots);
        }
        sent.outcome
    }

    async fn administer<Q: Message + Clone, R, F: Future<Output = Answer<R>>>(
        &self,
        request: Q,
        call: impl Fn(AdminClient<Channel>, Request<Q>) -> F,
    ) -> Outcome<R> {
        let call = |channel, request| call(AdminClient::new(channel), request);
        self.attempt_write(request, Repeat::IfNotExecuted, call).await
    }

    async fn attempt_write<Q: Message + Clone, R, F: Future<Output = Answer<R>>>(
        &self,
        request: Q,
        repeat: Repeat,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Outcome<R> {
        self.rpc.send(request, repeat, call).await.outcome
    }
}

impl Rpc {
    /// Retries until the outcome is known, can no longer be determined, or the call times out.
    async fn send<Q: Message + Clone, R, F: Future<Output = Answer<R>>>(
        &self,
        request: Q,
        repeat: Repeat,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Sent<R> {
        if request.encoded_len() > REQUEST_BYTES_MAX {
            let text = format!("the request exceeds the limit of {REQUEST_BYTES_MAX} bytes");
            return Sent {
                outcome: Outcome::Rejected(Failed::new(&Status::invalid_argument(text))),
                may_arrive_again: false,
                slots: None,
            };
        }
        let deadline = Instant::now() + self.timeout;
        match repeat {
            Repeat::IfNotExecuted => self.skip_silent_nodes().await,
            Repeat::Always => self.skip_silent_node_if_hurried().await,
        }
        let mut backoff = BACKOFF;
        // Whether an earlier attempt may have been executed, or may yet be.
        let mut open = false;
        let (mut may_arrive_again, mut timeouts) = (false, 0);
        let mut search = self.channels.search();
        loop {
            let target = self.channels.preferred();
            let left = deadline.saturating_duration_since(Instant::now());
            let span = match repeat {
                Repeat::Always => left.min(self.attempt_timeout_after(timeouts)),
                Repeat::IfNotExecuted => left,
            };
            let answer = call(target.channel.clone(), self.request(&request, span));
            let status = match in_time(span, answer).await {
                Ok(response) => {
                    self.channels.learn(response.metadata());
                    return Sent {
                        slots: Some(Slots::named_in(response.metadata())),
                        outcome: Outcome::Committed(response.into_inner()),
                        may_arrive_again,
                    };
                }
                Err(status) => status,
            };
            timeouts += usize::from(status.code() == Code::DeadlineExceeded);
            let diagnosis = search.explain(&target, &status).await;
            // A server that is not a node has executed nothing.
            let executed_nothing = diagnosis.is_some() || outcome::was_not_executed(&status);
            may_arrive_again |= !executed_nothing;
            let may_repeat = if executed_nothing {
                diagnosis.is_some() || outcome::may_work_later(&status)
            } else {
                repeat == Repeat::Always && status.code() != Code::AlreadyExists
            };
            open = !executed_nothing || (open && (may_repeat || outcome::is_denial(&status)));
            let addresses = self.channels.count();
            let end = search.end(addresses);
            // An attempt that is cut short would leave the outcome unknown.
            if end.is_some() || !may_repeat || Instant::now() + backoff.delay() * 2 > deadline {
                let failed = diagnosis.or_else(|| end.cloned());
                let failed = failed.unwrap_or_else(|| Failed::at(&target.address, &status));
                let outcome = if open && !search.has_found_no_node(addresses) {
                    self.channels.avoid(&target);
                    Outcome::Unknown(failed)
                } else {
                    Outcome::Rejected(failed)
                };
                return Sent { outcome, may_arrive_again, slots: None };
            }
            self.move_on(&target, &status, &mut backoff).await;
            // Until the election ends, a follower redirects to a leader that may be frozen.
            if repeat == Repeat::IfNotExecuted && Instant::now() + self.timeout / 2 < deadline {
                self.probe_nodes(2).await;
            }
        }
    }

    /// Retries until there is an answer or the call times out. Reads are always safe to retry.
    async fn read<Q: Clone, R, F: Future<Output = Answer<R>>>(
        &self,
        request: Q,
        call: impl Fn(KvClient<Channel>, Request<Q>) -> F,
    ) -> Result<R, Failed> {
        let deadline = Instant::now() + self.timeout;
        self.skip_silent_node_if_hurried().await;
        let (mut backoff, mut timeouts) = (BACKOFF, 0);
        let mut search = self.channels.search();
        loop {
            let target = self.channels.preferred();
            let attempt = self
                .attempt_timeout_after(timeouts)
                .min(deadline.saturating_duration_since(Instant::now()));
            let request = self.request(&request, attempt);
            let answer = call(kv_client(target.channel.clone()), request);
            let status = match in_time(attempt, answer).await {
                Ok(response) => {
                    self.channels.learn(response.metadata());
                    return Ok(response.into_inner());
                }
                Err(status) => status,
            };
            timeouts += usize::from(status.code() == Code::DeadlineExceeded);
            let hopeless = outcome::ends_read(&status);
            let is_late = Instant::now() + backoff.delay() > deadline;
            if let Some(failed) =
                self.give_up(&mut search, &target, &status, hopeless, is_late).await
            {
                return Err(failed);
            }
            self.move_on(&target, &status, &mut backoff).await;
        }
    }
}

fn kv_client(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Awaits the answer with a timeout.
async fn in_time<R>(span: Duration, answer: impl Future<Output = Answer<R>>) -> Answer<R> {
    match timeout(span, answer).await {
        // tonic enforces the same timeout at both ends, and reports it as `Cancelled`. It uses that
        // code for a broken connection too.
        Ok(Err(status)) if status.code() != Code::Cancelled || is_of_connection(&status) => {
            Err(status)
        }
        Ok(Ok(response)) => Ok(response),
        _ => Err(Status::deadline_exceeded("timed out")),
    }
}

/// Whether a call was cancelled because its connection broke.
fn is_of_connection(status: &Status) -> bool {
    status.source().is_some() && !chain(status).any(<dyn Error>::is::<TimeoutExpired>)
}
