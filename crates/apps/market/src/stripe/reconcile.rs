//! Asks Stripe for what lost webhooks would have reported: the state of unfinished Checkout
//! Sessions, and the events of refunds and disputes.

use core::time::Duration;
use std::collections::HashMap;
use std::sync::Arc;

use market_core::order::OrderId;
use market_core::payment::machine::OrderRef;
use market_core::stripe::{Checkout, Progress, SESSIONS, Session, State, on_session};
use market_core::{Moment, Party, Refusal, Transaction, decode};

use tokio::time::sleep;
use tracing::warn;

use super::{ApiError, Stripe, webhook};
use crate::counter::now;
use crate::site::Site;

/// How often the task looks for work that is due.
const TICK: Duration = Duration::from_secs(5);

/// How often an open session is retrieved, and a delayed payment. Stripe limits an account's reads.
const OPEN_INTERVAL: Duration = Duration::from_mins(2);
const PROCESSING_INTERVAL: Duration = Duration::from_hours(1);

/// How often events are listed. Each listing overlaps the previous one by as much.
const EVENTS_INTERVAL: Duration = Duration::from_mins(10);

/// The events that are listed. Stripe keeps them for 30 days.
const EVENTS: [&str; 6] = [
    "refund.created",
    "refund.updated",
    "refund.failed",
    "charge.dispute.created",
    "charge.dispute.updated",
    "charge.dispute.closed",
];

/// The buyer and the order.
type Id = (Party, OrderId);

/// When each unfinished session is next retrieved.
type Schedule = HashMap<Id, Moment>;

/// Reconciles until it is aborted, beginning with everything. Returns at once without Stripe.
pub(crate) async fn run(site: Arc<Site>) {
    let Some(stripe) = &site.services.stripe else {
        return;
    };
    let sessions = async {
        // A new session's webhook gets its chance first, except after a start.
        let (mut schedule, mut delay) = (Schedule::new(), Duration::ZERO);
        loop {
            match sync_due(&site, &schedule, delay).await {
                Ok(next) => (schedule, delay) = (next, OPEN_INTERVAL),
                Err(refusal) => warn!(%refusal, "cannot list the unfinished Stripe sessions"),
            }
            sleep(TICK).await;
        }
    };
    let events = async {
        let (mut pass, mut due) = (Pass { since: 0, begun: now(), after: None }, Moment::default());
        loop {
            if due <= now() {
                due = now().after(EVENTS_INTERVAL);
                if let Err(refusal) = replay_events(&site, stripe, &mut pass).await {
                    warn!(%refusal, "cannot check Stripe for refunds and disputes");
                }
            }
            sleep(TICK).await;
        }
    };
    tokio::join!(sessions, events);
}

async fn sync_due(site: &Site, schedule: &Schedule, delay: Duration) -> Result<Schedule, Refusal> {
    let (mut next, mut pages) = (Schedule::new(), site.shop.records.under([SESSIONS.to_owned()]));
    while let Some(page) = pages.next().await? {
        for (key, found) in page {
            let OrderRef(id) = decode(&String::from_utf8_lossy(&key), &found.value)?;
            let mut due = match schedule.get(&id) {
                Some(due) => *due,
                None => site
                    .shop
                    .records
                    .get::<Checkout>(&id)
                    .await?
                    .map_or_else(now, |it| it.at.after(delay)),
            };
            if due <= now() {
                due = now().after(match site.sync_session(&id).await {
                    Ok(Some(Progress::Processing)) => PROCESSING_INTERVAL,
                    Ok(_) => OPEN_INTERVAL,
                    Err(refusal) => {
                        warn!(order = %id.1, %refusal, "cannot reconcile a Stripe session");
                        OPEN_INTERVAL
                    }
                });
            }
            next.insert(id, due);
        }
    }
    Ok(next)
}

/// The position of a pass through Stripe's events, from the newest to the oldest.
struct Pass {
    /// The Unix time at which the pass ends.
    since: u64,
    begun: Moment,
    /// The last event that it has applied.
    after: Option<String>,
}

