//! Notifications and wish lists.

use core::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::IntoResponse as _;
use axum::response::sse::{Event, KeepAlive, Sse};
use market_core::notice::{Inbox, News, Notice};
use market_core::wish::{Wish, unwish, wish};
use market_core::{Money, Party, Refusal, Transaction};
use maud::{Markup, html};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::fields::{Fields, QueryFields};
use super::frame::{date, more, stars};
use super::visitor::{AccessToken, Member, Visitor, sign_in_first};
use super::{Page, Site, see};
use crate::shop::Shop;

/// Notices on a page.
const SHOWN_MAX: u64 = 100;
/// Wishes on a page.
const WISHES_MAX: usize = 200;
/// Notices buffered for a slow browser.
const WAITING_MAX: usize = 16;

/// A notice's text, and the page that it links to.
struct NoticeText {
    text: String,
    page: String,
}

impl Shop {
    async fn name_of(&self, item: u64) -> Result<String, Refusal> {
        let found = self.catalogue.item(item).await?;
        let name = found.map(|found| found.name.to_string());
        Ok(name.unwrap_or_else(|| format!("item {item}")))
    }

    async fn notice_text(&self, notice: &Notice) -> Result<NoticeText, Refusal> {
        let about = |item: &u64| format!("/items/{item}");
        let (text, page) = match &notice.news {
            News::Sold { item, quantity, left, buyer, .. } => {
                let name = self.name_of(*item).await?;
                let left = market_core::stock::describe(*left, "left");
                let text = format!("{buyer} bought {quantity} \u{d7} {name}, {left}");
                (text, "/desk".to_owned())
            }
            News::Returned { buyer, order } => {
                let text = format!("Order {order} of {buyer} was cancelled");
                (text, "/desk".to_owned())
            }
            News::Changed { item, price, .. } => {
                let name = self.name_of(*item).await?;
                (format!("{name} was updated: it costs {price}"), about(item))
            }
            News::Cheaper { item, was, price, .. } => {
                let name = self.name_of(*item).await?;
                (format!("{name} costs {price} now, not {was}"), about(item))
            }
            News::Back { item, price, .. } => {
                let name = self.name_of(*item).await?;
                (format!("{name} is back in stock, for {price}"), about(item))
            }
            News::Gone { item } => {
                let name = self.name_of(*item).await?;
                (format!("{name} is no longer sold"), about(item))
            }
            News::Order { order, what } => {
                (format!("Order {order}: {what}"), format!("/orders/{order}"))
            }
        };
        Ok(NoticeText { text, page })
    }
}

/// The newest notices. Viewing them marks them as delivered.
pub(super) async fn list(
    State(site): State<Arc<Site>>,
    member: Member,
    QueryFields(asked): QueryFields,
) -> Page {
    let shop = &site.shop;
    let last = shop.records.get::<Inbox>(&member.party).await?;
    let last = last.unwrap_or_default().last;
    let newest = asked.text("from").parse().unwrap_or(last).min(last);
    let older = newest.saturating_sub(SHOWN_MAX);
    let notices = shop.records.notices(&member.party, older).await?;
    let mut lines = Vec::new();
    for notice in notices.iter().rev().filter(|it| it.number <= newest) {
        lines.push((notice.at, shop.notice_text(notice).await?));
    }
    shop.acknowledge(&member.party, last).await?;
    let main = html! {
        h1 { "Inbox" }
        @if lines.is_empty() {
            p.empty { "Nothing yet. Updates on your orders, wish list and sales appear here." }
        }
        ul.lines #news {
            @for (at, line) in &lines {
                li { div { a dir="auto" href=(line.page) { (line.text) } p.quiet { (date(*at)) } } }
            }
        }
        (more("/news?from=", (older > 0).then_some(older), "Earlier notifications"))
    };
    let frame = site.frame(&member.visitor()).await?;
    Ok(frame.page("Inbox", &main))
}

/// A notice as sent to the page's script.
#[derive(Serialize)]
struct Line {
    text: String,
    page: String,
}

/// Streams the notices after a sequence number, while the access token is valid. A browser whose
/// token has only expired reconnects.
pub(super) async fn live(
    State(site): State<Arc<Site>>,
    member: Member,
    Extension(access): Extension<AccessToken>,
    QueryFields(asked): QueryFields,
    headers: HeaderMap,
) -> Page {
    // A reconnecting browser sends the id of its last event.
    let had = headers.get("last-event-id").and_then(|it| it.to_str().ok());
    let had = had.unwrap_or_else(|| asked.text("after"));
    let after = had.parse().unwrap_or(u64::MAX);
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let shop = Arc::clone(&site.shop);
    tokio::spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            () = shop.closing() => {}
            ended = follow(&site, &access, &member.party, after, &sender) => if let Err(refusal) = ended {
                // The browser reconnects by itself.
                tracing::debug!(%refusal, "the notification stream ended");
            },
        }
    });
    let events = Sse::new(ReceiverStream::new(receiver)).keep_alive(KeepAlive::default());
    // Otherwise nginx would buffer several pages of events.
    let unbuffered = [("x-accel-buffering", "no")];
    Ok((unbuffered, events).into_response())
}

