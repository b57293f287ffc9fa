//! The web shop: small server-rendered pages that work without JavaScript.
//!
//! Every change is a POST that is answered with a redirect, so reloading or going back repeats
//! nothing. `live.js` adds notifications to an open page.

mod account;
mod admin;
mod books;
mod cart;
mod dashboard;
mod detached;
mod email;
mod fields;
mod frame;
mod goods;
mod legal;
mod notifications;
mod order_list;
mod orders;
mod own_order;
mod page_error;
mod pay;
mod pictures;
mod policy;
mod routing;
mod session;
mod sitemap;
mod stripe;
mod variants;
mod visitor;

use core::future::Future;
use std::io;
use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::header;
use axum::middleware::{from_fn, from_fn_with_state};
use listen::Arrivals;

use self::detached::{Detached, finish_posts};
use self::page_error::{Page, PageError, see};
pub use self::pay::demo::provider as demo_provider;
use self::routing::{form, get, post};
use crate::monitoring::count_response;
use crate::site::Site;

/// Bytes of a form: a description of the greatest length, each byte escaped.
const FORM_BYTES_MAX: usize = 64 << 10;

fn routes() -> Router<Arc<Site>> {
    Router::new()
        .route("/", get(goods::catalogue))
        .route("/items/{id}", get(goods::item))
        .route("/sitemap.xml", get(sitemap::show))
        .route("/robots.txt", get(sitemap::robots))
        .route("/sellers", get(goods::seller))
        .route("/cart", form(cart::show, cart::change))
        .route("/legal/{slug}", get(legal::show))
        .route("/cart/review", form(async || see("/cart"), cart::review))
        .route("/cart/order", form(async || see("/cart"), cart::order))
        .route("/orders", get(orders::list))
        .route("/orders/{id}", get(orders::show))
        .route("/orders/{id}/cancel", post(orders::take_back))
        .route("/orders/{id}/stars", post(orders::give_stars))
        .route("/orders/{id}/pay", get(pay::go))
        .route("/wishes", form(notifications::wishes, notifications::change))
        .route("/news", get(notifications::list))
        .route("/news/live", get(notifications::live))
        .route("/desk", form(dashboard::show, dashboard::open))
        .route("/desk/new", form(dashboard::blank, dashboard::sell))
        .route("/desk/items/{id}", form(dashboard::edit, dashboard::change))
        .route("/desk/items/{id}/remove", post(dashboard::remove))
        .route("/desk/items/{id}/variants", post(dashboard::add_variant))
        .route("/desk/order", get(dashboard::order::show))
        .route("/desk/orders", form(order_list::own, dashboard::order::act))
        .route("/desk/shipping", form(dashboard::rates::show, dashboard::rates::change))
        .route("/desk/coupons", post(dashboard::issue))
        .route("/desk/coupons/end", post(dashboard::end_coupon))
        .route("/desk/terms", post(dashboard::tell))
        .route("/books", get(books::show))
        .route("/sign-in", form(account::ask_in, account::sign_in))
        .route("/sign-up", form(account::ask_join, account::join))
        .route("/sign-out", post(session::end))
        .route(session::QUESTION, form(session::ask, session::answer))
        .route("/me", form(account::me, account::change))
        .route("/me/remove", post(account::leave))
        .route("/demo-pay", form(pay::demo::show, pay::demo::act))
        .route("/payments/{provider}", post(pay::hear))
        .route("/payments/{provider}/refunds", get(pay::owed))
        .route("/payments/{provider}/refunded", post(pay::given_back))
        .merge(integration_routes())
        .merge(admin::routes())
        .fallback(nowhere)
}

/// The pages for pictures, Stripe and e-mail.
fn integration_routes() -> Router<Arc<Site>> {
    Router::new()
        .route("/desk/items/{id}/pictures", form(pictures::manage, pictures::upload))
        .route("/desk/items/{id}/pictures/arrange", post(pictures::arrange))
        .route("/orders/{id}/paid", get(stripe::returned))
        .route("/me/email", post(email::change))
        .route("/forgot", form(email::forgot_form, email::forgot))
        .route("/reset", form(email::reset_form, email::reset))
}

async fn nowhere() -> PageError {
    PageError::not_found()
}

/// The routes of static files.
fn files() -> Router {
    let file = |kind: &'static str, text: &'static str| {
        axum::routing::get(move || async move {
            let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "max-age=300")];
            (headers, text)
        })
    };
    let style = include_str!("web/style.css");
    let script = include_str!("web/live.js");
    let icon = include_str!("web/icon.svg");
    Router::new()
        .route("/style.css", file("text/css; charset=utf-8", style))
        .route("/live.js", file("text/javascript; charset=utf-8", script))
        .route("/icon.svg", file("image/svg+xml", icon))
}

/// Serves the shop until `shutdown`, then finishes the requests in flight.
pub(crate) async fn serve(
    arrivals: Arrivals,
    site: Arc<Site>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let (traffic, detached) = (Arc::clone(&site.traffic), Detached::new());
    let router = routes()
        .layer(from_fn_with_state(Arc::clone(&site), visitor::admit))
        .layer(from_fn_with_state(Arc::clone(&site), frame::with_identity))
        .layer(from_fn(visitor::mark_encrypted))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .merge(pictures::files())
        .with_state(site)
        .merge(files())
        .layer(from_fn_with_state(detached.clone(), finish_posts))
        .layer(from_fn(policy::guard))
        .layer(from_fn_with_state(traffic, count_response));
    listen::http::serve(router, arrivals, Box::pin(shutdown)).await?;
    detached.drain().await;
    Ok(())
}
