//! The searchable list of orders and its CSV export: a seller's own, or all for an administrator.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse as _;
use market_core::balance::Balance;
use market_core::order::{Order, OrderId};
use market_core::report::{Filter, HEADER, Status};
use market_core::{Moment, Party, Refusal};
use maud::{Markup, html};

use super::admin::{self, Admin};
use super::dashboard::order::{badge, customer, link};
use super::dashboard::{self, Seller};
use super::fields::{Fields, QueryFields, in_address};
use super::frame::{date, more};
use super::visitor::Member;
use super::{Page, Site};

/// Orders on a page.
const SHOWN_MAX: usize = 50;

pub(super) async fn all(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    QueryFields(asked): QueryFields,
) -> Page {
    order_list(&site, &member, None, &asked).await
}

pub(super) async fn own(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    QueryFields(asked): QueryFields,
) -> Page {
    site.check_seller(&member).await?;
    order_list(&site, &member, Some(&member.party), &asked).await
}

async fn order_list(site: &Site, member: &Member, seller: Option<&Party>, asked: &Fields) -> Page {
    let names = ["from", "to", "status", "q"];
    let [from, to, status, text] = names.map(|name| asked.text(name));
    let path = seller.map_or("/admin/orders", |_| "/desk/orders");
    let tabs = seller.map_or_else(|| admin::tabs(path), |_| dashboard::tabs(path));
    let head = html! { (tabs) h1 { "Orders" } (filters(path, asked)) };
    let frame = site.frame(&member.visitor()).await?;
    let mut filter = match Filter::parse(from, to, status, text) {
        Ok(filter) => filter,
        Err(refusal) => return Ok(frame.page_with("Orders", Some(&refusal), &head)),
    };
    filter.seller = seller.cloned();
    let records = &site.shop.records;
    if asked.has("csv") {
        let csv = HEADER.to_owned() + &records.export_orders(&filter).await?.concat();
        let headers = [
            (header::CONTENT_TYPE, "text/csv; charset=utf-8"),
            (header::CONTENT_DISPOSITION, "attachment; filename=\"orders.csv\""),
            (header::CACHE_CONTROL, "no-store"),
        ];
        return Ok((headers, csv).into_response());
    }
    let before = asked.has("before").then(|| position(asked.text("before")));
    let before = before.transpose()?;
    let page = records.orders(&filter, before.as_ref(), SHOWN_MAX).await?;
    let query = names.map(|name| format!("{name}={}&", in_address(asked.text(name))));
    let next = page.next.map(|(at, id)| format!("{}.{id}", at.as_millis()));
    let main = html! {
        (head)
        @if page.count == 0 {
            p.empty { "No orders match." }
        } @else {
            p.quiet { (page.count) @if page.count == 1 { " order" } @else { " orders" } }
        }
        ul.lines { @for (buyer, order) in &page.orders { (row(buyer, order, &filter)) } }
        (more(&format!("{path}?{}before=", query.concat()), next, "Earlier orders"))
    };
    Ok(frame.page("Orders", &main))
}

fn position(text: &str) -> Result<(Moment, OrderId), Refusal> {
    let parts = text.split_once('.');
    let parts = parts.and_then(|(at, id)| Some((at.parse().ok()?, id)));
    let (at, id) = parts.ok_or_else(|| Refusal::Unknown("such page".into()))?;
    Ok((Moment::from_millis(at), OrderId::typed(id)))
}

fn filters(path: &str, asked: &Fields) -> Markup {
    html! {
        form.filters action=(path) {
            label.wide { "Number, buyer, address, phone, e-mail or SKU" input type="search" name="q" value=(asked.text("q")) dir="auto"; }
            label { "From (UTC)" input type="date" name="from" value=(asked.text("from")); }
            label { "To" input type="date" name="to" value=(asked.text("to")); }
            label {
                "Status"
                select name="status" {
                    option value="" { "any" }
                    @for name in Status::ALL.map(Status::name) { option selected[asked.text("status") == name] { (name) } }
                }
            }
            div.actions { button.strong { "Show" } button name="csv" value="yes" { "Export CSV" } }
        }
    }
}

fn row(buyer: &Party, order: &Order, filter: &Filter) -> Markup {
    let sellers = filter.parts(buyer, order);
    let total = Balance::of_parts(order, &sellers).remaining;
    let lines = sellers.iter().flat_map(|seller| order.lines_of(seller));
    let lines = lines.map(|line| format!("{} \u{d7} {}", line.quantity, line.name));
    let mut badges = Vec::from_iter(sellers.iter().map(|seller| badge(order, seller)));
    badges.sort_by(|a, b| a.0.cmp(&b.0));
    badges.dedup_by(|a, b| a.0 == b.0);
    html! {
        li {
            div {
                p { a.name href=(link(buyer, &order.id)) { (order.id.as_str()) } " \u{b7} " bdi { (customer(buyer, order)) } }
                p.clip dir="auto" { (Vec::from_iter(lines).join(" \u{b7} ")) }
                p.quiet.small { (date(order.at)) }
            }
            p { @for badge in &badges { (badge) " " } }
            p.price { (total.to_string()) }
        }
    }
}
