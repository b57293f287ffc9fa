//! A server's connections to other services: Stripe, an SMTP server and an object store.

use std::sync::Arc;

use ring::rand::{SecureRandom as _, SystemRandom};
use thiserror::Error;
use tokio::sync::Notify;
use url::{Host, Url};

use crate::counter::Tasks;
use crate::mail::{MailConfig, Mailer};
use crate::pictures::{PictureStore, Pictures};
use crate::provider::{Payments, Provider};
use crate::stripe::{Stripe, StripeConfig};

/// The optional services of a market. Start from `default()`, which has none. All servers of one
/// market need the same ones.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Integrations {
    /// The shop's URL as buyers reach it, for links in e-mail and the return from Stripe. The
    /// default is the web listener's address.
    pub public_url: Option<String>,
    /// Takes payments through Stripe Checkout.
    pub stripe: Option<StripeConfig>,
    /// Sends e-mail.
    pub mail: Option<MailConfig>,
    /// Stores new pictures here instead of in the market's database.
    pub pictures: Option<Arc<dyn PictureStore>>,
    /// Refuses web shop orders that the buyer would pay directly to the seller.
    pub requires_provider: bool,
}

/// A mistake in the [`Integrations`].
#[derive(Debug, Error)]
#[error("{0}")]
pub struct IntegrationError(pub(crate) String);

/// The [`Integrations`] of a running server.
#[derive(Debug)]
pub(crate) struct Services {
    /// Without a trailing slash.
    pub(crate) public_url: String,
    /// Cleared if `public_url` is only the listener's address.
    pub(crate) has_public_url: bool,
    pub(crate) stripe: Option<Stripe>,
    pub(crate) mailer: Option<Mailer>,
    pub(crate) pictures: Pictures,
    pub(crate) requires_provider: bool,
    pub(crate) tasks: Arc<Tasks>,
}

impl Services {
    /// Checks the configuration, and contacts no service. `own_url` is that of the web shop's
    /// listener, if there is one.
    pub(crate) fn new(
        config: Integrations,
        mut providers: Vec<Provider>,
        own_url: Option<&str>,
    ) -> Result<(Self, Payments), IntegrationError> {
        let public_url = match &config.public_url {
            Some(url) => origin(url, "the public URL")?.origin().ascii_serialization(),
            None => own_url.unwrap_or_default().to_owned(),
        };
        let stripe = config.stripe.map(Stripe::new).transpose()?;
        if let Some(provider) = stripe.as_ref().map(Stripe::provider) {
            if providers.iter().any(|other| other.name == provider.name) {
                let why = "another payment provider is called `stripe`: rename it";
                return Err(IntegrationError(why.to_owned()));
            }
            providers.insert(0, provider);
        }
        if config.requires_provider && providers.is_empty() && own_url.is_some() {
            let why = "direct payment is switched off, but there is no payment provider";
            return Err(IntegrationError(why.to_owned()));
        }
        let mailer = config.mail.map(Mailer::new).transpose()?;
        let services = Self {
            public_url,
            has_public_url: config.public_url.is_some(),
            tasks: Arc::new(Tasks {
                mail: mailer.is_some().then(Notify::new),
                refunds: stripe.is_some().then(Notify::new),
            }),
            stripe,
            mailer,
            pictures: Pictures::new(config.pictures),
            requires_provider: config.requires_provider,
        };
        Ok((services, Payments(providers)))
    }
}

/// Parses an HTTP URL that has only a scheme, a host and a port.
pub(crate) fn origin(text: &str, what: &str) -> Result<Url, IntegrationError> {
    let is_origin = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.as_str() == format!("{}/", url.origin().ascii_serialization())
    };
    Url::parse(text).ok().filter(is_origin).ok_or_else(|| {
        IntegrationError(format!(
            "{what} must look like https://host.example, without a path; it is {text:?}"
        ))
    })
}

/// Returns whether a host is this machine, so that a secret can be sent to it without TLS.
pub(crate) fn is_loopback(host: &Host<impl AsRef<str>>) -> bool {
    match host {
        Host::Domain(name) => name.as_ref() == "localhost",
        Host::Ipv4(ip) => ip.is_loopback(),
        Host::Ipv6(ip) => ip.is_loopback(),
    }
}

/// Returns 128 random bits in hexadecimal digits.
pub(crate) fn random_id() -> String {
    let mut bytes = [0; 16];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.expect("the operating system provides random bytes");
    format!("{:032x}", u128::from_ne_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_url_is_an_origin() {
        for good in ["https://shop.example", "http://[::1]:80/", "HTTPS://A.example:8"] {
            origin(good, "it").unwrap();
        }
        for bad in ["shop.example", "ftp://a", "https://a/shop", "https://a?b", "https://u@a"] {
            origin(bad, "it").unwrap_err();
        }
    }
}
