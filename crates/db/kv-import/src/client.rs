//! A connection that fails over to the next address, and retries idempotent requests.

use std::time::{Duration, Instant};

use resp::Value;

use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::request::{Request, error_of};

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Client {
    pub(crate) endpoint: Endpoint,
    /// The connection and its selected database.
    open: Option<(Connection, u64)>,
    /// The number of connections that were attempted, and the position of the first address.
    attempts: usize,
    first: usize,
}

/// The failed attempts at one step.
#[derive(Default)]
pub(crate) struct Backoff(Option<Instant>);

impl Backoff {
    /// Waits before the next attempt, or returns the error if there will be none.
    pub(crate) async fn after(&mut self, error: Error, timeout: Duration) -> Result {
        let failing = self.0.get_or_insert_with(Instant::now).elapsed();
        if !error.is_transient() || failing >= timeout {
            return Err(error);
        }
        tokio::time::sleep((failing / 2).clamp(BACKOFF_MIN, BACKOFF_MAX)).await;
        Ok(())
    }
}

impl Client {
    /// A client that connects when it is first used.
    pub(crate) fn new(endpoint: &Endpoint) -> Self {
        Self {
            endpoint: endpoint.clone(),
            open: None,
            attempts: 0,
            first: endpoint.shared.lock().preferred,
        }
    }

    /// Tries each address once, so that a mistake is reported at once.
    pub(crate) async fn connect(endpoint: &Endpoint) -> Result<Self> {
        let mut client = Self::new(endpoint);
        loop {
            match client.attempt(0, &[]).await {
                Err(error)
                    if error.is_transient() && client.attempts < endpoint.addresses.len() => {}
                outcome => return outcome.map(|_| client),
            }
        }
    }

    async fn open_next(&mut self) -> Result<Connection> {
        let Endpoint { addresses, shared, .. } = &self.endpoint;
        let at = (self.first + self.attempts) % addresses.len();
        self.attempts += 1;
        let connection = Connection::open(&self.endpoint, &self.endpoint.address(at)).await?;
        let mut shared = shared.lock();
        if shared.run_id.is_some() && shared.run_id != connection.run_id {
            // The replica may yet find that this process continues the stream.
            return Err(connection.peer.transient("it was restarted or replaced"));
        }
        shared.preferred = at;
        Ok(connection)
    }

    /// The connection, for commands that change its state.
    pub(crate) async fn into_connection(mut self) -> Result<Connection> {
        match self.open.take() {
            Some((connection, _)) => Ok(connection),
            None => self.open_next().await,
        }
    }

    /// Sends requests once. After an error the connection is closed.
    pub(crate) async fn attempt(
        &mut self,
        database: u8,
        requests: &[&Request],
    ) -> Result<Vec<Value>> {
        tokio::select! {
            error = self.endpoint.failover() => Err(error),
            replies = self.exchange(database, requests) => replies,
        }
    }

    async fn exchange(&mut self, database: u8, requests: &[&Request]) -> Result<Vec<Value>> {
        let open = self.open.take().filter(|it| self.endpoint.require_primary(&it.0).is_ok());
        let (mut connection, selected) =
            if let Some(open) = open { open } else { (self.open_next().await?, 0) };
        let database = self.endpoint.number_of(database);
        if selected != database {
            connection.call(Request::of("SELECT").number(database)).await?;
        }
        let replies = connection.pipeline(requests).await?;
        self.open = Some((connection, database));
        Ok(replies)
    }

    /// Sends idempotent requests until they are answered.
    pub(crate) async fn pipeline(
        &mut self,
        database: u8,
        requests: &[&Request],
    ) -> Result<Vec<Value>> {
        let mut backoff = Backoff::default();
        loop {
            match self.attempt(database, requests).await {
                Ok(replies) => return Ok(replies),
                Err(error) => backoff.after(error, self.endpoint.timeout).await?,
            }
        }
    }

    /// Runs an idempotent command that must succeed.
    pub(crate) async fn call(&mut self, database: u8, request: Request) -> Result<Value> {
        let reply = self.pipeline(database, &[&request]).await?.swap_remove(0);
        let Some(text) = error_of(&reply) else {
            return Ok(reply);
        };
        let (side, request) = (self.endpoint.side.name(), request.summary());
        Err(Error::new(format!("the {side} refused {request}: {text}")))
    }
}
