//! The list of accounts: roles, password resets and deletion.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use kv::accounts::{PeopleError, Person};
use kv::store::StoreError;
use market_core::mail::Mailbox;
use market_core::{Key, Party, Refusal, decode};
use maud::{Markup, html};

use super::Admin;
use crate::accounts::{ADMIN, SELLER, check_password, party_of};
use crate::web::fields::{Fields, QueryFields, in_address};
use crate::web::frame::more;
use crate::web::visitor::Member;
use crate::web::{Page, Site, see};

const PATH: &str = "/admin/users";

/// Names that are looked up for one page.
const SHOWN_MAX: usize = 50;

pub(super) async fn list(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    QueryFields(asked): QueryFields,
) -> Page {
    users_page(&site, &member, &asked, None).await
}

pub(super) async fn act(
    State(site): State<Arc<Site>>,
    Admin(member): Admin,
    fields: Fields,
) -> Page {
    match change_user(&site, &member, &fields).await {
        Ok(()) => Ok(see(&format!("{PATH}?q={}&saved=yes", in_address(fields.text("q"))))),
        Err(refusal) => users_page(&site, &member, &fields, Some(&refusal)).await,
    }
}

pub(super) fn refusal(error: PeopleError) -> Refusal {
    match error {
        PeopleError::Store(error @ StoreError::Unknown { .. }) => {
            Refusal::State(format!("{error}; check the account, or try again").into())
        }
        PeopleError::Store(error) => Refusal::Unavailable(error.to_string().into()),
        error => Refusal::invalid(error.to_string()),
    }
}

impl Site {
    /// Finds the account with a name that a form gives.
    pub(super) async fn person(&self, name: &str) -> Result<Person, Refusal> {
        let found = self.visitors.people.find(name).await.map_err(refusal)?;
        found.ok_or_else(|| Refusal::invalid(format!("there is no account {name:?}")))
    }

    /// Returns the accounts whose names or e-mail addresses contain `part`, and the next cursor.
    ///
    /// Accounts cannot be listed, but the market has a record for every name that was registered.
    async fn users(
        &self,
        part: &str,
        after: &str,
    ) -> Result<(Vec<Person>, Option<String>), Refusal> {
        let (part, mut names, mut has_more) = (part.to_lowercase(), BTreeSet::new(), false);
        let mut add = |name: &str| {
            names.extend(Some(name.to_lowercase()).filter(|name| **name > *after));
            if names.len() > SHOWN_MAX {
                has_more = names.pop_last().is_some();
            }
        };
        for kind in ["lives", "mailbox"] {
            let mut pages = self.shop.records.under(Key::prefixes(kind));
            while let Some(page) = pages.next().await? {
                for (key, found) in page {
                    let key = String::from_utf8_lossy(&key);
                    let text = Key::from(&*key).first_part().unwrap_or_default();
                    match kind {
                        _ if !text.to_lowercase().contains(&part) => {}
                        "lives" => add(&text),
                        _ => decode::<Mailbox>(&key, &found.value)?
                            .accounts
                            .iter()
                            .for_each(|it| add(it.name())),
                    }
                }
            }
        }
        let mut people: Vec<Person> = Vec::new();
        for name in &names {
            match self.visitors.people.find(name).await {
                Ok(found) => people.extend(found.filter(|person| !people.contains(person))),
                Err(error @ PeopleError::Store(_)) => return Err(refusal(error)),
                // A sign-up with an invalid name also leaves a record.
                Err(_) => {}
            }
        }
        Ok((people, names.pop_last().filter(|_| has_more)))
    }
}

