//! A seller's coupons.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use market_core::coupon::{self, Coupon, Off};
use market_core::{Currency, Money, Party, Refusal, Transaction};
use maud::{Markup, html};

use super::Seller;
use crate::counter::now;
use crate::web::fields::Fields;
use crate::web::frame::date;
use crate::web::{Page, Site, see};

/// The longest validity of a coupon, in days.
const DAYS_MAX: i64 = 3_650;

pub(super) fn section(
    coupons: &[(Box<str>, Coupon)],
    currency: Currency,
    typed: &Fields,
) -> Markup {
    html! {
        section {
            h2 { "Coupons" }
            ul.lines { @for (code, coupon) in coupons { (row(code, coupon, currency, "/desk/coupons/end")) } }
            (form("/desk/coupons", typed, &html! {}))
        }
    }
}

/// A coupon, with a button that posts its code to `end_action`.
pub(in crate::web) fn row(
    code: &str,
    coupon: &Coupon,
    currency: Currency,
    end_action: &str,
) -> Markup {
    let has_ended = coupon.until.is_some_and(|until| until <= now());
    html! {
        li {
            div {
                strong { (code) } " takes " (off(coupon.off)) " off"
                @if coupon.least > 0 { " orders of " (Money::new(coupon.least, currency).to_string()) " or more" }
                @if let Some(until) = coupon.until {
                    @if has_ended { ", ended " } @else { ", until " }
                    (date(until))
                }
                p.quiet { "Used " (coupon.used) " of " (coupon.uses_max) " times, for items of " bdi { (coupon.seller.name()) } }
            }
            @if !has_ended {
                form method="post" action=(end_action) { button name="code" value=(code) { "Deactivate" } }
            }
        }
    }
}

/// The form for a new coupon, with `extra` fields. It keeps the values of a refused attempt.
pub(in crate::web) fn form(action: &str, typed: &Fields, extra: &Markup) -> Markup {
    let is_retry = typed.get("off").is_some();
    let value = |name: &str| typed.get(name).filter(|_| is_retry);
    html! {
        details open[is_retry] {
            summary { "Create a coupon" }
            form.goods method="post" action=(action) {
                label { "Code" input name="code" value=[value("code")] required maxlength="40" autocomplete="off"; }
                (extra)
                label { "Discount, such as 10% or 5" input name="off" value=[value("off")] required autocomplete="off"; }
                label { "Minimum order value" input name="least" value=[value("least")] inputmode="decimal"; }
                label { "Total uses" input type="number" name="uses" value=(value("uses").unwrap_or("100")) min="1" required; }
                label { "Uses per buyer" input type="number" name="each" value=(value("each").unwrap_or("1")) min="1" required; }
                label {
                    "Days of validity"
                    input type="number" name="days" value=(value("days").unwrap_or("30")) min="1" max=(DAYS_MAX) required;
                }
                button { "Create" }
            }
        }
    }
}

fn off(off: Off) -> String {
    match off {
        Off::Percent(percent) => format!("{percent}%"),
        Off::Amount(amount) => amount.to_string(),
    }
}

pub(in crate::web) fn read(
    fields: &Fields,
    seller: Party,
    currency: Currency,
) -> Result<Coupon, Refusal> {
    let off = fields.text("off");
    let off = match off.strip_suffix('%') {
        Some(percent) => {
            let percent = percent.trim().parse().ok();
            let percent = percent.filter(|percent| (1..=100).contains(percent));
            Off::Percent(
                percent.ok_or_else(|| Refusal::invalid("a discount must be from 1% to 100%"))?,
            )
        }
        None => Off::Amount(Money::parse(off, currency)?),
    };
    let least = fields.optional_money("least", currency)?.unwrap_or(0);
    let count = |name: &str, label: &str| -> Result<u64, Refusal> {
        let count = u64::try_from(fields.number(name, label)?).ok();
        count.ok_or_else(|| Refusal::invalid(format!("{label}: write a number above 0")))
    };
    let days = fields.number("days", "Days")?.clamp(1, DAYS_MAX).unsigned_abs();
    Ok(Coupon {
        seller,
        off,
        least,
        until: Some(now().after(Duration::from_secs(days * 86_400))),
        uses_max: count("uses", "Total uses")?,
        buyer_uses_max: count("each", "Uses per buyer")?,
        used: 0,
        pending: Vec::new(),
    })
}

pub(in crate::web) async fn issue(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    fields: Fields,
) -> Page {
    site.check_seller(&member).await?;
    let made = async {
        let coupon = read(&fields, member.party.clone(), site.shop.currency)?;
        let code = fields.text("code").to_owned();
        let rule = move |txn: &mut Transaction<'_>| coupon::issue(txn, &code, &coupon);
        site.shop.counter.run(rule).await
    };
    match made.await {
        Ok(()) => Ok(see("/desk")),
        Err(refusal) => site.desk_page(&member, &fields, Some(&refusal)).await,
    }
}

pub(in crate::web) async fn end(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    fields: Fields,
) -> Page {
    let (seller, code) = (member.party.clone(), fields.text("code").to_owned());
    let rule = move |txn: &mut Transaction<'_>| coupon::end(txn, &seller, &code);
    match site.shop.counter.run(rule).await {
        Ok(()) => Ok(see("/desk")),
        Err(refusal) => site.desk_page(&member, &fields, Some(&refusal)).await,
    }
}
