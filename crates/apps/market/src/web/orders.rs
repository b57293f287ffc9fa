//! A buyer's orders: status, payment, cancellation and ratings.

use std::sync::Arc;

use axum::extract::State;
use market_core::balance::{Balance, Standing};
use market_core::delivery::cancel;
use market_core::guest::Adopted;
use market_core::order::{Latest, Line, Order, OrderId, PartState, Pay};
use market_core::payment::Declined;
use market_core::payment::machine::Phase;
use market_core::wish::{Rated, rate};
use market_core::words::Terms;
use market_core::{Entity as _, Money, Party, Refusal, Transaction};
use maud::{Markup, html};

use super::fields::{Fields, QueryFields, in_address};
use super::frame::{date, minutes_until};
use super::own_order::{OwnOrder, Placed};
use super::session::{QUESTION, forget_button};
use super::stripe::PROCESSING;
use super::visitor::{Member, Visitor, sign_in_first};
use super::{Page, Site, see};
use crate::counter::now;

/// Orders on a page.
const SHOWN_MAX: usize = 30;

pub(super) async fn list(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    QueryFields(asked): QueryFields,
) -> Page {
    let Some(buyer) = visitor.buyer() else {
        return Ok(sign_in_first("/orders"));
    };
    let (orders, next) = site.orders_with_adopted(&buyer, &asked).await?;
    let main = html! {
        h1 { "Your orders" }
        @if visitor.person.is_some() && visitor.guest.is_some() {
            p.notice { "A guest ordered in this browser. " a href=(format_args!("{QUESTION}?to=%2Forders")) { "Was that you?" } }
        }
        @if orders.is_empty() { p.empty { "None yet. " a href="/" { "Browse items" } } }
        ul.lines {
            @for order in &orders {
                li {
                    div {
                        a.name dir="auto" href=(format_args!("/orders/{}", order.id)) { (summary(order)) }
                        p { (state(order)) " \u{b7} " (Balance::of(order).standing.label()) }
                        p.quiet { (order.id.as_str()) ", " (date(order.at)) }
                    }
                    p.price { (amount(order)) }
                }
            }
        }
        @if let Some(next) = next {
            p.more { a.button rel="next" href=(format_args!("/orders?{next}")) { "Earlier orders" } }
        }
        @if visitor.person.is_none() { (forget_button()) }
    };
    let frame = site.frame(&visitor).await?;
    Ok(frame.page("Your orders", &main))
}

fn summary(order: &Order) -> String {
    let names: Vec<String> = order.lines.iter().map(|line| line.name.to_string()).collect();
    // Names may contain commas.
    names.join(" \u{b7} ")
}

/// The order's total, struck through where cancellations or refunds have changed it.
fn amount(order: &Order) -> Markup {
    let Balance { total, remaining, .. } = Balance::of(order);
    html! {
        @if order.is_cancelled() {
            s { (total.to_string()) }
        } @else {
            @if remaining != total { s { (total.to_string()) } " " }
            (remaining.to_string())
        }
    }
}

/// The state of the order's goods, in a few words.
fn state(order: &Order) -> &'static str {
    let parts = order.sellers();
    let has = |state| parts.iter().any(|(_, part)| *part == state);
    if order.is_cancelled() {
        return "Cancelled";
    }
    if !order.is_settled() {
        return "Awaiting payment";
    }
    match (has(PartState::Open), has(PartState::Cancelled)) {
        (true, false) => "Being prepared",
        (true, true) => "Being prepared, partly cancelled",
        (false, false) => "Shipped",
        (false, true) => "Shipped, partly cancelled",
    }
}

pub(super) async fn show(State(site): State<Arc<Site>>, own: OwnOrder) -> Page {
    order_page(&site, &own, None).await
}

/// Cancels an order.
pub(super) async fn take_back(State(site): State<Arc<Site>>, own: OwnOrder) -> Page {
    match cancel_order(&site, &own.id).await {
        Ok(()) => Ok(see(&own.link(""))),
        Err(refusal) => order_page(&site, &own, Some(&refusal)).await,
    }
}

/// Rates a purchased item.
pub(super) async fn give_stars(
    State(site): State<Arc<Site>>,
    own: OwnOrder,
    fields: Fields,
) -> Page {
    let (item, stars) = (fields.id("item")?, fields.number("stars", "Stars")?);
    let (party, bought) = (own.owner().clone(), own.id.1.clone());
    let rule = move |txn: &mut Transaction<'_>| rate(txn, &party, item, stars, Some(&bought));
    match site.shop.counter.run(rule).await {
        // A repeated click is idempotent.
        Ok(()) | Err(Refusal::Exists(_)) => Ok(see(&own.link(""))),
        Err(refusal) => order_page(&site, &own, Some(&refusal)).await,
    }
}

