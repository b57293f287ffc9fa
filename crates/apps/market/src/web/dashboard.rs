//! The seller's dashboard: orders to ship, items, coupons and terms.

pub(super) mod coupons;
mod goods;
pub(super) mod order;
pub(super) mod rates;

use std::sync::Arc;

use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts as RequestParts;
use axum::response::Response;
use market_core::balance::Balance;
use market_core::coupon::{Coupon, Issued};
use market_core::order::{Order, PartState, Pay};
use market_core::payment::machine::{DISPUTES, OrderRef};
use market_core::sale::{Sale, Todo};
use market_core::words::{Terms, edit_terms, set_terms};
use market_core::{Party, Refusal, Transaction, decode};
use maud::{Markup, html};

pub(super) use coupons::{end as end_coupon, issue};
pub(super) use goods::{add_variant, blank, change, edit, remove, sell};

use super::fields::{Fields, QueryFields};
use super::frame::{self, date, more};
use super::orders::{destination, money};
use super::visitor::Member;
use super::{Page, Site, see};
use crate::accounts::ADMIN;
use crate::catalogue::OfferPage;

/// Orders of each kind, and items, on one page.
const SALES_MAX: usize = 100;
const ITEMS_MAX: usize = 1_000;

/// The navigation of a seller's pages.
pub(super) fn tabs(current: &str) -> Markup {
    let pages =
        [("/desk", "Overview"), ("/desk/orders", "Orders"), ("/desk/shipping", "Shipping rates")];
    frame::tabs("Your shop", &pages, current)
}

/// A member as a seller. In single-owner mode, an administrator acts as the owner's party.
pub(super) struct Seller(pub(super) Member);

impl FromRequestParts<Arc<Site>> for Seller {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut RequestParts,
        site: &Arc<Site>,
    ) -> Result<Self, Response> {
        let mut member = Member::from_request_parts(parts, site).await?;
        if let Some(owner) = &site.shop.catalogue.settings().owner
            && member.person.has_role(ADMIN)
        {
            member.party = owner.clone();
        }
        Ok(Self(member))
    }
}

pub(super) async fn show(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    QueryFields(asked): QueryFields,
) -> Page {
    site.desk_page(&member, &asked, None).await
}

/// Makes a member a seller.
pub(super) async fn open(State(site): State<Arc<Site>>, Seller(member): Seller) -> Page {
    site.shop.catalogue.settings().check_seller(&member.party)?;
    site.visitors.make_seller(&member.person.name).await?;
    Ok(see("/desk/new"))
}

/// Saves the seller's terms.
pub(super) async fn tell(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    fields: Fields,
) -> Page {
    site.check_seller(&member).await?;
    let (seller, text) = (member.party.clone(), fields.text("terms").to_owned());
    let shown = fields.get("shown").map(str::to_owned);
    let rule = move |txn: &mut Transaction<'_>| match &shown {
        Some(shown) => edit_terms(txn, &seller, shown, &text),
        None => set_terms(txn, &seller, &text),
    };
    match site.shop.counter.run(rule).await {
        Ok(()) => Ok(see("/desk")),
        Err(refusal) => site.desk_page(&member, &fields, Some(&refusal)).await,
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
                parts.push((id.0, order));
            }
        }
        records.add_emails(&mut parts).await?;
        let parts = parts.into_iter().map(|(buyer, order)| Part { buyer, order }).collect();
        Ok(Parts { parts, next: page.next })
    }

    /// Lists the undecided disputes of a seller's orders, or of all; empty if there are none.
    pub(super) async fn disputes(&self, seller: Option<&Party>) -> Result<Markup, Refusal> {
        let (records, mut orders) = (&self.shop.records, Vec::new());
        let mut pages = records.under([DISPUTES.to_owned()]);
        while orders.len() < SALES_MAX
            && let Some(page) = pages.next().await?
        {
            for (key, found) in page {
                let OrderRef(id) = decode(&String::from_utf8_lossy(&key), &found.value)?;
                let is_shown =
                    |order: &Order| seller.is_none_or(|it| order.lines_of(it).next().is_some());
                orders
                    .extend(records.get::<Order>(&id).await?.filter(is_shown).map(|it| (id.0, it)));
            }
        }
        Ok(html! {
            @if !orders.is_empty() {
                section {
                    h2 { "Disputed payments" }
                    @for (buyer, disputed) in orders.iter().take(SALES_MAX) {
                        article.part {
                            p { a.name href=(order::link(buyer, &disputed.id)) { (disputed.id.as_str()) } }
                            (order::reversals(disputed))
                        }
                    }
                }
            }
        })
    }

    /// Renders the page. `fields` has the cursors `open`, `done` and `items`, or a refused form.
    async fn desk_page(&self, member: &Member, fields: &Fields, trouble: Option<&Refusal>) -> Page {
        let seller = &member.party;
        let frame = self.frame(&member.visitor()).await?;
        let admission = self.shop.catalogue.settings().check_seller(seller);
        if self.check_seller(member).await.is_err() {
            admission?;
            let main = html! {
                h1 { "Sell" }
                p { "Listing an item takes a minute, and is free." }
                form method="post" action="/desk" { button.strong { "Open my shop" } }
            };
            return Ok(frame.page("Sell", &main));
        }
        let (open, done) = tokio::try_join!(
            self.parts(seller, Todo::Open, fields.text("open")),
            self.parts(seller, Todo::Done, fields.text("done")),
        )?;
        let after = fields.text("items").parse().unwrap_or(0);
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
            (tabs("/desk"))
            h1 { "Your shop" }
            @if admission.is_err() {
                p.notice { "This shop now sells only its owner\u{2019}s items. You can still complete your orders." }
            }
            (self.disputes(Some(seller)).await?)
            section {
                h2 { "To ship" }
                @if open.parts.is_empty() { p.quiet { "No orders to ship." } }
                @for part in &open.parts { (to_send(part, seller)) }
                (more("/desk?open=", open.next, "More orders to ship"))
            }
            (on_sale(&offers))
            (coupons::section(&coupons, self.shop.currency, fields))
            (words(&terms.unwrap_or_default(), fields.get("terms")))
            @if !done.parts.is_empty() {
                details open[fields.has("done")] {
                    summary { "Shipped" }
                    ul.lines { @for part in &done.parts { (sent(part, seller)) } }
                    (more("/desk?done=", done.next, "Earlier orders"))
                }
            }
        };
        Ok(frame.page_with("Your shop", trouble, &main))
    }
}

