//! The seller's dashboard: orders to ship, items, coupons and terms.

mod coupons;
mod goods;

use std::sync::Arc;

use axum::extract::State;
use market_core::coupon::{Coupon, Issued};
use market_core::delivery::{cancel, ship};
use market_core::order::{Order, OrderId, PartState};
use market_core::sale::{Sale, Todo};
use market_core::words::{Terms, edit_terms, set_terms};
use market_core::{Draft, Money, Party, Refusal};
use maud::{Markup, html};

pub(super) use coupons::{end as end_coupon, issue};
pub(super) use goods::{blank, change, edit, remove, sell};

use super::fields::{Asked, Fields};
use super::frame::{date, more};
use super::visitor::{ADMIN, Member};
use super::{Page, Site, see};
use crate::catalogue::OfferPage;

/// Orders of each kind, and items, on one page.
const SALES_MAX: usize = 100;
const ITEMS_MAX: usize = 1_000;

pub(super) async fn show(
    State(site): State<Arc<Site>>,
    member: Member,
    Asked(asked): Asked,
) -> Page {
    site.desk_page(&member, &asked, None, None).await
}

/// Somebody wants to sell.
pub(super) async fn open(State(site): State<Arc<Site>>, member: Member) -> Page {
    site.make_seller(&member.person.name).await?;
    Ok(see("/desk/new"))
}

/// Says what buyers are told.
pub(super) async fn tell(State(site): State<Arc<Site>>, member: Member, fields: Fields) -> Page {
    site.check_seller(&member).await?;
    let (seller, text) = (member.party.clone(), fields.text("terms").to_owned());
    let shown = fields.get("shown").map(str::to_owned);
    let rule = move |draft: &mut Draft<'_>| match &shown {
        Some(shown) => edit_terms(draft, &seller, shown, &text),
        None => set_terms(draft, &seller, &text),
    };
    match site.shop.counter.run(rule).await {
        Ok(()) => Ok(see("/desk")),
        Err(refusal) => {
            let (cursors, typed) = (Fields::default(), fields.get("terms"));
            site.desk_page(&member, &cursors, Some(&refusal), typed)
                .await
        }
    }
}

/// A seller has sent their part of an order, or can't.
pub(super) async fn handle(State(site): State<Arc<Site>>, member: Member, fields: Fields) -> Page {
    site.check_seller(&member).await?;
    let seller = member.party.clone();
    let buyer = Party::of_id(fields.text("buyer"));
    let buyer = buyer.ok_or_else(|| Refusal::Unknown("such buyer".into()))?;
    let id = (buyer, OrderId::typed(fields.text("order")));
    let is_sent = fields.text("do") == "sent";
    let rule = move |draft: &mut Draft<'_>| {
        if is_sent {
            ship(draft, &seller, &id)?;
            return Ok(Vec::new());
        }
        cancel(draft, &seller, &id)
    };
    match site.shop.counter.run(rule).await {
        Ok(fans) => {
            for fan in fans {
                site.shop.tell(Some(fan));
            }
            Ok(see("/desk"))
        }
        Err(refusal) => site.desk_refusal(&member, &refusal).await,
    }
}

/// A seller's part of an order.
pub(super) struct Part {
    buyer: Party,
    order: Order,
}

/// One page of a seller's orders.
pub(super) struct Parts {
    pub(super) parts: Vec<Part>,
    next: Option<String>,
}

impl Site {
    pub(super) async fn parts(
        &self,
        seller: &Party,
        todo: Todo,
        after: &str,
    ) -> Result<Parts, Refusal> {
        let (records, prefix) = (&self.shop.records, Sale::prefix(seller, todo));
        let page = records.page::<Sale>(&prefix, after, SALES_MAX).await?;
        let mut parts = Vec::new();
        for (_, sale) in page.records {
            let id = (sale.buyer, sale.order);
            if let Some(order) = self.shop.records.get::<Order>(&id).await? {
                let buyer = id.0;
                parts.push(Part { buyer, order });
            }
        }
        let next = page.next;
        Ok(Parts { parts, next })
    }

    async fn desk_refusal(&self, member: &Member, refusal: &Refusal) -> Page {
        self.desk_page(member, &Fields::default(), Some(refusal), None)
            .await
    }