impl Member {
    pub(super) fn visitor(&self) -> Visitor {
        Visitor { person: Some(self.person.clone()), guest: None }
    }
}

impl Site {
    /// A page of a party's orders, newest first, and the start of the next page if there is one.
    async fn orders(
        &self,
        party: &Party,
        from: Option<OrderId>,
    ) -> Result<(Vec<Order>, Option<OrderId>), Refusal> {
        let records = &self.shop.records;
        let mut next = match from {
            Some(from) => Some(from),
            None => records.get::<Latest>(party).await?.map(|it| it.order),
        };
        let mut orders = Vec::new();
        while orders.len() < SHOWN_MAX
            && let Some(id) = next.take()
            && let Some(order) = records.get::<Order>(&(party.clone(), id)).await?
        {
            next.clone_from(&order.before);
            if order.owner(party) == party {
                orders.push(order);
            }
        }
        Ok((orders, next))
    }

    /// Merges a page of a party's own orders with those that it placed as a guest. Also returns the
    /// query of the next page: `from` is the next own order, empty after the last, and `adopted`
    /// counts the guest orders on earlier pages.
    async fn orders_with_adopted(
        &self,
        party: &Party,
        asked: &Fields,
    ) -> Result<(Vec<Order>, Option<String>), Refusal> {
        let records = &self.shop.records;
        let (own, after) = match asked.get("from") {
            Some("") => (Vec::new(), None),
            from => self.orders(party, from.map(OrderId::typed)).await?,
        };
        let adopted = records.get::<Adopted>(party).await?.unwrap_or_default().orders;
        let mut count = asked.text("adopted").parse().unwrap_or(0_usize);
        let (mut own, mut orders) = (own.into_iter().peekable(), Vec::new());
        for _ in 0..SHOWN_MAX {
            let other = adopted.get(count);
            if let Some(order) = own.next_if(|it| other.is_none_or(|(at, _)| it.at >= *at)) {
                orders.push(order);
            } else if let Some((_, id)) = other {
                orders
                    .extend(records.get::<Order>(id).await?.filter(|it| it.owner(&id.0) == party));
                count += 1;
            }
        }
        let from = own.next().map(|it| it.id).or(after);
        let has_more = from.is_some() || count < adopted.len();
        let from = from.as_ref().map_or("", OrderId::as_str);
        let count = if count > 0 { format!("&adopted={count}") } else { String::new() };
        Ok((orders, has_more.then(|| format!("from={from}{count}"))))
    }

    /// Returns every order that a party owns.
    pub(super) async fn all_orders(&self, owner: &Party) -> Result<Vec<Placed>, Refusal> {
        let (records, mut all, mut from) = (&self.shop.records, Vec::new(), None);
        loop {
            let (orders, next) = self.orders(owner, from).await?;
            all.extend(orders.into_iter().map(|it| ((owner.clone(), it.id.clone()), it)));
            if next.is_none() {
                break;
            }
            from = next;
        }
        for (_, id) in records.get::<Adopted>(owner).await?.unwrap_or_default().orders {
            let order = records.get::<Order>(&id).await?.filter(|it| it.owner(&id.0) == owner);
            all.extend(order.map(|order| (id, order)));
        }
        Ok(all)
    }

    /// Cancels every order of a buyer that waits for a payment.
    pub(super) async fn cancel_unpaid(&self, buyer: &Party) -> Result<(), Refusal> {
        for (id, order) in self.all_orders(buyer).await? {
            let Balance { due, paid, .. } = Balance::of(&order);
            let is_shipped = order.sellers().iter().any(|it| it.1 == PartState::Shipped);
            let awaits_transfer = due.minor > 0 && paid.minor == 0 && !is_shipped;
            if matches!(order.pay, Pay::Due { .. }) || awaits_transfer {
                cancel_order(self, &id).await?;
            }
        }
        Ok(())
    }

    /// Returns the stars that a buyer has given each line's product.
    async fn stars(&self, buyer: &Party, order: &Order) -> Result<Vec<Option<u64>>, Refusal> {
        let (catalogue, mut products) = (&self.shop.catalogue, Vec::new());
        for line in &order.lines {
            let variants = catalogue.item(line.item).await?.map(|it| catalogue.variants(&it));
            let keys = variants.into_iter().flatten().map(|it| Rated::key(&(it.id, buyer.clone())));
            products.push(Vec::from_iter(keys));
        }
        let rated = self.shop.records.many::<Rated>(products.concat()).await?;
        let given = products.iter().map(|keys| rated.iter().find(|(key, _)| keys.contains(key)));
        Ok(given.map(|it| it.map(|(_, rated)| rated.stars)).collect())
    }