/// Renders the amount, the payment status and the delivery details of a seller's part.
fn payment_and_address(order: &Order, seller: &Party) -> Markup {
    html! {
        (money(&Balance::of_part(order, seller)))
        (order::reversals(order))
        @if let Some(charge) = order.details.shipping.get(seller) { p { "Shipping: " bdi { (charge.method) } } }
        (destination(order))
    }
}

fn sent(part: &Part, seller: &Party) -> Markup {
    html! {
        li {
            (part_lines(part, seller))
            @if part.order.part(seller) == PartState::Shipped {
                div { (payment_and_address(&part.order, seller)) }
            } @else {
                (money(&Balance::of_part(&part.order, seller)))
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
            form.inline method="post" action="/desk/orders" {
                input type="hidden" name="buyer" value=(buyer.id());
                input type="hidden" name="order" value=(order.id.as_str());
                @if !order.details.reversals.is_disputed() {
                    input name="carrier" placeholder="Carrier" aria-label="Carrier" maxlength="100" size="10" dir="auto";
                    input name="number" placeholder="Tracking number" aria-label="Tracking number" maxlength="100";
                    button.strong name="do" value="sent" { "Mark as shipped" }
                }
                @if order.pay == Pay::Direct { (order::receipt_button(order, seller)) }
                button name="do" value="cancel" data-confirm="Cancel your part of this order?" { "Cancel your part" }
            }
        }
    }
}

fn part_lines(part: &Part, seller: &Party) -> Markup {
    let Part { buyer, order } = part;
    html! {
        div {
            p { a.name href=(order::link(buyer, &order.id)) { (order.id.as_str()) } " for " bdi { (order::customer(buyer, order)) } ", " (date(order.at))
                " " (order::badge(order, seller))
            }
            ul {
                @for line in order.lines_of(seller) {
                    li {
                        (line.quantity) " \u{d7} " bdi { (line.name) }
                        @if let Some(sku) = order.details.skus.get(&line.item) { " " bdi.quiet { (sku) } }
                    }
                }
            }
        }
    }
}

fn on_sale(page: &OfferPage) -> Markup {
    html! {
        section {
            h2 { "Listings " span.quiet { (page.count) } }
            p { a.button.strong href="/desk/new" { "List an item" } }
            ul.lines {
                @for offer in &page.offers {
                    @let item = &offer.item;
                    li {
                        a.name dir="auto" href=(format_args!("/desk/items/{}", item.id)) { (item.name) }
                        p.quiet { bdi { (offer.listing().sku) } }
                        p { @if offer.left == 0 { span.out { "Sold out" } } @else { (market_core::stock::describe(offer.left, "left")) } }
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
            h2 { "Instructions for buyers" }
            form.goods method="post" action="/desk/terms" {
                input type="hidden" name="shown" value=(terms.text);
                label {
                    "Payment and contact details"
                    textarea name="terms" rows="4" maxlength="1000" dir="auto" {
                        (typed.unwrap_or(&terms.text))
                    }
                }
                button { "Save" }
            }
        }
    }
}

impl Member {
    /// Whether it may edit a seller's items: its own, or all for an administrator.
    pub(super) fn may_change(&self, seller: &Party) -> bool {
        self.party == *seller || self.person.has_role(ADMIN)
    }
}
