//! One actor's gRPC frontend.

mod backup;
mod guard;
mod pipeline;
mod users;
mod watch;

use core::time::Duration;
use std::sync::Arc;

use actors::{ActorRef, AskError};
use bytes::Bytes;
use geo_core::{
    Access, AccountError, GAP, IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX, Removal, Space,
    VALUE_BYTES_MAX,
};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::actors::{Answer, Collection, HubMessage, Operation, QueryMessage, Refusal};
use crate::client::IDEMPOTENCY_KEY;
use crate::journal::Failures;
use crate::local::{Local, RESERVED, ask};
use crate::proto as pb;
use crate::proto::query_server::Query;
pub(crate) use guard::Authenticate;
use guard::caller;
pub(crate) use users::UserService;

/// The permission for backups, for removing regions and for confirming a clock.
const ADMINISTRATION: &str = "kontiki.admin";

/// How long `Forget` waits for a region that has just been stopped to count as silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The `Query` service of one actor.
#[derive(Clone, Debug)]
pub(crate) struct QueryService {
    pub(crate) actor: ActorRef<QueryMessage>,
    /// The actor that owns the region's accounts.
    pub(crate) first_actor: Local,
    pub(crate) hub: ActorRef<HubMessage>,
    pub(crate) disk: Arc<Failures>,
    /// Limits the region's concurrent backups, each of which holds a snapshot.
    pub(crate) backups: Arc<Semaphore>,
}

impl QueryService {
    /// Runs a batch on the actor, within a client's session.
    async fn run(
        &self,
        session: &[u8],
        operations: Vec<Operation>,
    ) -> Result<(Vec<Answer>, Bytes), Status> {
        let serve = |batch| QueryMessage::Serve(batch, None);
        let answered = ask(&self.actor, session_of(session)?, operations, serve).await;
        let (answers, session) = answered.map_err(|refusal| status_of(&refusal))?;
        Ok((answers, session.encode()))
    }

    async fn one(&self, session: &[u8], operation: Operation) -> Result<(Answer, Bytes), Status> {
        let (answers, session) = self.run(session, vec![operation]).await?;
        let answer = answers.into_iter().next();
        Ok((answer.ok_or_else(unexpected_reply)?, session))
    }

    /// Runs an operation on the actor that owns the region's accounts and idempotency keys.
    async fn run_once(
        &self,
        once: Option<Bytes>,
        operation: impl Fn(bool) -> Operation,
    ) -> Result<Answer, Status> {
        let serve = |batch| QueryMessage::Serve(batch, once.clone());
        let paid = self.first_actor.pay_with(|asks| vec![operation(asks)], serve);
        let answers = paid.await.map_err(|refusal| status_of(&refusal))?;
        answers.into_iter().next().ok_or_else(unexpected_reply)
    }

    async fn pay(
        &self,
        once: Option<Bytes>,
        operation: impl Fn(bool) -> Operation,
    ) -> Result<Response<pb::AccountResponse>, Status> {
        let Answer::Balance(balance) = self.run_once(once, operation).await? else {
            return Err(unexpected_reply());
        };
        let (total, here) = (balance.total, balance.here);
        Ok(Response::new(pb::AccountResponse { total, here }))
    }
}

fn session_of(bytes: &[u8]) -> Result<geo_core::Session, Status> {
    let session = geo_core::Session::decode(bytes);
    session.map_err(|error| Status::invalid_argument(format!("invalid session token: {error}")))
}

fn idempotency_key<T>(request: &Request<T>) -> Result<Option<Bytes>, Status> {
    let Some(key) = request.metadata().get(IDEMPOTENCY_KEY) else {
        return Ok(None);
    };
    let key = key.as_encoded_bytes();
    if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        return Err(Status::invalid_argument(format!(
            "an idempotency key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes, not {}",
            key.len()
        )));
    }
    Ok(Some(scoped(&caller(request)?.account()?.name, key)))
}

/// Gives each named user its own idempotency keys. Metadata is ASCII, so the result, which starts
/// with a zero byte, is never a key of the default user.
fn scoped(user: &[u8], key: &[u8]) -> Bytes {
    if user == b"default" {
        return Bytes::copy_from_slice(key);
    }
    let digest = passwords::sha256(&[user, b"\0", key].concat());
    [&[0], &digest[..]].concat().into()
}