async fn change_user(site: &Site, admin: &Member, fields: &Fields) -> Result<(), Refusal> {
    let people = &site.visitors.people;
    let party = Party::of_id(fields.text("user"));
    let party = party.ok_or_else(|| Refusal::Unknown("such account".into()))?;
    let name = party.name();
    let found = people.find(name).await.map_err(refusal)?;
    // Another account may have taken the name since the page was shown.
    if found.as_ref().map(party_of).as_ref() != Some(&party) {
        let why = format!("the account {name} has been deleted");
        return Err(Refusal::State(why.into()));
    }
    let is_owner = site.fresh_settings().await?.owner.as_ref() == Some(&party);
    if is_owner && party != admin.party {
        return Err(Refusal::Forbidden(
            "only the shop's owner can change the owner's account".into(),
        ));
    }
    if party == admin.party && !(is_owner && fields.text("do") == "demote") {
        let why = "another administrator must do this to your own account";
        return Err(Refusal::State(why.into()));
    }
    match fields.text("do") {
        "promote" => site.visitors.set_role(name, ADMIN, true).await.map_err(refusal),
        "demote" => site.visitors.set_role(name, ADMIN, false).await.map_err(refusal),
        "password" => {
            let password = fields.raw("password");
            check_password(password)?;
            people.reset_password(name, password).await.map_err(refusal)?;
            site.password_changed(party).await
        }
        "delete" => {
            site.clear(&party).await?;
            people.remove(name).await.map(drop).map_err(refusal)
        }
        _ => Err(Refusal::invalid("the form names no action: reload the page")),
    }
}

async fn users_page(
    site: &Site,
    admin: &Member,
    asked: &Fields,
    trouble: Option<&Refusal>,
) -> Page {
    let part = asked.text("q");
    let (people, next) = site.users(part, asked.text("after")).await?;
    let settings = site.shop.catalogue.settings();
    let main = html! {
        @if asked.has("saved") { p.notice role="status" { "Done." } }
        form.filters action=(PATH) {
            label.wide { "Name or e-mail address" input type="search" name="q" value=(part) dir="auto"; }
            button.strong { "Show" }
        }
        @if people.is_empty() && next.is_none() { p.empty { "No accounts match." } }
        ul.lines {
            @for person in &people {
                @let party = party_of(person);
                li {
                    div {
                        strong { bdi { (person.name) } } " "
                        @if settings.owner.as_ref() == Some(&party) { span.tag.shipped { "owner" } " " }
                        @if person.has_role(ADMIN) { span.tag.open { "administrator" } " " }
                        @if person.has_role(SELLER) { span.tag { "seller" } }
                    }
                    a href=(format_args!("/admin/orders?q={}", in_address(&person.name))) { "Orders" }
                    @match (settings.owner.as_ref() == Some(&party), party == admin.party) {
                        (false, false) => (actions(person, part, true)),
                        (true, true) => (actions(person, part, false)),
                        _ => {},
                    }
                }
            }
        }
        (more(&format!("{PATH}?q={}&after=", in_address(part)), next, "More users"))
    };
    site.admin_page(admin, (PATH, "Users"), trouble, &main).await
}

/// The forms for an account. Without `is_all` there is only that for its role.
fn actions(person: &Person, part: &str, is_all: bool) -> Markup {
    let user = html! {
        input type="hidden" name="user" value=(party_of(person).id());
        input type="hidden" name="q" value=(part);
    };
    let question =
        format!("Delete {} and withdraw their items? This cannot be undone.", person.name);
    html! {
        details.manage {
            summary { "Manage" }
            @if is_all { form.inline method="post" action=(PATH) {
                (user)
                input type="password" name="password" required minlength="8" autocomplete="new-password"
                    placeholder="New password" aria-label="New password";
                button name="do" value="password" { "Set password" }
            } }
            form.inline method="post" action=(PATH) {
                (user)
                @if person.has_role(ADMIN) {
                    button name="do" value="demote" { "Revoke administrator" }
                } @else {
                    button name="do" value="promote" { "Make administrator" }
                }
                @if is_all { button name="do" value="delete" data-confirm=(question) { "Delete account" } }
            }
        }
    }
}
