//! The cart and its idempotent checkout. They are one form, so every button keeps what was typed.

mod delivery;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, header};
use market_core::cart::{Cart, CartLine, Shown, add, agree, set};
use market_core::checkout::{Checkout, place_with_email};
use market_core::goods::{Item, Shelf};
use market_core::order::Method;
use market_core::{Currency, Entity as _, Party, Refusal, Transaction};
use maud::{Markup, html};

use self::delivery::Quote;
use super::fields::{self, Fields};
use super::frame::{minutes_until, picture};
use super::goods::times;
use super::visitor::{Visitor, as_guest, sign_in_first};
use super::{Page, Site, legal, see};
use crate::counter::now;
use crate::integrations::random_id;

/// The reservation time of a cart, and that of an unpaid order.
pub(super) const HOLD: Duration = Duration::from_mins(15);
pub(super) const PAYMENT_TIMEOUT: Duration = Duration::from_mins(30);

/// The prefix of the field with an item's quantity.
const QUANTITY: &str = "quantity-";

/// A line of a cart, with the item as it is now.
struct Row {
    line: CartLine,
    item: Option<Arc<Item>>,
    /// Cleared if the item was withdrawn, or the shop no longer admits its seller.
    is_sold: bool,
    /// The units available to this buyer.
    left: i64,
}

impl Row {
    /// The unit price; 0 if the item is no longer sold.
    fn price(&self) -> i64 {
        let item = self.item.as_ref();
        item.filter(|_| self.is_sold).map_or(0, |item| item.price.minor)
    }

    fn currency(&self) -> Option<Currency> {
        Some(self.item.as_ref()?.price.currency)
    }

    const fn is_gone(&self) -> bool {
        !self.is_sold
    }
}

pub(super) async fn show(State(site): State<Arc<Site>>, visitor: Visitor) -> Page {
    cart_page(&site, &visitor, None, &Fields::default()).await
}

/// Adds units from an item's page. A visitor who is not signed in becomes a guest.
pub(super) async fn change(
    State(site): State<Arc<Site>>,
    mut visitor: Visitor,
    headers: HeaderMap,
    fields: Fields,
) -> Page {
    let id = fields.id("item")?;
    let quantity = fields.number("quantity", "Quantity");
    let (party, cookie) = if let Some(party) = visitor.party() {
        (party, None)
    } else {
        let (guest, cookie) = as_guest(&headers);
        visitor.guest = Some(guest.clone());
        (guest, Some(cookie))
    };
    let mut response = site.add_to_cart(&visitor, party, id, quantity).await?;
    response.headers_mut().extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
    Ok(response)
}

/// Applies the changes to the cart, and shows it with the rates and totals for what was typed.
pub(super) async fn review(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    fields: Fields,
) -> Page {
    let edited = site.edit_cart(&visitor, &fields).await;
    cart_page(&site, &visitor, edited.as_ref().err(), &fields).await
}

/// Orders the cart.
pub(super) async fn order(State(site): State<Arc<Site>>, visitor: Visitor, fields: Fields) -> Page {
    let Some(buyer) = visitor.buyer() else {
        return Ok(sign_in_first("/cart"));
    };
    let provider = site.payments.named(fields.text("pay"));
    if provider.is_none() && (fields.has("pay") || site.services.requires_provider) {
        let why = "this payment method is no longer available: choose another one";
        let refusal = Refusal::State(why.into());
        return cart_page(&site, &visitor, Some(&refusal), &fields).await;
    }
    let shown: Option<Shown> = fields.get("shown").map(str::parse).transpose()?;
    let method = provider.map_or(Method::Direct, |provider| Method::Later {
        provider: provider.name.clone(),
        patience: PAYMENT_TIMEOUT,
    });
    let placed = async {
        if site.edit_cart(&visitor, &fields).await? {
            let why = "nothing was ordered, because a quantity has changed: check the total and order again";
            return Err(Refusal::State(why.into()));
        }
        let checkout = Checkout {
            buyer: buyer.clone(),
            request: fields.text("key").to_owned(),
            coupon: Some(fields.text("coupon").to_owned()).filter(|code| !code.is_empty()),
            method,
            shown,
            total: fields.has("total").then(|| fields.number("total", "Total")).transpose()?,
            destination: delivery::destination(&fields)?,
            rates: delivery::chosen_rates(&fields),
        };
        // A script that is signed in need not send the field.
        let email = fields.get("email").map(str::to_owned);
        let token = if buyer.is_guest() { random_id() } else { String::new() };
        let rule = move |txn: &mut Transaction<'_>| {
            place_with_email(txn, &checkout, email.as_deref(), &token)
        };
        site.shop.counter.run(rule).await
    };
    match placed.await {
        Ok(order) => Ok(see(&format!("/orders/{}", order.id))),
        Err(refusal) => cart_page(&site, &visitor, Some(&refusal), &fields).await,
    }
}

