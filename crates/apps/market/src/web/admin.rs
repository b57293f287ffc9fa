//! The administrator's pages: their routes, navigation and access check.

mod categories;
mod coupons;
mod queues;
mod settings;
mod users;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, FromRequestParts};
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use market_core::limits::LEGAL_PAGE_BYTES_MAX;
use market_core::settings::Settings;
use market_core::{Refusal, Transaction};
use maud::{Markup, html};

use super::page_error::PageError;
use super::routing::{form, get, post};
use super::visitor::Member;
use super::{Page, Site, frame, order_list, see};
use crate::accounts::ADMIN;

const TABS: [(&str, &str); 7] = [
    ("/admin/orders", "Orders"),
    ("/admin/users", "Users"),
    ("/admin/categories", "Categories"),
    ("/admin/coupons", "Coupons"),
    ("/admin/queues", "Queues"),
    ("/admin/settings", "Settings"),
    ("/books", "Ledger"),
];

pub(super) fn routes() -> Router<Arc<Site>> {
    // A form encodes a byte as up to three, and a line break as six.
    let legal_limit = DefaultBodyLimit::max(6 * LEGAL_PAGE_BYTES_MAX);
    let legal = form(settings::page, settings::save_page);
    Router::new()
        .route("/admin", get(async || see("/admin/orders")))
        .route("/admin/orders", get(order_list::all))
        .route("/admin/users", form(users::list, users::act))
        .route("/admin/categories", form(categories::list, categories::act))
        .route("/admin/coupons", form(coupons::list, coupons::act))
        .route("/admin/queues", form(queues::show, queues::mark))
        .route("/admin/settings", form(settings::show, settings::save))
        .route("/admin/logo", post(settings::upload_logo))
        .route("/admin/logo/remove", post(settings::remove_logo))
        .route("/admin/legal/{slug}", legal.layer(legal_limit))
}

/// The navigation of the administrator's pages.
pub(super) fn tabs(current: &str) -> Markup {
    frame::tabs("Administration", &TABS, current)
}

/// A signed-in administrator. Extracting it refuses all other visitors.
pub(super) struct Admin(pub(super) Member);

impl<S: Send + Sync> FromRequestParts<S> for Admin {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Response> {
        let member = Member::from_request_parts(parts, state).await?;
        if !member.person.has_role(ADMIN) {
            let refusal = Refusal::Forbidden("this page is for administrators".into());
            return Err(PageError::from(refusal).into_response());
        }
        Ok(Self(member))
    }
}

impl Site {
    /// Renders `main` below the tab with the path `tab`.
    async fn admin_page(
        &self,
        member: &Member,
        (tab, title): (&str, &str),
        trouble: Option<&Refusal>,
        main: &Markup,
    ) -> Page {
        let main = html! { (tabs(tab)) h1 { (title) } (main) };
        let frame = self.frame(&member.visitor()).await?;
        Ok(frame.page_with(title, trouble, &main))
    }

    /// The settings as they are stored now.
    async fn fresh_settings(&self) -> Result<Arc<Settings>, Refusal> {
        self.shop.catalogue.follow().await?;
        Ok(self.shop.catalogue.settings())
    }

    /// Changes the settings, and refreshes this server's copy for the next page.
    async fn change_settings(
        &self,
        change: impl Fn(&mut Settings) -> Result<(), Refusal> + Send + 'static,
    ) -> Result<(), Refusal> {
        let rule = move |txn: &mut Transaction<'_>| market_core::settings::change(txn, &change);
        self.shop.counter.run(rule).await?;
        self.shop.catalogue.follow().await
    }
}
