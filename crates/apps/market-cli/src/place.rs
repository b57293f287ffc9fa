//! The flags that locate a market, for client commands.

use std::error::Error as _;
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use cli_base::error::Hint;
use listen::{Demand, Tls};
use market::client::{MarketClient, Office, channel, office};
use market::show::plain;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Where a market is.
#[derive(Args, Clone, Debug)]
pub(super) struct PlaceArgs {
    /// The market's gRPC address
    #[arg(
        long = "endpoint",
        visible_alias = "market",
        default_value = "127.0.0.1:50051",
        env = "KONTIKI_MARKET",
        value_name = "ADDR",
        value_parser = cli_base::address::single
    )]
    pub(super) market: String,
    /// Use TLS, trusting ca.crt in this directory
    #[arg(long, value_name = "DIR")]
    tls_dir: Option<PathBuf>,
}

impl PlaceArgs {
    /// The certificates, if any. A listener that uses them still accepts plaintext from this
    /// machine.
    pub(super) fn tls(&self) -> Result<Option<Tls>> {
        let dir = self.tls_dir.as_deref();
        let tls = dir.map(|dir| Tls::open(dir, Demand::WherePossible));
        Ok(tls.transpose()?)
    }

    fn channel(&self) -> Result<Channel> {
        Ok(channel(&self.market, self.tls()?.as_ref())?)
    }

    /// A client of the service for sellers and buyers.
    pub(super) fn market(&self) -> Result<MarketClient<Channel>> {
        Ok(MarketClient::new(self.channel()?))
    }

    /// A client of the admin service, which accepts only the server's own system user.
    pub(super) async fn office(&self) -> Result<Office> {
        let connected = office(self.channel()?, &self.market).await;
        connected.map_err(|status| self.explained(status.into()))
    }

    /// Unwraps a reply, or explains why the call failed.
    pub(super) fn reached<T>(&self, answer: Result<Response<T>, Status>) -> Result<Response<T>> {
        answer.map_err(|status| self.explained(status.into()))
    }

    /// Adds a hint to the error if the market is unreachable.
    pub(super) fn explained(&self, error: anyhow::Error) -> anyhow::Error {
        // A status from the market has no source error; a transport failure has one.
        let Some(status) = error.downcast_ref::<Status>() else {
            return error;
        };
        if status.source().is_none() {
            return anyhow::anyhow!(plain(status.message()));
        }
        // The status repeats its whole cause chain; the root cause is enough.
        let cause = error.root_cause().to_string();
        let market = &self.market;
        let message = format!("cannot reach a market at {market}: {cause}");
        let hint = "is `kontiki market serve` running there? Pass --endpoint for another address, \
                    and --tls-dir if it uses TLS";
        anyhow::Error::new(Hint::new(message, hint))
    }
}
