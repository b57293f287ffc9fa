//! A client of a coordinator.

use std::time::Duration;

use kv::client::Signed;
use listen::Tls;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::dial::{Dialer, Unreachable};
use crate::error::{Context as _, Error};
use crate::spec::{JobRequest, State, Status, Summary};
use crate::wire::v1::coordinator_client::CoordinatorClient;
use crate::wire::v1::{
    KillRequest, ListRequest, LogsRequest, SideFile, SubmitRequest, WatchRequest,
};
use crate::wire::{decode, encode};
use crate::{formats, limits};

/// A client. It discovers the leading coordinator among several addresses, also after a failover.
#[derive(Clone, Debug)]
pub struct Client {
    addresses: Vec<String>,
    connect_timeout: Duration,
    dialer: Dialer,
    client: Option<CoordinatorClient<Signed>>,
}

impl Client {
    /// A client of the leading coordinator among these addresses.
    #[must_use]
    pub const fn new(addresses: Vec<String>, connect_timeout: Duration) -> Self {
        Self { addresses, connect_timeout, dialer: Dialer(None), client: None }
    }

    /// Enables TLS if there are certificates.
    #[must_use]
    pub fn with_tls(self, tls: Option<Tls>) -> Self {
        let dialer = Dialer(tls);
        Self { dialer, ..self }
    }

    /// Submits a job and returns its name. A job that already has a name is resubmitted if the
    /// coordinator dies before replying.
    ///
    /// # Errors
    ///
    /// If the job is invalid, or no coordinator answers.
    pub async fn submit(&mut self, request: &JobRequest) -> Result<String, Error> {
        self.submit_with(request, Vec::new()).await
    }

    /// Submits a job with side files.
    pub(crate) async fn submit_with(
        &mut self,
        request: &JobRequest,
        files: Vec<SideFile>,
    ) -> Result<String, Error> {
        let message = SubmitRequest { files, format: formats::JOB, request: encode(request)? };
        let mut client = self.connected().await?;
        let mut first_loss = None;
        loop {
            let status = match client.submit(message.clone()).await {
                Ok(reply) => return Ok(reply.into_inner().job),
                Err(status) => status,
            };
            // A rejection has a different status code.
            let is_lost = matches!(status.code(), Code::Unavailable | Code::Unknown);
            // Planning can take minutes, which must not count against the retries.
            let since = *first_loss.get_or_insert_with(Instant::now);
            if request.id.is_none() || !is_lost || since.elapsed() >= self.connect_timeout {
                return Err(refused("the job was not accepted", &status));
            }
            sleep(limits::CONNECT_BACKOFF.1).await;
            let unknown = "the coordinator was lost before it replied, and may have the job";
            client = self.reconnected().await.context(unknown)?;
        }
    }

    /// Every job that the coordinator knows, oldest first.
    ///
    /// # Errors
    ///
    /// When no coordinator answers.
    pub async fn list(&mut self) -> Result<Vec<Summary>, Error> {
        let mut client = self.connected().await?;
        let reply = client.list(ListRequest {}).await;
        let reply = reply.map_err(|status| refused("cannot list the jobs", &status))?;
        let jobs = reply.into_inner().jobs;
        let mut jobs: Vec<Summary> =
            jobs.iter().map(|job| decode(job)).collect::<Result<_, _>>()?;
        jobs.sort_by_key(|job| job.submitted_ms);
        Ok(jobs)
    }

    /// A job's current status.
    ///
    /// # Errors
    ///
    /// When there is no such job, or no coordinator answers.
    pub async fn status(&mut self, job: &str) -> Result<Status, Error> {
        let request = WatchRequest { job: job.to_owned(), once: true };
        let mut client = self.connected().await?;
        let failed = |status: tonic::Status| refused("cannot get the job's status", &status);
        let mut replies = client.watch(request).await.map_err(failed)?.into_inner();
        let reply = replies.message().await.map_err(failed)?;
        let reply = reply.ok_or_else(|| Error::new("the coordinator sent no reply"))?;
        decode(&reply.status)
    }

