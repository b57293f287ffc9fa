//! The forms for listing and editing items.

use std::sync::Arc;

use axum::extract::{Path, State};
use market_core::edit::{Baseline, Outcome, fields_of, save};
use market_core::goods::{self, Category, Change, Goods};
use market_core::{Currency, Draft, Refusal};
use maud::{Markup, html};

use crate::web::fields::Fields;
use crate::web::oops::Oops;
use crate::web::visitor::Member;
use crate::web::{Page, Site, see};

/// An item as a form has it.
#[derive(Default)]
struct Typed {
    name: String,
    category: String,
    description: String,
    quantity: String,
    price: String,
    /// The [`Baseline`] of an edit form; empty for a new item.
    shown: String,
}

impl Typed {
    fn of(fields: &Fields) -> Self {
        let text = |name| fields.raw(name).to_owned();
        Self {
            name: text("name"),
            category: text("category"),
            description: text("description"),
            quantity: text("quantity"),
            price: text("price"),
            shown: text("shown"),
        }
    }

    fn of_goods(goods: Goods, shown: Baseline) -> Self {
        Self {
            name: goods.name,
            category: goods.category.name().to_owned(),
            description: goods.description,
            quantity: goods.quantity.to_string(),
            price: goods.price.decimal(),
            shown: shown.to_string(),
        }
    }
}

fn read(fields: &Fields, currency: Currency) -> Result<Goods, Refusal> {
    let category = Category::named(fields.text("category"));
    Ok(Goods {
        name: fields.text("name").to_owned(),
        category: category.ok_or_else(|| Refusal::invalid("what kind of thing is it?"))?,
        description: fields.text("description").to_owned(),
        quantity: fields.number("quantity", "How many")?,
        price: fields.money("price", currency)?,
    })
}

fn form(action: &str, typed: &Typed, currency: Currency, button: &str, least: i64) -> Markup {
    html! {
        form.goods method="post" action=(action) {
            @if !typed.shown.is_empty() { input type="hidden" name="shown" value=(typed.shown); }
            label { "Name" input name="name" value=(typed.name) required maxlength="200" dir="auto"; }
            label {
                "Kind"
                select name="category" {
                    @for kind in Category::ALL {
                        option selected[typed.category == kind.name()] { (kind.name()) }
                    }
                }
            }
            label {
                "Price of one, in " (currency.code())
                input name="price" value=(typed.price) required inputmode="decimal" autocomplete="off";
            }
            label {
                "How many there are"
                input type="number" name="quantity" value=(typed.quantity) required min=(least);
            }
            label {
                "More about it"
                textarea name="description" rows="8" dir="auto" { (typed.description) }
            }
            button.strong { (button) }
        }
    }
}

impl Site {
    async fn new_page(&self, member: &Member, typed: &Typed, trouble: Option<&Refusal>) -> Page {
        let form = form("/desk/new", typed, self.shop.currency, "Put it on sale", 1);
        let main = html! { h1 { "Sell something" } (form) };
        let frame = self.frame(&member.visitor()).await?;
        Ok(frame.page_with("Sell something", trouble, &main))
    }

    async fn edit_page(
        &self,
        member: &Member,
        id: u64,
        typed: Option<Typed>,
        trouble: Option<&Refusal>,
    ) -> Page {
        let offer = self.shop.catalogue.offer(id).await?;
        let offer = offer.filter(|offer| !offer.item.gone);
        let offer = offer.ok_or_else(|| Refusal::no_item(id))?;
        let item = &offer.item;
        if !member.may_change(&item.seller) {
            return Err(Refusal::Forbidden("this is another seller's".into()).into());
        }
        let shelf = self.shop.records.get::<goods::Shelf>(&id).await?;
        let stock = shelf.map_or(0, |shelf| shelf.stock);
        let typed = typed.unwrap_or_else(|| {
            let goods = fields_of(item, stock);
            let shown = Baseline::of(&goods);
            Typed::of_goods(goods, shown)
        });
        let action = format!("/desk/items/{id}");
        let main = html! {
            h1 { "Change it" }
            p { a dir="auto" href=(format_args!("/items/{id}")) { "As buyers see it" } }
            @if offer.left < stock {
                p.quiet { (stock - offer.left) " of " (stock) " are in carts, or being paid." }
            }
            (form(&action, &typed, item.price.currency, "Save", 0))
            details.apart {
                summary { "Take it off sale" }
                form method="post" action=(format_args!("{action}/remove")) {
                    p { "Nobody can buy it any more, and it can't be put back." }
                    button { "Take it off for good" }
                }
            }
        };
        let frame = self.frame(&member.visitor()).await?;
        Ok(frame.page_with("Change it", trouble, &main))
    }
}

