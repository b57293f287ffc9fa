//! Verifies Stripe's webhook events and applies those that concern the shop.

use core::time::Duration;
use std::collections::BTreeSet;

use axum::http::HeaderMap;
use hmac::{Hmac, Mac as _};
use market_core::order::{Order, OrderId};
use market_core::payment::machine::OrderRef;
use market_core::stripe::refunds::{RemoteDispute, RemoteRefund, on_dispute, on_refunds};
use market_core::stripe::{Progress, Session, on_session, payment_key};
use market_core::{Moment, Party, Refusal, Transaction};
use serde::Deserialize;
use serde_json::Value;
use sha2::Sha256;
use tracing::warn;

use super::Stripe;
use crate::counter::now;
use crate::shop::Shop;

/// Every start replays Stripe's events, so an older one is logged only if it changes a record.
const RECENT: Duration = Duration::from_secs(15 * 60);

/// The header with the timestamp and the signatures.
const SIGNATURE: &str = "stripe-signature";

/// How far a signature's timestamp may be from this server's clock; Stripe's own default.
const TOLERANCE: Duration = Duration::from_mins(5);

/// Verifies and applies an event. Stripe sends it again unless this succeeds.
pub(crate) async fn receive(
    shop: &Shop,
    stripe: &Stripe,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(), Refusal> {
    let signature = headers.get(SIGNATURE).and_then(|it| it.to_str().ok());
    let (secret, signature) = (&stripe.config.webhook_secret, signature.unwrap_or_default());
    verify(secret, signature, body, now())?;
    let event: Value = serde_json::from_slice(body).map_err(|error| unreadable(&error))?;
    apply(shop, stripe, &event).await
}

/// Applies an event, unless it belongs to another application of the same account.
pub(super) async fn apply(shop: &Shop, stripe: &Stripe, event: &Value) -> Result<(), Refusal> {
    let (kind, object) = (event["type"].as_str().unwrap_or_default(), &event["data"]["object"]);
    if let Some(what) = kind.strip_prefix("checkout.session.") {
        return apply_session(shop, object, what == "async_payment_failed").await.map(drop);
    }
    let is_dispute = kind.starts_with("charge.dispute.");
    let is_refund = kind.starts_with("refund.") || kind.starts_with("charge.refund");
    let payment = object["payment_intent"].as_str().filter(|_| is_dispute || is_refund);
    let Some(payment) = payment else {
        return Ok(());
    };
    let Some(id) = order_of(shop, stripe, payment, object).await? else {
        return Ok(());
    };
    let order = id.1.clone();
    if is_dispute {
        let dispute = RemoteDispute::deserialize(object).map_err(|error| unreadable(&error))?;
        let at = Moment::from_millis(event["created"].as_u64().unwrap_or(0).saturating_mul(1_000));
        let rule = move |txn: &mut Transaction<'_>| {
            on_dispute(txn, &id, &dispute, at)?;
            Ok(txn.has_writes())
        };
        // An inquiry changes no record.
        if shop.counter.run(rule).await? || now() < at.after(RECENT) {
            warn!(%order, status = object["status"].as_str(), "Stripe reports a dispute");
        }
        return Ok(());
    }
    let Some(known) = shop.records.get::<Order>(&id).await? else {
        return Ok(());
    };
    // The object of `charge.refunded` is the charge, which does not include its refunds.
    let reported = (kind != "charge.refunded").then(|| RemoteRefund::deserialize(object));
    let reported = reported.transpose().map_err(|error| unreadable(&error))?;
    if reported.as_ref().is_some_and(|it| !it.is_news_to(&known)) {
        return Ok(());
    }
    let mut refunds = stripe.refunds(payment).await?;
    refunds.extend(reported);
    let news = refunds.iter().filter(|it| it.is_news_to(&known));
    let failures: BTreeSet<_> = news.filter_map(|it| it.failure().map(str::to_owned)).collect();
    let rule = move |txn: &mut Transaction<'_>| {
        on_refunds(txn, &id, &refunds)?;
        Ok(txn.has_writes())
    };
    if shop.counter.run(rule).await? {
        for reason in failures {
            warn!(%order, reason, "a Stripe refund failed");
        }
    }
    Ok(())
}

