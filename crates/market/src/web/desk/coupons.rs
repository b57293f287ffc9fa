//! A seller's coupons.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use market_core::coupon::{self, Coupon, Off};
use market_core::{Currency, Draft, Money, Party, Refusal};
use maud::{Markup, html};

use crate::counter::now;
use crate::web::fields::Fields;
use crate::web::frame::date;
use crate::web::visitor::Member;
use crate::web::{Page, Site, see};

/// The longest time a coupon may be good for, in days.
const DAYS_MAX: i64 = 3_650;

pub(super) fn section(coupons: &[(Box<str>, Coupon)], currency: Currency) -> Markup {
    html! {
        section {
            h2 { "Coupons" }
            ul.lines {
                @for (code, coupon) in coupons {
                    @let has_ended = coupon.until.is_some_and(|until| until <= now());
                    li {
                        div {
                            strong { (code) } " takes " (off(coupon.off)) " off"
                            @if coupon.least > 0 { " orders of " (Money::new(coupon.least, currency).to_string()) " or more" }
                            @if let Some(until) = coupon.until {
                                @if has_ended { ", ended " } @else { ", until " }
                                (date(until))
                            }
                        }
                        @if !has_ended {
                            form method="post" action="/desk/coupons/end" {
                                button name="code" value=(code) { "End it now" }
                            }
                        }
                        p.quiet { "Used " (coupon.used) " of " (coupon.uses_max) " times" }
                    }
                }
            }
            details {
                summary { "Make a coupon" }
                form.goods method="post" action="/desk/coupons" {
                    label { "Code" input name="code" required maxlength="40" autocomplete="off"; }
                    label { "Takes off, such as 10% or 5.00" input name="off" required autocomplete="off"; }
                    label { "For orders of at least" input name="least" inputmode="decimal"; }
                    label { "How often in all" input type="number" name="uses" value="100" min="1" required; }
                    label { "How often for one buyer" input type="number" name="each" value="1" min="1" required; }
                    label { "Good for so many days" input type="number" name="days" value="30" min="1" max=(DAYS_MAX) required; }
                    button { "Make it" }
                }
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

fn read(fields: &Fields, seller: Party, currency: Currency) -> Result<Coupon, Refusal> {
    let off = fields.text("off");
    let off = match off.strip_suffix('%') {
        Some(percent) => {
            let percent = percent.trim().parse().ok();
            let percent = percent.filter(|percent| (1..=100).contains(percent));
            Off::Percent(percent.ok_or_else(|| Refusal::invalid("it takes 1% to 100% off"))?)
        }
        None => Off::Amount(Money::parse(off, currency)?),
    };
    let least = if fields.has("least") {
        fields.money("least", currency)?.minor
    } else {
        0
    };
    let count = |name: &str, label: &str| -> Result<u64, Refusal> {
        let count = u64::try_from(fields.number(name, label)?).ok();
        count.ok_or_else(|| Refusal::invalid(format!("{label}: write a number above 0")))
    };
    let days = fields
        .number("days", "Days")?
        .clamp(1, DAYS_MAX)
        .unsigned_abs();
    Ok(Coupon {
        seller,
        off,
        least,
        until: Some(now().after(Duration::from_secs(days * 86_400))),
        uses_max: count("uses", "How often in all")?,
        buyer_uses_max: count("each", "How often for one buyer")?,
        used: 0,
        pending: Vec::new(),
    })
}

pub(in crate::web) async fn issue(
    State(site): State<Arc<Site>>,
    member: Member,
    fields: Fields,
) -> Page {
    site.check_seller(&member).await?;
    let made = async {
        let coupon = read(&fields, member.party.clone(), site.shop.currency)?;
        let code = fields.text("code").to_owned();
        let rule = move |draft: &mut Draft<'_>| coupon::issue(draft, &code, &coupon);
        site.shop.counter.run(rule).await
    };
    match made.await {
        Ok(()) => Ok(see("/desk")),
        Err(refusal) => site.desk_refusal(&member, &refusal).await,
    }
}

pub(in crate::web) async fn end(
    State(site): State<Arc<Site>>,
    member: Member,
    fields: Fields,
) -> Page {
    let (seller, code) = (member.party.clone(), fields.text("code").to_owned());
    let rule = move |draft: &mut Draft<'_>| coupon::end(draft, &seller, &code);
    match site.shop.counter.run(rule).await {
        Ok(()) => Ok(see("/desk")),
        Err(refusal) => site.desk_refusal(&member, &refusal).await,
    }
}