async fn follow(
    site: &Site,
    AccessToken(access): &AccessToken,
    party: &Party,
    mut after: u64,
    sender: &mpsc::Sender<Result<Event, Infallible>>,
) -> Result<(), Refusal> {
    let shop = &site.shop;
    let mut subscription = shop.notifier.subscribe(party);
    let last = shop.records.get::<Inbox>(party).await?;
    after = after.min(last.unwrap_or_default().last);
    let mut notices = shop.records.notices(party, after).await?;
    loop {
        if site.visitors.people.who(access.as_deref().unwrap_or_default()).await.is_err() {
            return Ok(());
        }
        for notice in notices {
            after = notice.number;
            let NoticeText { text, page } = shop.notice_text(&notice).await?;
            let line = serde_json::to_string(&Line { text, page });
            let line = line.expect("a record of texts is JSON");
            let event = Event::default().id(after.to_string()).data(line);
            if sender.send(Ok(event)).await.is_err() {
                return Ok(());
            }
        }
        notices = shop.news(party, after, &mut subscription).await?;
    }
}

impl Site {
    /// Returns a page of a member's wishes, and the cursor of the next one.
    pub(super) async fn wished(
        &self,
        party: &Party,
        after: &str,
    ) -> Result<(Vec<(u64, Wish)>, Option<String>), Refusal> {
        let prefix = Wish::prefix(party);
        let page = self.shop.records.page(&prefix, after, WISHES_MAX).await?;
        let wishes = page.records.into_iter().map(|(item, wish)| {
            let damaged = |_| Refusal::Damaged(format!("{prefix}{item}").into());
            Ok((item.parse().map_err(damaged)?, wish))
        });
        Ok((wishes.collect::<Result<_, Refusal>>()?, page.next))
    }

    pub(super) async fn set_wish(
        &self,
        member: &Member,
        item: u64,
        is_wished: bool,
    ) -> Result<(), Refusal> {
        let party = member.party.clone();
        let change = if is_wished { wish } else { unwish };
        let rule = move |txn: &mut Transaction<'_>| change(txn, &party, item);
        self.shop.counter.run(rule).await
    }
}

/// The wish list.
pub(super) async fn wishes(
    State(site): State<Arc<Site>>,
    member: Member,
    QueryFields(asked): QueryFields,
) -> Page {
    let (wishes, next) = site.wished(&member.party, asked.text("after")).await?;
    let mut rows = Vec::new();
    for (id, wish) in wishes {
        if let Some(offer) = site.shop.catalogue.offer(id).await? {
            rows.push((wish, offer));
        }
    }
    let settings = site.shop.catalogue.settings();
    let main = html! {
        h1 { "Your wish list" }
        @if rows.is_empty() {
            p.empty { "Your wish list is empty. Add an item to be notified when its price drops or it is back in stock." }
        }
        ul.lines {
            @for (wish, offer) in &rows { (row(wish.price, offer, settings.admits(&offer.item.seller))) }
        }
        (more("/wishes?after=", next, "More"))
    };
    let frame = site.frame(&member.visitor()).await?;
    Ok(frame.page("Your wish list", &main))
}

fn row(was: Money, offer: &crate::catalogue::Offer, is_admitted: bool) -> Markup {
    let item = &offer.item;
    html! {
        li {
            div {
                a.name dir="auto" href=(format_args!("/items/{}", item.id)) { (item.name) }
                p { (stars(item.rating)) }
                @if item.gone || !is_admitted { p.out { "No longer sold" } }
                @else if offer.left == 0 { p.out { "Sold out" } }
            }
            form method="post" action="/wishes" {
                input type="hidden" name="item" value=(item.id);
                input type="hidden" name="from" value="wishes";
                button name="wish" value="no" { "Remove" }
            }
            p.price { @if was != offer.price { s { (was.to_string()) } " " } (offer.price.to_string()) }
        }
    }
}

/// Adds an item to the wish list, or removes it.
pub(super) async fn change(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    fields: Fields,
) -> Page {
    let (id, is_wished) = (fields.id("item")?, fields.text("wish") == "yes");
    let Some(member) = visitor.member() else {
        let choice = if is_wished { "?wish=yes" } else { "" };
        return Ok(sign_in_first(&format!("/items/{id}{choice}")));
    };
    site.set_wish(&member, id, is_wished).await?;
    Ok(see(&match fields.text("from") {
        "wishes" => "/wishes".to_owned(),
        _ => format!("/items/{id}"),
    }))
}
