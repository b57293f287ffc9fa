//! The checkout's address form, shipping choices and totals.

use std::collections::BTreeMap;

use market_core::address::{Address, Country};
use market_core::checkout::Destination;
use market_core::coupon::{Coupon, check_limits};
use market_core::mail::Contact;
use market_core::order::{Latest, Order};
use market_core::shipping::Rates;
use market_core::words::Home;
use market_core::{Currency, Money, Party, Refusal};
use maud::{Markup, html};

use super::Row;
use crate::counter::now;
use crate::web::Site;
use crate::web::fields::Fields;
use crate::web::page_error::sentence;

/// The prefix of the field with a seller's chosen rate, whose value is `ID:PRICE`.
const RATE: &str = "rate-";

/// Reads the address. A script may post free text as `address`, without the other fields.
pub(super) fn destination(fields: &Fields) -> Result<Destination, Refusal> {
    let Some(country) = fields.get("country") else {
        return Ok(Destination::Text(fields.text("address").to_owned()));
    };
    Ok(Destination::Address(Box::new(Address {
        name: fields.text("recipient").into(),
        street: fields.text("address").into(),
        extra: fields.text("extra").into(),
        city: fields.text("city").into(),
        region: fields.text("region").into(),
        postal_code: fields.text("postal-code").into(),
        country: Country::parse(country)?,
        phone: fields.text("phone").into(),
    })))
}

/// Reads each seller's chosen rate. Checkout refuses a seller whose choice is missing.
pub(super) fn chosen_rates(fields: &Fields) -> BTreeMap<Party, (u64, i64)> {
    let chosen = fields.with_prefix(RATE).filter_map(|(seller, value)| {
        let (id, price) = value.split_once(':')?;
        Some((Party::of_id(seller)?, (id.parse().ok()?, price.parse().ok()?)))
    });
    chosen.collect()
}

/// Carries what was typed into the checkout through a page that does not show the checkout.
pub(super) fn kept(typed: &Fields) -> Markup {
    let names = [
        "email",
        "recipient",
        "address",
        "extra",
        "city",
        "postal-code",
        "country",
        "region",
        "phone",
        "coupon",
        "pay",
    ];
    let is_kept = |(name, _): &(&str, &str)| names.contains(name) || name.starts_with(RATE);
    html! { @for (name, value) in typed.with_prefix("").filter(is_kept) { input type="hidden" name=(name) value=(value); } }
}

/// One seller's lines of a cart.
struct Parcel {
    seller: Party,
    units: i64,
    subtotal: i64,
    rates: Rates,
}

/// The checkout as the buyer has filled it in so far.
pub(super) struct Quote<'a> {
    typed: &'a Fields,
    is_guest: bool,
    /// The e-mail address of the account, or of a guest's last order; may be empty.
    email: Box<str>,
    last: Option<Address>,
    /// The last address, if it was free text.
    home: Option<Home>,
    country: Option<Country>,
    currency: Currency,
    parcels: Vec<Parcel>,
    discount: Result<i64, Refusal>,
}

impl Site {
    pub(super) async fn quote<'a>(
        &self,
        buyer: &Party,
        rows: &[Row],
        typed: &'a Fields,
    ) -> Result<Quote<'a>, Refusal> {
        let records = &self.shop.records;
        let (last, home) = (records.get::<Address>(buyer), records.get::<Home>(buyer));
        let (last, home, contact) = tokio::try_join!(last, home, records.get::<Contact>(buyer))?;
        let (is_guest, mut email) = (buyer.is_guest(), contact.unwrap_or_default().address);
        if is_guest
            && let Some(latest) = records.get::<Latest>(buyer).await?
            && let Some(order) = records.get::<Order>(&(buyer.clone(), latest.order)).await?
        {
            email = order.details.email;
        }
        let mut sums: BTreeMap<&Party, (i64, i64)> = BTreeMap::new();
        for row in rows {
            if let Some(item) = row.item.as_ref().filter(|_| !row.is_gone()) {
                let (units, subtotal) = sums.entry(&item.seller).or_default();
                *units += row.line.quantity;
                *subtotal = subtotal.saturating_add(row.price().saturating_mul(row.line.quantity));
            }
        }
        let mut parcels = Vec::new();
        for (seller, (units, subtotal)) in sums {
            parcels.push(Parcel {
                rates: records.get::<Rates>(seller).await?.unwrap_or_default(),
                seller: seller.clone(),
                units,
                subtotal,
            });
        }
        let currency = rows.iter().find_map(Row::currency);
        let currency = currency.unwrap_or(self.shop.currency);
        let code = typed.text("coupon").to_uppercase();
        let discount = if code.is_empty() {
            Ok(0)
        } else if let Some(coupon) = records.get::<Coupon>(&code).await? {
            let parcel = parcels.iter().find(|it| it.seller == coupon.seller);
            let goods = Money::new(parcel.map_or(0, |it| it.subtotal), currency);
            let (buyer, code) = (buyer.clone(), code.clone());
            let email = typed.get("email").unwrap_or(&email).trim().to_owned();
            let discount = coupon.discount(&code, goods, now());
            let limits =
                self.shop.counter.run(move |txn| check_limits(txn, &buyer, &email, &code)).await;
            discount.and_then(|discount| limits.map(|()| discount))
        } else {
            Err(Refusal::Unknown(format!("coupon {code}").into()))
        };
        let country = match typed.get("country") {
            Some(code) => Country::parse(code).ok(),
            None => last.as_ref().map(|last| last.country.clone()),
        };
        Ok(Quote { typed, is_guest, email, last, home, country, currency, parcels, discount })
    }
}

