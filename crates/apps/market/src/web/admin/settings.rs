//! The forms for the shop's settings, logo and legal pages.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use market_core::settings::{self, Legal, LegalPage, Settings};
use market_core::{Party, Refusal, Transaction};
use maud::{Markup, html};

use super::Admin;
use super::users::refusal;
use crate::accounts::party_of;
use crate::web::fields::{Fields, QueryFields, shown};
use crate::web::visitor::Member;
use crate::web::{Page, Site, legal, pictures, see};

const PATH: &str = "/admin/settings";

pub(super) async fn show(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    QueryFields(asked): QueryFields,
) -> Page {
    let (typed, is_saved) = (Fields::default(), asked.has("saved"));
    settings_page(&site, &member, &typed, None, is_saved).await
}

pub(super) async fn save(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    fields: Fields,
) -> Page {
    match save_settings(&site, &member, &fields).await {
        Ok(()) => Ok(see(&format!("{PATH}?saved=yes"))),
        Err(refusal) => settings_page(&site, &member, &fields, Some(&refusal), false).await,
    }
}

pub(super) async fn upload_logo(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    request: Request,
) -> Page {
    let saved = async { site.set_logo(Some(pictures::single_file(request).await?)).await };
    match saved.await {
        Ok(()) => Ok(see(&format!("{PATH}?saved=yes"))),
        Err(refusal) => {
            settings_page(&site, &member, &Fields::default(), Some(&refusal), false).await
        }
    }
}

pub(super) async fn remove_logo(State(site): State<Arc<Site>>, _: Admin) -> Page {
    site.set_logo(None).await?;
    Ok(see(&format!("{PATH}?saved=yes")))
}

fn logo_forms(has_logo: bool) -> Markup {
    html! {
        h2 { "Logo" }
        form.goods method="post" action="/admin/logo" enctype="multipart/form-data" {
            label {
                "A JPEG, PNG or WebP file"
                input type="file" name="logo" accept="image/jpeg,image/png,image/webp" required;
                small { "Shown on white beside the name, in the browser's tab and in link previews." }
            }
            button { "Upload the logo" }
        }
        @if has_logo { form.apart method="post" action="/admin/logo/remove" { button { "Remove the logo" } } }
    }
}

fn read(fields: &Fields, prefix: &str, owner: Option<Party>) -> Settings {
    let text = |name: &str| fields.text(&format!("{prefix}{name}")).into();
    Settings {
        name: text("name"),
        tagline: text("tagline"),
        contact: text("contact"),
        price_note: text("price-note"),
        owner,
        ..Settings::default()
    }
}

async fn save_settings(site: &Site, admin: &Member, fields: &Fields) -> Result<(), Refusal> {
    let shown = read(fields, "shown-", Party::of_id(fields.text("owner-id")));
    let owner = match fields.text("owner") {
        name if name == fields.text("shown-owner") => shown.owner.clone(),
        "" => None,
        name => Some(party_of(&site.person(name).await?)),
    };
    let (typed, party) = (read(fields, "", owner), admin.party.clone());
    let change = move |settings: &mut Settings| {
        let outgoing = settings.owner.clone();
        settings.merge(&shown, &typed)?;
        // Otherwise an administrator could take the shop, and then the owner's account.
        if settings.owner != outgoing && outgoing.is_some_and(|it| it != party) {
            return Err(Refusal::Forbidden("only the shop's owner can name another owner".into()));
        }
        Ok(())
    };
    let before = site.fresh_settings().await?;
    let mut after = Settings::clone(&before);
    change(&mut after)?;
    // An owner sells without the role, and will need it to complete their orders.
    if let Some(outgoing) = before.owner.as_ref().filter(|_| after.owner != before.owner) {
        site.visitors.make_seller(outgoing.name()).await.map_err(refusal)?;
    }
    site.change_settings(change).await
}

async fn settings_page(
    site: &Site,
    member: &Member,
    typed: &Fields,
    trouble: Option<&Refusal>,
    is_saved: bool,
) -> Page {
    let settings = site.fresh_settings().await?;
    let owner = settings.owner.as_ref();
    let field = |name: &str, label: &str, current: &str, hint: &str| {
        html! {
            label {
                (label)
                input name=(name) value=(typed.merged(name, current)) required[name == "name"] dir="auto";
                small { (hint) }
            }
            (shown(name, current))
        }
    };
    let main = html! {
        @if is_saved { p.notice role="status" { "Saved." } }
        div.columns {
            form.goods method="post" action=(PATH) {
                (field("name", "Shop name", &settings.name, "Shown on every page."))
                (field("tagline", "Tagline", &settings.tagline, "Shown with the name on the front page."))
                (field("contact", "Contact", &settings.contact, "Shown at the foot of every page."))
                (field("price-note", "Price note", &settings.price_note,
                    "Shown beside prices, such as \u{201c}Prices include VAT\u{201d}. The shop does not calculate tax."))
                (field("owner", "Single owner", owner.map_or("", Party::name),
                    "An account name. Only its items are sold, and administrators manage them with it. \
                     Leave it empty to let every member sell. Only the owner can name another."))
                input type="hidden" name="owner-id" value=[owner.map(Party::id)];
                button.strong { "Save" }
            }
            aside.part {
                (logo_forms(site.shop.catalogue.logo().is_some()))
                h2 { "Legal pages" }
                ul.lines {
                    @for kind in Legal::ALL {
                        li {
                            a.name href=(format_args!("/admin/legal/{}", kind.slug())) { (kind.title()) }
                            @if settings.pages.contains(&kind) { span.tag.shipped { "published" } } @else { span.tag { "empty" } }
                        }
                    }
                }
            }
        }
    };
    site.admin_page(member, (PATH, "Settings"), trouble, &main).await
}

async fn legal_form(
    site: &Site,
    member: &Member,
    kind: Legal,
    typed: Option<&str>,
    trouble: Option<&Refusal>,
) -> Page {
    let page = site.shop.records.get::<LegalPage>(&kind).await?;
    let page = page.unwrap_or_default();
    let main = html! {
        @if !page.text.is_empty() {
            p { a href=(format_args!("/legal/{}", kind.slug())) target="_blank" { "See the published page" } }
        }
        form.goods.wide method="post" action=(format_args!("/admin/legal/{}", kind.slug())) {
            input type="hidden" name="revision" value=(page.revision);
            label {
                "Text"
                textarea name="text" rows="22" dir="auto" { (typed.unwrap_or(&page.text)) }
                small { "Plain text. A line that starts with # and a space is a heading. An empty page is not published." }
            }
            button.strong { "Save" }
        }
    };
    site.admin_page(member, (PATH, kind.title()), trouble, &main).await
}

pub(super) async fn page(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    Path(slug): Path<String>,
) -> Page {
    legal_form(&site, &member, legal::kind(&slug)?, None, None).await
}

pub(super) async fn save_page(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    Path(slug): Path<String>,
    fields: Fields,
) -> Page {
    let (kind, shown) = (legal::kind(&slug)?, fields.id("revision")?);
    let text = fields.text("text").to_owned();
    let rule = move |txn: &mut Transaction<'_>| settings::save_page(txn, kind, shown, &text);
    if let Err(refusal) = site.shop.counter.run(rule).await {
        return legal_form(&site, &member, kind, fields.get("text"), Some(&refusal)).await;
    }
    site.shop.catalogue.follow().await?;
    Ok(see(&format!("{PATH}?saved=yes")))
}
