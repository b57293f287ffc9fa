//! The ledger and audit page for administrators.

use std::sync::Arc;

use axum::extract::State;
use market_core::Refusal;
use market_core::journal::Entry;
use maud::{Markup, html};

use super::admin::{Admin, tabs};
use super::fields::{QueryFields, in_address};
use super::frame::more;
use super::{Page, Site};
use crate::audit::audit;
use crate::counter::now;

/// Movements on a page.
const SHOWN_MAX: usize = 1_000;

pub(super) async fn show(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    QueryFields(asked): QueryFields,
) -> Page {
    let today = now().to_string();
    let date = match asked.text("date") {
        "" => &today[..10],
        date => date,
    };
    let from = asked.text("from").parse().unwrap_or(0_usize);
    let mut entries = site.entries(date, from).await?;
    let next = (entries.len() > SHOWN_MAX).then(|| from + SHOWN_MAX);
    entries.truncate(SHOWN_MAX);
    let sums = if asked.has("audit") {
        site.sums().await?
    } else {
        html! { p { a.button href="/books?audit=yes" { "Run an audit" } } }
    };
    let main = html! {
        (tabs("/books"))
        h1 { "Ledger" }
        (sums)
        form.filters action="/books" {
            label { "Date " input type="date" name="date" value=(date); }
            button { "Show" }
        }
        @if entries.is_empty() { p.empty { "No movements." } }
        ol.ledger start=(from.saturating_add(1)) { @for entry in &entries { li dir="auto" { (entry) } } }
        (more(&format!("/books?date={}&from=", in_address(date)), next, "Later entries"))
    };
    let frame = site.frame(&member.visitor()).await?;
    Ok(frame.page("Ledger", &main))
}

impl Site {
    /// Returns more than a page of the entries after the first `skipped`, if there are as many.
    async fn entries(&self, date: &str, mut skipped: usize) -> Result<Vec<String>, Refusal> {
        let mut pages = self.shop.records.ledger(date).await?;
        let mut entries = Vec::new();
        while entries.len() <= SHOWN_MAX
            && let Some(page) = pages.next().await?
        {
            for (key, found) in page {
                let read = Entry::read(&String::from_utf8_lossy(&key), &found.value)?;
                entries.extend(read.iter().skip(skipped).map(Entry::to_string));
                skipped = skipped.saturating_sub(read.len());
            }
        }
        Ok(entries)
    }

    async fn sums(&self) -> Result<Markup, Refusal> {
        let report = audit(&self.shop).await?;
        Ok(html! {
            p {
                (report.items) " items, " (report.orders) " orders. " (report.listed) " units listed = "
                (report.sold) " sold + " (report.stock) " in stock."
            }
            @if report.findings.is_empty() { p.notice { "No inconsistency found." } }
            ul { @for finding in &report.findings { li.out dir="auto" { (finding) } } }
        })
    }
}
