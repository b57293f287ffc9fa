//! One order as its seller or an administrator manages it: shipping, cancellation and refunds.

use std::sync::Arc;

use axum::extract::State;
use market_core::balance::{Balance, Standing};
use market_core::delivery::cancel_part;
use market_core::guest::correct_email;
use market_core::order::{Order, OrderId, PartState, Pay};
use market_core::payment::direct::{mark_received, mark_returned};
use market_core::refund::{Request, grant};
use market_core::report::Status;
use market_core::shipping::{Tracking, ship_tracked};
use market_core::wish::FanId;
use market_core::{Money, Party, Refusal, Transaction};
use maud::{Markup, html};

use super::Seller;
use crate::integrations::random_id;
use crate::web::fields::{Fields, QueryFields, in_address, shown};
use crate::web::frame::date;
use crate::web::orders::{destination, failed_refunds, money, part_details};
use crate::web::visitor::Member;
use crate::web::{Page, Site, see};

/// The prefix of the fields with the units to restock, by item.
const RESTOCK: &str = "restock-";

/// The URL of an order's page.
pub(in crate::web) fn link(buyer: &Party, order: &OrderId) -> String {
    let (buyer, order) = (in_address(buyer.id()), in_address(order.as_str()));
    format!("/desk/order?buyer={buyer}&order={order}")
}

fn order_id(fields: &Fields) -> Result<(Party, OrderId), Refusal> {
    let buyer = Party::of_id(fields.text("buyer"));
    let buyer = buyer.ok_or_else(|| Refusal::Unknown("such buyer".into()))?;
    Ok((buyer, OrderId::typed(fields.text("order"))))
}

pub(in crate::web) async fn show(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    QueryFields(asked): QueryFields,
) -> Page {
    let (id, none) = (order_id(&asked)?, Fields::default());
    managed_page(&site, &member, &id, &none, None).await
}

/// Ships, cancels or refunds a seller's part of an order, or records its direct payment.
pub(in crate::web) async fn act(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    fields: Fields,
) -> Page {
    let id = order_id(&fields)?;
    if fields.text("do") == "email" {
        return match change_email(&site, &member, &id, fields.text("email")).await {
            Ok(()) => Ok(see(&link(&id.0, &id.1))),
            Err(refusal) => managed_page(&site, &member, &id, &fields, Some(&refusal)).await,
        };
    }
    // Only the order's own page names the seller.
    let named = Party::of_id(fields.text("seller")).filter(|it| member.may_change(it));
    let back = named.as_ref().map_or_else(|| "/desk".to_owned(), |_| link(&id.0, &id.1));
    let seller = named.unwrap_or_else(|| member.party.clone());
    match act_on(&site, member.party.clone(), seller, id.clone(), &fields).await {
        Ok(fans) => {
            for fan in fans {
                site.shop.tell(Some(fan));
            }
            Ok(see(&back))
        }
        Err(refusal) => managed_page(&site, &member, &id, &fields, Some(&refusal)).await,
    }
}

/// Corrects the e-mail address. Its messages link to the whole order, so the member must manage all
/// of its parts.
async fn change_email(
    site: &Site,
    member: &Member,
    id: &(Party, OrderId),
    email: &str,
) -> Result<(), Refusal> {
    let order = site.shop.records.get::<Order>(id).await?;
    if !order.is_some_and(|it| it.lines.iter().all(|line| member.may_change(&line.seller))) {
        let why = "only an administrator can change the address of an order with several sellers";
        return Err(Refusal::Forbidden(why.into()));
    }
    let (id, email, token) = (id.clone(), email.to_owned(), random_id());
    site.shop.counter.run(move |txn| correct_email(txn, &id, &email, &token)).await
}

fn email_form(buyer: &Party, order: &Order, typed: &Fields) -> Markup {
    html! {
        details open[typed.text("do") == "email"] {
            summary { "Correct the e-mail address" }
            form.goods method="post" action="/desk/orders" {
                input type="hidden" name="buyer" value=(buyer.id());
                input type="hidden" name="order" value=(order.id.as_str());
                label {
                    "E-mail address"
                    input type="email" name="email" value=(typed.get("email").unwrap_or(&order.details.email)) required maxlength="254";
                    @if buyer.is_guest() { small { "The order gets a new link, and the old one stops working." } }
                }
                button name="do" value="email" { "Save" }
            }
        }
    }
}

