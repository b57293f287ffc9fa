//! Redirects buyers to Stripe Checkout, and handles their return.
//!
//! Both directions ask Stripe for the session's state, so a late or lost webhook neither delays an
//! order nor lets a buyer pay twice.

use std::sync::Arc;

use axum::extract::{Path, State as Shared};
use market_core::mail::Contact;
use market_core::order::{Order, OrderId};
use market_core::stripe::{
    Checkout, PROVIDER, Progress, Session, State, advance, begin, on_session, to_amount,
};
use market_core::{Draft, Party, Refusal};
use maud::html;
use tracing::warn;

use super::visitor::Member;
use super::{Page, Site, see};
use crate::stripe::{ApiError, Stripe};

/// Passes of one click: a closed session, a lost race with another click, and a new session.
const PASSES_MAX: usize = 3;

/// The buyer and the order.
type Id = (Party, OrderId);

/// Redirects to the order's open session, which is created if there is none. A payment that was
/// already made is recorded even if `may_start` refuses a new one.
pub(super) async fn pay(
    site: &Site,
    stripe: &Stripe,
    member: &Member,
    id: &Id,
    may_start: Result<(), Refusal>,
) -> Page {
    for _ in 0..PASSES_MAX {
        let key = id.clone();
        let rule = move |draft: &mut Draft<'_>| begin(draft, &key);
        let Some((order, checkout)) = site.shop.counter.run(rule).await? else {
            return Ok(see(&format!("/orders/{}", id.1)));
        };
        let session = match &checkout.state {
            State::Created(session) => site.retrieve(stripe, id, &checkout, session).await?,
            State::Creating | State::Closed => {
                may_start.clone()?;
                site.create(stripe, id, &order, &checkout).await?
            }
        };
        let Some(session) = session else {
            continue;
        };
        match site.apply(id, session).await? {
            Progress::Open(url) => return Ok(may_start.map(|()| see(&url))?),
            Progress::Processing => return processing(site, member, &id.1).await,
            Progress::Paid => return Ok(see(&format!("/orders/{}", id.1))),
            Progress::Closed | Progress::Foreign => {}
        }
    }
    Err(Refusal::State("the payment could not be started: try again".into()).into())
}

/// The page that Stripe returns a buyer to after paying. The visit itself proves nothing.
pub(super) async fn returned(
    Shared(site): Shared<Arc<Site>>,
    member: Member,
    Path(order): Path<String>,
) -> Page {
    let id = (member.party.clone(), OrderId::typed(&order));
    if let Some((stripe, session)) = site.open_session(&id).await? {
        let progress = match stripe.session(&session).await {
            Ok(session) => site.apply(&id, session).await?,
            Err(error) => {
                warn!(order = %id.1, %error, "cannot retrieve a Stripe session");
                Progress::Processing
            }
        };
        if progress == Progress::Processing {
            return processing(&site, &member, &id.1).await;
        }
    }
    Ok(see(&format!("/orders/{}", id.1)))
}

async fn processing(site: &Site, member: &Member, order: &OrderId) -> Page {
    let title = "Your payment is being processed";
    let main = html! {
        h1 { (title) }
        p { "Some payment methods take a few days. You will be notified of the result; do not pay again." }
        p { a.button href=(format_args!("/orders/{order}")) { "View your order" } }
    };
    Ok(site.frame(&member.visitor()).await?.page(title, &main))
}

impl Site {
    /// Returns the Stripe client if `provider` names it.
    pub(super) fn stripe(&self, provider: &str) -> Option<&Stripe> {
        self.services.stripe.as_ref().filter(|_| provider == PROVIDER)
    }

    /// Expires the session of a cancelled order. If that fails and the buyer still pays, the
    /// payment is refunded.
    pub(super) async fn expire_checkout(&self, id: &Id) -> Result<(), Refusal> {
        if let Some((stripe, session)) = self.open_session(id).await? {
            let ended = match stripe.expire_session(&session).await {
                // Stripe refuses to expire a session that was paid, and its webhook may be lost.
                Err(ApiError::Status { .. }) => stripe.session(&session).await,
                ended => ended,
            };
            match ended {
                Ok(session) => {
                    if let Progress::Open(_) = self.apply(id, session).await? {
                        warn!(order = %id.1, "Stripe has refused to expire an open session");
                    }
                }
                Err(error) => warn!(order = %id.1, %error, "cannot expire a Stripe session"),
            }
        }
        Ok(())
    }

    async fn open_session(&self, id: &Id) -> Result<Option<(&Stripe, Box<str>)>, Refusal> {
        let Some(stripe) = &self.services.stripe else {
            return Ok(None);
        };
        let checkout = self.shop.records.get::<Checkout>(id).await?;
        Ok(match checkout.map(|checkout| checkout.state) {
            Some(State::Created(session)) => Some((stripe, session)),
            Some(State::Creating | State::Closed) | None => None,
        })
    }

    /// Returns `None` if another request has replaced the attempt meanwhile.
    async fn create(
        &self,
        stripe: &Stripe,
        id: &Id,
        order: &Order,
        checkout: &Checkout,
    ) -> Result<Option<Session>, Refusal> {
        let payment = (&id.0, order, to_amount(order.total())?);
        let contact = self.shop.records.get::<Contact>(&id.0).await?;
        let (email, url) = (contact.unwrap_or_default().address, &self.services.public_url);
        match stripe.create_session(payment, checkout, &email, url).await {
            Ok(session) => {
                let state = State::Created(session.id.clone());
                Ok(self.advance(id, checkout, state).await?.then_some(session))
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

    /// Returns `None` if Stripe has no such session, as after a change from test to live keys.
    async fn retrieve(
        &self,
        stripe: &Stripe,
        id: &Id,
        checkout: &Checkout,
        session: &str,
    ) -> Result<Option<Session>, Refusal> {
        match stripe.session(session).await {
            Ok(session) => Ok(Some(session)),
            Err(ApiError::Status { code, .. }) if code == "resource_missing" => {
                self.advance(id, checkout, State::Closed).await?;
                Ok(None)
            }
            Err(error) => {
                warn!(order = %id.1, %error, "cannot retrieve a Stripe session");
                Err(error.for_buyer())
            }
        }
    }

    async fn advance(&self, id: &Id, seen: &Checkout, state: State) -> Result<bool, Refusal> {
        let (id, seen) = (id.clone(), seen.clone());
        let rule = move |draft: &mut Draft<'_>| advance(draft, &id, &seen, &state);
        self.shop.counter.run(rule).await
    }

    async fn apply(&self, id: &Id, session: Session) -> Result<Progress, Refusal> {
        let id = id.clone();
        let rule = move |draft: &mut Draft<'_>| on_session(draft, &id, &session, false);
        self.shop.counter.run(rule).await
    }
}
