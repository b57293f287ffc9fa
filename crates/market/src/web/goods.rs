//! The catalogue, item and seller pages.

use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use market_core::goods::Category;
use market_core::search::{Found, Order, Query};
use market_core::wish::Wish;
use market_core::{Currency, Money, Party, Refusal};
use maud::{Markup, html};

use super::fields::{Asked, Fields, in_address};
use super::frame::{more, picture, stars};
use super::oops::Oops;
use super::visitor::{ADMIN, Visitor};
use super::{Page, Site};
use crate::catalogue::Offer;

/// Items on a page.
const PAGE: usize = 24;
/// Items on one page of a seller.
const SELLER_MAX: usize = 500;
/// So few that it is worth saying.
const FEW: i64 = 5;

/// The orders that a visitor can choose, by the words in the address.
const ORDERS: [(&str, Order, &str); 3] = [
    ("", Order::Best, "Best match"),
    ("new", Order::Newest, "Newest"),
    ("cheap", Order::Cheapest, "Cheapest"),
];

/// An amount that may be left out.
fn limit(asked: &Fields, name: &str, currency: Currency) -> Result<Option<i64>, Refusal> {
    if !asked.has(name) {
        return Ok(None);
    }
    Ok(Some(asked.money(name, currency)?.minor))
}

fn price(asked: &Fields, currency: Currency) -> Result<RangeInclusive<i64>, Refusal> {
    let least = limit(asked, "from", currency)?;
    let most = limit(asked, "to", currency)?;
    Ok(least.unwrap_or(0)..=most.unwrap_or(i64::MAX))
}

/// The catalogue.
pub(super) async fn catalogue(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    Asked(asked): Asked,
) -> Page {
    let mut frame = site.frame(&visitor).await?;
    asked.text("q").clone_into(&mut frame.searched);
    let (price, trouble) = match price(&asked, site.shop.currency) {
        Ok(price) => (price, None),
        Err(refusal) => (0..=i64::MAX, Some(refusal)),
    };
    let order = ORDERS.iter().find(|(word, ..)| *word == asked.text("by"));
    let query = Query {
        text: asked.text("q").to_owned(),
        category: Category::named(asked.text("in")),
        price,
        order: order.map_or(Order::Best, |(_, order, _)| *order),
        after: asked.text("after").parse().ok(),
        most: PAGE,
    };
    let (offers, found) = site.shop.catalogue.search(&query).await?;
    let title = match asked.text("q") {
        "" => "Everything",
        words => words,
    };
    let main = html! {
        (narrow(&asked, &query, &found))
        @if offers.is_empty() {
            p.empty {
                @if asked.has("q") || asked.has("from") || asked.has("to") {
                    "Nothing fits. " a href="/" { "Show everything" }
                } @else {
                    "There is nothing here yet. " a href="/desk/new" { "Sell the first thing" }
                }
            }
        }
        @if found.is_near && !offers.is_empty() {
            p.quiet { "Nothing has all of these words. This comes nearest:" }
        }
        (cards(&offers))
        @if let Some(next) = found.next {
            p.more { a.button rel="next" href=(address(&asked, &[("after", &next.to_string())])) { "More" } }
        }
    };
    Ok(frame.page_with(title, trouble.as_ref(), &main))
}

/// The address of the catalogue as it was asked for, with some words changed.
fn address(asked: &Fields, changes: &[(&str, &str)]) -> String {
    let mut address = String::from("/?");
    for name in ["q", "in", "from", "to", "by", "after"] {
        let changed = changes.iter().find(|(change, _)| *change == name);
        let value = match changed {
            Some((_, value)) => value,
            // Another page of something else makes no sense.
            None if name == "after" => "",
            None => asked.text(name),
        };
        if !value.is_empty() {
            address.push_str(&format!("{name}={}&", in_address(value)));
        }
    }
    // The last `&`, or the question mark.
    address.pop();
    address
}

fn narrow(asked: &Fields, query: &Query, found: &Found) -> Markup {
    let all: usize = found.counts.values().sum();
    let is_open = asked.has("from") || asked.has("to") || asked.has("by");
    let kinds = Category::ALL.into_iter().filter_map(|kind| {
        let count = found.counts.get(&kind)?;
        Some((kind, *count))
    });
    html! {
        nav.kinds aria-label="Categories" {
            a href=(address(asked, &[("in", "")])) aria-current=[query.category.is_none().then_some("true")] {
                "All " span.quiet { (all) }
            }
            @for (kind, count) in kinds {
                a href=(address(asked, &[("in", kind.name())]))
                    aria-current=[(query.category == Some(kind)).then_some("true")] {
                    (kind.name()) " " span.quiet { (count) }
                }
            }
        }
        details.narrow open[is_open] {
            summary { "Price and order" }
            form action="/" {
                input type="hidden" name="q" value=(asked.text("q"));
                input type="hidden" name="in" value=(asked.text("in"));
                label { "From " input name="from" inputmode="decimal" size="7" value=(asked.text("from")); }
                label { "To " input name="to" inputmode="decimal" size="7" value=(asked.text("to")); }
                label {
                    "Order "
                    select name="by" {
                        @for (word, order, label) in ORDERS {
                            option value=(word) selected[order == query.order] { (label) }
                        }
                    }
                }
                button { "Show" }
            }
        }
    }
}