    fn payment(&self, own: &OwnOrder) -> Markup {
        let (order, balance) = (&own.order, Balance::of(&own.order));
        let notice = match balance.standing {
            _ if order.details.has_lapsed => {
                "This order has lapsed, as its prices or its coupon have changed. Please order again."
            }
            _ if order.is_cancelled() => "This order is cancelled. There is nothing to pay.",
            Standing::Processing => {
                return html! { p.notice { strong { "Your payment is being processed." } " " (PROCESSING) } };
            }
            Standing::Disputed => "The payment is disputed with your bank.",
            Standing::ChargedBack => "Your bank has taken the payment back.",
            Standing::Refunded => "This order has been refunded in full.",
            Standing::RefundPending | Standing::RefundFailed => "Your refund is pending.",
            Standing::NothingToPay => "There is nothing to pay.",
            Standing::Paid | Standing::PartlyRefunded => "Order confirmed and paid.",
            Standing::Unpaid => "",
        };
        html! {
            @match &order.pay {
                _ if !notice.is_empty() => p.notice { (notice) },
                Pay::Direct if order.sellers().len() > 1 => p.notice { "Order confirmed. Pay " strong { (balance.due.to_string()) } " in all, directly to each seller." },
                Pay::Direct => p.notice { "Order confirmed. Pay " strong { (balance.due.to_string()) } " directly to the seller." },
                Pay::Paid | Pay::Off => {},
                Pay::Due { provider, until } => div.notice {
                    @if let Some(minutes) = minutes_until(*until, now()) {
                        p { "Your items are reserved for " (minutes) "." }
                    } @else {
                        p { "Your reservation has expired. You can still pay while all its items are available at these prices." }
                    }
                    @if self.payments.named(provider).is_some() {
                        a.button.strong href=(own.link("/pay")) { "Pay " (balance.due.to_string()) }
                    } @else {
                        p.out { "This payment method is currently unavailable." }
                    }
                },
            }
        }
    }
}

async fn cancel_order(site: &Site, id: &(Party, OrderId)) -> Result<(), Refusal> {
    let key = id.clone();
    let rule = move |txn: &mut Transaction<'_>| cancel(txn, &key.0, &key);
    for fan in site.shop.counter.run(rule).await? {
        site.shop.tell(Some(fan));
    }
    site.expire_checkout(id).await
}

async fn order_page(site: &Site, own: &OwnOrder, trouble: Option<&Refusal>) -> Page {
    let (records, order, id) = (&site.shop.records, &own.order, &own.id.1);
    let stars = site.stars(own.owner(), order).await?;
    let is_due = Phase::of(order) == Phase::Unpaid;
    let was_declined = is_due && records.get::<Declined>(&own.id).await?.is_some();
    let (mut terms, settings) = (Vec::new(), site.shop.catalogue.settings());
    for (seller, _) in order.sellers() {
        terms.push(records.get::<Terms>(seller).await?.unwrap_or_default().text);
    }
    let failed = failed_refunds(order);
    let pays_each = order.pay == Pay::Direct && order.sellers().len() > 1;
    let main = html! {
        h1 { "Order " (id.as_str()) }
        p.quiet { (date(order.at)) }
        @if was_declined { p.trouble { "The payment was declined. You can try again." } }
        (site.payment(own))
        (failed)
        @for ((seller, part), terms) in order.sellers().into_iter().zip(&terms) {
            section.part {
                @if settings.owner.as_ref() != Some(seller) { h2 dir="auto" { (seller.name()) } }
                p { (part_state(order, part)) }
                ul.lines {
                    @for (line, stars) in order.lines.iter().zip(&stars).filter(|it| it.0.seller == *seller) {
                        (row(own, line, *stars))
                    }
                }
                (part_details(order, seller))
                @let Balance { due, pending, .. } = Balance::of_part(order, seller);
                @if pays_each && due.minor > 0 { p { "Pay this seller " strong { (due.to_string()) } "." } }
                @if order.pay == Pay::Direct && pending.minor > 0 {
                    p { "The seller refunds " strong { (pending.to_string()) } " directly." }
                }
                @if order.pay == Pay::Direct && due.minor > 0 && !terms.is_empty() {
                    details open {
                        summary { "The seller's instructions" }
                        p.text dir="auto" { (terms) }
                    }
                }
            }
        }
        (sums(order))
        @if !order.address.is_empty() {
            section { h2 { "Delivery address" } (destination(order)) }
        }
        @if can_be_taken_back(order) {
            form method="post" action=(own.link("/cancel")) {
                button data-confirm="Cancel the whole order?" { "Cancel the whole order" }
            }
        }
        @if own.visitor.person.is_none() { (forget_button()) }
    };
    let frame = site.frame(&own.visitor).await?;
    Ok(frame.page_with(&format!("Order {id}"), trouble, &main))
}

