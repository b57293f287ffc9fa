//! Payment providers: a redirect to a hosted checkout page, and signed webhooks.
//!
//! A provider is only a name, a URL and a secret, so adding one needs no code. Buyers reach its
//! page through a signed link, and it reports results at any time and any number of times. The
//! [`demo`] provider uses the same protocol.

pub(super) mod demo;

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use hmac::{Hmac, Mac as _};
use market_core::order::{Order, OrderId, Pay};
use market_core::payment::{Event, Message, Refund, on_message, refunded, renew};
use market_core::{Key, Money, Party, Refusal, Transaction};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use tracing::warn;

use super::cart::PAYMENT_TIMEOUT;
use super::fields::{Fields, in_address};
use super::own_order::OwnOrder;
use super::page_error::PageError;
use super::{Page, Site, see};
use crate::counter::now;
use crate::provider::Provider;

/// The header that has the signature of a message.
const SIGNATURE: &str = "kontiki-signature";
/// The maximum age of a signed request, in milliseconds.
const AGE_MAX: u64 = 5 * 60 * 1_000;

impl Provider {
    fn mac(&self, text: &[u8]) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(self.secret.as_bytes());
        let mut mac = mac.expect("a secret may have any length");
        mac.update(text);
        mac
    }

    /// The signature of a text, in hexadecimal digits.
    fn sign(&self, text: &[u8]) -> String {
        hex::encode(self.mac(text).finalize().into_bytes())
    }

    fn has_signed(&self, text: &[u8], signature: &str) -> bool {
        let digits = signature.as_bytes().chunks(2);
        let bytes = digits.map(|pair| {
            let pair = core::str::from_utf8(pair).ok()?;
            u8::from_str_radix(pair, 16).ok()
        });
        let bytes: Option<Vec<u8>> = bytes.collect();
        bytes.is_some_and(|bytes| self.mac(text).verify_slice(&bytes).is_ok())
    }

    /// The URL at which a buyer pays for an order.
    fn link(&self, buyer: &Party, order: &Order, back: &str) -> String {
        let total = order.total().standard();
        let query = format!(
            "order={}&buyer={}&amount={}&currency={}&back={}",
            order.id,
            in_address(&known_as(buyer)),
            total.minor,
            total.currency,
            in_address(back),
        );
        let signature = self.sign(query.as_bytes());
        format!("{}?{query}&signature={signature}", self.page)
    }

    /// Parses a payment link, if its signature is valid.
    fn read_link(&self, query: &str) -> Option<Fields> {
        let (text, signature) = query.rsplit_once("&signature=")?;
        let is_good = self.has_signed(text.as_bytes(), signature);
        is_good.then(|| Fields::read(text.as_bytes()))
    }
}

/// A buyer's identifier for providers: the name, or the party id if the name is ambiguous.
fn known_as(buyer: &Party) -> String {
    let name = buyer.name();
    let is_clear = *buyer == Party::account(name) && Party::of_id(name).is_none();
    if is_clear { name } else { buyer.id() }.to_owned()
}

/// The body of a provider's webhook.
#[derive(Debug, Deserialize, Serialize)]
struct WebhookBody {
    buyer: String,
    order: OrderId,
    /// The provider's reference for the payment, by which duplicates are detected.
    reference: Box<str>,
    event: Event,
    amount: Money,
}

/// Redirects a buyer to the provider's payment page.
pub(super) async fn go(State(site): State<Arc<Site>>, own: OwnOrder, headers: HeaderMap) -> Page {
    redirect(&site, &own, &headers)
        .await
        .map_err(|error| error.leading_to(own.link(""), "Back to your order"))
}

async fn redirect(site: &Site, own: &OwnOrder, headers: &HeaderMap) -> Page {
    let here = own.link("");
    let Pay::Due { provider, .. } = &own.order.pay else {
        return Ok(see(&here));
    };
    if let Some(stripe) = site.stripe(provider) {
        return super::stripe::pay(site, stripe, own).await;
    }
    if !site.begin_payment(&own.id).await? {
        return Ok(see(&here));
    }
    let provider = site.payments.named(provider);
    let provider = provider
        .ok_or_else(|| Refusal::State("this payment method is currently unavailable".into()))?;
    let text = |name: &str| headers.get(name).and_then(|it| it.to_str().ok());
    let scheme = text("x-forwarded-proto").unwrap_or("http");
    let host = text("host").unwrap_or_default();
    let back = format!("{scheme}://{host}{here}");
    Ok(see(&provider.link(&own.id.0, &own.order, &back)))
}