/// Items side by side.
pub(super) fn cards(offers: &[Offer]) -> Markup {
    html! {
        ul.cards {
            @for offer in offers {
                @let item = &offer.item;
                li.card {
                    a href=(format_args!("/items/{}", item.id)) {
                        (picture(item))
                        h2 dir="auto" { (item.name) }
                        p.price { (offer.price.to_string()) }
                        p { (stars(item.rating)) (left(offer.left)) }
                    }
                }
            }
        }
    }
}

fn left(left: i64) -> Markup {
    html! {
        @if left == 0 {
            " " span.out { "Sold out" }
        } @else if left <= FEW {
            " " span.few { "Only " (left) " left" }
        }
    }
}

/// An item's page.
pub(super) async fn item(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    Path(id): Path<String>,
) -> Page {
    let id = id.parse().map_err(|_| Oops::not_found())?;
    site.item_page(&visitor, id, None).await
}

impl Site {
    /// An item's page, maybe with why it wasn't put into the cart.
    pub(super) async fn item_page(
        &self,
        visitor: &Visitor,
        id: u64,
        trouble: Option<&Refusal>,
    ) -> Page {
        let offer = self.shop.catalogue.offer(id).await?;
        let offer = offer.ok_or_else(|| Refusal::no_item(id))?;
        let party = visitor.party();
        let is_wished = match &party {
            Some(party) => {
                let wish = (party.clone(), id);
                self.shop.records.get::<Wish>(&wish).await?.is_some()
            }
            None => false,
        };
        let item = &offer.item;
        let is_mine = party.as_ref() == Some(&item.seller);
        let is_admin = visitor.person.as_ref().is_some_and(|it| it.has_role(ADMIN));
        let gallery = self.gallery(item).await?;
        let main = html! {
            article.item {
                (gallery)
                div {
                    h1 dir="auto" { (item.name) }
                    p { (stars(item.rating)) }
                    p.price { (offer.price.to_string()) }
                    @if item.gone {
                        p.out { "This is no longer sold." }
                    } @else {
                        @if is_mine {
                            p { (offer.left) " left" }
                        } @else {
                            @if item.seller.address().is_some() {
                                p.quiet { "This seller takes orders only through the gRPC service." }
                            } @else {
                                (buy(id, offer.left))
                            }
                            (wish_button(id, is_wished))
                        }
                        @if is_mine || is_admin {
                            p { a.button href=(format_args!("/desk/items/{id}")) { "Change it" } }
                        }
                    }
                    p.quiet {
                        (item.category.name()) ", sold by "
                        a dir="auto" href=(format_args!("/sellers?name={}", in_address(item.seller.id()))) {
                            (item.seller.name())
                        }
                    }
                }
                @if !item.description.is_empty() {
                    section {
                        h2 { "About it" }
                        p.text dir="auto" { (item.description) }
                    }
                }
            }
        };
        let frame = self.frame(visitor).await?;
        Ok(frame.page_with(&item.name, trouble, &main))
    }
}

fn buy(id: u64, left: i64) -> Markup {
    html! {
        @if left == 0 {
            p.out { "Sold out. Somebody may still let go of one." }
        } @else {
            form.buy method="post" action="/cart" {
                input type="hidden" name="item" value=(id);
                label { "How many " input type="number" name="quantity" value="1" min="1" max=(left) required; }
                button.strong { "Put into the cart" }
            }
            p.quiet {
                @if left <= FEW { "Only " (left) " left. " } @else { (left) " in stock. " }
                "The cart keeps it for you for 15 minutes."
            }
        }
    }
}

fn wish_button(id: u64, is_wished: bool) -> Markup {
    html! {
        form method="post" action="/wishes" {
            input type="hidden" name="item" value=(id);
            @if is_wished {
                button name="wish" value="no" { "Take it off my wishes" }
            } @else {
                button name="wish" value="yes" { "Tell me when it is cheaper, or back" }
            }
        }
    }
}

/// What one seller has.
pub(super) async fn seller(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    Asked(asked): Asked,
) -> Result<Response, Oops> {
    let seller = Party::of_id(asked.text("name")).ok_or_else(Oops::not_found)?;
    let catalogue = &site.shop.catalogue;
    let after = asked.text("after").parse().unwrap_or(0);
    let page = catalogue.page_of_seller(&seller, after, SELLER_MAX).await?;
    let link = format!("/sellers?name={}&after=", in_address(seller.id()));
    let frame = site.frame(&visitor).await?;
    let main = html! {
        h1 dir="auto" { (seller.name()) }
        @if page.offers.is_empty() { p.empty { "Nothing on sale here." } }
        (cards(&page.offers))
        (more(&link, page.next, "More"))
    };
    Ok(frame.page(seller.name(), &main))
}

/// An amount that can't run over, for sums that nobody checked yet.
pub(super) fn times(price: i64, quantity: i64, currency: Currency) -> Money {
    Money::new(price.saturating_mul(quantity), currency)
}
