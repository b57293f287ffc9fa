//! The administrator's page of disputes, unsent e-mail, and pending and failed refunds.

use std::sync::Arc;

use axum::extract::State;
use market_core::mail::{Mail, OUTBOX};
use market_core::order::Order;
use market_core::payment::{REFUNDS, Refund};
use market_core::stripe::{FAILED_REFUNDS, FailedRefund, settle};
use market_core::{Refusal, Transaction, decode};
use maud::{Markup, html};

use super::Admin;
use crate::stripe::refunds::sync_refunds;
use crate::web::dashboard::order::reversals;
use crate::web::fields::{Fields, QueryFields};
use crate::web::frame::{date, more};
use crate::web::{Page, Site, see};

/// Entries of each list on a page.
const SHOWN_MAX: usize = 100;

pub(super) async fn show(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    QueryFields(asked): QueryFields,
) -> Page {
    let records = &site.shop.records;
    let outbox = records.page::<Mail>(OUTBOX, asked.text("mail"), SHOWN_MAX);
    let pending = records.page::<Refund>(REFUNDS, asked.text("refunds"), SHOWN_MAX);
    let (outbox, pending, failed) = tokio::try_join!(outbox, pending, unsettled(&site))?;
    let mut repaid = Vec::new();
    for (_, FailedRefund { refund, .. }) in &failed {
        let order = records.get::<Order>(&(refund.buyer.clone(), refund.order.clone())).await?;
        repaid.push(order.as_ref().map(reversals).unwrap_or_default());
    }
    let main = html! {
        (site.disputes(None).await?)
        section {
            h2 { "Failed refunds" }
            @if failed.is_empty() { p.quiet { "None." } }
            @else { p.quiet { "A refund that you repeat at the payment provider leaves this list by itself." } }
            @if failed.len() == SHOWN_MAX { p.quiet { "Settle these to see more." } }
            ul.lines { @for ((id, failed), repaid) in failed.iter().zip(&repaid) { li {
                div { (describe(&failed.refund)) p.out { (failed.reason) } (repaid) }
                form method="post" action="/admin/queues" {
                    button name="settled" value=(id) { "I have paid it back another way" }
                }
            } } }
        }
        section {
            h2 { "Refunds that a provider has yet to accept" }
            @if pending.records.is_empty() { p.quiet { "None." } }
            ul.lines { @for (_, refund) in &pending.records { li { div { (describe(refund)) } } } }
            (more("/admin/queues?refunds=", pending.next, "More refunds"))
        }
        section {
            h2 { "Unsent e-mail" }
            @if !site.has_mail() { p.notice { "This server sends no e-mail: start it with --mail." } }
            @if outbox.records.is_empty() { p.quiet { "The outbox is empty." } }
            // The text and the link are not shown: a link can reset a password.
            ul.lines { @for (_, mail) in &outbox.records { li { div {
                p.name { (mail.subject) }
                p { "To " (mail.to) ", queued " (date(mail.at)) ", next attempt " (date(mail.due)) }
                @if mail.failures > 0 { p.out { "Failed attempts: " (mail.failures) ". " (mail.error) } }
            } } } }
            (more("/admin/queues?mail=", outbox.next, "More e-mail"))
        }
    };
    let tab = ("/admin/queues", "E-mail and refunds");
    site.admin_page(&member, tab, None, &main).await
}

/// Marks a failed refund as settled.
pub(super) async fn mark(State(site): State<Arc<Site>>, _: Admin, fields: Fields) -> Page {
    let id = fields.text("settled").to_owned();
    // A repetition in the Dashboard must not count as a payment by hand too.
    if let Some(failed) = site.shop.records.get::<FailedRefund>(&id).await? {
        sync_refunds(&site, &failed.refund).await?;
    }
    let rule = move |txn: &mut Transaction<'_>| settle(txn, &id);
    site.shop.counter.run(rule).await?;
    Ok(see("/admin/queues"))
}

async fn unsettled(site: &Site) -> Result<Vec<(String, FailedRefund)>, Refusal> {
    let mut pages = site.shop.records.under([FAILED_REFUNDS.to_owned()]);
    let mut unsettled = Vec::new();
    while unsettled.len() < SHOWN_MAX
        && let Some(page) = pages.next().await?
    {
        for (key, found) in page {
            let key = String::from_utf8_lossy(&key);
            let failed: FailedRefund = decode(&key, &found.value)?;
            if !failed.is_settled {
                unsettled.push((key[FAILED_REFUNDS.len()..].to_owned(), failed));
            }
        }
    }
    unsettled.truncate(SHOWN_MAX);
    Ok(unsettled)
}

fn describe(refund: &Refund) -> Markup {
    html! {
        p.name dir="auto" { (refund.amount.to_string()) " to " (refund.buyer.name()) }
        p.quiet { "Order " (refund.order.as_str()) ", " (refund.provider) " payment " (refund.reference) }
    }
}
