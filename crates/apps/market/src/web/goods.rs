//! The catalogue, item and seller pages.

use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use market_core::goods::Rating;
use market_core::search::{Counts, Order, Query};
use market_core::settings::Settings;
use market_core::shipping::Rates;
use market_core::wish::Wish;
use market_core::{Currency, Money, Party, Refusal};
use maud::{Markup, html};

use super::fields::{Fields, QueryFields, in_address};
use super::frame::{Preview, more, picture, stars};
use super::page_error::PageError;
use super::variants::selectors;
use super::visitor::Visitor;
use super::{Page, Site};
use crate::accounts::ADMIN;
use crate::catalogue::{Offer, Product};

/// Items on a page.
const PAGE: usize = 24;
/// Items on one page of a seller.
const SELLER_MAX: usize = 500;
/// The threshold of the low-stock label.
const FEW: i64 = 5;

/// The sort orders, with their query parameter values and labels.
const ORDERS: [(&str, Order, &str); 3] = [
    ("", Order::Best, "Best match"),
    ("new", Order::Newest, "Newest"),
    ("cheap", Order::Cheapest, "Cheapest"),
];

fn price(asked: &Fields, currency: Currency) -> Result<RangeInclusive<i64>, Refusal> {
    let least = asked.optional_money("from", currency)?;
    let most = asked.optional_money("to", currency)?;
    Ok(least.unwrap_or(0)..=most.unwrap_or(i64::MAX))
}

/// The catalogue.
pub(super) async fn catalogue(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    QueryFields(asked): QueryFields,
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
        category: None,
        price,
        order: order.map_or(Order::Best, |(_, order, _)| *order),
        after: asked.text("after").parse().ok(),
        most: PAGE,
    };
    let catalogue = &site.shop.catalogue;
    let (products, found, counts) = catalogue.search(&query, asked.get("in")).await?;
    let settings = catalogue.settings();
    let title = match (asked.text("q"), settings.categories.named(asked.text("in"))) {
        ("", Some(category)) => settings.categories.name(category),
        ("", None) => "All items",
        (words, _) => words,
    };
    let is_front = ["q", "in", "from", "to", "after"].iter().all(|it| !asked.has(it));
    frame.preview = is_front.then(|| Preview {
        title: settings.name.to_string(),
        description: settings.tagline.to_string(),
        path: "/".to_owned(),
        picture: None,
    });
    let main = html! {
        @if is_front && !settings.tagline.is_empty() {
            div.hero { h1 dir="auto" { (settings.name) } p dir="auto" { (settings.tagline) } }
        }
        (narrow(&asked, &query, &settings, &counts))
        @if products.is_empty() {
            p.empty {
                @if !is_front {
                    "No items match. " a href="/" { "Show all items" }
                } @else {
                    "There is nothing here yet. "
                    @if visitor.party().is_some_and(|it| settings.admits(&it)) || settings.owner.is_none() {
                        a href="/desk/new" { "List the first item" }
                    }
                }
            }
        }
        @if found.is_near && !products.is_empty() {
            p.quiet { "No item matches all of these words. The closest matches:" }
        }
        (cards(&products, asked.text("q"), &query.price))
        @if let Some(next) = found.next {
            p.more { a.button rel="next" href=(address(&asked, &[("after", &next.to_string())])) { "More" } }
        }
    };
    Ok(frame.page_with(title, trouble.as_ref(), &main))
}