    /// Reports a job's status until it ends, across coordinator failovers.
    ///
    /// # Errors
    ///
    /// When there is no such job, or no coordinator answers for too long.
    pub async fn watch(
        &mut self,
        job: &str,
        mut show: impl FnMut(&Status),
    ) -> Result<Status, Error> {
        let mut client = self.connected().await?;
        loop {
            let request = WatchRequest { job: job.to_owned(), once: false };
            let mut replies = match client.watch(request).await {
                Ok(replies) => replies.into_inner(),
                Err(status) if is_refusal(&status) => {
                    return Err(refused("cannot get the job's status", &status));
                }
                Err(_) => {
                    sleep(limits::CONNECT_BACKOFF.1).await;
                    client = self.reconnected().await.context(lost(job))?;
                    continue;
                }
            };
            while let Ok(Some(reply)) = replies.message().await {
                let status: Status = decode(&reply.status)?;
                show(&status);
                if matches!(status.summary.state, State::Ended(_)) {
                    return Ok(status);
                }
            }
            sleep(limits::CONNECT_BACKOFF.0).await;
            client = self.reconnected().await.context(lost(job))?;
        }
    }

    /// Kills a job.
    ///
    /// # Errors
    ///
    /// When there is no such job, it has ended, or no coordinator answers.
    pub async fn kill(&mut self, job: &str, reason: &str) -> Result<(), Error> {
        let request = KillRequest { job: job.to_owned(), reason: reason.to_owned() };
        let mut client = self.connected().await?;
        let reply = client.kill(request).await;
        reply.map_err(|status| refused("the job was not killed", &status))?;
        Ok(())
    }

    /// A job's event history.
    ///
    /// # Errors
    ///
    /// When there is no such job, it has no history, or no coordinator answers.
    pub async fn logs(&mut self, job: &str, mut line: impl FnMut(&str)) -> Result<(), Error> {
        let request = LogsRequest { job: job.to_owned() };
        let mut client = self.connected().await?;
        let failed = |status: tonic::Status| refused("cannot read the history", &status);
        let mut lines = client.logs(request).await.map_err(failed)?.into_inner();
        while let Some(next) = lines.message().await.map_err(failed)? {
            line(&next.text);
        }
        Ok(())
    }

    /// A connection to the leading coordinator.
    async fn connected(&mut self) -> Result<CoordinatorClient<Signed>, Error> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        self.connect(self.connect_timeout).await
    }

    /// Replaces a broken connection. It waits long enough for a restart or a failover.
    async fn reconnected(&mut self) -> Result<CoordinatorClient<Signed>, Error> {
        self.client = None;
        self.connect(self.connect_timeout.max(limits::RECONNECT_TIMEOUT)).await
    }

    async fn connect(&mut self, timeout: Duration) -> Result<CoordinatorClient<Signed>, Error> {
        let since = Instant::now();
        loop {
            let (mut last, mut vain) = (None, 0);
            for address in &self.addresses {
                match self.try_address(address).await {
                    Ok(client) => {
                        self.client = Some(client.clone());
                        return Ok(client);
                    }
                    Err(Unreachable::Now(error)) => last = Some(error),
                    Err(Unreachable::Ever(error)) => {
                        vain += 1;
                        last = Some(error);
                    }
                }
            }
            if vain == self.addresses.len()
                && let Some(last) = last
            {
                return Err(last);
            }
            if since.elapsed() >= timeout {
                let addresses = self.addresses.join(", ");
                let error = Error::new(format!("no coordinator answers at {addresses}"))
                    .hint("start one with `kontiki mr coordinator`, or check --endpoint");
                return Err(match last {
                    Some(last) => error.because(last),
                    None => error,
                });
            }
            sleep(limits::CONNECT_BACKOFF.1 / 5).await;
        }
    }

    /// Connects to an address, and checks that it is the leader.
    async fn try_address(&self, address: &str) -> Result<CoordinatorClient<Signed>, Unreachable> {
        let channel = self.dialer.to_coordinator(address).await?;
        let mut client = CoordinatorClient::new(channel)
            .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::MESSAGE_BYTES_MAX);
        if self.addresses.len() > 1 {
            let asked = client.list(ListRequest {}).await;
            let asked = asked.context(format!("{address} is not serving requests"));
            asked.map_err(Unreachable::Now)?;
        }
        Ok(client)
    }
}

fn lost(job: &str) -> String {
    format!("cannot follow job {job}, which continues when its coordinator is back")
}

/// Whether an error is permanent, so that a retry is pointless.
fn is_refusal(status: &tonic::Status) -> bool {
    matches!(status.code(), Code::NotFound | Code::PermissionDenied | Code::Unauthenticated)
}

fn refused(what: &str, status: &tonic::Status) -> Error {
    let error = Error::new(what).because(Error::new(status.message()));
    match status.metadata().get("hint").and_then(|hint| hint.to_str().ok()) {
        Some(hint) => error.hint(hint),
        None => error,
    }
}