impl Site {
    /// Adds units to the cart and redirects to it, or shows the item with the refusal.
    pub(super) async fn add_to_cart(
        &self,
        visitor: &Visitor,
        party: Party,
        id: u64,
        quantity: Result<i64, Refusal>,
    ) -> Page {
        let rule = move |txn: &mut Transaction<'_>| add(txn, &party, id, quantity.clone()?, HOLD);
        match self.shop.counter.run(rule).await {
            Ok(()) => Ok(see("/cart")),
            Err(refusal) => self.item_page(visitor, id, Some(&refusal)).await,
        }
    }

    /// Applies the form's edited quantities, its **Remove** and its **Accept**. Returns whether it had
    /// any.
    async fn edit_cart(&self, visitor: &Visitor, fields: &Fields) -> Result<bool, Refusal> {
        let mut edits = BTreeMap::new();
        for (item, typed) in fields.with_prefix(QUANTITY) {
            let name = format!("{QUANTITY}{item}");
            if typed != fields.raw(&format!("shown-{name}")) {
                let item = item.parse().map_err(|_| Refusal::Unknown("such item".into()))?;
                edits.insert(item, fields.number(&name, "Quantity"));
            }
        }
        if fields.has("remove") {
            edits.insert(fields.id("remove")?, Ok(0));
        }
        let agrees = fields.has("agree");
        let Some(buyer) = visitor.buyer().filter(|_| agrees || !edits.is_empty()) else {
            return Ok(false);
        };
        let rule = move |txn: &mut Transaction<'_>| {
            for (item, quantity) in &edits {
                set(txn, &buyer, *item, quantity.clone()?, HOLD)?;
            }
            if agrees { agree(txn, &buyer) } else { Ok(()) }
        };
        self.shop.counter.run(rule).await.map(|()| true)
    }

    async fn rows(&self, buyer: &Party) -> Result<Vec<Row>, Refusal> {
        let cart = self.shop.records.get::<Cart>(buyer).await?.unwrap_or_default();
        let keys = cart.lines.iter().map(|line| Shelf::key(&line.item));
        let shelves = self.shop.records.many::<Shelf>(keys.collect()).await?;
        // Otherwise a price that was just changed could be shown as it was.
        self.shop.catalogue.follow().await?;
        let settings = self.shop.catalogue.settings();
        let mut rows = Vec::with_capacity(cart.lines.len());
        for line in cart.lines {
            let key = Shelf::key(&line.item);
            let shelf = shelves.iter().find(|(found, _)| *found == key);
            let item = self.shop.catalogue.item(line.item).await?;
            rows.push(Row {
                is_sold: item.as_ref().is_some_and(|it| !it.gone && settings.admits(&it.seller)),
                item,
                left: shelf.map_or(0, |(_, it)| it.free_for(buyer.id(), now())),
                line,
            });
        }
        Ok(rows)
    }

    fn row(&self, row: &Row) -> Markup {
        let currency = row.currency().unwrap_or(self.shop.currency);
        let CartLine { item, quantity, seen, until } = row.line;
        let price = row.price();
        html! {
            li {
                @if let Some(found) = &row.item {
                    (picture(found))
                    div {
                        a.name dir="auto" href=(format_args!("/items/{item}")) { (found.name) }
                        @if row.is_gone() {
                            p.out { "This is no longer sold." }
                        } @else {
                            p {
                                @if price != seen { s { (times(seen, 1, currency).to_string()) } " " }
                                (times(price, 1, currency).to_string()) " each"
                            }
                            @if row.left == 0 {
                                p.out { "This is sold out or reserved by other buyers now." }
                            } @else if row.left < quantity {
                                p.out { "Only " (row.left) " left: reduce the quantity to order." }
                            } @else if let Some(minutes) = minutes_until(until, now()) {
                                p.quiet { "Reserved for " (minutes) "." }
                            } @else {
                                p.quiet { "Your reservation has expired, but it is still in stock." }
                            }
                        }
                    }
                }
                span.buttons {
                    @if !row.is_gone() {
                        @let name = format!("{QUANTITY}{item}");
                        input type="number" name=(name) value=(quantity) min="0" required aria-label="Quantity";
                        (fields::shown(&name, &quantity.to_string()))
                        button formaction="/cart/review" formnovalidate { "Change" }
                    }
                    button formaction="/cart/review" formnovalidate name="remove" value=(item) { "Remove" }
                }
                @if !row.is_gone() { p.price { (times(price, quantity, currency).to_string()) } }
            }
        }
    }

    fn checkout(&self, rows: &[Row], typed: &Fields, quote: &Quote<'_>) -> Markup {
        let lines = rows.iter();
        let shown = Shown::new(lines.map(|row| (row.line.item, row.line.quantity, row.price())));
        let settings = self.shop.catalogue.settings();
        // A refused key may belong to an earlier order. A new one cannot order twice, because an
        // order empties the cart.
        let key = self.shop.new_key();
        let providers = self.payments.all();
        // After a refusal the buyer's choice stays selected, if it is still offered.
        let chosen = typed.get("pay");
        let is_direct = |name: &str| name.is_empty() && !self.services.requires_provider;
        let chosen = chosen.filter(|name| is_direct(name) || self.payments.named(name).is_some());
        let chosen = chosen.unwrap_or_else(|| providers.first().map_or("", |it| &*it.name));
        html! {
            div.checkout.columns {
                input type="hidden" name="key" value=(key);
                input type="hidden" name="shown" value=(shown.to_string());
                div.goods { (quote.contact()) h2 { "Delivery address" } (quote.address()) }
                div.goods.part {
                    h2 { "Your order" }
                    div.filters {
                        label.wide {
                            "Coupon code"
                            input name="coupon" value=(typed.text("coupon")) maxlength="100" autocomplete="off" data-review;
                        }
                        button formaction="/cart/review" formnovalidate data-review { "Update total" }
                    }
                    (quote.totals(&settings.price_note))
                    fieldset {
                        legend { "Payment method" }
                        @for provider in providers {
                            label.choice {
                                input type="radio" name="pay" value=(provider.name) checked[*provider.name == *chosen];
                                (provider.title)
                            }
                        }
                        @if !self.services.requires_provider {
                            label.choice {
                                input type="radio" name="pay" value="" checked[chosen.is_empty()];
                                "Directly to the seller"
                            }
                        }
                    }
                    (legal::consent(&settings))
                    button.strong { "Order now" }
                }
            }
        }
    }
}

