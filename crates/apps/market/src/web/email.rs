//! An account's e-mail address, and password reset by e-mail.
//!
//! The reply to a reset request is sent before the account is even looked up, so neither its content
//! nor its timing tells whether an account or an address exists.

use std::sync::Arc;

use axum::extract::{ConnectInfo, State};
use axum::http::HeaderMap;
use kv::accounts::{PASSWORD_BYTES_MAX, PeopleError};
use listen::http::Client;
use market_core::mail::{Contact, Mailbox, check_address, reset, set_address};
use market_core::{Party, Refusal, Transaction};
use maud::{Markup, html};
use tokio::sync::Semaphore;
use tracing::warn;

use super::fields::{Fields, QueryFields, in_address};
use super::frame::Frame;
use super::page_error::PageError;
use super::visitor::{Member, source};
use super::{Page, Site, see, session};
use crate::accounts::{PASSWORD_CHARS_MIN, check_password, party_of};
use crate::counter::now;
use crate::integrations::random_id;

/// Reset requests that this process works on after their replies.
static REQUESTS: Semaphore = Semaphore::const_new(256);

/// Bytes of the name or address in a reset request; longer ones match nothing.
const WHO_BYTES_MAX: usize = 1_024;

/// The address field of a form.
pub(super) fn field(address: &str) -> Markup {
    html! {
        label {
            "E-mail address, for signing in and for messages (optional)"
            input type="email" name="email" value=(address) maxlength="254" autocomplete="email";
        }
    }
}

/// Checks the optional address of a sign-up form.
pub(super) fn check(fields: &Fields) -> Result<(), Refusal> {
    if fields.has("email") {
        check_address(fields.text("email"))?;
    }
    Ok(())
}

/// Changes the address. It needs the password, because the address can reset the password.
pub(super) async fn change(
    State(site): State<Arc<Site>>,
    ConnectInfo(client): ConnectInfo<Client>,
    member: Member,
    headers: HeaderMap,
    fields: Fields,
) -> Page {
    check(&fields)?;
    let (people, source) = (&site.visitors.people, source(&headers, client.origin));
    let session = people.sign_in_from(&source, &member.person.name, fields.raw("password"));
    people.sign_out(&session.await?.refresh_token).await?;
    site.set_email(member.party, fields.text("email")).await?;
    Ok(see("/me"))
}

pub(super) async fn forgot_form(
    State(site): State<Arc<Site>>,
    QueryFields(asked): QueryFields,
) -> Page {
    check_mail(&site)?;
    let main = html! {
        div.narrow-page {
            h1 { "Reset your password" }
            @if asked.has("sent") {
                p.notice role="status" {
                    "If there is such an account and it has an e-mail address, we have sent it a link. "
                    "The link works for one hour."
                }
            }
            form.goods method="post" action="/forgot" {
                label {
                    "Your name or e-mail address"
                    input name="who" required maxlength="254" autocomplete="username" autofocus dir="auto";
                }
                button.strong { "Send me a link" }
            }
        }
    };
    Ok(Frame::default().page("Reset your password", &main))
}

pub(super) async fn forgot(State(site): State<Arc<Site>>, fields: Fields) -> Page {
    check_mail(&site)?;
    let busy = |_| Refusal::Limit("too many reset requests: try again soon".into());
    let permit = REQUESTS.try_acquire().map_err(busy)?;
    let who = fields.text("who").to_owned();
    if who.len() <= WHO_BYTES_MAX {
        tokio::spawn(async move {
            let _permit = permit;
            if let Err(refusal) = send_reset_links(&site, &who).await {
                warn!(%refusal, "cannot queue a password reset link");
            }
        });
    }
    Ok(see("/forgot?sent=yes"))
}

/// The page of a reset link. Showing it does not redeem the token, because mail scanners open
/// links.
pub(super) async fn reset_form(
    State(site): State<Arc<Site>>,
    QueryFields(asked): QueryFields,
) -> Page {
    reset_page(&site, &asked, None).await
}

