//! A client for the parts of Stripe's API that the shop uses: Checkout Sessions, refunds and events.
//!
//! Every creating request carries an idempotency key. [`webhook`] applies events, [`reconcile`]
//! asks for those that were lost, and [`refunds`] carries out the market's refund tasks.

pub(crate) mod reconcile;
pub(crate) mod refunds;
pub(crate) mod webhook;

use core::fmt;
use core::time::Duration;

use market_core::order::Order;
use market_core::stripe::{Checkout, PROVIDER, Session};
use market_core::{Party, Refusal};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;
use tokio::time::sleep;
use url::{Url, form_urlencoded};

use crate::integrations::{IntegrationError, is_loopback, origin, random_id};
use crate::provider::Provider;

/// The API version that requests and replies follow, whatever the account's default is.
const API_VERSION: &str = "2026-12-16.endive";

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Retries of a request after a network error, a conflict or a rate limit, and the first pause.
const RETRIES_MAX: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Bytes of a reply.
const REPLY_BYTES_MAX: usize = 4 << 20;

/// Pages of 100 objects that are read of one payment's refunds or sessions.
const PAGES_MAX: usize = 100;

/// Characters of the list of items on the payment page.
const DESCRIPTION_CHARS_MAX: usize = 500;

/// A Stripe account. It can be deserialized from the file that `--stripe` names.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StripeConfig {
    /// The secret or restricted API key.
    pub secret_key: String,
    /// The signing secret of the webhook endpoint `/payments/stripe`.
    pub webhook_secret: String,
    /// The name of the payment method in the checkout form.
    pub title: Option<String>,
    /// Replaces `https://api.stripe.com`, for tests.
    pub api_base: Option<String>,
}

impl StripeConfig {
    /// Returns a configuration for Stripe's own API.
    #[must_use]
    pub fn new(secret_key: &str, webhook_secret: &str) -> Self {
        Self {
            secret_key: secret_key.to_owned(),
            webhook_secret: webhook_secret.to_owned(),
            title: None,
            api_base: None,
        }
    }
}

/// Leaves out the secrets.
impl fmt::Debug for StripeConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("StripeConfig");
        shown.field("api_base", &self.api_base);
        shown.finish_non_exhaustive()
    }
}

/// Why a request failed.
#[derive(Debug, Error)]
pub(crate) enum ApiError {
    /// The request may or may not have been executed.
    #[error("no usable reply from Stripe: {0}")]
    Transport(String),
    #[error("Stripe replied with status {status}: {message}")]
    Status { status: u16, code: String, message: String },
}

impl ApiError {
    fn transport(error: &(dyn core::error::Error + 'static)) -> Self {
        Self::Transport(stdx::error::describe(error))
    }

    /// Returns the refusal to show a buyer. Stripe's other messages are meant for the operator.
    pub(crate) fn for_buyer(&self) -> Refusal {
        match self {
            Self::Status { code, message, .. } if code.starts_with("amount_too_") => {
                Refusal::State(format!("Stripe cannot take this amount: {message}").into())
            }
            Self::Transport(_) | Self::Status { .. } => {
                Refusal::State("the payment service is unavailable: try again later".into())
            }
        }
    }
}

/// For logs and for Stripe's own webhook log, not for buyers.
impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self::State(error.to_string().into())
    }
}

