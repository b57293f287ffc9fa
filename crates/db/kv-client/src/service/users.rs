//! Authentication of a service's callers against the users of a cluster.

use core::error::Error;
use core::time::Duration;
use std::collections::HashMap;
use std::sync::Arc;

use accounts::commands::JOBS;
use accounts::password::Digest;
use kv_proto::accounts::v1::AdmitRequest;
use listen::Tls;
use parking_lot::Mutex;
use prost::Message as _;
use ring::digest::{SHA256, digest};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::client::{Client, Failed, Options};

/// The interval at which a connected client's admission is checked again.
const POLL_INTERVAL: Duration = Duration::from_millis(400);

/// The timeout for admitting a new client.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout after which a request is retried at another node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// After this long without an answer from the cluster, admissions end, because permissions may have
/// changed.
const UNREACHABLE_MAX: Duration = Duration::from_secs(3);

/// The users of a cluster, for a service. Clones share their cache.
#[derive(Clone, Debug)]
pub struct Users(Arc<Shared>);

/// An admission. It holds a status once it is revoked.
pub(super) type Pass = watch::Receiver<Option<Status>>;

#[derive(Debug)]
struct Shared {
    client: Client,
    /// The admissions of active callers, by the digest of their admission request.
    passes: Mutex<HashMap<Digest, Pass>>,
}

impl Users {
    /// Connects to a cluster by the gRPC addresses of its nodes. The service authenticates with its
    /// own certificate and with the credentials that [`Options::from_environment`] reads.
    ///
    /// # Errors
    ///
    /// When no node answers, or the service lacks permission.
    pub async fn open(
        addresses: &[String],
        tls: Option<&Tls>,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let mut options = Options::from_environment(addresses)?;
        options.tls = tls.cloned().or(options.tls);
        (options.timeout, options.attempt_timeout) = (TIMEOUT, ATTEMPT_TIMEOUT);
        let users =
            Self(Arc::new(Shared { client: Client::new(&options)?, passes: Mutex::default() }));
        // A probe: any answer shows that the cluster is reachable.
        let probe = AdmitRequest { command: JOBS.to_owned(), ..AdmitRequest::default() };
        users.ask(&probe, false).await?;
        Ok(users)
    }

    /// Admits a client, or returns the reason for refusing it.
    pub(super) async fn admit(&self, question: AdmitRequest) -> Result<Pass, Status> {
        let mark = digest(&SHA256, &question.encode_to_vec());
        let mark: [u8; 32] = mark.as_ref().try_into().expect("SHA-256 has 32 bytes");
        let known = self.0.passes.lock().get(&mark).cloned();
        if let Some(pass) = known {
            return Ok(pass);
        }
        let is_password = !question.authorization.is_empty();
        let refusal = self.ask(&question, is_password).await;
        if let Some(refusal) = refusal.map_err(|failed| unknown(&failed))? {
            return Err(refusal);
        }
        let mut passes = self.0.passes.lock();
        // A concurrent call may have cached the same credentials meanwhile.
        if let Some(pass) = passes.get(&mark) {
            return Ok(pass.clone());
        }
        let (sender, pass) = watch::channel(None);
        passes.insert(mark, pass.clone());
        drop(passes);
        tokio::spawn(self.clone().watch_over(question, mark, sender));
        Ok(pass)
    }

    /// Rechecks an admission periodically while it is in use.
    async fn watch_over(
        self,
        question: AdmitRequest,
        mark: Digest,
        pass: watch::Sender<Option<Status>>,
    ) {
        let refusal = loop {
            sleep(POLL_INTERVAL).await;
            {
                let mut passes = self.0.passes.lock();
                // Only the cache's own receiver is left.
                if pass.receiver_count() == 1 {
                    passes.remove(&mark);
                    return;
                }
            }
            match timeout(UNREACHABLE_MAX, self.ask(&question, false)).await {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(refusal))) => break refusal,
                Ok(Err(failed)) => break unknown(&failed),
                Err(_) => break unknown(&"timed out"),
            }
        };
        self.0.passes.lock().remove(&mark);
        pass.send_replace(Some(refusal));
    }

    /// The reason for refusing a client; `None` if it is admitted.
    async fn ask(&self, question: &AdmitRequest, once: bool) -> Result<Option<Status>, Failed> {
        let answer = self.0.client.admit(question.clone(), once).await?;
        let code = Code::from(answer.code);
        if code == Code::Ok {
            return Ok(None);
        }
        // Reword the node's error: it does not know how this service's clients authenticate.
        let says_nothing = question.authorization.is_empty();
        let text = match str::from_utf8(&question.certificate) {
            Ok("") if code == Code::Unauthenticated && says_nothing => {
                "authentication required: use a certificate in --tls-dir, or KONTIKI_USER and its password"
                    .to_owned()
            }
            Ok(name) if code == Code::Unauthenticated && says_nothing => {
                format!("{name} is not a user of the cluster, or is disabled")
            }
            _ => answer.message,
        };
        Ok(Some(Status::new(code, text)))
    }
}

/// The status for a client when the cluster cannot be asked.
fn unknown(why: &dyn core::fmt::Display) -> Status {
    let text = format!("cannot check your permissions with the cluster: {why}");
    Status::unavailable(text)
}