pub(in crate::web) async fn blank(State(site): State<Arc<Site>>, member: Member) -> Page {
    if site.check_seller(&member).await.is_err() {
        return Ok(see("/desk"));
    }
    site.new_page(&member, &Typed::default(), None).await
}

pub(in crate::web) async fn sell(
    State(site): State<Arc<Site>>,
    member: Member,
    fields: Fields,
) -> Page {
    site.check_seller(&member).await?;
    let sold = async {
        let (goods, seller) = (read(&fields, site.shop.currency)?, member.party.clone());
        let rule = move |draft: &mut Draft<'_>| goods::sell(draft, &seller, &goods);
        site.shop.counter.run(rule).await
    };
    match sold.await {
        Ok(id) => Ok(see(&format!("/items/{id}"))),
        Err(refusal) => {
            let typed = Typed::of(&fields);
            site.new_page(&member, &typed, Some(&refusal)).await
        }
    }
}

fn number(id: &str) -> Result<u64, Oops> {
    id.parse().map_err(|_| Oops::not_found())
}

pub(in crate::web) async fn edit(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<String>,
) -> Page {
    site.edit_page(&member, number(&id)?, None, None).await
}

impl Site {
    /// The seller in whose name somebody changes an item.
    async fn owner(&self, member: &Member, id: u64) -> Result<market_core::Party, Refusal> {
        let item = self.shop.catalogue.item(id).await?;
        let item = item.ok_or_else(|| Refusal::no_item(id))?;
        // Whoever may not is told by the rule.
        let is_his = member.may_change(&item.seller);
        Ok(if is_his {
            item.seller.clone()
        } else {
            member.party.clone()
        })
    }
}

pub(in crate::web) async fn change(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<String>,
    fields: Fields,
) -> Page {
    let id = number(&id)?;
    let seller = site.owner(&member, id).await?;
    let changed = async {
        let item = site.shop.catalogue.item(id).await?;
        let currency = item.map_or(site.shop.currency, |item| item.price.currency);
        let goods = read(&fields, currency)?;
        if fields.has("shown") {
            let shown: Baseline = fields.text("shown").parse()?;
            let rule = move |draft: &mut Draft<'_>| save(draft, &seller, id, shown, &goods);
            return site.shop.counter.run(rule).await;
        }
        // A script that posts no baseline sets every field.
        let change = Change {
            name: Some(goods.name),
            category: Some(goods.category),
            description: Some(goods.description),
            price: Some(goods.price.minor),
            quantity: Some(goods.quantity),
        };
        let rule = move |draft: &mut Draft<'_>| goods::update(draft, &seller, id, &change);
        site.shop.counter.run(rule).await.map(Outcome::Saved)
    };
    match changed.await {
        Ok(Outcome::Saved(fan)) => {
            site.shop.tell(fan);
            Ok(see(&format!("/items/{id}")))
        }
        Ok(Outcome::Conflict {
            reason,
            merged,
            baseline,
        }) => {
            let typed = Some(Typed::of_goods(merged, baseline));
            site.edit_page(&member, id, typed, Some(&reason)).await
        }
        Err(refusal) => {
            let typed = Some(Typed::of(&fields));
            site.edit_page(&member, id, typed, Some(&refusal)).await
        }
    }
}

pub(in crate::web) async fn remove(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<String>,
) -> Page {
    let id = number(&id)?;
    let seller = site.owner(&member, id).await?;
    let rule = move |draft: &mut Draft<'_>| goods::withdraw(draft, &seller, id);
    match site.shop.counter.run(rule).await {
        Ok(fan) => {
            site.shop.tell(fan);
            Ok(see("/desk"))
        }
        // A second click.
        Err(Refusal::Gone { .. }) => Ok(see("/desk")),
        Err(refusal) => Err(refusal.into()),
    }
}
