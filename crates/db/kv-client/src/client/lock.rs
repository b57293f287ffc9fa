//! The client's lock calls. Each is idempotent, and can be retried at any node.

use core::future::Future;
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::Claimant;
use kv_proto::kv::v1 as kv_pb;
use kv_proto::kv::v1::operation::Operation as Kind;
use kv_proto::lock::v1 as pb;
use kv_proto::lock::v1::lock_client::LockClient;
use pb::release_request::Who;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use tonic::{Code, Request};

use super::{Answer, BACKOFF, Client, Failed, Rpc, TIMEOUT_MAX, in_time};
use crate::lock::{Call, Lock, LockOptions, LockService};

impl Client {
    /// A clone whose writes carry this fencing token. They fail unless the lock is still held with
    /// it: see [`Failed::is_fenced`].
    #[must_use]
    pub fn fenced(&self, lock: impl Into<Bytes>, token: u64) -> Self {
        let lock = lock.into();
        Self { fence: Some(kv_pb::Fence { lock, token }), ..self.clone() }
    }

    /// Adds this client's fence to a write that has none.
    pub(super) fn put_fence(&self, fence: &mut Option<kv_pb::Fence>) {
        if fence.is_none() {
            fence.clone_from(&self.fence);
        }
    }

    /// Adds it to an operation, if that writes.
    pub(super) fn put_fence_into(&self, operation: &mut kv_pb::Operation) {
        match &mut operation.operation {
            Some(Kind::Put(it)) => self.put_fence(&mut it.fence),
            Some(Kind::Append(it)) => self.put_fence(&mut it.fence),
            Some(Kind::Delete(it)) => self.put_fence(&mut it.fence),
            Some(Kind::CompareAndSet(it)) => self.put_fence(&mut it.fence),
            Some(Kind::Increment(it)) => self.put_fence(&mut it.fence),
            Some(Kind::Txn(it)) => self.put_fence(&mut it.fence),
            Some(Kind::Get(_) | Kind::List(_)) | None => {}
        }
    }

    /// Acquires a lock and holds it until it is released or dropped; `None` if it wasn't free in
    /// time.
    ///
    /// # Errors
    ///
    /// When no node answered in time, or the request is invalid.
    pub async fn lock(
        &self,
        name: impl Into<Bytes>,
        options: &LockOptions,
    ) -> Result<Option<Lock>, Failed> {
        Lock::take(Arc::new(self.clone()), name.into(), options).await
    }

    /// The holder of a lock.
    ///
    /// # Errors
    ///
    /// When no node answered in time.
    pub async fn inspect_lock(
        &self,
        name: impl Into<Bytes>,
    ) -> Result<Option<pb::InspectResponse>, Failed> {
        let name = name.into();
        let request = || (pb::InspectRequest { name: name.clone() }, self.rpc.attempt_timeout);
        let found =
            self.rpc.call_lock(self.rpc.timeout, request, |mut client, request| async move {
                client.inspect(request).await
            });
        Ok(Some(found.await?).filter(|found| found.token != 0))
    }

