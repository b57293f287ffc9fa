//! Redirects buyers to Stripe Checkout, and handles their return.
//!
//! Both directions ask Stripe for the session's state, so a late or lost webhook neither delays an
//! order nor lets a buyer pay twice.

use std::sync::Arc;

use axum::extract::State as Shared;
use market_core::mail::Contact;
use market_core::order::{Order, OrderId};
use market_core::stripe::{Checkout, PROVIDER, Progress, State, advance, begin, to_amount};
use market_core::{Party, Refusal, Transaction};
use maud::html;
use tracing::warn;

use super::own_order::OwnOrder;
use super::{Page, Site, see};
use crate::stripe::Stripe;

/// Passes of one click: another click can win the race to create the session.
const PASSES_MAX: usize = 3;

/// The buyer and the order.
type Id = (Party, OrderId);

/// Redirects to the order's open session, which is created if there is none.
pub(super) async fn pay(site: &Site, stripe: &Stripe, own: &OwnOrder) -> Page {
    let id = &own.id;
    for _ in 0..PASSES_MAX {
        // A payment that was already made is recorded even if no new one may begin.
        let progress = site.sync_session(id).await?;
        if progress == Some(Progress::Processing) {
            return processing(site, own).await;
        }
        if !site.begin_payment(id).await? {
            return Ok(see(&own.link("")));
        }
        if let Some(Progress::Open(url)) = progress {
            return Ok(see(&url));
        }
        let key = id.clone();
        let rule = move |txn: &mut Transaction<'_>| begin(txn, &key);
        if let Some((order, checkout)) = site.shop.counter.run(rule).await?
            && checkout.state == State::Creating
            && let Some(Progress::Open(url)) = site.create(stripe, id, &order, &checkout).await?
        {
            return Ok(see(&url));
        }
    }
    Err(Refusal::State("the payment could not be started: try again".into()).into())
}

/// The page that Stripe returns a buyer to after paying. The visit itself proves nothing.
pub(super) async fn returned(Shared(site): Shared<Arc<Site>>, own: OwnOrder) -> Page {
    match site.sync_session(&own.id).await {
        // If Stripe does not answer, the buyer must not be invited to pay again either.
        Ok(Some(Progress::Processing)) | Err(Refusal::State(_)) => processing(&site, &own).await,
        Ok(_) => Ok(see(&own.link(""))),
        Err(refusal) => Err(refusal.into()),
    }
}

/// What a buyer is told while a delayed payment is undecided.
pub(super) const PROCESSING: &str =
    "Some payment methods take a few days. You will be notified of the result; do not pay again.";

async fn processing(site: &Site, own: &OwnOrder) -> Page {
    let title = "Your payment is being processed";
    let main = html! {
        h1 { (title) }
        p { (PROCESSING) }
        p { a.button href=(own.link("")) { "View your order" } }
    };
    Ok(site.frame(&own.visitor).await?.page(title, &main))
}

impl Site {
    /// Returns the Stripe client if `provider` names it.
    pub(super) fn stripe(&self, provider: &str) -> Option<&Stripe> {
        self.services.stripe.as_ref().filter(|_| provider == PROVIDER)
    }

    /// Returns `None` if another request has replaced the attempt meanwhile.
    async fn create(
        &self,
        stripe: &Stripe,
        id: &Id,
        order: &Order,
        checkout: &Checkout,
    ) -> Result<Option<Progress>, Refusal> {
        let payment = (&id.0, order, to_amount(order.total())?);
        let email = match &*order.details.email {
            "" => self.shop.records.get::<Contact>(&id.0).await?.unwrap_or_default().address,
            email => email.into(),
        };
        match stripe.create_session(payment, checkout, &email, &self.services.public_url).await {
            Ok(session) => {
                if !self.advance(id, checkout, State::Created(session.id.clone())).await? {
                    return Ok(None);
                }
                self.apply_session(id, session, false).await.map(Some)
            }
            Err(error) => {
                warn!(order = %id.1, %error, "cannot create a Stripe session");
                // Stripe would replay the error for this key. A session that was created all the
                // same is harmless, because no buyer has its URL.
                self.advance(id, checkout, State::Closed).await?;
                Err(error.for_buyer())
            }
        }
    }

    async fn advance(&self, id: &Id, seen: &Checkout, state: State) -> Result<bool, Refusal> {
        let (id, seen) = (id.clone(), seen.clone());
        let rule = move |txn: &mut Transaction<'_>| advance(txn, &id, &seen, &state);
        self.shop.counter.run(rule).await
    }
}
