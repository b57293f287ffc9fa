//! `sitemap.xml` and `robots.txt`, for search engines.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse as _;
use maud::html;

use super::fields::QueryFields;
use super::page_error::PageError;
use super::{Page, Site};

/// The protocol's limit on the URLs of one file.
const URLS_MAX: usize = 50_000;

const NAMESPACE: &str = "http://www.sitemaps.org/schemas/sitemap/0.9";

/// The pages that belong to one visitor. An order's URL can contain its key.
const PRIVATE: [&str; 6] = ["/admin", "/cart", "/desk", "/orders", "/reset", "/sign-"];

/// Lists the front page, the legal pages and each product. A larger shop gets an index of files.
pub(super) async fn show(
    State(site): State<Arc<Site>>,
    QueryFields(asked): QueryFields,
    headers: HeaderMap,
) -> Page {
    let (catalogue, origin) = (&site.shop.catalogue, site.origin(&headers));
    let (products, settings) = (catalogue.product_ids().await?, catalogue.settings());
    let files = (1 + settings.pages.len() + products.len()).div_ceil(URLS_MAX);
    let legal = settings.pages.iter().map(|kind| format!("/legal/{}", kind.slug()));
    let products = products.iter().map(|id| format!("/items/{id}"));
    let paths = ["/".to_owned()].into_iter().chain(legal).chain(products);
    let xml = if files > 1 && !asked.has("page") {
        html! { sitemapindex xmlns=(NAMESPACE) { @for page in 0..files { sitemap { loc { (origin) "/sitemap.xml?page=" (page) } } } } }
    } else {
        let page = asked.get("page").unwrap_or("0").parse::<usize>().ok().filter(|it| *it < files);
        let paths = paths.skip(page.ok_or_else(PageError::not_found)? * URLS_MAX).take(URLS_MAX);
        html! { urlset xmlns=(NAMESPACE) { @for path in paths { url { loc { (origin) (path) } } } } }
    };
    let xml = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{}\n", xml.into_string());
    Ok(([(header::CONTENT_TYPE, "application/xml")], xml).into_response())
}

pub(super) async fn robots(State(site): State<Arc<Site>>, headers: HeaderMap) -> String {
    let rules = PRIVATE.map(|path| format!("Disallow: {path}\n")).concat();
    format!("User-agent: *\n{rules}\nSitemap: {}/sitemap.xml\n", site.origin(&headers))
}