    pub(crate) async fn acquire_lock(
        &self,
        name: &Bytes,
        owner: &Bytes,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<u64>, Failed> {
        // A frozen node cannot be told from one that waits for the lock.
        if !wait.is_zero() {
            self.rpc.skip_silent_nodes().await;
        }
        let wait = wait.min(TIMEOUT_MAX);
        let until = Instant::now() + wait;
        let request = || {
            let wait = until.saturating_duration_since(Instant::now());
            let request = pb::AcquireRequest {
                name: name.clone(),
                owner: owner.clone(),
                ttl_ms: millis(ttl),
                wait_ms: millis(wait),
            };
            // The server replies shortly before the call's deadline.
            (request, wait + wait / 16 + self.rpc.attempt_timeout)
        };
        let time_limit = wait + self.rpc.timeout;
        let taken = self.rpc.call_lock(time_limit, request, |mut client, request| async move {
            client.acquire(request).await
        });
        Ok(Some(taken.await?.token).filter(|token| *token != 0))
    }

    pub(crate) async fn renew_lock(
        &self,
        name: &Bytes,
        token: u64,
        ttl: Duration,
    ) -> Result<(), Failed> {
        let request = || {
            let request = pb::RenewRequest { name: name.clone(), token, ttl_ms: millis(ttl) };
            (request, self.rpc.attempt_timeout)
        };
        let renew = || {
            self.rpc.call_lock(self.rpc.timeout, &request, |mut client, request| async move {
                client.renew(request).await
            })
        };
        // The lock may expire before an attempt at a frozen node times out, so ask another meanwhile.
        let first = self.rpc.channels.preferred();
        let hedged = async {
            sleep(ttl / 4).await;
            self.rpc.channels.avoid(&first);
            renew().await
        };
        let renewed = tokio::select! {
            renewed = renew() => renewed,
            renewed = hedged, if self.rpc.channels.count() > 1 => renewed,
        };
        renewed.map(|pb::RenewResponse {}| ())
    }

    /// Releases the lock held with this token, whichever client acquired it. Returns false if it is
    /// not held with that token.
    ///
    /// # Errors
    ///
    /// When no node answered in time.
    pub async fn release_lock(&self, name: impl Into<Bytes>, token: u64) -> Result<bool, Failed> {
        self.release(name.into(), Who::Token(token)).await
    }

    /// Releases an owner's lock, or removes the owner from its queue. Returns whether it held the
    /// lock.
    ///
    /// # Errors
    ///
    /// When no node answered in time.
    pub async fn leave_lock(
        &self,
        name: impl Into<Bytes>,
        owner: impl Into<Bytes>,
    ) -> Result<bool, Failed> {
        self.release(name.into(), Who::Owner(owner.into())).await
    }

    async fn release(&self, name: Bytes, who: Who) -> Result<bool, Failed> {
        let request = || {
            let request = pb::ReleaseRequest { name: name.clone(), who: Some(who.clone()) };
            (request, self.rpc.attempt_timeout)
        };
        let released =
            self.rpc.call_lock(self.rpc.timeout, request, |mut client, request| async move {
                client.release(request).await
            });
        released.await.map(|response| response.released)
    }
}

impl Rpc {
    /// Retries until there is an answer or `time_limit` has passed. `request` also returns the
    /// timeout of an attempt.
    async fn call_lock<Q: Clone, R, F: Future<Output = Answer<R>>>(
        &self,
        time_limit: Duration,
        request: impl Fn() -> (Q, Duration),
        call: impl Fn(LockClient<Channel>, Request<Q>) -> F,
    ) -> Result<R, Failed> {
        let deadline = Instant::now() + time_limit;
        let mut backoff = BACKOFF;
        let mut search = self.channels.search();
        loop {
            let target = self.channels.preferred();
            let (request, span) = request();
            let request = self.request(&request, span);
            let answer = call(LockClient::new(target.channel.clone()), request);
            let status = match in_time(span, answer).await {
                Ok(response) => {
                    self.channels.learn(response.metadata());
                    return Ok(response.into_inner());
                }
                Err(status) => status,
            };
            let hopeless = matches!(
                status.code(),
                Code::InvalidArgument
                    | Code::FailedPrecondition
                    | Code::Internal
                    | Code::PermissionDenied
                    | Code::Unauthenticated
                    | Code::Unimplemented
            );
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

impl LockService for Client {
    fn acquire<'a>(
        &'a self,
        name: &'a Bytes,
        owner: &'a Bytes,
        options: &'a LockOptions,
    ) -> Call<'a, Option<u64>> {
        Box::pin(self.acquire_lock(name, owner, options.ttl, options.wait))
    }

    fn renew<'a>(&'a self, name: &'a Bytes, token: u64, ttl: Duration) -> Call<'a, ()> {
        Box::pin(self.renew_lock(name, token, ttl))
    }

    fn release<'a>(&'a self, name: &'a Bytes, who: Claimant<'a>) -> Call<'a, bool> {
        match who {
            Claimant::Token(token) => Box::pin(self.release_lock(name.clone(), token)),
            Claimant::Owner(owner) => {
                Box::pin(self.leave_lock(name.clone(), Bytes::copy_from_slice(owner)))
            }
        }
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