fn tracking(fields: &Fields, prefix: &str) -> Tracking {
    let text = |name: &str| fields.text(&format!("{prefix}{name}")).into();
    Tracking { carrier: text("carrier"), number: text("number"), url: text("url") }
}

async fn act_on(
    site: &Site,
    by: Party,
    seller: Party,
    id: (Party, OrderId),
    fields: &Fields,
) -> Result<Vec<FanId>, Refusal> {
    let counter = &site.shop.counter;
    match fields.text("do") {
        "sent" => {
            let (shown, typed) = (tracking(fields, "shown-"), tracking(fields, ""));
            let rule =
                move |txn: &mut Transaction<'_>| ship_tracked(txn, &seller, &id, &shown, &typed);
            counter.run(rule).await.map(|()| Vec::new())
        }
        action @ ("received" | "not-received") => {
            let is_received = action == "received";
            let rule =
                move |txn: &mut Transaction<'_>| mark_received(txn, &seller, &id, is_received);
            counter.run(rule).await.map(|()| Vec::new())
        }
        "returned" => {
            counter.run(move |txn| mark_returned(txn, &seller, &id)).await.map(|()| Vec::new())
        }
        "cancel" => {
            let key = id.clone();
            let rule = move |txn: &mut Transaction<'_>| cancel_part(txn, &by, &seller, &key);
            let fans = counter.run(rule).await?;
            site.expire_checkout(&id).await?;
            Ok(fans)
        }
        "refund" => {
            let order = site.shop.records.get::<Order>(&id).await?;
            let currency = order.map_or(site.shop.currency, |it| it.currency);
            let mut request = Request {
                shown: usize::try_from(fields.id("refunds")?).unwrap_or(usize::MAX),
                amount: fields.optional_money("amount", currency)?.unwrap_or(0),
                reason: fields.text("reason").to_owned(),
                ..Request::default()
            };
            for (item, _) in fields.with_prefix(RESTOCK).filter(|it| !it.1.is_empty()) {
                let units = fields.number(&format!("{RESTOCK}{item}"), "Units to restock")?;
                let item = item.parse().map_err(|_| Refusal::Unknown("such item".into()))?;
                request.returned.insert(item, units);
            }
            let rule = move |txn: &mut Transaction<'_>| grant(txn, &seller, &id, &request);
            counter.run(rule).await
        }
        _ => Err(Refusal::invalid("the form names no action: reload the page")),
    }
}

async fn managed_page(
    site: &Site,
    member: &Member,
    id: &(Party, OrderId),
    typed: &Fields,
    trouble: Option<&Refusal>,
) -> Page {
    let (records, (buyer, number)) = (&site.shop.records, id);
    let order = records.get::<Order>(id).await?;
    let order = order.filter(|it| it.lines.iter().any(|line| member.may_change(&line.seller)));
    let order = order.ok_or_else(|| Refusal::Unknown(format!("order {number}").into()))?;
    let mut found = [(buyer.clone(), order)];
    records.add_emails(&mut found).await?;
    let [(_, order)] = found;
    let mut sellers = order.sellers();
    sellers.retain(|(seller, _)| member.may_change(seller));
    // Payments concern the whole order, so they are shown only with all its parts.
    let is_whole = sellers.len() == order.sellers().len();
    let failed = failed_refunds(&order);
    let (none, edited) = (Fields::default(), Party::of_id(typed.text("seller")));
    let edited = edited.as_ref().unwrap_or(&member.party);
    let main = html! {
        h1 { "Order " (number.as_str()) }
        p.quiet { "Placed by " bdi { (customer(buyer, &order)) } ", " (date(order.at)) }
        div.columns {
            div {
                @for (seller, _) in &sellers {
                    (part(buyer, &order, seller, if *seller == edited { typed } else { &none }))
                }
            }
            aside {
                section.part { h2 { "Ship to" } (destination(&order)) @if is_whole { (email_form(buyer, &order, typed)) } }
                section.part {
                    h2 { "Payment" }
                    (payment(&order, &sellers))
                    @for payment in order.payments.iter().filter(|_| is_whole) {
                        p.quiet { (payment.amount.to_string()) " through " (payment.provider) ", reference " bdi { (payment.reference) } }
                    }
                    (failed)

                }
            }
        }
    };
    let frame = site.frame(&member.visitor()).await?;
    Ok(frame.page_with(&format!("Order {number}"), trouble, &main))
}

