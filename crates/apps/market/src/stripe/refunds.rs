//! Carries out the market's refund tasks through Stripe, each exactly once.
//!
//! An idempotency key protects a request for only 24 hours. Each refund therefore also carries its
//! id as metadata, and the payment's refunds are listed before one is created.

use core::time::Duration;
use std::collections::HashMap;
use std::sync::Arc;

use market_core::mail::backoff;
use market_core::payment::{Refund, refunded};
use market_core::stripe::{PROVIDER, refund_failed, refund_id, to_amount};
use market_core::{Draft, Key, Refusal};
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::{ApiError, Stripe};
use crate::site::Site;

/// The interval of polling for tasks that another server left unfinished.
const POLL: Duration = Duration::from_secs(20);

/// Pages of 100 refunds that are read for one payment.
const PAGES_MAX: usize = 30;

/// The fields of Stripe's Refund object that the shop reads.
#[derive(Debug, Deserialize)]
pub(super) struct RemoteRefund {
    id: String,
    pub(super) amount: i64,
    pub(super) currency: String,
    pub(super) payment_intent: Option<String>,
    status: Option<String>,
    failure_reason: Option<String>,
    metadata: Option<HashMap<String, String>>,
}

impl RemoteRefund {
    /// Returns the reason if the money will not reach the buyer.
    pub(super) fn failure(&self) -> Option<String> {
        let status = self.status.as_deref();
        let status = status.filter(|status| matches!(*status, "failed" | "canceled"))?;
        Some(self.failure_reason.as_deref().unwrap_or(status).to_owned())
    }
}

#[derive(Deserialize)]
struct List {
    data: Vec<RemoteRefund>,
    has_more: bool,
}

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
        } else if let Err(error) = process_one(site, stripe, key.clone(), refund.clone()).await {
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
    key: Key,
    refund: Refund,
) -> Result<(), Refusal> {
    let id = refund_id(&key, &refund);
    let outcome = match to_amount(refund.amount) {
        Ok(amount) => stripe.refund(&id, &refund, amount).await,
        Err(refusal) => Ok(Some(refusal.to_string())),
    };
    let failure = outcome.map_err(|error| Refusal::State(error.to_string().into()))?;
    if let Some(reason) = &failure {
        warn!(order = %refund.order, reason, "a Stripe refund failed");
    }
    let rule = move |draft: &mut Draft<'_>| {
        if let Some(reason) = &failure {
            refund_failed(draft, &id, &refund, reason)?;
        }
        refunded(draft, &key)
    };
    site.shop.counter.run(rule).await
}

impl Stripe {
    /// Creates a refund unless it exists. Returns the reason if it has failed permanently.
    async fn refund(
        &self,
        id: &str,
        refund: &Refund,
        amount: i64,
    ) -> Result<Option<String>, ApiError> {
        match self.find_refund(id, &refund.reference).await {
            Ok(Some(existing)) => return Ok(existing.failure()),
            Ok(None) => {}
            // The payment belongs to another account or mode.
            Err(ApiError::Status { code, message, .. }) if code == "resource_missing" => {
                return Ok(Some(message));
            }
            Err(error) => return Err(error),
        }
        let form = vec![
            ("payment_intent", refund.reference.to_string()),
            ("amount", amount.to_string()),
            ("metadata[kontiki_refund]", id.to_owned()),
            ("metadata[kontiki_buyer]", refund.buyer.id().to_owned()),
            ("metadata[kontiki_order]", refund.order.to_string()),
        ];
        match self.post::<RemoteRefund>(&["refunds"], id, &form).await {
            Ok(created) => Ok(created.failure()),
            // The whole payment was refunded in the Dashboard, so the buyer has the money.
            Err(ApiError::Status { code, .. }) if code == "charge_already_refunded" => Ok(None),
            Err(ApiError::Status { status: 400 | 402 | 404, message, .. }) => Ok(Some(message)),
            // The outcome of a 5xx is indeterminate, so the retry must keep the same key.
            Err(error) => Err(error),
        }
    }

    async fn find_refund(&self, id: &str, payment: &str) -> Result<Option<RemoteRefund>, ApiError> {
        let mut after: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let mut query = vec![("payment_intent", payment), ("limit", "100")];
            query.extend(after.as_deref().map(|last| ("starting_after", last)));
            let page: List = self.get(&["refunds"], &query).await?;
            after = page.data.last().map(|last| last.id.clone());
            let found = page.data.into_iter().find(|refund| {
                let mark = refund.metadata.as_ref().and_then(|it| it.get("kontiki_refund"));
                mark.is_some_and(|mark| mark == id)
            });
            if found.is_some() || !page.has_more {
                return Ok(found);
            }
        }
        Err(ApiError::Transport("the payment has too many refunds".to_owned()))
    }
}