/// Returns the buyer and the order that the shop has put into an object's metadata.
fn named_in(object: &Value) -> Option<(Party, OrderId)> {
    let mark = |name| object["metadata"][name].as_str();
    Some((Party::of_id(mark("kontiki_buyer")?)?, OrderId::typed(mark("kontiki_order")?)))
}

/// Applies a Checkout Session, and returns its order if this shop has it.
async fn apply_session(
    shop: &Shop,
    object: &Value,
    has_failed: bool,
) -> Result<Option<(Party, OrderId)>, Refusal> {
    let Some(id) = named_in(object) else {
        return Ok(None);
    };
    let (session, key) = (Session::deserialize(object).map_err(|it| unreadable(&it))?, id.clone());
    let rule = move |txn: &mut Transaction<'_>| on_session(txn, &key, &session, has_failed);
    if shop.counter.run(rule).await? == Progress::Foreign {
        warn!(order = %id.1, "ignoring a Stripe event for an unknown order");
        return Ok(None);
    }
    Ok(Some(id))
}

/// Finds the order of a refund or a dispute. Its event can overtake that of the payment.
async fn order_of(
    shop: &Shop,
    stripe: &Stripe,
    payment: &str,
    object: &Value,
) -> Result<Option<(Party, OrderId)>, Refusal> {
    let known = shop.records.get::<OrderRef>(&payment_key(payment)).await?;
    if let Some(id) = known.map(|it| it.0).or_else(|| named_in(object)) {
        return Ok(Some(id));
    }
    let filter = [("payment_intent", payment)];
    let sessions: Vec<Value> = stripe.list(&["checkout", "sessions"], &filter).await?;
    match sessions.first() {
        Some(session) => apply_session(shop, session, false).await,
        None => Ok(None),
    }
}

/// Checks a header `t=SECONDS,v1=HEX,..`. It has several `v1` entries while a secret is rotated;
/// other schemes are ignored.
fn verify(secret: &str, header: &str, body: &[u8], now: Moment) -> Result<(), Refusal> {
    let entries = header.split(',').filter_map(|it| it.trim().split_once('='));
    let time = entries.clone().find(|(name, _)| *name == "t");
    let time = time.map_or("", |(_, time)| time);
    let mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes());
    let mac = mac.expect("a secret may have any length");
    let mac = mac.chain_update(time).chain_update(".").chain_update(body);
    let signatures = entries.filter(|(name, _)| *name == "v1");
    let mut signatures = signatures.filter_map(|(_, digits)| hex::decode(digits).ok());
    if !signatures.any(|signature| mac.clone().verify_slice(&signature).is_ok()) {
        let why = "Stripe-Signature does not match: check `webhook_secret`";
        return Err(Refusal::Forbidden(why.into()));
    }
    let age = time.parse().map(|it| (now.as_millis() / 1_000).abs_diff(it));
    if !age.is_ok_and(|seconds| seconds <= TOLERANCE.as_secs()) {
        let why = "the timestamp of Stripe-Signature is more than five minutes off";
        return Err(Refusal::Forbidden(why.into()));
    }
    Ok(())
}

fn unreadable(error: &serde_json::Error) -> Refusal {
    Refusal::invalid(format!("cannot read the event: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computed by Stripe's Python library for the secret, time and body below.
    const SIGNED: &str = "c89214b5b5da833daed6f0b8c5bb6bd58cea9022bd80ccc78230f3942d632925";

    #[test]
    fn only_a_recent_v1_signature_of_the_body_is_accepted() {
        let check = |header: &str, body: &[u8], seconds: u64| {
            let now = Moment::from_millis(seconds * 1_000);
            verify("whsec_test", header, body, now).is_ok()
        };
        let (time, body) = (1_700_000_000, br#"{"id":"evt_1"}"#);
        let good = format!("t={time},v1={SIGNED}");
        assert!(check(&good, body, time + 300));
        assert!(check(&format!("t={time},v1=00,v0=11,v1={SIGNED}"), body, time));
        assert!(!check(&good, body, time + 301));
        assert!(!check(&good, body, time - 301));
        assert!(!check(&good, b"{}", time));
        assert!(!check(&good.replace("v1", "v0"), body, time));
        assert!(!check(&good.replace("t=17", "t=18"), body, time + 100_000_000));
        for end in 0..good.len() {
            assert!(!check(&format!("{}\u{e9}", &good[..end]), body, time));
            assert!(!check(&good[..end], body, time));
        }
    }
}
