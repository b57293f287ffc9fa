//! The forms for listing and editing items and their variants.

use std::sync::Arc;

use axum::extract::{Path, State};
use market_core::category::{Categories, CategoryId};
use market_core::edit::{Baseline, fields_of};
use market_core::goods::{self, Category, Goods};
use market_core::listing::{self, Form, Listing, NewVariant, Outcome};
use market_core::stock::{UNCOUNTED, describe, is_counted};
use market_core::{Currency, Refusal, Transaction, picture};
use maud::{Markup, html};
use sha2::{Digest as _, Sha256};

use super::Seller;
use crate::catalogue::Offer;
use crate::web::fields::{Fields, shown};
use crate::web::page_error::PageError;
use crate::web::visitor::Member;
use crate::web::{Page, Site, see};

/// The fields of a form that shows these values.
fn fields_from(form: &Form) -> Fields {
    let Form { goods, listing, .. } = form;
    let category = |listing: &Listing| listing.category.map(|id| format!("#{id}"));
    let product = listing.product(&goods.name);
    let mut fields = vec![
        ("name", product.unwrap_or(&goods.name).to_owned()),
        ("option", product.map_or("", |_| &listing.option).to_owned()),
        ("sku", listing.sku.to_string()),
        ("category", category(listing).unwrap_or_default()),
        ("description", goods.description.clone()),
        match is_counted(goods.quantity) {
            true => ("quantity", goods.quantity.to_string()),
            false => ("quantity-uncounted", "yes".to_owned()),
        },
        ("price", goods.price.decimal()),
    ];
    if let Some((baseline, listing)) = &form.shown {
        fields.extend([
            ("shown", baseline.to_string()),
            ("shown-option", listing.option.to_string()),
            ("shown-sku", listing.sku.to_string()),
            ("shown-category", category(listing).unwrap_or_default()),
        ]);
    }
    fields.into_iter().collect()
}

/// Parses the fields of [`stock_fields`].
fn stock(fields: &Fields, name: &str, label: &str) -> Result<i64, Refusal> {
    if fields.has(&format!("{name}-uncounted")) {
        Ok(UNCOUNTED)
    } else {
        fields.number(name, label)
    }
}

/// The stock, which may be left empty if it is not counted.
fn stock_fields(typed: &Fields, name: &str, least: u8) -> Markup {
    let uncounted = format!("{name}-uncounted");
    html! {
        div {
            label { "Stock" input type="number" name=(name) value=(typed.raw(name)) min=(least); }
            label.choice { input type="checkbox" name=(uncounted) value="yes" checked[typed.has(&uncounted)]; "Do not count stock" }
            small { "While this is ticked, the stock above is not saved." }
        }
    }
}

/// Parses a category: pages post `#ID`, and scripts may post its name.
fn category(text: &str, categories: &Categories) -> Option<CategoryId> {
    let id = text.strip_prefix('#').and_then(|id| id.parse().ok());
    let id = id.or_else(|| categories.named(text));
    id.or_else(|| Category::named(text).map(CategoryId::from))
}

/// Parses an item's form. Listing fields that a script leaves out keep their `current` values.
fn read(
    fields: &Fields,
    current: &Listing,
    categories: &Categories,
    currency: Currency,
) -> Result<Form, Refusal> {
    let listing = |prefix: &str| {
        let get = |name: &str| fields.get(&format!("{prefix}{name}"));
        let chosen = get("category").map(|text| category(text, categories));
        Listing {
            option: get("option").unwrap_or(&current.option).into(),
            sku: get("sku").unwrap_or(&current.sku).into(),
            category: chosen.unwrap_or(current.category),
        }
    };
    let (typed, name) = (listing(""), fields.text("name"));
    let chosen = typed.category.ok_or_else(|| Refusal::invalid("choose a category"))?;
    let baseline = fields.has("shown").then(|| fields.text("shown").parse());
    Ok(Form {
        shown: baseline.transpose()?.map(|it| (it, listing("shown-"))),
        goods: Goods {
            name: fields.get("option").map_or_else(|| name.to_owned(), |_| typed.name(name)),
            category: chosen.classic(),
            description: fields.text("description").to_owned(),
            quantity: stock(fields, "quantity", "Quantity")?,
            price: fields.money("price", currency)?,
        },
        listing: typed,
    })
}

