//! Authentication of one request by its client certificate or HTTP Basic credentials.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use listen::Identity;
use passwords::Busy;
use thiserror::Error;

use crate::accounts::permissions::{Caller, Place};
use crate::api::Admission;

/// The properties of a client's connection.
#[derive(Clone, Copy, Debug)]
pub struct Applicant<'a> {
    /// Whether its network is trusted.
    pub place: Place,
    /// Its address, by which failed attempts are throttled.
    pub address: Option<SocketAddr>,
    /// The identity in its certificate.
    pub identity: Option<&'a Identity>,
}

impl Applicant<'_> {
    /// The name under which its failed attempts are throttled.
    fn source(self) -> String {
        self.address.map(|address| address.ip().to_string()).unwrap_or_default()
    }
}

/// Why a request was not authenticated.
#[derive(Clone, Debug, Error)]
pub enum Denied {
    /// This node's view of the users may be outdated.
    #[error("this node cannot confirm that your permissions are current: try another node")]
    Behind,
    /// This node does not know yet whether the cluster has users.
    #[error(
        "this node has not reached a majority since it started: start the other nodes, or check its disk"
    )]
    Starting,
    /// The request has no credentials, and needs them.
    #[error(
        "authentication required: send a user name and password in the `authorization` metadata"
    )]
    Anonymous,
    /// The credentials cannot be parsed.
    #[error("`authorization` is not `Basic ..`")]
    Malformed,
    /// The user is unknown or disabled, or the password is wrong.
    #[error("invalid user name or password")]
    Wrong,
    /// Too many passwords are being checked.
    #[error(transparent)]
    Busy(#[from] Busy),
}

impl Admission {
    /// Identifies the sender of a request. `credentials` is its `authorization` header.
    ///
    /// # Errors
    ///
    /// See [`Denied`].
    pub async fn authenticate(
        &self,
        applicant: Applicant<'_>,
        credentials: Option<&[u8]>,
    ) -> Result<Caller, Denied> {
        if !self.users_are_fresh().await {
            let is_starting = self.permissions().are_unheard_of();
            return Err(if is_starting { Denied::Starting } else { Denied::Behind });
        }
        let Some(credentials) = credentials else {
            return self.authenticate_unconfirmed(applicant, None).await;
        };
        let (name, password) = parse_basic(credentials).ok_or(Denied::Malformed)?;
        self.sign_in(applicant.place, &applicant.source(), &name, &password).await
    }

    /// As [`Self::authenticate`], but a node without a quorum uses the users that it last knew.
    /// That is when an operator needs its status most. The result must not give access to data.
    ///
    /// # Errors
    ///
    /// See [`Denied`].
    pub async fn authenticate_for_status(
        &self,
        applicant: Applicant<'_>,
        credentials: Option<&[u8]>,
    ) -> Result<Caller, Denied> {
        // Without a leader, the wait for a confirmation would only delay every poll.
        if self.node.home.leader().is_some() {
            match self.authenticate(applicant, credentials).await {
                Err(Denied::Behind | Denied::Starting) => {}
                outcome => return outcome,
            }
        }
        self.authenticate_unconfirmed(applicant, credentials).await
    }

    /// Authenticates by the users that this node last knew, which may since have been removed.
    async fn authenticate_unconfirmed(
        &self,
        applicant: Applicant<'_>,
        credentials: Option<&[u8]>,
    ) -> Result<Caller, Denied> {
        let permissions = self.permissions();
        let Some(credentials) = credentials else {
            let caller = permissions.newcomer(applicant.place, applicant.identity);
            return match caller.who() {
                Some(_) => Ok(caller),
                None => Err(Denied::Anonymous),
            };
        };
        let (name, password) = parse_basic(credentials).ok_or(Denied::Malformed)?;
        let source = applicant.source();
        let signed_in = permissions.sign_in(applicant.place, &source, &name, &password);
        signed_in.await?.ok_or(Denied::Wrong)
    }
}

/// The user name and password in an HTTP Basic `authorization` header.
#[must_use]
fn parse_basic(header: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, rest) = header.split_at_checked(6)?;
    if !scheme.eq_ignore_ascii_case(b"basic ") {
        return None;
    }
    let mut name = STANDARD.decode(rest.trim_ascii()).ok()?;
    let colon = name.iter().position(|&byte| byte == b':')?;
    let password = name.split_off(colon + 1);
    name.pop();
    Some((name, password))
}
