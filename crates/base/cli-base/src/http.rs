//! The flag for a service's HTTP port, and validation of listen addresses before startup.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use clap::Args;
use listen::{Reach, Tls};
use monitor::{Port, Service, Serving};

/// The HTTP port of a service without a console.
#[derive(Args, Clone, Debug)]
pub struct HttpArgs {
    /// Listen address for metrics and health checks [default: off]
    #[arg(long, value_name = "ADDR")]
    http_listen: Option<String>,
}

/// The bound HTTP port, if enabled. It is bound first, so that a wrong address fails early.
#[derive(Debug)]
pub struct Bound(Option<Port>);

impl HttpArgs {
    /// Checks the address without binding it.
    ///
    /// # Errors
    ///
    /// As [`check_addresses`].
    pub fn check(&self, reach: Reach) -> Result<()> {
        check_addresses(self.http_listen.as_deref(), reach)
    }

    /// Binds the port, if the flag is set.
    ///
    /// # Errors
    ///
    /// If the address is not allowed, or cannot be bound.
    pub fn bind(&self, reach: Reach, tls: Option<Tls>) -> Result<Bound> {
        let port = self.http_listen.as_deref();
        let port = port.map(|address| Port::bind(address, reach, tls));
        Ok(Bound(port.transpose().context("cannot use --http-listen")?))
    }
}

impl Bound {
    /// Serves requests until the result is dropped.
    pub fn serve(self, service: Arc<dyn Service>) -> Option<Serving> {
        let port = self.0?;
        crate::say!("Metrics are at {}metrics", port.url());
        Some(port.spawn(service))
    }
}

/// Checks that these addresses may be listened on.
///
/// # Errors
///
/// If an address cannot be resolved, or `reach` forbids it.
pub fn check_addresses<'a>(
    addresses: impl IntoIterator<Item = &'a str>,
    reach: Reach,
) -> Result<()> {
    for address in addresses {
        listen::allowed(address, reach)?;
    }
    Ok(())
}

/// `host:port`, with brackets around an IPv6 address.
#[must_use]
pub fn join_port(host: &str, port: u16) -> String {
    match host.parse() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    }
}