/// The fields of a form.
type Form = Vec<(&'static str, String)>;

/// A page of a list.
#[derive(Deserialize)]
struct List {
    data: Vec<Value>,
    has_more: bool,
}

impl List {
    /// The id after which the next page begins, if there is one.
    fn cursor(&self) -> Option<String> {
        let last = self.data.last().filter(|_| self.has_more)?;
        last["id"].as_str().map(str::to_owned)
    }
}

/// The API client.
#[derive(Debug)]
pub(crate) struct Stripe {
    config: StripeConfig,
    base: Url,
    http: Client,
}

impl Stripe {
    pub(crate) fn new(config: StripeConfig) -> Result<Self, IntegrationError> {
        let invalid = |why: &str| IntegrationError(format!("Stripe: {why}"));
        let has_form = |secret: &str, prefix: &str| {
            let rest = secret.strip_prefix(prefix).unwrap_or_default();
            !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !has_form(&config.secret_key, "sk_") && !has_form(&config.secret_key, "rk_") {
            return Err(invalid("`secret_key` must start with sk_ or rk_, and have no blanks"));
        }
        if !has_form(&config.webhook_secret, "whsec_") {
            return Err(invalid("`webhook_secret` must start with whsec_, and have no blanks"));
        }
        let base = config.api_base.as_deref();
        let base = origin(base.unwrap_or("https://api.stripe.com"), "Stripe: `api_base`")?;
        let is_local = base.host().is_some_and(|host| is_loopback(&host));
        if base.scheme() == "http" && !is_local {
            return Err(invalid("`api_base` must use https, unless it is on this host"));
        }
        // The client panics without a provider. One that is already installed serves as well.
        let _installed = rustls::crypto::ring::default_provider().install_default();
        let mut http = Client::builder().timeout(TIMEOUT);
        if is_local {
            http = http.no_proxy();
        }
        let http = http.redirect(reqwest::redirect::Policy::none()).build();
        let http = http.map_err(|error| invalid(&format!("cannot set up HTTPS: {error:?}")))?;
        Ok(Self { config, base, http })
    }

    /// Returns its entry in the list of providers. The secret is random, so that the generic
    /// provider protocol accepts nothing in Stripe's name.
    pub(crate) fn provider(&self) -> Provider {
        let title = self.config.title.as_deref();
        Provider {
            name: PROVIDER.into(),
            title: title.unwrap_or("By card or wallet (Stripe)").into(),
            page: self.base.as_str().into(),
            secret: random_id().into(),
        }
    }

    /// Creates the session of a checkout attempt. `amount` is the order's total in Stripe's units.
    ///
    /// The session has one line item, because Stripe's own sum over lines, discounts and shipping
    /// could differ from the order's by rounding.
    pub(crate) async fn create_session(
        &self,
        (buyer, order, amount): (&Party, &Order, i64),
        checkout: &Checkout,
        email: &str,
        public_url: &str,
    ) -> Result<Session, ApiError> {
        let (id, lines) = (order.id.to_string(), order.lines.iter());
        let lines = lines.map(|line| format!("{} \u{d7} {}", line.quantity, line.name));
        let lines = lines.collect::<Vec<_>>().join(", ");
        let description = lines.chars().take(DESCRIPTION_CHARS_MAX).collect();
        let currency = order.currency.code().to_lowercase();
        let mut form: Form = vec![
            ("mode", "payment".to_owned()),
            ("client_reference_id", id.clone()),
            ("success_url", format!("{public_url}/orders/{id}/paid")),
            ("cancel_url", format!("{public_url}/orders/{id}")),
            ("expires_at", checkout.expires_at().to_string()),
            ("adaptive_pricing[enabled]", "false".to_owned()),
            ("line_items[0][quantity]", "1".to_owned()),
            ("line_items[0][price_data][currency]", currency),
            ("line_items[0][price_data][unit_amount]", amount.to_string()),
            ("line_items[0][price_data][product_data][name]", format!("Order {id}")),
            ("line_items[0][price_data][product_data][description]", description),
            ("payment_intent_data[description]", format!("Order {id}")),
            ("metadata[kontiki_buyer]", buyer.id().to_owned()),
            ("metadata[kontiki_order]", id),
        ];
        if !email.is_empty() {
            form.push(("customer_email", email.to_owned()));
        }
        let key = checkout.idempotency_key(&order.id);
        self.post(&["checkout", "sessions"], &key, &form).await
    }

    pub(crate) async fn session(&self, id: &str) -> Result<Session, ApiError> {
        self.get(&["checkout", "sessions", id], &[]).await
    }

    /// Ends an open session, so that it can no longer be paid.
    pub(crate) async fn expire_session(&self, id: &str) -> Result<Session, ApiError> {
        let path = ["checkout", "sessions", id, "expire"];
        self.post(&path, &format!("expire-{id}"), &Form::new()).await
    }

    /// Returns whether a delayed payment has failed. Its session does not say so.
    async fn has_failed(&self, payment: &str) -> Result<bool, ApiError> {
        let intent: Value = self.get(&["payment_intents", payment], &[]).await?;
        Ok(matches!(intent["status"].as_str(), Some("requires_payment_method" | "canceled")))
    }

    /// Reads all pages of a list.
    async fn list<T: DeserializeOwned>(
        &self,
        path: &[&str],
        filter: &[(&str, &str)],
    ) -> Result<Vec<T>, ApiError> {
        let (mut all, mut after) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let page = self.page(path, filter, after.as_deref()).await?;
            after = page.cursor();
            for object in page.data {
                all.push(T::deserialize(object).map_err(|error| ApiError::transport(&error))?);
            }
            if !page.has_more {
                return Ok(all);
            }
        }
        Err(ApiError::Transport(format!("a list has more than {PAGES_MAX} pages")))
    }

    /// Reads the page of a list that follows the object `after`. Lists begin with the newest object.
    async fn page(
        &self,
        path: &[&str],
        filter: &[(&str, &str)],
        after: Option<&str>,
    ) -> Result<List, ApiError> {
        let mut query = [filter, &[("limit", "100")]].concat();
        query.extend(after.map(|last| ("starting_after", last)));
        self.get(path, &query).await
    }

    async fn get<T: DeserializeOwned>(
        &self,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<T, ApiError> {
        let mut url = self.url(path);
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        parse(&self.call(&|| self.http.get(url.clone())).await?)
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &[&str],
        idempotency_key: &str,
        form: &Form,
    ) -> Result<T, ApiError> {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let request = || {
            let request = self.http.post(self.url(path)).body(body.clone());
            let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            request.header("idempotency-key", idempotency_key)
        };
        parse(&self.call(&request).await?)
    }

    fn url(&self, path: &[&str]) -> Url {
        let mut url = self.base.clone();
        let segments = url.path_segments_mut();
        segments.expect("an origin can have a path").clear().push("v1").extend(path);
        url
    }

    async fn call(
        &self,
        request: &(dyn Fn() -> RequestBuilder + Sync),
    ) -> Result<Vec<u8>, ApiError> {
        for retry in 1..=RETRIES_MAX {
            match self.call_once(request()).await {
                Err(ApiError::Transport(_) | ApiError::Status { status: 409 | 429, .. }) => {
                    sleep(RETRY_PAUSE * retry).await;
                }
                outcome => return outcome,
            }
        }
        self.call_once(request()).await
    }

    async fn call_once(&self, request: RequestBuilder) -> Result<Vec<u8>, ApiError> {
        let request = request.bearer_auth(&self.config.secret_key);
        let reply = request.header("stripe-version", API_VERSION).send().await;
        let mut reply = reply.map_err(|error| ApiError::transport(&error))?;
        let mut body = Vec::new();
        while let Some(chunk) = reply.chunk().await.map_err(|it| ApiError::transport(&it))? {
            if body.len() + chunk.len() > REPLY_BYTES_MAX {
                return Err(ApiError::Transport("the reply is too long".to_owned()));
            }
            body.extend_from_slice(&chunk);
        }
        if reply.status().is_success() {
            return Ok(body);
        }
        // A proxy's error page is not JSON.
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let field = |name| body["error"][name].as_str().unwrap_or_default().to_owned();
        Err(ApiError::Status {
            status: reply.status().as_u16(),
            code: field("code"),
            message: field("message"),
        })
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|error| ApiError::transport(&error))
}