fn gone(error: AskError) -> Status {
    match error {
        AskError::Ended => Status::unavailable("the region is stopping"),
        AskError::Dropped => Status::aborted("the outcome is unknown: the actor failed"),
    }
}

/// The most bytes that one request stores in a set.
const SET_CHANGE_BYTES_MAX: usize = 128 << 20;

fn unexpected_reply() -> Status {
    Status::internal("unexpected reply from the actor")
}

fn status_of(refusal: &Refusal) -> Status {
    let text = refusal.to_string();
    match refusal {
        Refusal::Starting
        | Refusal::Behind
        | Refusal::Gone
        | Refusal::Loading
        | Refusal::NameTaken => guard::rejected(Status::unavailable(text)),
        Refusal::KeyReused(_) => Status::invalid_argument(text),
        Refusal::Busy | Refusal::OutOfMemory => Status::resource_exhausted(text),
        Refusal::Disk(_) | Refusal::Unknown => Status::aborted(text),
        Refusal::Overflow(_) => Status::failed_precondition(text),
        Refusal::Account(AccountError::Elsewhere(_) | AccountError::Unconfirmed) => {
            guard::rejected(Status::unavailable(text))
        }
        Refusal::Account(_) => Status::failed_precondition(text),
    }
}

/// Validates a key that a client writes to.
fn key(key: Bytes) -> Result<Bytes, Status> {
    if key.first().is_some_and(|first| char::from(*first) == RESERVED) {
        let text =
            format!("names that begin with {RESERVED} are reserved for services of the region");
        return Err(Status::permission_denied(text));
    }
    Ok(owned(&short(key)?))
}

