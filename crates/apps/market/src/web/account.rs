//! Sign-up, sign-in, password changes and account deletion.

use std::sync::Arc;

use axum::extract::{ConnectInfo, State};
use axum::http::HeaderMap;
use axum::response::Response;
use kv::accounts::{PeopleError, Session};
use listen::http::Client;
use market_core::goods::withdraw;
use market_core::mail::{Contact, Mailbox, check_address};
use market_core::sale::Todo;
use market_core::wish::unwish;
use market_core::{Party, Refusal, Transaction, member};
use maud::{Markup, html};

use super::fields::{Fields, QueryFields, in_address};
use super::frame::Frame;
use super::page_error::{PageError, sentence};
use super::policy;
use super::session::{self, next};
use super::visitor::{Member, source};
use super::{Page, Site, email};
use crate::accounts::{PASSWORD_CHARS_MIN, check_password, party_of};

/// Selects the sign-up or the sign-in form.
#[derive(Clone, Copy, Eq, PartialEq)]
enum AccountForm {
    Join,
    SignIn,
}

fn form(site: &Site, way: AccountForm, fields: &Fields, trouble: Option<&str>) -> Response {
    let to = next(fields);
    let (title, action, button, kind) = match way {
        AccountForm::Join => ("Sign up", "/sign-up", "Sign up", "new-password"),
        AccountForm::SignIn => ("Sign in", "/sign-in", "Sign in", "current-password"),
    };
    let main = html! {
        div.narrow-page {
            h1 { (title) }
            @if let Some(trouble) = trouble { p.trouble role="alert" { (sentence(trouble)) } }
            form.goods method="post" action=(action) {
                input type="hidden" name="to" value=(to);
                label {
                    @if way == AccountForm::Join { "Name" } @else { "E-mail address or name" }
                    input name="name" value=(fields.text("name")) required autocomplete="username"
                        maxlength=(if way == AccountForm::Join { 64 } else { 254 })
                        autofocus dir="auto";
                }
                label {
                    "Password"
                    input type="password" name="password" required autocomplete=(kind)
                        minlength=[(way == AccountForm::Join).then_some(PASSWORD_CHARS_MIN)];
                }
                @if way == AccountForm::Join { (email::field(fields.text("email"))) }
                button.strong { (button) }
            }
            @if way == AccountForm::SignIn && site.has_mail() { p { a href="/forgot" { "Forgot your password?" } } }
            @match way {
                AccountForm::Join => p { "Already have an account? " a href=(format_args!("/sign-in?to={}", in_address(to))) { "Sign in" } },
                AccountForm::SignIn => p { "New here? " a href=(format_args!("/sign-up?to={}", in_address(to))) { "Sign up" } },
            }
        }
    };
    let mut response = Frame::default().page(title, &main);
    let path = to.split('?').next().unwrap_or_default();
    if path.starts_with("/orders/") && path.ends_with("/pay") {
        policy::allow_redirect_to_provider(&mut response);
    }
    response
}

pub(super) async fn ask_in(State(site): State<Arc<Site>>, QueryFields(asked): QueryFields) -> Page {
    Ok(form(&site, AccountForm::SignIn, &asked, None))
}

pub(super) async fn ask_join(
    State(site): State<Arc<Site>>,
    QueryFields(asked): QueryFields,
) -> Page {
    Ok(form(&site, AccountForm::Join, &asked, None))
}

/// Sets the session's cookies and continues, or shows the form again with the error.
async fn enter(
    site: &Site,
    way: AccountForm,
    fields: &Fields,
    headers: &HeaderMap,
    outcome: Result<Session, PeopleError>,
) -> Page {
    match outcome {
        Ok(session) => Ok(session::begin(site, &session, headers, next(fields)).await),
        Err(error @ PeopleError::Store(_)) => Err(error.into()),
        Err(error) => {
            let why = error.to_string();
            let page_error = PageError::from(error);
            let mut response = form(site, way, fields, Some(&why));
            *response.status_mut() = page_error.status();
            Ok(response)
        }
    }
}

pub(super) async fn sign_in(
    State(site): State<Arc<Site>>,
    ConnectInfo(client): ConnectInfo<Client>,
    headers: HeaderMap,
    fields: Fields,
) -> Page {
    let (people, source) = (&site.visitors.people, source(&headers, client.origin));
    let mut session = Err(PeopleError::Refused);
    for name in names_for(&site, fields.text("name")).await? {
        match people.sign_in_from(&source, &name, fields.raw("password")).await {
            Err(PeopleError::Refused) => {}
            // Another account with the same address may still accept the password.
            Err(busy @ PeopleError::Busy(_)) => session = Err(busy),
            outcome => {
                session = outcome;
                break;
            }
        }
    }
    enter(&site, AccountForm::SignIn, &fields, &headers, session).await
}

pub(super) async fn join(
    State(site): State<Arc<Site>>,
    ConnectInfo(client): ConnectInfo<Client>,
    headers: HeaderMap,
    fields: Fields,
) -> Page {
    let (name, password) = (fields.text("name"), fields.raw("password"));
    if let Err(refusal) = check_password(password).and_then(|()| email::check(&fields)) {
        let mut response = form(&site, AccountForm::Join, &fields, Some(&refusal.to_string()));
        *response.status_mut() = axum::http::StatusCode::UNPROCESSABLE_ENTITY;
        return Ok(response);
    }
    let people = &site.visitors.people;
    let source = source(&headers, client.origin);
    let session = match site.visitors.join(&site.shop.counter, name, password, &[]).await {
        Ok(person) => {
            if fields.has("email") {
                site.set_email(party_of(&person), fields.text("email")).await?;
            }
            people.sign_in_from(&source, name, password).await
        }
        // A second click on the button: it is the same person.
        Err(PeopleError::Taken) => {
            let session = people.sign_in_from(&source, name, password).await;
            // The first attempt may have failed before it stored the address.
            if session.is_ok()
                && fields.has("email")
                && let Some(person) = people.find(name).await?
            {
                let party = party_of(&person);
                if site.shop.records.get::<Contact>(&party).await?.is_none() {
                    site.set_email(party, fields.text("email")).await?;
                }
            }
            session.map_err(|_| PeopleError::Taken)
        }
        Err(error) => Err(error),
    };
    enter(&site, AccountForm::Join, &fields, &headers, session).await
}