/// The state of the payment for these sellers' parts.
fn payment(order: &Order, sellers: &[(&Party, PartState)]) -> Markup {
    let sellers = Vec::from_iter(sellers.iter().map(|(seller, _)| *seller));
    html! {
        (money(&Balance::of_parts(order, &sellers)))
        @if order.pay == Pay::Direct { p.quiet { "The buyer pays the seller directly." } }
        @if let Pay::Due { provider, .. } = &order.pay { p.quiet { "The buyer pays through " (provider) "." } }
        @for seller in sellers {
            @if let Some(receipt) = order.details.receipts.get(seller) {
                p.quiet { "Payment received by " bdi { (seller.name()) } ", " (date(receipt.at)) "." }
            }
        }
        (reversals(order))
    }
}

/// Names an order's owner. A guest is known by the recipient's name, or else by the e-mail address.
pub(in crate::web) fn customer(placed_by: &Party, order: &Order) -> String {
    let owner = order.owner(placed_by);
    if !owner.is_guest() {
        return owner.to_string();
    }
    let name = order.details.destination.as_ref().map_or(&order.details.email, |it| &it.name);
    format!("{name} (guest)")
}

/// The refunds and disputes that the order's own cancellations and credits do not explain.
pub(in crate::web) fn reversals(order: &Order) -> Markup {
    html! {
        @for reversal in order.details.reversals.all().iter().filter(|it| it.is_external()) {
            p.few { (Money::new(reversal.amount, order.currency).to_string()) " " (reversal.state.describe()) "." }
        }
        @if order.details.reversals.is_disputed() {
            p.trouble { "Do not ship or pay anything back. Respond to the dispute at the payment provider." }
        }
    }
}

/// The button that records a seller's direct payment or its return, or takes a payment back.
pub(super) fn receipt_button(order: &Order, seller: &Party) -> Markup {
    let Balance { due, paid, refunded, pending, .. } = Balance::of_part(order, seller);
    html! {
        @if pending.minor > 0 {
            p.few { "This part is cancelled: return " (pending.to_string()) " yourself." }
            button name="do" value="returned" { "I have returned it" }
        } @else if due.minor > 0 {
            button name="do" value="received" { "Payment received" }
        } @else if paid.minor > 0 && refunded.minor == 0 {
            button name="do" value="not-received" { "Undo \u{201c}payment received\u{201d}" }
        }
    }
}

/// The state of the goods and of the money of a seller's part, as coloured labels.
pub(in crate::web) fn badge(order: &Order, seller: &Party) -> Markup {
    let goods = match Status::of(order, seller) {
        Status::Unpaid => "waiting",
        Status::Refunded => Status::Shipped.name(),
        status => status.name(),
    };
    let standing = Balance::of_part(order, seller).standing;
    let colour = match standing {
        Standing::Paid => "shipped",
        Standing::NothingToPay | Standing::Refunded | Standing::PartlyRefunded => "",
        _ => "open",
    };
    html! { span.tag.(goods) { (goods) } " " span.tag.(colour) { (standing.label()) } }
}