/// The catalogue's current URL, with some query parameters replaced.
fn address(asked: &Fields, changes: &[(&str, &str)]) -> String {
    let mut address = String::from("/?");
    for name in ["q", "in", "from", "to", "by", "after"] {
        let changed = changes.iter().find(|(change, _)| *change == name);
        let value = match changed {
            Some((_, value)) => value,
            // A changed query invalidates the page cursor.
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

fn narrow(asked: &Fields, query: &Query, settings: &Settings, counts: &Counts) -> Markup {
    let all: usize = counts.values().sum();
    let current = settings.categories.named(asked.text("in"));
    let is_open = asked.has("from") || asked.has("to") || asked.has("by");
    let categories = settings.categories.iter();
    let categories = categories.filter_map(|(id, name)| Some((id, name, counts.get(&id)?)));
    html! {
        nav.kinds aria-label="Categories" {
            a href=(address(asked, &[("in", "")])) aria-current=[current.is_none().then_some("true")] {
                "All " span.quiet { (all) }
            }
            @for (id, name, count) in categories {
                a href=(address(asked, &[("in", name)]))
                    aria-current=[(current == Some(id)).then_some("true")] {
                    bdi { (name) } " " span.quiet { (count) }
                }
            }
        }
        details.narrow open[is_open] {
            summary { "Filter and sort" }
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

/// A longer price gets a smaller font, so that it fits on one line of a card on a phone.
const CARD_PRICE_CHARS_MAX: usize = 9;

/// A grid of products. Each links to the variant that the search means, by its SKU, option or price,
/// or to the first one in stock.
fn cards(products: &[Product], search: &str, prices: &RangeInclusive<i64>) -> Markup {
    let search = search.to_lowercase();
    let misses = |offer: &&Offer| {
        let listing = offer.listing();
        let option = listing.option.to_lowercase();
        let is_named = |word: &str| search.split_whitespace().any(|it| it == word);
        let words = option.split(|c: char| !c.is_alphanumeric());
        (
            search.is_empty() || listing.sku.to_lowercase() != search,
            !prices.contains(&offer.price.minor),
            Reverse(words.filter(|word| is_named(word)).count()),
            offer.left <= 0,
        )
    };
    let card = |variants: &Product| {
        let first = variants.first()?;
        let target = variants.iter().min_by_key(misses)?;
        let cheapest = variants.iter().min_by_key(|it| it.price.minor)?.price;
        let price = cheapest.to_string();
        Some(html! {
            li.card {
                a href=(format_args!("/items/{}", target.item.id)) {
                    (picture(&first.item))
                    h2 dir="auto" { (first.product()) }
                    p.price.long[price.chars().count() > CARD_PRICE_CHARS_MAX] {
                        @if variants.iter().any(|it| it.price != cheapest) { span.quiet { "from " } }
                        (price)
                        @if variants.len() > 1 { " " span.tag { (variants.len()) " options" } }
                    }
                    p { (stars(rating(variants))) (left(variants.iter().map(|it| it.left).sum())) }
                }
            }
        })
    };
    html! { ul.cards { @for card in products.iter().filter_map(card) { (card) } } }
}

/// The ratings of all variants together.
fn rating(variants: &[Offer]) -> Rating {
    Rating {
        stars: variants.iter().map(|it| it.item.rating.stars).sum(),
        count: variants.iter().map(|it| it.item.rating.count).sum(),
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
    let id = id.parse().map_err(|_| PageError::not_found())?;
    site.item_page(&visitor, id, None).await
}

impl Site {
    /// Renders an item's page, with the refusal if adding it to the cart failed.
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
        let (item, listing) = (&offer.item, offer.listing());
        let catalogue = &self.shop.catalogue;
        let variants = catalogue.product(&offer).await?;
        let settings = catalogue.settings();
        let rates = self.shop.records.get::<Rates>(&item.seller).await?;
        let category = settings.categories.name(listing.category_of(item));
        let is_mine = party.as_ref() == Some(&item.seller);
        let is_admin = visitor.person.as_ref().is_some_and(|it| it.has_role(ADMIN));
        let (gallery, photo) = self.gallery(item).await?;
        let main = html! {
            article.item {
                (gallery)
                div {
                    p.crumbs { a dir="auto" href=(format_args!("/?in={}", in_address(category))) { (category) } }
                    h1 dir="auto" { (offer.product()) }
                    p { (stars(rating(&variants))) }
                    p.price { (offer.price.to_string()) }
                    @if !settings.price_note.is_empty() { p.quiet dir="auto" { (settings.price_note) } }
                    @if offer.product() != &*item.name { (selectors(&variants, id)) }
                    @if item.gone || !settings.admits(&item.seller) {
                        p.out { "This is no longer sold." }
                    } @else if is_mine {
                        p { (market_core::stock::describe(offer.left, "left")) }
                    } @else {
                        @if item.seller.address().is_some() {
                            p.quiet { "This seller takes orders only through the gRPC service." }
                        } @else {
                            (buy(id, offer.left))
                        }
                        (wish_button(id, is_wished))
                    }
                    @if !item.gone && (is_mine || is_admin) {
                        p { a.button href=(format_args!("/desk/items/{id}")) { "Edit the listing" } }
                        p { a.button href=(format_args!("/desk/items/{id}/pictures")) { "Pictures" } }
                    }
                    @if !listing.sku.is_empty() { p.quiet { "SKU " bdi { (listing.sku) } } }
                    @if settings.owner.is_none() {
                        p.quiet {
                            "Sold by "
                            a dir="auto" href=(format_args!("/sellers?name={}", in_address(item.seller.id()))) {
                                (item.seller.name())
                            }
                        }
                    }
                    (super::dashboard::rates::summary(&rates.unwrap_or_default()))
                }
                @if !item.description.is_empty() {
                    section {
                        h2 { "Description" }
                        p.text dir="auto" { (item.description) }
                    }
                }
            }
        };
        let mut frame = self.frame(visitor).await?;
        frame.preview = Some(preview(&offer, photo));
        Ok(frame.page_with(&item.name, trouble, &main))
    }
}

fn preview(offer: &Offer, picture: Option<String>) -> Preview {
    let (item, price) = (&offer.item, offer.price);
    Preview {
        title: item.name.to_string(),
        description: format!("{price}. {}", item.description),
        path: format!("/items/{}", item.id),
        picture,
    }
}

fn buy(id: u64, left: i64) -> Markup {
    html! {
        @if left == 0 {
            p.out { "Sold out. Reserved units may become available again." }
        } @else {
            form.buy method="post" action="/cart" {
                input type="hidden" name="item" value=(id);
                label { "Quantity " input type="number" name="quantity" value="1" min="1" max=(left.min(market_core::limits::QUANTITY_MAX)) required; }
                button.strong { "Add to cart" }
            }
            p.quiet {
                @if left <= FEW { "Only " (left) " left. " }
                @else if market_core::stock::is_counted(left) { (left) " in stock. " }
                "Items in your cart are reserved for 15 minutes."
            }
        }
    }
}

fn wish_button(id: u64, is_wished: bool) -> Markup {
    html! {
        form method="post" action="/wishes" {
            input type="hidden" name="item" value=(id);
            @if is_wished {
                button name="wish" value="no" { "Remove from wish list" }
            } @else {
                button name="wish" value="yes" { "Add to wish list" }
            }
        }
    }
}

/// A seller's page of items.
pub(super) async fn seller(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    QueryFields(asked): QueryFields,
) -> Result<Response, PageError> {
    let seller = Party::of_id(asked.text("name")).ok_or_else(PageError::not_found)?;
    let catalogue = &site.shop.catalogue;
    let after = asked.text("after").parse().unwrap_or(0);
    let page = catalogue.page_of_seller(&seller, after, SELLER_MAX).await?;
    if !catalogue.settings().admits(&seller) {
        return Err(PageError::not_found());
    }
    let mut items: Vec<_> = page.offers.into_iter().map(|offer| offer.item).collect();
    items.retain(|item| catalogue.variants(item).first().is_some_and(|it| it.id == item.id));
    let products = catalogue.products(&items).await?;
    let link = format!("/sellers?name={}&after=", in_address(seller.id()));
    let frame = site.frame(&visitor).await?;
    let main = html! {
        h1 dir="auto" { (seller.name()) }
        @if page.count == 0 { p.empty { "This seller has no listings." } }
        (cards(&products, "", &(0..=i64::MAX)))
        (more(&link, page.next, "More"))
    };
    Ok(frame.page(seller.name(), &main))
}

/// A saturating product, for sums that are not validated yet.
pub(super) fn times(price: i64, quantity: i64, currency: Currency) -> Money {
    Money::new(price.saturating_mul(quantity), currency)
}