fn account(name: &str, email: &Markup) -> Markup {
    html! {
        div.narrow-page {
            h1 dir="auto" { (name) }
            form method="post" action="/sign-out" { button.strong { "Sign out" } }
            (email)
            h2 { "Change your password" }
            form.goods method="post" action="/me" {
                input type="hidden" name="username" value=(name) autocomplete="username";
                label { "Current password" input type="password" name="old" required autocomplete="current-password"; }
                label {
                    "New password"
                    input type="password" name="new" required autocomplete="new-password" minlength=(PASSWORD_CHARS_MIN);
                }
                button { "Change the password" }
            }
            details {
                summary { "Delete this account" }
                form.goods method="post" action="/me/remove" {
                    p { "Your listings and your address are deleted, and unpaid orders are cancelled. Your orders stay in the ledger." }
                    label { "Your password" input type="password" name="password" required autocomplete="current-password"; }
                    button { "Delete permanently" }
                }
            }
        }
    }
}

pub(super) async fn me(State(site): State<Arc<Site>>, member: Member) -> Page {
    let frame = site.frame(&member.visitor()).await?;
    let email = site.email_section(&member.party).await?;
    Ok(frame.page("Your account", &account(&member.person.name, &email)))
}

/// Removes an account, and all of its data that no other party needs.
pub(super) async fn leave(
    State(site): State<Arc<Site>>,
    ConnectInfo(client): ConnectInfo<Client>,
    member: Member,
    headers: HeaderMap,
    fields: Fields,
) -> Page {
    let people = &site.visitors.people;
    let name = &member.person.name;
    let source = source(&headers, client.origin);
    people.sign_in_from(&source, name, fields.raw("password")).await?;
    site.clear(&member.party).await?;
    people.remove(name).await?;
    session::end(State(site), headers).await
}

impl Site {
    /// Cancels a party's unpaid orders, withdraws its items, and erases its wish list and address.
    pub(super) async fn clear(&self, party: &Party) -> Result<(), Refusal> {
        self.shop.catalogue.follow().await?;
        member::check_may_leave(&self.shop.catalogue.settings(), party)?;
        if !self.parts(party, Todo::Open, "").await?.parts.is_empty() {
            let why = "this account has open orders: ship or cancel them first";
            return Err(Refusal::State(why.into()));
        }
        self.cancel_unpaid(party).await?;
        let counter = &self.shop.counter;
        let (offers, _) = self.shop.catalogue.of_seller(party, usize::MAX).await?;
        for offer in offers {
            let (seller, item) = (party.clone(), offer.item.id);
            let rule = move |txn: &mut Transaction<'_>| withdraw(txn, &seller, item);
            match counter.run(rule).await {
                Ok(fan) => self.shop.tell(fan),
                Err(Refusal::Gone { .. }) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let (wishes, next) = self.wished(party, &cursor).await?;
            for (item, _) in wishes {
                let party = party.clone();
                let rule = move |txn: &mut Transaction<'_>| unwish(txn, &party, item);
                counter.run(rule).await?;
            }
            after = next;
        }
        let party = party.clone();
        counter.run(move |txn| member::leave(txn, &party)).await
    }
}

/// Returns the names of the accounts that a name or an e-mail address can stand for. Addresses
/// are not verified, so several accounts can have one, and the password decides.
async fn names_for(site: &Site, typed: &str) -> Result<Vec<String>, Refusal> {
    let mailbox = match check_address(typed) {
        Ok(address) => site.shop.records.get::<Mailbox>(address).await?,
        Err(_) => None,
    };
    let accounts = mailbox.unwrap_or_default().accounts;
    let mut names: Vec<String> = accounts.iter().map(|it| it.name().to_owned()).collect();
    // A name can look like an address. Trying it needlessly would show, by the time of a second
    // password check, that the address is known.
    if names.is_empty() || matches!(site.visitors.people.find(typed).await, Ok(Some(_))) {
        names.retain(|name| !name.eq_ignore_ascii_case(typed));
        names.insert(0, typed.to_owned());
    }
    Ok(names)
}

/// Changes the password, and signs out every other session.
pub(super) async fn change(
    State(site): State<Arc<Site>>,
    member: Member,
    headers: HeaderMap,
    fields: Fields,
) -> Page {
    let name = &member.person.name;
    let (old, new) = (fields.raw("old"), fields.raw("new"));
    check_password(new)?;
    let people = &site.visitors.people;
    people.change_password(name, old, new).await?;
    site.password_changed(member.party.clone()).await?;
    let session = people.sign_in(name, new).await?;
    Ok(session::begin(&site, &session, &headers, "/me").await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_signs_in_stays_in_the_shop() {
        for (to, next_page) in [
            ("/items/3?a=b", "/items/3?a=b"),
            ("", "/"),
            ("//evil.example", "/"),
            ("/\\evil.example", "/"),
            ("https://evil.example", "/"),
            ("/a%0Ab", "/"),
        ] {
            let text = format!("to={}", to.replace('?', "%3F"));
            assert_eq!(next(&Fields::read(text.as_bytes())), next_page, "{to}");
        }
    }
}