fn part(buyer: &Party, order: &Order, seller: &Party, typed: &Fields) -> Markup {
    let (status, balance) = (Status::of(order, seller), Balance::of_part(order, seller));
    let text = |minor| Money::new(minor, order.currency).to_string();
    let form = |fields: Markup| {
        html! {
            form.goods method="post" action="/desk/orders" {
                input type="hidden" name="buyer" value=(buyer.id());
                input type="hidden" name="order" value=(order.id.as_str());
                input type="hidden" name="seller" value=(seller.id());
                (fields)
            }
        }
    };
    let is_shipped = order.part(seller) == PartState::Shipped;
    let is_exhausted = order.refundable(seller).minor == 0
        && order.lines_of(seller).all(|it| order.returned(it.item) == it.quantity);
    html! {
        section.part {
            h2 { bdi { (seller.name()) } " " (badge(order, seller)) }
            ul.lines {
                @for line in order.lines_of(seller) {
                    li {
                        div {
                            a.name dir="auto" href=(format_args!("/items/{}", line.item)) { (line.name) }
                            p { (line.quantity) " \u{d7} " (text(line.price))
                                @if line.off > 0 { ", " (text(line.off)) " off" } }
                            @if let Some(sku) = order.details.skus.get(&line.item) { p.quiet { "SKU " bdi { (sku) } } }
                        }
                        p.price { (text(line.total())) }
                    }
                }
            }
            (part_details(order, seller))
            p.total {
                "Total " @if balance.remaining != balance.total { s { (balance.total.to_string()) } " " }
                strong { (balance.remaining.to_string()) }
            }
            @if order.pay == Pay::Direct { (form(receipt_button(order, seller))) }
            @if status == Status::Open && !order.details.reversals.is_disputed() { (form(parcel(order, seller, typed, "Mark as shipped"))) }
            @if matches!(status, Status::Open | Status::Unpaid) {
                details.apart {
                    summary { "Cancel" }
                    (form(html! {
                        @if status == Status::Unpaid && order.sellers().len() > 1 {
                            p { "The order is unpaid, so the other sellers' parts are cancelled too." }
                            button name="do" value="cancel" { "Cancel the whole order" }
                        } @else {
                            p {
                                @if order.pay == Pay::Direct { "The goods return to stock. If you were paid, return the money yourself." }
                                @else { "The goods return to stock, and what is left of a payment is refunded." }
                            }
                            button name="do" value="cancel" { "Cancel this part" }
                        }
                    }))
                }
            }
            @if is_shipped {
                details open[typed.text("do") == "sent"] {
                    summary { "Change the tracking number" }
                    (form(parcel(order, seller, typed, "Save")))
                }
                @if !is_exhausted {
                    details open[typed.text("do") == "refund"] { summary { "Refund" } (form(refund(order, seller, typed))) }
                }
            }
        }
    }
}

fn parcel(order: &Order, seller: &Party, typed: &Fields, button: &str) -> Markup {
    let stored = order.details.tracking.get(seller).cloned();
    let stored = stored.unwrap_or_default();
    let field = |name: &str, label: &str, current: &str| {
        html! { label { (label) input name=(name) value=(typed.merged(name, current)) dir="auto"; } (shown(name, current)) }
    };
    html! {
        div.pair { (field("carrier", "Carrier", &stored.carrier)) (field("number", "Tracking number", &stored.number)) }
        (field("url", "Tracking link (optional)", &stored.url))
        button.strong name="do" value="sent" { (button) }
    }
}

fn refund(order: &Order, seller: &Party, typed: &Fields) -> Markup {
    let left = order.refundable(seller);
    html! {
        input type="hidden" name="refunds" value=(order.refunds_of(seller).count());
        @if Balance::of_part(order, seller).due.minor > 0 {
            p { "Nothing can be refunded, because the payment has not been received. Units can return to stock." }
        } @else {
            label {
                "Amount, up to " (left.to_string())
                input name="amount" value=(typed.get("amount").unwrap_or(&left.decimal())) inputmode="decimal" autocomplete="off";
                @if order.pay == Pay::Direct { small { "You were paid directly, so return the money yourself, and record that here." } }
            }
        }
        @for line in order.lines_of(seller) {
            @let (name, most) = (format!("{RESTOCK}{}", line.item), line.quantity - order.returned(line.item));
            @if most > 0 {
                label {
                    span { "Restock: " bdi { (line.name) } }
                    input type="number" name=(name) value=(typed.get(&name).unwrap_or("0")) min="0" max=(most);
                }
            }
        }
        label { "Reason, shown to the buyer (optional)" input name="reason" value=(typed.text("reason")) maxlength="300" dir="auto"; }
        button.strong name="do" value="refund" { "Issue the refund" }
    }
}
