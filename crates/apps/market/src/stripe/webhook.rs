//! Verifies Stripe's webhook events and applies those that concern the shop.

use core::time::Duration;

use axum::http::HeaderMap;
use hmac::{Hmac, Mac as _};
use market_core::order::OrderId;
use market_core::payment::Refund;
use market_core::stripe::{PROVIDER, Progress, Session, from_amount, on_session, refund_failed};
use market_core::{Draft, Moment, Party, Refusal};
use serde::Deserialize;
use serde_json::Value;
use sha2::Sha256;
use tracing::warn;

use super::Stripe;
use super::refunds::RemoteRefund;
use crate::counter::now;
use crate::shop::Shop;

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
    let object = &event["data"]["object"];
    let mark = |name| object["metadata"][name].as_str();
    // The account may also serve other applications.
    let buyer = mark("kontiki_buyer").and_then(Party::of_id);
    let Some((buyer, order)) = buyer.zip(mark("kontiki_order").map(OrderId::typed)) else {
        return Ok(());
    };
    let kind = event["type"].as_str().unwrap_or_default();
    if let Some(what) = kind.strip_prefix("checkout.session.") {
        let session = Session::deserialize(object).map_err(|error| unreadable(&error))?;
        let (id, has_failed) = ((buyer, order.clone()), what == "async_payment_failed");
        let rule = move |draft: &mut Draft<'_>| on_session(draft, &id, &session, has_failed);
        if shop.counter.run(rule).await? == Progress::Foreign {
            warn!(%order, kind, "ignoring a Stripe event for an unknown order");
        }
    } else if kind.starts_with("refund.") {
        let remote = RemoteRefund::deserialize(object).map_err(|error| unreadable(&error))?;
        let (Some(reason), Some(id)) = (remote.failure(), mark("kontiki_refund")) else {
            return Ok(());
        };
        warn!(%order, reason, "a Stripe refund failed");
        let refund = Refund {
            provider: PROVIDER.into(),
            reference: remote.payment_intent.unwrap_or_default().into(),
            amount: from_amount(remote.amount, &remote.currency)?,
            buyer,
            order,
        };
        let id = id.to_owned();
        let rule = move |draft: &mut Draft<'_>| refund_failed(draft, &id, &refund, &reason);
        shop.counter.run(rule).await?;
    }
    Ok(())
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