/// Copies bytes that will be stored, so that they do not keep the whole request in memory.
fn owned(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Checks the length of a key or name.
fn short(key: Bytes) -> Result<Bytes, Status> {
    if key.len() > KEY_BYTES_MAX {
        let text = format!("a key must have at most {KEY_BYTES_MAX} bytes, not {}", key.len());
        return Err(Status::invalid_argument(text));
    }
    Ok(key)
}

fn value(value: &Bytes) -> Result<Bytes, Status> {
    if value.len() > VALUE_BYTES_MAX {
        let text =
            format!("a value must have at most {VALUE_BYTES_MAX} bytes, not {}", value.len());
        return Err(Status::invalid_argument(text));
    }
    Ok(owned(value))
}

fn behind(after: Bytes) -> Option<Bytes> {
    Some(after).filter(|after| !after.is_empty())
}

#[grpc_macros::service]
impl Query for QueryService {
    type PipelineStream = ReceiverStream<Result<pb::PipelineResponse, Status>>;
    type BackupStream = ReceiverStream<Result<pb::BackupResponse, Status>>;
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn get(
        &self,
        request: Request<pb::GetRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        caller(&request)?.allow("get", &[&request.get_ref().key])?;
        let request = request.into_inner();
        let (answer, session) = self.one(&request.session, Operation::Get(request.key)).await?;
        let Answer::Value(value) = answer else {
            return Err(unexpected_reply());
        };
        Ok(Response::new(pb::GetResponse {
            found: value.is_some(),
            value: value.unwrap_or_default(),
            session,
        }))
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        caller(&request)?.allow("set", &[&request.get_ref().key])?;
        let request = request.into_inner();
        let operation = Operation::Put(key(request.key)?, Some(value(&request.value)?));
        let (_, session) = self.one(&request.session, operation).await?;
        Ok(Response::new(pb::PutResponse { session }))
    }

    async fn delete(
        &self,
        request: Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::DeleteResponse>, Status> {
        caller(&request)?.allow("del", &[&request.get_ref().key])?;
        let request = request.into_inner();
        let operation = Operation::Put(key(request.key)?, None);
        let (_, session) = self.one(&request.session, operation).await?;
        Ok(Response::new(pb::DeleteResponse { session }))
    }

    async fn list(
        &self,
        request: Request<pb::ListRequest>,
    ) -> Result<Response<pb::ListResponse>, Status> {
        caller(&request)?.allow_prefix("get", &request.get_ref().prefix)?;
        let request = request.into_inner();
        let limit = match request.limit {
            0 => usize::MAX,
            limit => limit as usize,
        };
        let operation = Operation::ListStrings(request.prefix, behind(request.after), limit);
        let (answer, session) = self.one(&request.session, operation).await?;
        let Answer::Entries(entries, more) = answer else {
            return Err(unexpected_reply());
        };
        let entries = entries.into_iter().map(|(key, value)| pb::Entry { key, value });
        Ok(Response::new(pb::ListResponse { entries: entries.collect(), more, session }))
    }

    async fn pipeline(
        &self,
        request: Request<Streaming<pb::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let caller = caller(&request)?.clone();
        let answers = pipeline::start(self.actor.clone(), caller, request.into_inner());
        Ok(Response::new(ReceiverStream::new(answers)))
    }

    async fn watch(
        &self,
        request: Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let caller = caller(&request)?.clone();
        caller.allow_prefix("get", &request.get_ref().prefix)?;
        let events = watch::start(self.actor.clone(), caller, request.into_inner());
        Ok(Response::new(ReceiverStream::new(events)))
    }

    async fn add(
        &self,
        request: Request<pb::AddRequest>,
    ) -> Result<Response<pb::AddResponse>, Status> {
        caller(&request)?.allow("incrby", &[&request.get_ref().counter])?;
        let (once, request) = (idempotency_key(&request)?, request.into_inner());
        let operation = Operation::Add(key(request.counter)?, request.amount);
        let answer = match once {
            Some(_) => self.run_once(once, |_| operation.clone()).await?,
            None => self.one(b"", operation).await?.0,
        };
        match answer {
            Answer::Number(total) => Ok(Response::new(pb::AddResponse { total })),
            _ => Err(unexpected_reply()),
        }
    }

    async fn count(
        &self,
        request: Request<pb::CountRequest>,
    ) -> Result<Response<pb::CountResponse>, Status> {
        caller(&request)?.allow("get", &[&request.get_ref().counter])?;
        match self.one(b"", Operation::Count(request.into_inner().counter)).await? {
            (Answer::Number(total), _) => Ok(Response::new(pb::CountResponse { total })),
            _ => Err(unexpected_reply()),
        }
    }

    async fn change_set(
        &self,
        request: Request<pb::ChangeSetRequest>,
    ) -> Result<Response<pb::ChangeSetResponse>, Status> {
        let body = request.get_ref();
        for (command, members) in [("sadd", &body.add), ("srem", &body.remove)] {
            if !members.is_empty() {
                caller(&request)?.allow(command, &[&body.set])?;
            }
        }
        let request = request.into_inner();
        let set = key(request.set)?;
        // The name of the set is stored with each member.
        let members = request.add.iter().chain(&request.remove);
        if members.map(|it| set.len() + it.len()).sum::<usize>() > SET_CHANGE_BYTES_MAX {
            let text =
                "the members, each with the name of the set, exceed 128 MiB: send fewer at once";
            return Err(Status::invalid_argument(text));
        }
        let add = request.add.into_iter().map(|member| (member, true));
        let changes = add.chain(request.remove.into_iter().map(|member| (member, false)));
        let operation = |(member, is_in)| Ok(Operation::Member(set.clone(), short(member)?, is_in));
        let operations: Vec<_> = changes.map(operation).collect::<Result<_, Status>>()?;
        let (_, session) = self.run(&request.session, operations).await?;
        Ok(Response::new(pb::ChangeSetResponse { session }))
    }

    async fn members(
        &self,
        request: Request<pb::MembersRequest>,
    ) -> Result<Response<pb::MembersResponse>, Status> {
        caller(&request)?.allow("smembers", &[&request.get_ref().set])?;
        let request = request.into_inner();
        let operation = Operation::Members(request.set, behind(request.after));
        let (answer, session) = self.one(&request.session, operation).await?;
        let Answer::Entries(members, more) = answer else {
            return Err(unexpected_reply());
        };
        Ok(Response::new(pb::MembersResponse {
            members: members.into_iter().map(|(member, _)| member).collect(),
            more,
            session,
        }))
    }

    async fn deposit(
        &self,
        request: Request<pb::DepositRequest>,
    ) -> Result<Response<pb::AccountResponse>, Status> {
        caller(&request)?.allow("incrby", &[&request.get_ref().account])?;
        let (once, request) = (idempotency_key(&request)?, request.into_inner());
        let account = key(request.account)?;
        self.pay(once, |_| Operation::Deposit(account.clone(), request.amount)).await
    }

    async fn spend(
        &self,
        request: Request<pb::SpendRequest>,
    ) -> Result<Response<pb::AccountResponse>, Status> {
        caller(&request)?.allow("decrby", &[&request.get_ref().account])?;
        let (once, request) = (idempotency_key(&request)?, request.into_inner());
        let account = key(request.account)?;
        self.pay(once, |asks| Operation::Spend(account.clone(), request.amount, asks)).await
    }

    async fn transfer(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::AccountResponse>, Status> {
        caller(&request)?.allow("decrby", &[&request.get_ref().source])?;
        caller(&request)?.allow("incrby", &[&request.get_ref().target])?;
        let (once, request) = (idempotency_key(&request)?, request.into_inner());
        let (source, target) = (key(request.source)?, key(request.target)?);
        let amount = request.amount;
        self.pay(once, |asks| Operation::Transfer(source.clone(), target.clone(), amount, asks))
            .await
    }

    async fn balance(
        &self,
        request: Request<pb::BalanceRequest>,
    ) -> Result<Response<pb::AccountResponse>, Status> {
        caller(&request)?.allow("get", &[&request.get_ref().account])?;
        let account = request.into_inner().account;
        self.pay(None, |_| Operation::Balance(account.clone())).await
    }

    async fn list_names(
        &self,
        request: Request<pb::ListNamesRequest>,
    ) -> Result<Response<pb::ListNamesResponse>, Status> {
        caller(&request)?.allow_prefix("scan", b"")?;
        let request = request.into_inner();
        let collection = match request.kind() {
            pb::Kind::Counter => Collection::Counters,
            pb::Kind::Set => Collection::Sets,
            pb::Kind::Account => Collection::Accounts,
            pb::Kind::Unspecified => return Err(Status::invalid_argument("`kind` is required")),
        };
        let (answer, _) = self.one(b"", Operation::Names(collection, request.after)).await?;
        let Answer::Entries(entries, more) = answer else {
            return Err(unexpected_reply());
        };
        let names = entries.into_iter().map(|(name, _)| name).collect();
        Ok(Response::new(pb::ListNamesResponse { names, more }))
    }

    async fn conflicts(
        &self,
        request: Request<pb::ConflictsRequest>,
    ) -> Result<Response<pb::ConflictsResponse>, Status> {
        caller(&request)?.allow_prefix("get", b"")?;
        let notes = self.hub.ask(HubMessage::Notes).await.map_err(gone)?;
        let conflicts = notes.into_iter().map(|note| {
            let side = |entry: geo_core::Entry| pb::Side {
                deleted: entry.value.is_none(),
                value: entry.value.unwrap_or_default(),
                time_ms: entry.stamp.time.millis(),
            };
            let (set, key) = match note.key.space {
                Space::Member => geo_core::set_of(&note.key.name).unwrap_or_default(),
                _ => (Bytes::new(), note.key.name),
            };
            pb::Conflict {
                key,
                set,
                winner: Some(side(note.winner)),
                loser: Some(side(note.loser)),
            }
        });
        let conflicts = conflicts.collect();
        Ok(Response::new(pb::ConflictsResponse { conflicts }))
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        caller(&request)?.allow("info", &[])?;
        let health = self.hub.ask(HubMessage::Health).await.map_err(gone)?;
        let health = self.first_actor.complete(health, true).await;
        let mut warnings: Vec<_> = health.warnings.iter().map(ToString::to_string).collect();
        if self.disk.is_recent() {
            warnings.push("writes to the disk fail: see the region's log".to_owned());
        }
        let status = health.status;
        let regions = status.peers.into_iter().map(|peer| pb::Region {
            name: peer.region.into(),
            address: peer.address.into(),
            connected: peer.is_heard,
            lacks_changes: peer.lacks.0,
            lacks_ms: peer.lacks.1,
            has_changes: peer.has.0,
            has_ms: peer.has.1,
            clock_ahead_ms: peer.ahead_ms.unwrap_or_default(),
            refused: false,
        });
        let mut response = Response::new(pb::StatusResponse {
            region: status.region.into(),
            address: status.address.into(),
            keys: status.keys,
            deleted: status.deleted,
            clock_correction_ms: status.correction_ms,
            conflicts: status.conflicts,
            regions: regions.collect(),
            name_taken: status.namesake,
            set_aside: health.set_aside,
            loading: health.access == Access::Loading,
            warnings,
            sent_bytes: status.told_bytes.1,
            silent: status.silent.into_iter().map(Into::into).collect(),
        });
        // A new field of the message would break the programs that construct one.
        let bytes = self.first_actor.tombstone_bytes().await;
        response.metadata_mut().insert("tombstone-bytes", bytes.into());
        Ok(response)
    }

    async fn backup(
        &self,
        request: Request<pb::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let caller = caller(&request)?.clone();
        caller.allow(ADMINISTRATION, &[])?;
        let permit = Arc::clone(&self.backups).try_acquire_owned();
        let busy = |_| Status::resource_exhausted("another backup of this region is running");
        let pieces = backup::start(&self.hub, caller, permit.map_err(busy)?).await?;
        Ok(Response::new(ReceiverStream::new(pieces)))
    }

    async fn forget(
        &self,
        request: Request<pb::ForgetRequest>,
    ) -> Result<Response<pb::ForgetResponse>, Status> {
        caller(&request)?.allow(ADMINISTRATION, &[])?;
        let (region, started) = (request.into_inner().region, Instant::now());
        loop {
            let forget = |reply| HubMessage::Forget(region.as_str().into(), reply);
            let found = match self.hub.ask(forget).await.map_err(gone)? {
                Removal::Done => true,
                Removal::Unknown => false,
                Removal::Running if started.elapsed() < SILENCE_TIMEOUT => {
                    sleep(GAP).await;
                    continue;
                }
                Removal::Running => {
                    return Err(Status::failed_precondition(format!(
                        "region {region} is still running, and could spend its coins a second \
                         time: stop it first"
                    )));
                }
            };
            return Ok(Response::new(pb::ForgetResponse { found }));
        }
    }

    async fn confirm_alone(
        &self,
        request: Request<pb::ConfirmAloneRequest>,
    ) -> Result<Response<pb::ConfirmAloneResponse>, Status> {
        caller(&request)?.allow(ADMINISTRATION, &[])?;
        if !self.hub.ask(HubMessage::ConfirmAlone).await.map_err(gone)? {
            let text = "the store has other regions: start them, or run `kontiki geo forget`";
            return Err(Status::failed_precondition(text));
        }
        Ok(Response::new(pb::ConfirmAloneResponse {}))
    }
}

#[grpc_macros::service]
impl pb::store_time_server::StoreTime for QueryService {
    async fn confirm_clock(
        &self,
        request: Request<pb::ConfirmClockRequest>,
    ) -> Result<Response<pb::ConfirmClockResponse>, Status> {
        caller(&request)?.allow(ADMINISTRATION, &[])?;
        let outcome = self.hub.ask(HubMessage::ConfirmClock).await.map_err(gone)?;
        let step_ms = outcome.map_err(Status::failed_precondition)?;
        tracing::warn!("an operator confirmed the clock: the write clock moves by {step_ms} ms");
        Ok(Response::new(pb::ConfirmClockResponse { step_ms }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_do_not_share_idempotency_keys() {
        assert_eq!(scoped(b"default", b"a"), "a");
        assert_eq!(scoped(b"ann", b"a"), scoped(b"ann", b"a"));
        assert_ne!(scoped(b"ann", b"a"), scoped(b"bob", b"a"));
        assert_ne!(scoped(b"ann", b"ab"), scoped(b"anna", b"b"));
    }
}
