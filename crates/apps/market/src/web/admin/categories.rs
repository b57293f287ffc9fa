//! Adds, renames, orders and removes the shop's categories.

use std::sync::Arc;

use axum::extract::State;
use market_core::Refusal;
use market_core::category::{Categories, CategoryId};
use maud::html;

use super::Admin;
use crate::web::fields::{Fields, shown};
use crate::web::visitor::Member;
use crate::web::{Page, Site, see};

const PATH: &str = "/admin/categories";

pub(super) async fn list(State(site): State<Arc<Site>>, Admin(member): Admin) -> Page {
    categories_page(&site, &member, &Fields::default(), None).await
}

pub(super) async fn act(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    fields: Fields,
) -> Page {
    let form = fields.clone();
    let changed = site.change_settings(move |settings| apply(&mut settings.categories, &form));
    match changed.await {
        Ok(()) => Ok(see(PATH)),
        Err(refusal) => categories_page(&site, &member, &fields, Some(&refusal)).await,
    }
}

fn apply(categories: &mut Categories, fields: &Fields) -> Result<(), Refusal> {
    let Some(id) = fields.get("category") else {
        return categories.add(fields.text("name")).map(drop);
    };
    let id = id.parse()?;
    if let Some(other) = fields.get("before") {
        categories.move_before(id, other.parse()?)
    } else if fields.has("remove") {
        categories.remove(id)
    } else {
        categories.rename(id, fields.text("shown-name"), fields.text("name"))
    }
}

async fn categories_page(
    site: &Site,
    member: &Member,
    typed: &Fields,
    trouble: Option<&Refusal>,
) -> Page {
    let settings = site.fresh_settings().await?;
    let all: Vec<_> = settings.categories.iter().collect();
    let edited: Option<CategoryId> = typed.text("category").parse().ok();
    let main = html! {
        p.quiet {
            "The shop shows categories that have items, in this order. The items of a removed one move to "
            bdi { (settings.categories.name(CategoryId::OTHERS)) } "."
        }
        ul.lines {
            @for (at, &(id, name)) in all.iter().enumerate() {
                li {
                    form.inline method="post" action=(PATH) {
                        input type="hidden" name="category" value=(id);
                        (shown("name", name))
                        input name="name" value=(if edited == Some(id) { typed.merged("name", name) } else { name })
                            required maxlength="100" aria-label="Name" dir="auto";
                        button { "Rename" }
                        button name="before" value=(all[at.saturating_sub(1)].0) disabled[at == 0] formnovalidate { "Move up" }
                        button name="remove" value="yes" disabled[id == CategoryId::OTHERS] formnovalidate
                            data-confirm=(format_args!("Remove the category {name}?")) { "Remove" }
                    }
                }
            }
        }
        form.filters.apart method="post" action=(PATH) {
            label.wide {
                "New category"
                input #new name="name" value=[edited.is_none().then(|| typed.text("name"))] required maxlength="100" dir="auto";
            }
            button.strong { "Add" }
        }
    };
    site.admin_page(member, (PATH, "Categories"), trouble, &main).await
}