/// Sets the new password, ends all sessions of the account and begins a new one.
pub(super) async fn reset(
    State(site): State<Arc<Site>>,
    headers: HeaderMap,
    fields: Fields,
) -> Page {
    let password = fields.raw("password");
    let too_long =
        || Refusal::invalid(format!("a password has at most {PASSWORD_BYTES_MAX} bytes"));
    let fits = (password.len() <= PASSWORD_BYTES_MAX).then_some(());
    if let Err(refusal) = fits.ok_or_else(too_long).and_then(|()| check_password(password)) {
        return reset_page(&site, &fields, Some(&refusal)).await;
    }
    let party = Party::of_id(fields.text("account")).ok_or_else(reset::invalid)?;
    let (owner, token) = (party.clone(), fields.text("token").to_owned());
    let rule = move |txn: &mut Transaction<'_>| reset::redeem(txn, &owner, &token);
    site.shop.counter.run(rule).await?;
    let people = &site.visitors.people;
    // A later account can have the same name.
    if people.find(party.name()).await?.as_ref().map(party_of).as_ref() != Some(&party) {
        return Err(reset::invalid().into());
    }
    people.reset_password(party.name(), password).await?;
    site.password_changed(party.clone()).await?;
    let session = match people.sign_in(party.name(), password).await {
        Ok(session) => session,
        // The attempts that led to the reset can still throttle the account.
        Err(PeopleError::Busy(_)) => return Ok(see("/sign-in")),
        Err(error) => return Err(error.into()),
    };
    Ok(session::begin(&site, &session, &headers, "/me").await)
}

impl Site {
    pub(super) async fn set_email(&self, party: Party, address: &str) -> Result<(), Refusal> {
        let address = address.to_owned();
        let rule = move |txn: &mut Transaction<'_>| set_address(txn, &party, &address);
        self.shop.counter.run(rule).await
    }

    /// The section of the account page for the address.
    pub(super) async fn email_section(&self, party: &Party) -> Result<Markup, Refusal> {
        let contact = self.shop.records.get::<Contact>(party).await?;
        Ok(html! {
            h2 { "E-mail" }
            form.goods method="post" action="/me/email" {
                (field(&contact.unwrap_or_default().address))
                label { "Your password" input type="password" name="password" required autocomplete="current-password"; }
                button { "Save the address" }
            }
        })
    }
}

fn check_mail(site: &Site) -> Result<(), PageError> {
    site.has_mail().then_some(()).ok_or_else(PageError::not_found)
}

async fn send_reset_links(site: &Site, who: &str) -> Result<(), Refusal> {
    let mailbox = site.shop.records.get::<Mailbox>(who).await?;
    let mut accounts = mailbox.unwrap_or_default().accounts;
    match site.visitors.people.find(who).await {
        Ok(person) => {
            let named = person.as_ref().map(party_of);
            let named = named.filter(|party| !accounts.contains(party));
            accounts.extend(named);
        }
        Err(PeopleError::Store(error)) => {
            return Err(Refusal::Unavailable(error.to_string().into()));
        }
        // The text is not a valid name, so no account has it.
        Err(_) => {}
    }
    for party in accounts {
        let token = random_id();
        let page = format!("/reset?account={}&token={token}", in_address(party.id()));
        let rule = move |txn: &mut Transaction<'_>| reset::request(txn, &party, &token, &page);
        site.shop.counter.run(rule).await?;
    }
    Ok(())
}

async fn reset_page(site: &Site, link: &Fields, trouble: Option<&Refusal>) -> Page {
    let (account, token) = (link.text("account"), link.text("token"));
    let party = Party::of_id(account).filter(|_| account.len() <= WHO_BYTES_MAX);
    let party = party.ok_or_else(reset::invalid)?;
    let contact = site.shop.records.get::<Contact>(&party).await?;
    let title = "Choose a new password";
    if !contact.is_some_and(|contact| contact.accepts(token, now())) {
        let main = html! { p { a.button href="/forgot" { "Ask for a new link" } } };
        return Ok(Frame::default().page_with(title, Some(&reset::invalid()), &main));
    }
    let main = html! {
        div.narrow-page {
            h1 { (title) }
            form.goods method="post" action="/reset" {
                input type="hidden" name="account" value=(account);
                input type="hidden" name="token" value=(token);
                label { "Name" input name="name" value=(party.name()) readonly autocomplete="username" dir="auto"; }
                label {
                    "New password"
                    input type="password" name="password" required autocomplete="new-password"
                        minlength=(PASSWORD_CHARS_MIN) autofocus;
                }
                button.strong { "Set the password" }
            }
        }
    };
    Ok(Frame::default().page_with(title, trouble, &main))
}