/// Applies events page by page, however many there are, and then prepares the next pass. After an
/// error, the pass continues where it was. An event that a webhook has delivered changes nothing.
async fn replay_events(site: &Site, stripe: &Stripe, pass: &mut Pass) -> Result<(), Refusal> {
    let since = pass.since.to_string();
    let mut filter = EVENTS.map(|kind| ("types[]", kind)).to_vec();
    filter.push(("created[gte]", &since));
    if pass.after.is_none() {
        pass.begun = now();
    }
    loop {
        let page = stripe.page(&["events"], &filter, pass.after.as_deref()).await;
        if let Err(ApiError::Status { status: 400 | 404, .. }) = page {
            // Stripe may have forgotten the event at which the pass was interrupted.
            pass.after = None;
        }
        let page = page?;
        for event in page.data.iter().rev() {
            match webhook::apply(&site.shop, stripe, event).await {
                // It would fail again, and must not hold up the others.
                Err(Refusal::Invalid(why)) => {
                    warn!(id = event["id"].as_str(), %why, "skipping a Stripe event");
                }
                applied => applied?,
            }
        }
        pass.after = page.cursor();
        if pass.after.is_none() {
            pass.since = (pass.begun.as_millis() / 1_000).saturating_sub(EVENTS_INTERVAL.as_secs());
            return Ok(());
        }
    }
}

impl Site {
    /// Retrieves and applies an order's unfinished session, if it has one.
    pub(crate) async fn sync_session(&self, id: &Id) -> Result<Option<Progress>, Refusal> {
        let Some((stripe, name)) = self.unfinished_session(id).await? else {
            return Ok(None);
        };
        let session = match stripe.session(&name).await {
            Ok(session) => session,
            // As after a change from test to live keys.
            Err(ApiError::Status { code, .. }) if code == "resource_missing" => Session {
                id: name,
                status: Some("expired".into()),
                payment_status: "unpaid".into(),
                payment_intent: None,
                amount_total: None,
                currency: None,
                url: None,
            },
            Err(error) => {
                warn!(order = %id.1, %error, "cannot retrieve a Stripe session");
                return Err(error.for_buyer());
            }
        };
        let is_delayed =
            session.status.as_deref() == Some("complete") && &*session.payment_status == "unpaid";
        let has_failed = match session.payment_intent.as_ref().filter(|_| is_delayed) {
            None => false,
            Some(payment) => stripe.has_failed(payment).await.unwrap_or_else(|error| {
                warn!(order = %id.1, %error, "cannot retrieve a Stripe PaymentIntent");
                false
            }),
        };
        self.apply_session(id, session, has_failed).await.map(Some)
    }

    /// Expires the session of a cancelled order. If that fails and the buyer still pays, the
    /// payment is refunded.
    pub(crate) async fn expire_checkout(&self, id: &Id) -> Result<(), Refusal> {
        let Some((stripe, session)) = self.unfinished_session(id).await? else {
            return Ok(());
        };
        if !self.is_live().await? {
            return Ok(());
        }
        match stripe.expire_session(&session).await {
            Ok(session) => drop(self.apply_session(id, session, false).await?),
            // Stripe refuses to expire a session that was paid, and its webhook may be lost.
            Err(error) => {
                if let Ok(Some(Progress::Open(_))) | Err(_) = self.sync_session(id).await {
                    warn!(order = %id.1, %error, "cannot expire a Stripe session");
                }
            }
        }
        Ok(())
    }

    pub(crate) async fn apply_session(
        &self,
        id: &Id,
        session: Session,
        has_failed: bool,
    ) -> Result<Progress, Refusal> {
        let id = id.clone();
        let rule = move |txn: &mut Transaction<'_>| on_session(txn, &id, &session, has_failed);
        self.shop.counter.run(rule).await
    }

    async fn unfinished_session(&self, id: &Id) -> Result<Option<(&Stripe, Box<str>)>, Refusal> {
        let Some(stripe) = &self.services.stripe else {
            return Ok(None);
        };
        let checkout = self.shop.records.get::<Checkout>(id).await?;
        Ok(match checkout.map(|checkout| checkout.state) {
            Some(State::Created(session)) => Some((stripe, session)),
            Some(State::Creating | State::Closed) | None => None,
        })
    }
}