fn form(action: &str, typed: &Fields, categories: &Categories, currency: Currency) -> Markup {
    let is_new = action == "/desk/new";
    let chosen = category(typed.text("category"), categories);
    let chosen = chosen.map_or(CategoryId::OTHERS, |id| categories.resolve(id));
    html! {
        form.goods method="post" action=(action) {
            @if let Some(key) = typed.get("key") { input type="hidden" name="key" value=(key); }
            @if let Some(baseline) = typed.get("shown") { input type="hidden" name="shown" value=(baseline); }
            @for (name, value) in typed.with_prefix("shown-") { (shown(name, value)) }
            label { "Name" input name="name" value=(typed.raw("name")) required maxlength="200" dir="auto"; }
            label {
                "Category"
                select name="category" {
                    @for (id, name) in categories.iter() {
                        option value=(format_args!("#{id}")) selected[id == chosen] { (name) }
                    }
                }
            }
            label { "Description" textarea name="description" rows="6" dir="auto" { (typed.raw("description")) } }
            div.pair {
                label {
                    "Price, in " (currency.code())
                    input name="price" value=(typed.raw("price")) required inputmode="decimal" autocomplete="off";
                }
                (stock_fields(typed, "quantity", u8::from(is_new)))
            }
            div.pair {
                label { "Variant (optional)" input name="option" value=(typed.raw("option")) maxlength="100" placeholder="M, Blue" dir="auto"; }
                label { "SKU (optional)" input name="sku" value=(typed.raw("sku")) maxlength="100" autocomplete="off" dir="auto"; }
            }
            button.strong { @if is_new { "Publish the listing" } @else { "Save" } }
        }
    }
}

/// The product's variants, and the form that adds one.
fn variants(offer: &Offer, all: &[Offer], typed: &Fields) -> Markup {
    let (id, is_variant) = (offer.item.id, offer.product() != &*offer.item.name);
    let price = offer.price.decimal();
    html! {
        aside.part {
            h2 { "Variants" }
            @if is_variant {
                p.quiet.small { "A new name, category or description applies to all of them." }
                ul.lines {
                    @for variant in all {
                        li {
                            div {
                                @if variant.item.id == id { strong dir="auto" { (variant.listing().option) } }
                                @else { a.name dir="auto" href=(format_args!("/desk/items/{}", variant.item.id)) { (variant.listing().option) } }
                                p.quiet.small { bdi { (variant.listing().sku) } " " (describe(variant.left, "left")) }
                            }
                            p.price { (variant.price.to_string()) }
                        }
                    }
                }
            } @else {
                p.quiet { "Sell it in several sizes or colours, each with its own price, stock and SKU." }
            }
            details open[typed.get("new-option").is_some()] {
                summary { "Add a variant" }
                form.goods method="post" action=(format_args!("/desk/items/{id}/variants")) {
                    @if !is_variant {
                        label { "The existing item is" input name="first-option" value=(typed.raw("first-option")) required placeholder="S" dir="auto"; }
                    }
                    label { "The new variant is" input name="new-option" value=(typed.raw("new-option")) required placeholder="M" dir="auto"; }
                    div.pair {
                        label { "Price" input name="new-price" value=(typed.get("new-price").unwrap_or(&price)) required inputmode="decimal"; }
                        (stock_fields(typed, "new-quantity", 0))
                    }
                    label { "SKU (optional)" input name="new-sku" value=(typed.raw("new-sku")) autocomplete="off" dir="auto"; }
                    button { "Add the variant" }
                }
            }
        }
    }
}

impl Site {
    /// Returns an item on sale that the member may edit.
    pub(in crate::web) async fn editable(
        &self,
        member: &Member,
        id: u64,
    ) -> Result<Offer, Refusal> {
        let offer = self.shop.catalogue.offer(id).await?;
        let offer = offer.ok_or_else(|| Refusal::no_item(id))?;
        if !member.may_change(&offer.item.seller) {
            return Err(Refusal::Forbidden("this item belongs to another seller".into()));
        }
        if offer.item.gone {
            let name = offer.item.name.clone();
            return Err(Refusal::Gone { item: id, name });
        }
        Ok(offer)
    }
}

async fn new_page(site: &Site, member: &Member, typed: &Fields, trouble: Option<&Refusal>) -> Page {
    let settings = site.shop.catalogue.settings();
    let form = form("/desk/new", typed, &settings.categories, site.shop.currency);
    let main = html! { h1 { "List an item" } (form) };
    let frame = site.frame(&member.visitor()).await?;
    Ok(frame.page_with("List an item", trouble, &main))
}

/// `typed` holds the item's form or the new variant's, as it was submitted; or nothing.
async fn edit_page(
    site: &Site,
    member: &Member,
    id: u64,
    typed: &Fields,
    trouble: Option<&Refusal>,
) -> Page {
    let (offer, catalogue) = (site.editable(member, id).await?, &site.shop.catalogue);
    let item = &offer.item;
    let all = catalogue.product(&offer).await?;
    let shelf = site.shop.records.get::<goods::Shelf>(&id).await?;
    let stock = shelf.map_or(0, |shelf| shelf.stock);
    let (goods, listing) = (fields_of(item, stock), offer.listing().explicit(item.category));
    let stored =
        fields_from(&Form { shown: Some((Baseline::of(&goods), listing.clone())), goods, listing });
    let values = typed.get("name").map_or(&stored, |_| typed);
    let action = format!("/desk/items/{id}");
    let main = html! {
        h1 { "Edit the listing" }
        p { a dir="auto" href=(format_args!("/items/{id}")) { "View the listing" } }
        p { a.button href=(format_args!("{action}/pictures")) { "Pictures" } }
        @if offer.left < stock {
            p.quiet { (stock - offer.left) " of " (stock) " are reserved in carts or unpaid orders." }
        }
        div.columns {
            (form(&action, values, &catalogue.settings().categories, item.price.currency))
            (variants(&offer, &all, typed))
        }
        details.apart {
            summary { @if all.len() > 1 { "Delist this variant" } @else { "Delist this item" } }
            form method="post" action=(format_args!("{action}/remove")) {
                p { "It can no longer be bought. This cannot be undone." }
                button { "Delist permanently" }
            }
        }
    };
    let frame = site.frame(&member.visitor()).await?;
    Ok(frame.page_with("Edit the listing", trouble, &main))
}

