//! All sellers' coupons.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use market_core::coupon::{self, Coupon};
use market_core::{Key, Refusal, Transaction, decode};
use maud::html;

use super::Admin;
use crate::accounts::party_of;
use crate::web::dashboard::coupons::{form, read, row};
use crate::web::fields::{Fields, QueryFields};
use crate::web::frame::more;
use crate::web::visitor::Member;
use crate::web::{Page, Site, see};

const PATH: &str = "/admin/coupons";

/// Coupons on a page.
const SHOWN_MAX: usize = 100;

pub(super) async fn list(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    QueryFields(asked): QueryFields,
) -> Page {
    coupons_page(&site, &member, &asked, None).await
}

/// Issues a coupon for a seller, or ends one.
pub(super) async fn act(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    fields: Fields,
) -> Page {
    let (shop, code) = (&site.shop, fields.text("code").to_owned());
    let done = async {
        if fields.get("off").is_some() {
            let seller = party_of(&site.person(fields.text("seller")).await?);
            let coupon = read(&fields, seller, shop.currency)?;
            let rule = move |txn: &mut Transaction<'_>| coupon::issue(txn, &code, &coupon);
            return shop.counter.run(rule).await;
        }
        let found = shop.records.get::<Coupon>(&code).await?;
        let found = found.ok_or_else(|| Refusal::Unknown(format!("coupon {code}").into()))?;
        let rule = move |txn: &mut Transaction<'_>| coupon::end(txn, &found.seller, &code);
        shop.counter.run(rule).await
    };
    match done.await {
        Ok(()) => Ok(see(PATH)),
        Err(refusal) => coupons_page(&site, &member, &fields, Some(&refusal)).await,
    }
}

async fn coupons_page(
    site: &Site,
    member: &Member,
    asked: &Fields,
    trouble: Option<&Refusal>,
) -> Page {
    let (mut coupons, mut has_more) = (BTreeMap::new(), false);
    let mut pages = site.shop.records.under(Key::prefixes("coupon"));
    while let Some(page) = pages.next().await? {
        for (key, found) in page {
            let key = Key::from(&*String::from_utf8_lossy(&key));
            if let Some(code) = key.first_part().filter(|it| **it > *asked.text("after")) {
                coupons.insert(code, decode::<Coupon>(key.as_str(), &found.value)?);
            }
            if coupons.len() > SHOWN_MAX {
                has_more = coupons.pop_last().is_some();
            }
        }
    }
    let next = coupons.keys().next_back().filter(|_| has_more);
    let settings = site.shop.catalogue.settings();
    let seller = settings.owner.as_ref().map_or("", |owner| owner.name());
    let seller = html! {
        label { "For the items of this seller" input name="seller" value=(asked.get("seller").unwrap_or(seller)) required dir="auto"; }
    };
    let main = html! {
        @if coupons.is_empty() { p.empty { "There are no coupons yet." } }
        ul.lines {
            @for (code, coupon) in &coupons { (row(code, coupon, site.shop.currency, PATH)) }
        }
        (more(&format!("{PATH}?after="), next, "More coupons"))
        (form(PATH, asked, &seller))
    };
    site.admin_page(member, (PATH, "Coupons"), trouble, &main).await
}