/// Renders the cart, with the refusal and the typed values of a failed checkout.
async fn cart_page(
    site: &Site,
    visitor: &Visitor,
    trouble: Option<&Refusal>,
    typed: &Fields,
) -> Page {
    let buyer = visitor.buyer();
    let rows = match &buyer {
        Some(buyer) => site.rows(buyer).await?,
        None => Vec::new(),
    };
    let is_dearer = rows.iter().any(|row| row.price() > row.line.seen);
    let mut currencies = rows.iter().filter_map(Row::currency);
    let is_mixed = currencies.next().is_some_and(|first| currencies.any(|it| it != first));
    let main = html! {
        h1 { "Your cart" }
        @if rows.is_empty() {
            p.empty { "Your cart is empty. " a href="/" { "Browse items" } }
        } @else {
            form method="post" action="/cart/order" {
                // As the first button, it keeps Enter from removing a line or placing the order.
                button hidden formaction="/cart/review" formnovalidate {}
                ul.lines { @for row in &rows { (site.row(row)) } }
                @if is_mixed {
                    p.notice { "These items are sold in different currencies: order them one after the other." }
                    (delivery::kept(typed))
                } @else if is_dearer {
                    div.notice.apart {
                        p { "A price has increased since you added the item to your cart." }
                        button.strong formaction="/cart/review" formnovalidate name="agree" value="yes" { "Accept the new prices" }
                    }
                    (delivery::kept(typed))
                } @else if let Some(buyer) = &buyer {
                    (site.checkout(&rows, typed, &site.quote(buyer, &rows, typed).await?))
                }
            }
        }
    };
    let frame = site.frame(visitor).await?;
    Ok(frame.page_with("Your cart", trouble, &main))
}