pub(in crate::web) async fn blank(State(site): State<Arc<Site>>, Seller(member): Seller) -> Page {
    let is_admitted = site.shop.catalogue.settings().admits(&member.party);
    if !is_admitted || site.check_seller(&member).await.is_err() {
        return Ok(see("/desk"));
    }
    let fields = Fields::from_iter([("key", site.shop.new_key())]);
    new_page(&site, &member, &fields, None).await
}

pub(in crate::web) async fn sell(
    State(site): State<Arc<Site>>,
    Seller(member): Seller,
    fields: Fields,
) -> Page {
    site.check_seller(&member).await?;
    let sold = async {
        let (settings, seller) = (site.shop.catalogue.settings(), member.party.clone());
        let form = read(&fields, &Listing::default(), &settings.categories, site.shop.currency)?;
        let (goods, listing) = (form.goods.checked()?, form.listing);
        // The digest covers the values too: a seller may go back and list another item.
        let digest = || hex::encode(Sha256::digest(format!("{fields:?}")));
        let digest = fields.has("key").then(digest);
        let rule = move |txn: &mut Transaction<'_>| match &digest {
            Some(digest) => listing::create_once(txn, &seller, digest, &goods, &listing),
            None => listing::create(txn, &seller, &goods, &listing),
        };
        site.shop.counter.run(rule).await
    };
    match sold.await {
        Ok(id) => Ok(see(&format!("/items/{id}"))),
        Err(refusal) => new_page(&site, &member, &fields, Some(&refusal)).await,
    }
}

fn number(id: &str) -> Result<u64, PageError> {
    id.parse().map_err(|_| PageError::not_found())
}

pub(in crate::web) async fn edit(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<String>,
) -> Page {
    edit_page(&site, &member, number(&id)?, &Fields::default(), None).await
}

pub(in crate::web) async fn change(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<String>,
    fields: Fields,
) -> Page {
    let id = number(&id)?;
    let offer = site.editable(&member, id).await?;
    let changed = async {
        let (settings, seller) = (site.shop.catalogue.settings(), offer.item.seller.clone());
        let current = offer.listing().explicit(offer.item.category);
        let form = read(&fields, &current, &settings.categories, offer.price.currency)?;
        let rule = move |txn: &mut Transaction<'_>| listing::save(txn, &seller, id, &form);
        site.shop.counter.run(rule).await
    };
    match changed.await {
        Ok(Outcome::Saved(fans)) => {
            for fan in fans {
                site.shop.tell(Some(fan));
            }
            Ok(see(&format!("/items/{id}")))
        }
        Ok(Outcome::Conflict(reason, form)) => {
            edit_page(&site, &member, id, &fields_from(&form), Some(&reason)).await
        }
        Err(refusal) => edit_page(&site, &member, id, &fields, Some(&refusal)).await,
    }
}

pub(in crate::web) async fn add_variant(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<String>,
    fields: Fields,
) -> Page {
    let id = number(&id)?;
    let offer = site.editable(&member, id).await?;
    let added = async {
        let new = NewVariant {
            first_option: fields.text("first-option").to_owned(),
            option: fields.text("new-option").to_owned(),
            sku: fields.text("new-sku").to_owned(),
            price: fields.money("new-price", offer.price.currency)?.minor,
            quantity: stock(&fields, "new-quantity", "Stock")?,
        };
        let seller = offer.item.seller.clone();
        let rule = move |txn: &mut Transaction<'_>| listing::add_variant(txn, &seller, id, &new);
        site.shop.counter.run(rule).await
    };
    match added.await {
        Ok(new) => Ok(see(&format!("/desk/items/{new}"))),
        Err(refusal) => edit_page(&site, &member, id, &fields, Some(&refusal)).await,
    }
}

pub(in crate::web) async fn remove(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<String>,
) -> Page {
    let id = number(&id)?;
    let removed = async {
        let item = site.editable(&member, id).await?.item;
        let variants = site.shop.catalogue.variants(&item);
        let variants: Vec<_> = variants.iter().map(|variant| variant.id).collect();
        let rule = move |txn: &mut Transaction<'_>| {
            picture::pass_on(txn, &item.seller, id, &variants)?;
            goods::withdraw(txn, &item.seller, id)
        };
        site.shop.counter.run(rule).await
    };
    match removed.await {
        Ok(fan) => {
            site.shop.tell(fan);
            Ok(see("/desk"))
        }
        // A second click.
        Err(Refusal::Gone { .. }) => Ok(see("/desk")),
        Err(refusal) => Err(refusal.into()),
    }
}
