//! Begins and ends a browser's session, and decides what becomes of its guest.
//!
//! Signing in, signing up, and resetting or changing a password all end in [`begin`].

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use kv::accounts::Session;
use market_core::mail::Contact;
use market_core::order::Order;
use market_core::{Party, Refusal, cart, guest};
use maud::{Markup, html};

use super::cart::HOLD;
use super::fields::{Fields, QueryFields, in_address};
use super::frame::date;
use super::visitor::{Member, change_user, forget_guest, known_guest, refresh_token};
use super::{Page, Site, see};
use crate::accounts::party_of;

/// The page that asks whether a guest's orders are the account's.
pub(super) const QUESTION: &str = "/me/guest-orders";

/// The page to redirect to afterwards; never one on another site.
pub(super) fn next(fields: &Fields) -> &str {
    let to = fields.text("to");
    let is_ours = to.starts_with('/') && !to[1..].starts_with(['/', '\\']);
    if is_ours && !to.contains(char::is_control) { to } else { "/" }
}

/// Gives the browser a new session in place of any that it had, and continues at `to`.
pub(super) async fn begin(
    site: &Site,
    session: &Session,
    headers: &HeaderMap,
    to: &str,
) -> Response {
    // The visitor is signed in even if resuming fails.
    let mut response = resume(site, session, headers, to).await.into_response();
    change_user(&mut response, Some(session), headers);
    response
}

/// Signs out, or forgets a guest. Nothing that the browser could see stays accessible to it.
pub(super) async fn end(State(site): State<Arc<Site>>, headers: HeaderMap) -> Page {
    revoke(&site, &headers).await?;
    let mut response = see("/");
    site.forget(&mut response, &headers).await?;
    change_user(&mut response, None, &headers);
    Ok(response)
}

/// The button with which a visitor without an account ends the browser's access.
pub(super) fn forget_button() -> Markup {
    html! {
        form.apart method="post" action="/sign-out" {
            p.quiet { "This browser remembers your orders and your address. Once it forgets them, only the link in an order\u{2019}s e-mails opens that order." }
            button { "Forget me" }
        }
    }
}

/// Asks about the guest's orders. It shows nothing of them but their dates.
pub(super) async fn ask(
    State(site): State<Arc<Site>>,
    member: Member,
    headers: HeaderMap,
    QueryFields(asked): QueryFields,
) -> Page {
    let Some(guest) = known_guest(&headers) else {
        return Ok(see(next(&asked)));
    };
    let (title, orders) = ("Are these your orders?", site.all_orders(&guest).await?);
    let main = html! {
        div.narrow-page {
            h1 { (title) }
            p { "A guest ordered in this browser, with an e-mail address that is not your account\u{2019}s:" }
            ul { @for (_, order) in &orders { li { (date(order.at)) } } }
            form.goods method="post" action=(QUESTION) {
                input type="hidden" name="to" value=(next(&asked));
                button name="mine" value="yes" { "Yes, add them to my account" }
                button { "No, forget them" }
            }
        }
    };
    Ok(site.frame(&member.visitor()).await?.page(title, &main))
}

pub(super) async fn answer(
    State(site): State<Arc<Site>>,
    member: Member,
    headers: HeaderMap,
    fields: Fields,
) -> Page {
    if let Some(guest) = known_guest(&headers).filter(|_| fields.has("mine")) {
        site.adopt(&guest, &member.party, |_| true).await?;
    }
    let mut response = see(next(&fields));
    site.forget(&mut response, &headers).await?;
    Ok(response)
}

async fn revoke(site: &Site, headers: &HeaderMap) -> Result<(), kv::accounts::PeopleError> {
    match refresh_token(headers) {
        Some(token) => site.visitors.people.sign_out(&token).await,
        None => Ok(()),
    }
}

/// Takes over the guest's cart, and the orders that have the account's e-mail address.
async fn resume(site: &Site, session: &Session, headers: &HeaderMap, to: &str) -> Page {
    revoke(site, headers).await?;
    let person = site.visitors.people.who(&session.access_token).await?;
    let member = Member { party: party_of(&person), person };
    let Some(guest) = known_guest(headers) else {
        return complete_choice(site, member, to).await;
    };
    let (source, target) = (guest.clone(), member.party.clone());
    site.shop.counter.run(move |txn| cart::merge(txn, &source, &target, HOLD)).await?;
    let email = site.shop.records.get::<Contact>(&member.party).await?.unwrap_or_default().address;
    let is_own = |order: &Order| order.details.email.eq_ignore_ascii_case(&email);
    let has_others = site.adopt(&guest, &member.party, is_own).await?;
    let mut response = complete_choice(site, member, to).await?;
    if !has_others {
        site.forget(&mut response, headers).await?;
    } else if let Some(Ok(to)) = response.headers().get(header::LOCATION).map(|it| it.to_str()) {
        return Ok(see(&format!("{QUESTION}?to={}", in_address(to))));
    }
    Ok(response)
}

/// Completes what the visitor chose before signing in: `/items/ID?add=N` or `/items/ID?wish=yes`.
async fn complete_choice(site: &Site, member: Member, to: &str) -> Page {
    let choice = to.strip_prefix("/items/").and_then(|it| it.split_once('?'));
    let Some((Ok(item), query)) = choice.map(|(item, query)| (item.parse(), query)) else {
        return Ok(see(to));
    };
    let choice = Fields::read(query.as_bytes());
    if choice.has("add") {
        let quantity = choice.number("add", "Quantity");
        return site.add_to_cart(&member.visitor(), member.party, item, quantity).await;
    }
    if choice.text("wish") == "yes" {
        site.set_wish(&member, item, true).await?;
    }
    Ok(see(&format!("/items/{item}")))
}

impl Site {
    /// Moves the selected orders of a guest into an account. Returns whether the guest has others.
    async fn adopt(
        &self,
        guest: &Party,
        account: &Party,
        is_selected: impl Fn(&Order) -> bool,
    ) -> Result<bool, Refusal> {
        let mut has_others = false;
        for (id, order) in self.all_orders(guest).await? {
            if is_selected(&order) {
                let account = account.clone();
                self.shop.counter.run(move |txn| guest::adopt(txn, &id, &account)).await?;
            } else {
                has_others = true;
            }
        }
        Ok(has_others)
    }

    /// Erases the browser's guest, if it has one.
    async fn forget(&self, response: &mut Response, headers: &HeaderMap) -> Result<(), Refusal> {
        if let Some(guest) = known_guest(headers) {
            self.shop.counter.run(move |txn| guest::forget(txn, &guest)).await?;
        }
        forget_guest(response, headers);
        Ok(())
    }
}
