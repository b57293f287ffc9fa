//! A seller's shipping rates.

use std::sync::Arc;

use axum::extract::State;
use market_core::address::Country;
use market_core::shipping::{Rate, Rates, put_rate, remove_rate};
use market_core::{Currency, Money, Refusal, Transaction};
use maud::{Markup, html};

use super::{Seller, tabs};
use crate::web::fields::Fields;
use crate::web::visitor::Member;
use crate::web::{Page, Site, see};

const PATH: &str = "/desk/shipping";

/// Countries that a summary names; of more it gives the number.
const NAMED_MAX: usize = 4;

pub(in crate::web) async fn show(State(site): State<Arc<Site>>, Seller(member): Seller) -> Page {
    site.check_seller(&member).await?;
    rates_page(&site, &member, &Fields::default(), None).await
}

/// Adds, replaces or removes a rate.
pub(in crate::web) async fn change(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    fields: Fields,
) -> Page {
    site.check_seller(&member).await?;
    let (seller, id) = (member.party.clone(), fields.id("rate").ok());
    let removed = id.filter(|_| fields.has("remove"));
    let rate = read(&fields, site.shop.currency);
    let rule = move |txn: &mut Transaction<'_>| match removed {
        Some(id) => remove_rate(txn, &seller, id),
        None => put_rate(txn, &seller, id, &rate.clone()?),
    };
    match site.shop.counter.run(rule).await {
        Ok(()) => Ok(see(PATH)),
        Err(refusal) => rates_page(&site, &member, &fields, Some(&refusal)).await,
    }
}

fn read(fields: &Fields, currency: Currency) -> Result<Rate, Refusal> {
    Ok(Rate {
        name: fields.text("name").into(),
        countries: Country::parse_list(fields.text("countries"))?,
        price: fields.money("price", currency)?,
        per_extra_unit: fields.optional_money("extra", currency)?.unwrap_or(0),
        free_from: fields.optional_money("free", currency)?,
    })
}

async fn rates_page(
    site: &Site,
    member: &Member,
    typed: &Fields,
    trouble: Option<&Refusal>,
) -> Page {
    let rates = site.shop.records.get::<Rates>(&member.party).await?;
    let (rates, currency) = (rates.unwrap_or_default().list, site.shop.currency);
    let edited = typed.id("rate").ok();
    let edited = edited.filter(|id| rates.iter().any(|(other, _)| other == id));
    let none = Fields::default();
    // The values of a rate that no longer exists are offered as a new one.
    let is_new = edited.is_none() && trouble.is_some() && !typed.has("remove");
    let main = html! {
        (tabs(PATH))
        h1 { "Shipping rates" }
        @if rates.is_empty() {
            p.notice { "You have no rates, so you ship everywhere at no charge." }
        } @else {
            p.quiet { "Buyers choose among the rates for their country. You do not ship to countries without one." }
        }
        @for (id, rate) in &rates {
            details.part open[edited == Some(*id)] {
                summary { (describe(rate, &rates)) }
                @if rate.price.currency != currency { p.out { "Applies only to items in " (rate.price.currency.code()) "." } }
                (form(Some((*id, rate)), if edited == Some(*id) { typed } else { &none }, currency))
            }
        }
        section { h2 { "Add a rate" } (form(None, if is_new { typed } else { &none }, currency)) }
    };
    let frame = site.frame(&member.visitor()).await?;
    Ok(frame.page_with("Shipping rates", trouble, &main))
}

fn form(stored: Option<(u64, &Rate)>, typed: &Fields, currency: Currency) -> Markup {
    let value = |name: &str, text: &dyn Fn(&Rate) -> String| {
        let typed = typed.get(name).map(str::to_owned);
        typed.or_else(|| stored.map(|(_, rate)| text(rate)))
    };
    let amount = |minor: Option<i64>, rate: &Rate| {
        minor.map_or_else(String::new, |it| Money::new(it, rate.price.currency).decimal())
    };
    let codes = |rate: &Rate| Vec::from_iter(rate.countries.iter().map(Country::code)).join(", ");
    html! {
        form.goods method="post" action=(PATH) {
            @if let Some((id, _)) = stored { input type="hidden" name="rate" value=(id); }
            label {
                "Name"
                input name="name" value=[value("name", &|it| it.name.to_string())] required maxlength="100"
                    placeholder="Standard, 3 to 5 days" dir="auto";
            }
            label {
                "Countries"
                input name="countries" value=[value("countries", &codes)] placeholder="US, Canada, EU";
                small { "Names or two-letter codes. Leave it empty for all countries that no other rate names." }
            }
            div.pair {
                label {
                    "Price, in " (currency.code())
                    input name="price" value=[value("price", &|it| it.price.decimal())] required inputmode="decimal";
                }
                label {
                    "Each further unit"
                    input name="extra" value=[value("extra", &|it| amount(Some(it.per_extra_unit), it))] inputmode="decimal";
                }
            }
            label {
                "Free for orders from (optional)"
                input name="free" value=[value("free", &|it| amount(it.free_from, it))] inputmode="decimal";
            }
            div.actions {
                @if stored.is_some() {
                    button.strong { "Save" }
                    button name="remove" value="yes" formnovalidate { "Remove" }
                } @else {
                    button.strong { "Add the rate" }
                }
            }
        }
    }
}

fn describe(rate: &Rate, all: &[(u64, Rate)]) -> Markup {
    let money = |minor| Money::new(minor, rate.price.currency).to_string();
    let is_worldwide = all.iter().all(|(_, it)| it.countries.is_empty());
    let names: Vec<&str> = rate.countries.iter().map(Country::name).collect();
    html! {
        strong { bdi { (rate.name) } } ": "
        @if rate.price.minor == 0 { "free" } @else { (rate.price.to_string()) }
        @if rate.per_extra_unit > 0 { " + " (money(rate.per_extra_unit)) " per further unit" }
        @if let Some(least) = rate.free_from { ", free from " (money(least)) }
        " "
        span.quiet title=[(names.len() > NAMED_MAX).then(|| names.join(", "))] {
            @match names.len() {
                0 => @if is_worldwide { "(worldwide)" } @else { "(any other country)" },
                1..=NAMED_MAX => { "(" (names.join(", ")) ")" },
                count => { "(" (count) " countries)" },
            }
        }
    }
}

/// The rates, for an item's page.
pub(in crate::web) fn summary(rates: &Rates) -> Markup {
    html! {
        @if !rates.list.is_empty() {
            details.rates {
                summary { "Shipping rates" }
                ul { @for (_, rate) in &rates.list { li { (describe(rate, &rates.list)) } } }
            }
        }
    }
}
