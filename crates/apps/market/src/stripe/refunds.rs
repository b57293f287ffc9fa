//! Carries out the market's refund tasks through Stripe; [`step`] decides what to send.

use core::time::Duration;
use std::collections::HashMap;
use std::sync::Arc;

use market_core::mail::backoff;
use market_core::payment::Refund;
use market_core::stripe::PROVIDER;
use market_core::stripe::refunds::{Rejection, RemoteRefund, Request, on_refunds, step};
use market_core::{Key, Refusal, Transaction};
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::{ApiError, Stripe};
use crate::site::Site;

/// The interval of polling for tasks that another server left unfinished.
const POLL: Duration = Duration::from_secs(20);

/// Steps of one attempt. A rejected request is followed by a smaller one if a reversal crossed it.
const STEPS_MAX: usize = 4;

/// The failures of a task so far, and the time of its next attempt.
type Retries = HashMap<Key, (u32, Instant)>;

/// Processes refund tasks until it is aborted. Returns at once if Stripe is not configured.
pub(crate) async fn process(site: Arc<Site>) {
    let (Some(stripe), Some(queued)) = (&site.services.stripe, &site.services.tasks.refunds) else {
        return;
    };
    let mut retries = Retries::new();
    loop {
        match site.refunds(PROVIDER).await {
            Ok(tasks) => retries = process_due(&site, stripe, tasks, &retries).await,
            Err(refusal) => {
                warn!(%refusal, "cannot list the pending refunds");
                retries.clear();
            }
        }
        let due = retries.values().map(|(_, due)| *due);
        let due = due.fold(Instant::now() + POLL, Instant::min);
        let _timed_out = timeout_at(due, queued.notified()).await;
    }
}

async fn process_due(
    site: &Site,
    stripe: &Stripe,
    tasks: Vec<(Key, Refund)>,
    before: &Retries,
) -> Retries {
    let mut retries = Retries::new();
    for (key, refund) in tasks {
        let now = Instant::now();
        let (failures, due) = before.get(&key).copied().unwrap_or((0, now));
        if due > now {
            retries.insert(key, (failures, due));
        } else if let Err(error) = process_one(site, stripe, &key, &refund).await {
            warn!(order = %refund.order, %error, "cannot refund through Stripe; retrying");
            retries.insert(key, (failures + 1, Instant::now() + backoff(failures)));
        }
    }
    retries
}

/// Completes a task, as done or as failed. An error means that it must be retried.
async fn process_one(
    site: &Site,
    stripe: &Stripe,
    key: &Key,
    refund: &Refund,
) -> Result<(), Refusal> {
    let (mut listed, mut rejection) = (stripe.refunds(&refund.reference).await?, None);
    for _ in 0..STEPS_MAX {
        let (key, known, rejected) = (key.clone(), listed.clone(), rejection.take());
        let rule = move |txn: &mut Transaction<'_>| step(txn, &key, &known, rejected.as_ref());
        let Some(request) = site.shop.counter.run(rule).await? else {
            return Ok(());
        };
        match stripe.refund(refund, &request).await {
            Ok(created) => listed.push(created),
            Err(ApiError::Status { status: 400 | 402 | 404, code, message }) => {
                warn!(order = %refund.order, code, reason = message, "Stripe has rejected a refund");
                rejection = Some(Rejection { request, code, message });
                listed = stripe.refunds(&refund.reference).await?;
            }
            // The outcome of a 5xx is indeterminate, so the retry must keep the same key.
            Err(error) => return Err(error.into()),
        }
    }
    Err(Refusal::State("the payment's refunds keep changing".into()))
}

/// Applies the current state of all refunds of a payment, if Stripe is configured.
pub(crate) async fn sync_refunds(site: &Site, of: &Refund) -> Result<(), Refusal> {
    let Some(stripe) = &site.services.stripe else {
        return Ok(());
    };
    let (id, listed) = ((of.buyer.clone(), of.order.clone()), stripe.refunds(&of.reference));
    let listed = listed.await?;
    site.shop.counter.run(move |txn| on_refunds(txn, &id, &listed)).await
}

impl Stripe {
    /// Lists a payment's refunds, oldest first. A payment of another account or mode has none.
    pub(super) async fn refunds(&self, payment: &str) -> Result<Vec<RemoteRefund>, ApiError> {
        match self.list(&["refunds"], &[("payment_intent", payment)]).await {
            Err(ApiError::Status { code, .. }) if code == "resource_missing" => Ok(Vec::new()),
            listed => Ok(listed?.into_iter().rev().collect()),
        }
    }

    async fn refund(&self, refund: &Refund, request: &Request) -> Result<RemoteRefund, ApiError> {
        let form = vec![
            ("payment_intent", refund.reference.to_string()),
            ("amount", request.amount.to_string()),
            ("metadata[kontiki_refund]", request.task.clone()),
            ("metadata[kontiki_buyer]", refund.buyer.id().to_owned()),
            ("metadata[kontiki_order]", refund.order.to_string()),
        ];
        self.post(&["refunds"], &request.idempotency_key, &form).await
    }
}