    /// Renders the page. `cursors` has the positions `open`, `done` and `items` of its three lists.
    async fn desk_page(
        &self,
        member: &Member,
        cursors: &Fields,
        trouble: Option<&Refusal>,
        typed_terms: Option<&str>,
    ) -> Page {
        let seller = &member.party;
        let frame = self.frame(&member.visitor()).await?;
        if self.check_seller(member).await.is_err() {
            let main = html! {
                h1 { "Sell" }
                p { "Put something on sale: it takes a minute, and costs nothing." }
                form method="post" action="/desk" { button.strong { "Open my shop" } }
            };
            return Ok(frame.page("Sell", &main));
        }
        let (open, done) = tokio::try_join!(
            self.parts(seller, Todo::Open, cursors.text("open")),
            self.parts(seller, Todo::Done, cursors.text("done")),
        )?;
        let after = cursors.text("items").parse().unwrap_or(0);
        let offers = self.shop.catalogue.page_of_seller(seller, after, ITEMS_MAX);
        let offers = offers.await?;
        let issued = self.shop.records.get::<Issued>(seller).await?;
        let mut coupons = Vec::new();
        for code in issued.unwrap_or_default().codes {
            if let Some(coupon) = self.shop.records.get::<Coupon>(&code).await? {
                coupons.push((code, coupon));
            }
        }
        let terms = self.shop.records.get::<Terms>(seller).await?;
        let main = html! {
            h1 { "Your shop" }
            section {
                h2 { "To send" }
                @if open.parts.is_empty() { p.quiet { "Nothing waits to be sent." } }
                @for part in &open.parts { (to_send(part, seller)) }
                (more("/desk?open=", open.next, "More orders to send"))
            }
            (on_sale(&offers))
            (coupons::section(&coupons, self.shop.currency))
            (words(&terms.unwrap_or_default(), typed_terms))
            @if !done.parts.is_empty() {
                details open[cursors.has("done")] {
                    summary { "Sent before" }
                    ul.lines { @for part in &done.parts { (sent(part, seller)) } }
                    (more("/desk?done=", done.next, "Earlier orders"))
                }
            }
        };
        Ok(frame.page_with("Your shop", trouble, &main))
    }
}

/// What the seller is owed for a part, and where it goes.
fn payment_and_address(order: &Order, seller: &Party) -> Markup {
    let mine = order.lines.iter().filter(|line| line.seller == *seller);
    let total = mine.map(market_core::order::Line::total).sum();
    html! {
        p { strong { (Money::new(total, order.currency).to_string()) } " "
            @if order.pay == market_core::order::Pay::Direct { span.few { "The buyer pays you directly." } }
            @else { "Paid." }
        }
        p.text dir="auto" { (order.address) }
    }
}

fn sent(part: &Part, seller: &Party) -> Markup {
    html! {
        li {
            (part_lines(part, seller))
            @if part.order.part(seller) == PartState::Shipped {
                div { (payment_and_address(&part.order, seller)) }
            }
        }
    }
}

fn to_send(part: &Part, seller: &Party) -> Markup {
    let Part { buyer, order } = part;
    html! {
        article.part {
            (part_lines(part, seller))
            (payment_and_address(order, seller))
            form method="post" action="/desk/orders" {
                input type="hidden" name="buyer" value=(buyer.id());
                input type="hidden" name="order" value=(order.id.as_str());
                button.strong name="do" value="sent" { "I have sent it" }
                button name="do" value="cancel" { "I can\u{2019}t deliver it" }
            }
        }
    }
}

fn part_lines(part: &Part, seller: &Party) -> Markup {
    let Part { buyer, order } = part;
    let mine = order.lines.iter().filter(|line| line.seller == *seller);
    html! {
        div {
            p { strong { (order.id.as_str()) } " for " bdi { (buyer.name()) } ", " (date(order.at))
                @if order.part(seller) == PartState::Cancelled { " " span.out { "cancelled" } }
            }
            ul { @for line in mine { li dir="auto" { (line.quantity) " \u{d7} " (line.name) } } }
        }
    }
}

fn on_sale(page: &OfferPage) -> Markup {
    html! {
        section {
            h2 { "On sale " span.quiet { (page.count) } }
            p { a.button.strong href="/desk/new" { "Sell something" } }
            ul.lines {
                @for offer in &page.offers {
                    @let item = &offer.item;
                    li {
                        a.name dir="auto" href=(format_args!("/desk/items/{}", item.id)) { (item.name) }
                        p { @if offer.left == 0 { span.out { "Sold out" } } @else { (offer.left) " left" } }
                        p.price { (offer.price.to_string()) }
                    }
                }
            }
            (more("/desk?items=", page.next, "More items"))
        }
    }
}

fn words(terms: &Terms, typed: Option<&str>) -> Markup {
    html! {
        section {
            h2 { "What buyers read with their order" }
            form method="post" action="/desk/terms" {
                input type="hidden" name="shown" value=(terms.text);
                label {
                    "How to pay you, and how to reach you"
                    textarea name="terms" rows="4" maxlength="1000" dir="auto" {
                        (typed.unwrap_or(&terms.text))
                    }
                }
                button { "Keep it" }
            }
        }
    }
}

impl Member {
    /// Whose goods it may change: its own, and for administrators all.
    pub(super) fn may_change(&self, seller: &Party) -> bool {
        self.party == *seller || self.person.has_role(ADMIN)
    }
}