/// A warning for each of an order's refunds that failed and is not settled yet.
pub(super) fn failed_refunds(order: &Order) -> Markup {
    html! {
        @for amount in order.failed_refunds() {
            p.trouble {
                "A refund of " (amount.to_string())
                " failed at the payment provider. The shop has yet to settle it by hand."
            }
        }
    }
}

fn can_be_taken_back(order: &Order) -> bool {
    let parts = order.sellers();
    order.pay != Pay::Off
        && parts.iter().all(|(_, part)| *part != PartState::Shipped)
        && parts.iter().any(|(_, part)| *part == PartState::Open)
}

fn part_state(order: &Order, part: PartState) -> &'static str {
    match (part, order.is_settled()) {
        (PartState::Shipped, _) => "Shipped.",
        (PartState::Cancelled, _) => "Cancelled.",
        (PartState::Open, _) if order.is_cancelled() => "Cancelled.",
        (PartState::Open, true) => "The seller is preparing it.",
        (PartState::Open, false) => "Awaiting payment.",
    }
}

fn row(own: &OwnOrder, line: &Line, stars: Option<u64>) -> Markup {
    let order = &own.order;
    let text = |minor| Money::new(minor, order.currency).to_string();
    html! {
        li {
            div {
                a.name dir="auto" href=(format_args!("/items/{}", line.item)) { (line.name) }
                p { (line.quantity) " \u{d7} " (text(line.price))
                    @if line.off > 0 { ", " (text(line.off)) " off" } }
            }
            @if let Some(stars) = stars {
                p.stars { "You gave " (stars) " of 5" }
            } @else if order.has_delivered(line.item) {
                form.rate method="post" action=(own.link("/stars")) {
                    input type="hidden" name="item" value=(line.item);
                    select name="stars" aria-label="Stars" {
                        @for stars in (1..=5).rev() { option value=(stars) { (stars) " of 5" } }
                    }
                    button { "Rate it" }
                }
            }
            p.price { (text(line.total())) }
        }
    }
}

/// The delivery address, the phone number and the e-mail address.
pub(super) fn destination(order: &Order) -> Markup {
    let address = order.details.destination.as_ref();
    let phone = address.map(|it| &it.phone).filter(|it| !it.is_empty());
    html! {
        p.text dir="auto" { (order.address) }
        @if let Some(phone) = phone { p.quiet { "Phone " bdi { (phone) } } }
        @if let Some((local, domain)) = order.details.email.split_once('@') {
            p.email { a href=(format_args!("mailto:{}@{domain}", in_address(local))) { (order.details.email) } }
        }
    }
}

/// The shipping charge, the tracking number and the refunds of a seller's part.
pub(super) fn part_details(order: &Order, seller: &Party) -> Markup {
    let text = |minor| Money::new(minor, order.currency).to_string();
    html! {
        dl.sums {
            @if let Some(charge) = order.details.shipping.get(seller) {
                dt { "Shipping: " bdi { (charge.method) } }
                dd { @if charge.price == 0 { "Free" } @else { (text(charge.price)) } }
            }
            @for refund in order.refunds_of(seller) {
                @let units: i64 = refund.returned.values().sum();
                dt {
                    @if refund.amount > 0 { "Refund" } @else { "Return" }
                    @if !refund.reason.is_empty() { ": " bdi { (refund.reason) } }
                    br;
                    span.quiet.small { (refund.id) ", " (date(refund.at)) @if units > 0 { ", " (units) " returned" } }
                }
                dd { @if refund.amount > 0 { "\u{2212}" (text(refund.amount)) } }
            }
            @if order.reversed(seller) > 0 {
                dt { "Refund or dispute at the payment provider" }
                dd { "\u{2212}" (text(order.reversed(seller))) }
            }
        }
        @if let Some(tracking) = order.details.tracking.get(seller) {
            p.notice {
                "Tracking: " strong { bdi { (tracking.label()) } }
                @if !tracking.url.is_empty() { " " a href=(tracking.url) rel="noreferrer" { "Track the parcel" } }
            }
        }
    }
}

fn sums(order: &Order) -> Markup {
    html! {
        @if let Some(coupon) = &order.coupon { p.quiet { "With coupon " (coupon) } }
        p.total { "Total " strong { (amount(order)) } }
        (money(&Balance::of(order)))
    }
}

/// The line in which every page states an order's money.
pub(super) fn money(balance: &Balance) -> Markup {
    html! { p.balance { "Payment: " (balance.to_string()) "." } }
}