/// Handles a provider's webhook.
pub(super) async fn hear(
    State(site): State<Arc<Site>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, PageError> {
    let provider = site.payments.named(&name).ok_or_else(PageError::not_found)?;
    let outcome = match site.stripe(&name) {
        Some(stripe) => crate::stripe::webhook::receive(&site.shop, stripe, &headers, &body).await,
        None => match check(provider, &headers, &body) {
            Ok(()) => site.apply_webhook(provider, &body).await,
            refused => refused,
        },
    };
    outcome.inspect_err(|refusal| warn!(provider = name, %refusal, "refused a webhook"))?;
    Ok(StatusCode::NO_CONTENT)
}

fn check(provider: &Provider, headers: &HeaderMap, text: &[u8]) -> Result<(), Refusal> {
    let signature = headers.get(SIGNATURE).and_then(|it| it.to_str().ok());
    if signature.is_some_and(|signature| provider.has_signed(text, signature)) {
        return Ok(());
    }
    let why = format!("{SIGNATURE} is not the signature of this message");
    Err(Refusal::Forbidden(why.into()))
}

impl Site {
    /// Renews an order's reservation. Returns false if there is nothing to pay: it was paid or
    /// cancelled meanwhile, or has just lapsed.
    pub(super) async fn begin_payment(&self, id: &(Party, OrderId)) -> Result<bool, Refusal> {
        let key = id.clone();
        let rule = move |txn: &mut Transaction<'_>| {
            renew(txn, &key, PAYMENT_TIMEOUT)?;
            Ok(txn.get::<Order>(&key)?.is_some_and(|it| matches!(it.pay, Pay::Due { .. })))
        };
        let is_due = self.shop.counter.run(rule).await?;
        if !is_due {
            self.expire_checkout(id).await?;
        }
        Ok(is_due)
    }

    async fn apply_webhook(&self, provider: &Provider, body: &[u8]) -> Result<(), Refusal> {
        let webhook: WebhookBody = serde_json::from_slice(body)
            .map_err(|error| Refusal::invalid(format!("the message can't be read: {error}")))?;
        if webhook.amount.minor <= 0 {
            return Err(Refusal::invalid("an amount must be more than 0"));
        }
        let buyer = Party::of_id(&webhook.buyer);
        let id = (buyer.unwrap_or_else(|| Party::account(&webhook.buyer)), webhook.order);
        let message = Message {
            provider: provider.name.clone(),
            reference: webhook.reference,
            event: webhook.event,
            // A stored currency code can mean hundredths, but a provider's never does.
            amount: Money::new(webhook.amount.minor, webhook.amount.currency.code().parse()?),
        };
        let rule = move |txn: &mut Transaction<'_>| on_message(txn, &id, &message);
        self.shop.counter.run(rule).await
    }

    async fn has_refunded(&self, key: Key) -> Result<(), Refusal> {
        let rule = move |txn: &mut Transaction<'_>| refunded(txn, &key);
        self.shop.counter.run(rule).await
    }
}

/// A pending refund, as sent to a provider.
#[derive(Serialize)]
struct PendingRefund {
    /// The id with which the provider confirms it.
    refund: String,
    provider: Box<str>,
    reference: Box<str>,
    amount: PendingAmount,
    buyer: Party,
    order: OrderId,
}

/// An amount with its currency's bare code. A stored [`Money`] may also name the unit.
#[derive(Serialize)]
struct PendingAmount {
    minor: i64,
    currency: String,
}

impl PendingRefund {
    fn new((key, refund): (Key, Refund)) -> Self {
        let Refund { provider, reference, amount, buyer, order } = refund;
        let amount =
            PendingAmount { minor: amount.standard().minor, currency: amount.currency.into() };
        Self { refund: key.as_str().to_owned(), provider, reference, amount, buyer, order }
    }
}

/// Lists a provider's pending refunds.
pub(super) async fn owed(
    State(site): State<Arc<Site>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, PageError> {
    let provider = site.payments.named(&name).ok_or_else(PageError::not_found)?;
    let asked = uri.path_and_query().map_or("", |it| it.as_str());
    check(provider, &headers, asked.as_bytes())?;
    let fields = Fields::read(uri.query().unwrap_or_default().as_bytes());
    let at = fields.id("at")?;
    if now().as_millis().abs_diff(at) > AGE_MAX {
        let why = "`at` must be the current Unix time in milliseconds";
        return Err(Refusal::Forbidden(why.into()).into());
    }
    let refunds = site.refunds(&name).await?.into_iter();
    let owed: Vec<PendingRefund> = refunds.map(PendingRefund::new).collect();
    let text = serde_json::to_string(&owed).expect("records have keys that are texts");
    Ok(([(header::CONTENT_TYPE, "application/json")], text).into_response())
}

/// Handles a provider's confirmation of a refund; the body is the task's `refund`.
pub(super) async fn given_back(
    State(site): State<Arc<Site>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, PageError> {
    let provider = site.payments.named(&name).ok_or_else(PageError::not_found)?;
    check(provider, &headers, &body)?;
    let key = String::from_utf8_lossy(&body);
    let mut refunds = site.refunds(&name).await?.into_iter();
    // Idempotent: a refund that is no longer pending also succeeds.
    if let Some((key, _)) = refunds.find(|(found, _)| found.as_str() == key.trim()) {
        site.has_refunded(key).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn providers_tell_buyers_apart() {
        for (buyer, name) in [
            (Party::account("Anna"), "Anna"),
            (Party::account_again("Anna", 2), "u2:Anna"),
            (Party::account("u2:Anna"), "u:u2:Anna"),
        ] {
            assert_eq!(known_as(&buyer), name);
        }
    }

    #[test]
    fn a_changed_link_or_message_is_not_signed() {
        let provider = demo::provider();
        let signature = provider.sign(b"a=1");
        assert!(provider.has_signed(b"a=1", &signature));
        assert!(!provider.has_signed(b"a=2", &signature));
        assert!(!provider.has_signed(b"a=1", ""));
        assert!(!provider.has_signed(b"a=1", "zz"));
        let link = format!("a=1&signature={signature}");
        assert_eq!(provider.read_link(&link).unwrap().text("a"), "1");
        assert!(provider.read_link(&link.replace("a=1", "a=9")).is_none());
    }
}