impl Quote<'_> {
    /// The field for the e-mail address.
    pub(super) fn contact(&self) -> Markup {
        html! {
            h2 { "Contact" }
            label {
                "E-mail address"
                input type="email" name="email" value=(self.typed.get("email").unwrap_or(&self.email))
                    required maxlength="254" autocomplete="email";
                @if self.is_guest {
                    small { "You need no account. If you have one, " a href="/sign-in?to=%2Fcart" { "sign in" } "." }
                }
            }
        }
    }

    /// The address fields, with what was typed or else the last address.
    pub(super) fn address(&self) -> Markup {
        let field = |name: &str, label: &str, token: &str, last: fn(&Address) -> &str| {
            let value = self.typed.get(name).or_else(|| self.last.as_ref().map(last));
            let is_required = matches!(name, "recipient" | "address" | "city");
            html! {
                label {
                    (label)
                    input name=(name) value=[value] required[is_required] maxlength="100" dir="auto"
                        autocomplete=(format_args!("shipping {token}"));
                }
            }
        };
        let country = self.country.as_ref().map(Country::code);
        html! {
            @if let Some(home) = &self.home { p.quiet.text dir="auto" { "Your last order went to:\n" (home.address) } }
            (field("recipient", "Full name", "name", |it| &it.name))
            (field("address", "Street and number", "address-line1", |it| &it.street))
            (field("extra", "Apartment, company (optional)", "address-line2", |it| &it.extra))
            div.pair {
                (field("city", "City", "address-level2", |it| &it.city))
                (field("postal-code", "Postal code", "postal-code", |it| &it.postal_code))
            }
            div.pair {
                label {
                    "Country"
                    select name="country" required autocomplete="shipping country" data-review {
                        option value="" { "Choose\u{2026}" }
                        @for (code, name) in Country::all() {
                            option value=(code) selected[country == Some(code)] { (name) }
                        }
                    }
                }
                (field("region", "State, if any", "address-level1", |it| &it.region))
            }
            (field("phone", "Phone, for the carrier (optional)", "tel", |it| &it.phone))
        }
    }

    /// The shipping choices and the totals. `live.js` replaces this element when they change.
    pub(super) fn totals(&self, price_note: &str) -> Markup {
        let money = |minor| Money::new(minor, self.currency).to_string();
        let charged = self.parcels.iter().filter(|it| !it.rates.list.is_empty());
        let (choices, prices): (Vec<_>, Vec<_>) = charged.map(|it| self.choice(it)).unzip();
        let add = |sum: i64, price: &Option<i64>| Some(sum.saturating_add((*price)?));
        let shipping = prices.iter().try_fold(0, add);
        let subtotals = self.parcels.iter().map(|it| it.subtotal);
        let goods = subtotals.fold(0, i64::saturating_add);
        let discount = *self.discount.as_ref().unwrap_or(&0);
        let total = (goods - discount).saturating_add(shipping.unwrap_or(0));
        html! {
            div #review aria-live="polite" {
                input type="hidden" name="total" value=(total);
                @for choice in &choices { (choice) }
                @if let Err(refusal) = &self.discount { p.out dir="auto" { (sentence(&refusal.to_string())) } }
                dl.sums {
                    dt { "Items" } dd { (money(goods)) }
                    @if discount > 0 { dt { "Coupon" } dd { "\u{2212}" (money(discount)) } }
                    @if !prices.is_empty() {
                        dt { "Shipping" } dd { (shipping.map_or_else(|| "\u{2013}".to_owned(), money)) }
                    }
                    dt.sum { @if shipping.is_some() { "Total" } @else { "Total without shipping" } }
                    dd.sum { (money(total)) }
                }
                @if !price_note.is_empty() { p.quiet dir="auto" { (price_note) } }
            }
        }
    }

    /// A seller's rates to the chosen country, and the price of the selected one.
    fn choice(&self, parcel: &Parcel) -> (Markup, Option<i64>) {
        let country = self.country.as_ref();
        let rates = country.map(|country| parcel.rates.to(country, self.currency));
        let rates = rates.into_iter().flatten();
        let priced = rates.map(|(id, it)| (*id, it, it.price_for(parcel.units, parcel.subtotal)));
        let mut priced: Vec<_> = priced.collect();
        priced.sort_by_key(|(.., price)| *price);
        let typed = chosen_rates(self.typed).remove(&parcel.seller);
        let chosen = typed.and_then(|(typed, _)| priced.iter().find(|(id, ..)| *id == typed));
        let chosen = chosen.or_else(|| priced.first());
        let markup = html! {
            fieldset {
                legend { "Shipping" @if self.parcels.len() > 1 { " from " bdi { (parcel.seller.name()) } } }
                @for (id, rate, price) in &priced {
                    label.choice {
                        input type="radio" name=(format_args!("{RATE}{}", parcel.seller.id())) data-review
                            value=(format_args!("{id}:{price}")) checked[chosen.is_some_and(|it| it.0 == *id)];
                        bdi { (rate.name) }
                        span.price { @if *price == 0 { "Free" } @else { (Money::new(*price, self.currency).to_string()) } }
                    }
                }
                @match country {
                    None => p.quiet { "Choose a country to see the rates." },
                    Some(country) => @if priced.is_empty() { p.out { "Not available for " (country.name()) "." } },
                }
            }
        };
        (markup, chosen.map(|(.., price)| *price))
    }
}
