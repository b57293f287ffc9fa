//! A play-money provider for tests and demonstrations. It can misbehave like a real one: its
//! webhook can be missing, late or duplicated.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::Uri;
use market_core::payment::Event;
use market_core::{Currency, Money, Refusal};
use maud::html;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::{Provider, WebhookBody};
use crate::web::fields::Fields;
use crate::web::page_error::PageError;
use crate::web::visitor::Visitor;
use crate::web::{Page, Site, see};

/// Its name.
const NAME: &str = "demo";

/// The delay of a late webhook, and the polling interval for refunds.
const LATE: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The behaviours that a buyer can select.
const WAYS: [(&str, &str); 5] = [
    ("pay", "Pay"),
    ("decline", "Decline"),
    ("twice", "Pay, with a duplicate webhook"),
    ("late", "Pay, with the webhook 20 seconds late"),
    ("never", "Abandon the payment"),
];

/// The demo provider. Its secret is public, because it moves no money.
#[must_use]
pub fn provider() -> Provider {
    Provider {
        name: NAME.into(),
        title: "With play money".into(),
        page: "/demo-pay".into(),
        secret: "play money".into(),
    }
}

/// The provider's page.
pub(in crate::web) async fn show(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    uri: Uri,
) -> Page {
    let provider = site.payments.named(NAME).ok_or_else(PageError::not_found)?;
    let link = uri.query().unwrap_or_default();
    let asked = provider.read_link(link).ok_or_else(unsigned)?;
    let amount = amount(&asked)?;
    let main = html! {
        h1 { "Pay with play money" }
        p { "Order " (asked.text("order")) ", " strong { (amount.to_string()) } }
        form.ways method="post" action="/demo-pay" {
            input type="hidden" name="link" value=(link);
            @for (at, (way, label)) in WAYS.iter().enumerate() {
                button.strong[at == 0] name="way" value=(way) { (label) }
            }
        }
    };
    Ok(site.frame(&visitor).await?.page("Pay", &main))
}

fn unsigned() -> PageError {
    Refusal::Forbidden("this link was not made by the shop".into()).into()
}

fn amount(asked: &Fields) -> Result<Money, Refusal> {
    let currency: Currency = asked.text("currency").parse()?;
    Ok(Money::new(asked.number("amount", "Amount")?, currency))
}

/// Performs the selected behaviour.
pub(in crate::web) async fn act(State(site): State<Arc<Site>>, fields: Fields) -> Page {
    let provider = site.payments.named(NAME).ok_or_else(PageError::not_found)?;
    let asked = provider.read_link(fields.raw("link")).ok_or_else(unsigned)?;
    let way = fields.text("way");
    let event = match way {
        "decline" => Event::Declined,
        _ => Event::Paid,
    };
    let webhook = WebhookBody {
        buyer: asked.text("buyer").to_owned(),
        order: market_core::order::OrderId::typed(asked.text("order")),
        reference: format!("play-{}", asked.text("order")).into(),
        event,
        amount: amount(&asked)?,
    };
    let body = serde_json::to_vec(&webhook).expect("records have keys that are texts");
    match way {
        "never" => {}
        "late" => {
            let (site, provider) = (Arc::clone(&site), provider.clone());
            tokio::spawn(async move {
                sleep(LATE).await;
                if let Err(refusal) = site.apply_webhook(&provider, &body).await {
                    warn!(%refusal, "cannot record a delayed demo payment");
                }
            });
        }
        _ => {
            site.apply_webhook(provider, &body).await?;
            if way == "twice" {
                site.apply_webhook(provider, &body).await?;
            }
        }
    }
    // This server made the return URL, so only its path is used.
    let back = asked.text("back").splitn(4, '/').nth(3).unwrap_or_default();
    Ok(see(&format!("/{back}")))
}

impl Site {
    /// Completes the demo provider's refunds periodically. Never returns.
    pub(crate) async fn give_play_money_back(&self) {
        while self.payments.named(NAME).is_some() {
            match self.refunds(NAME).await {
                Ok(refunds) => {
                    for (key, _) in refunds {
                        if let Err(refusal) = self.has_refunded(key).await {
                            debug!(%refusal, "cannot complete a demo refund");
                        }
                    }
                }
                Err(refusal) => debug!(%refusal, "cannot list demo refunds"),
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
