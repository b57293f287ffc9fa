//! The common page layout and shared components.
//!
//! `maud` escapes all user text, and `dir="auto"` isolates its writing direction.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use market_core::cart::Cart;
use market_core::goods::Rating;
use market_core::notice::{AckPosition, Inbox};
use market_core::picture::{LOGO, Picture};
use market_core::settings::Settings;
use market_core::{Moment, Refusal};
use maud::{DOCTYPE, Markup, html};

use super::Site;
use super::fields::in_address;
use super::page_error::{sentence, status};
pub(super) use super::pictures::small as picture;
use super::visitor::Visitor;
use crate::accounts::{ADMIN, SELLER, party_of};
use crate::site::RESTORED_NOTICE;

tokio::task_local! {
    /// The identity for the request that is being served. An error page is rendered where no state
    /// is at hand, and still shows the shop's name.
    static IDENTITY: Arc<Identity>;
}

/// Characters of the description in a link preview.
const PREVIEW_CHARS_MAX: usize = 200;

/// What every page shows of the shop.
#[derive(Debug, Default)]
struct Identity {
    settings: Arc<Settings>,
    logo: Option<Arc<Picture>>,
    /// The shop's URL, without a trailing slash.
    origin: String,
}

impl Identity {
    fn logo_path(&self, file: fn(&Picture) -> String) -> Option<String> {
        self.logo.as_deref().map(|logo| format!("/items/{LOGO}/pictures/{}", file(logo)))
    }
}

/// Middleware that makes the cached settings and the logo available to every [`Frame`].
pub(super) async fn with_identity(
    State(site): State<Arc<Site>>,
    request: Request,
    next: Next,
) -> Response {
    let (catalogue, origin) = (&site.shop.catalogue, site.origin(request.headers()));
    let identity = Identity { settings: catalogue.settings(), logo: catalogue.logo(), origin };
    IDENTITY.scope(Arc::new(identity), next.run(request)).await
}

/// What search engines and messengers show of a public page.
#[derive(Debug)]
pub(super) struct Preview {
    pub(super) title: String,
    pub(super) description: String,
    /// The page's canonical path.
    pub(super) path: String,
    /// The path of a photo; without one, the logo is shown.
    pub(super) picture: Option<String>,
}

impl Preview {
    /// Renders the Open Graph tags.
    fn tags(&self, shop: &Identity) -> Markup {
        let words = self.description.split_whitespace().collect::<Vec<_>>().join(" ");
        let description: String = words.chars().take(PREVIEW_CHARS_MAX).collect();
        let url = format!("{}{}", shop.origin, self.path);
        html! {
            link rel="canonical" href=(url);
            meta property="og:type" content="website";
            meta property="og:site_name" content=(shop.settings.name);
            meta property="og:title" content=(self.title);
            meta property="og:url" content=(url);
            @if !description.is_empty() {
                meta name="description" content=(description);
                meta property="og:description" content=(description);
            }
            @if let Some(path) = self.picture.clone().or_else(|| shop.logo_path(Picture::full)) {
                meta property="og:image" content=(format_args!("{}{path}", shop.origin));
                meta name="twitter:card" content="summary_large_image";
            }
        }
    }
}

/// The visitor's details that the page layout shows.
#[derive(Debug, Default)]
pub(super) struct Frame {
    name: Option<String>,
    is_admin: bool,
    is_seller: bool,
    is_guest: bool,
    /// Shown above every page.
    notice: Option<&'static str>,
    cart: i64,
    news: u64,
    /// The number of the last notice.
    last: u64,
    /// The text in the search field.
    pub(super) searched: String,
    pub(super) preview: Option<Preview>,
}

impl Site {
    /// The shop's URL: the configured one, or else the one that the request was sent to.
    pub(super) fn origin(&self, request: &HeaderMap) -> String {
        let text = |name: &str| request.get(name).and_then(|it| it.to_str().ok());
        match text("host").filter(|_| !self.services.has_public_url) {
            Some(host) => format!("{}://{host}", text("x-forwarded-proto").unwrap_or("http")),
            None => self.services.public_url.clone(),
        }
    }

    pub(super) async fn frame(&self, visitor: &Visitor) -> Result<Frame, Refusal> {
        let Some(person) = &visitor.person else {
            let Some(guest) = &visitor.guest else {
                return Ok(Frame::default());
            };
            let lines = self.shop.records.get::<Cart>(guest).await?.unwrap_or_default().lines;
            let cart = lines.iter().map(|line| line.quantity).sum();
            return Ok(Frame { is_guest: true, cart, ..Frame::default() });
        };
        let party = party_of(person);
        let records = &self.shop.records;
        let (cart, inbox, acked) = tokio::try_join!(
            records.get::<Cart>(&party),
            records.get::<Inbox>(&party),
            records.get::<AckPosition>(&party),
        )?;
        let last = inbox.unwrap_or_default().last;
        let lines = cart.unwrap_or_default().lines;
        let settings = self.shop.catalogue.settings();
        let owner = settings.owner.as_ref();
        Ok(Frame {
            name: Some(person.name.clone()),
            is_admin: person.has_role(ADMIN),
            notice: (person.has_role(ADMIN) && !self.is_live().await?).then_some(RESTORED_NOTICE),
            is_seller: person.has_role(SELLER)
                || owner.is_some_and(|owner| *owner == party || person.has_role(ADMIN)),
            cart: lines.iter().map(|line| line.quantity).sum(),
            news: last.saturating_sub(acked.unwrap_or_default().last),
            last,
            ..Frame::default()
        })
    }
}

impl Frame {
    /// Renders a complete page.
    pub(super) fn page(&self, title: &str, main: &Markup) -> Response {
        let shop = IDENTITY.try_with(Arc::clone).unwrap_or_default();
        let (settings, logo) = (&shop.settings, shop.logo_path(Picture::thumbnail));
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (title) " \u{b7} " (settings.name) }
                    link rel="stylesheet" href="/style.css";
                    link rel="icon" href=(logo.as_deref().unwrap_or("/icon.svg"));
                    @if let Some(preview) = &self.preview { (preview.tags(&shop)) }
                    script src="/live.js" defer data-after=[self.name.as_ref().map(|_| self.last)] {}
                }
                body {
                    a.skip href="#main" { "Skip to content" }
                    (self.top(settings, logo.as_deref()))
                    main #main {
                        @if let Some(notice) = self.notice { p.notice { (sentence(notice)) } }
                        (main)
                    }
                    footer {
                        p { strong dir="auto" { (settings.name) } " " bdi { (settings.contact) } }
                        nav aria-label="About the shop" {
                            @for kind in &settings.pages {
                                a href=(format_args!("/legal/{}", kind.slug())) { (kind.title()) }
                            }
                            @if self.is_seller { a href="/desk" { "Your shop" } }
                            @else if settings.owner.is_none() { a href="/desk" { "Open a shop of your own" } }
                        }
                    }
                    div #told role="status" {}
                }
            }
        };
        let headers = [
            (header::CONTENT_TYPE, "text/html; charset=utf-8"),
            // Pages are personal, and outdated by the next click.
            (header::CACHE_CONTROL, "no-store"),
        ];
        (headers, page.into_string()).into_response()
    }

    /// Renders a page with the reason for a refusal.
    pub(super) fn page_with(
        &self,
        title: &str,
        trouble: Option<&Refusal>,
        main: &Markup,
    ) -> Response {
        let Some(trouble) = trouble else {
            return self.page(title, main);
        };
        let reason = sentence(&trouble.to_string());
        let main = html! { p.trouble role="alert" dir="auto" { (reason) } (main) };
        let mut response = self.page(title, &main);
        *response.status_mut() = status(trouble);
        response
    }

    fn top(&self, settings: &Settings, logo: Option<&str>) -> Markup {
        html! {
            header.top {
                a.brand href="/" {
                    @if let Some(logo) = logo { img src=(logo) alt=""; } @else { (sail()) }
                    bdi { (settings.name) }
                }
                form.search action="/" role="search" {
                    input type="search" name="q" value=(self.searched) placeholder="Search"
                        aria-label="Search" maxlength="200" dir="auto";
                    button { "Search" }
                }
                nav aria-label="Your account and orders" {
                    @if let Some(name) = &self.name {
                        a href="/cart" { "Cart" (count("in-cart", self.cart)) }
                        a href="/news" { "Inbox" (count("news", self.news)) }
                        a href="/orders" { "Orders" }
                        a href="/wishes" { "Wish list" }
                        @if self.is_seller || settings.owner.is_none() { a href="/desk" { "Sell" } }
                        @if self.is_admin { a href="/admin/orders" { "Admin" } }
                        a.me href="/me" dir="auto" { (name) }
                    } @else {
                        a href="/cart" { "Cart" (count("in-cart", self.cart)) }
                        @if self.is_guest { a href="/orders" { "Orders" } }
                        a href="/sign-in" { "Sign in" }
                        a.button href="/sign-up" { "Sign up" }
                    }
                }
            }
        }
    }
}

fn count(name: &str, count: impl Into<i128>) -> Markup {
    let count = count.into();
    html! { span.count data-count=(name) hidden[count == 0] { (format_args!("{count}")) } }
}

fn sail() -> Markup {
    html! {
        svg viewBox="0 0 24 24" width="24" height="24" aria-hidden="true" {
            path d="M11 2v14H3zM13 5v11h7zM2 18h20l-3 4H5z" fill="currentColor" {}
        }
    }
}

/// Renders an item's rating.
pub(super) fn stars(rating: Rating) -> Markup {
    let average = rating.average();
    let buyers = if rating.count == 1 { "buyer" } else { "buyers" };
    html! {
        @if rating.count == 0 {
            span.stars.none { "Not rated yet" }
        } @else {
            span.stars title=(format_args!("{average:.2} of 5, from {} {buyers}", rating.count)) {
                span aria-hidden="true" { "\u{2605} " }
                (format_args!("{average:.1}")) " "
                span.quiet { "(" (rating.count) ")" }
            }
        }
    }
}

/// The navigation among related pages, each given as its path and title.
pub(super) fn tabs(label: &str, pages: &[(&str, &str)], current: &str) -> Markup {
    html! {
        nav.tabs aria-label=(label) {
            @for (path, title) in pages {
                a href=(path) aria-current=[(*path == current).then_some("page")] { (title) }
            }
        }
    }
}

/// Links to the next page of a list, if there is a cursor. `link` is the URL up to the cursor.
pub(super) fn more(link: &str, cursor: Option<impl ToString>, label: &str) -> Markup {
    html! {
        @if let Some(cursor) = cursor {
            @let cursor = in_address(&cursor.to_string());
            p.more { a.button rel="next" href=(format_args!("{link}{cursor}")) { (label) } }
        }
    }
}

/// Renders a date, which a script converts to the browser's time zone.
pub(super) fn date(at: Moment) -> Markup {
    let text = at.to_string();
    let short = format!("{} {} UTC", &text[..10], &text[11..16]);
    html! { time datetime=(text) { (short) } }
}

/// The minutes until a moment, rounded up; `None` if it has passed.
pub(super) fn minutes_until(until: Moment, now: Moment) -> Option<String> {
    let left = until.as_millis().checked_sub(now.as_millis());
    let left = Duration::from_millis(left.filter(|left| *left > 0)?);
    let minutes = left.as_secs().div_ceil(60).max(1);
    let unit = if minutes == 1 { "minute" } else { "minutes" };
    Some(format!("{minutes} {unit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_stay_texts() {
        let frame = Frame {
            name: Some("<script>alert(1)</script>".to_owned()),
            searched: "\"><img src=x>".to_owned(),
            ..Frame::default()
        };
        let page = frame.top(&Settings::default(), None).into_string();
        assert!(!page.contains("<script>") && !page.contains("<img"), "{page}");
        assert!(page.contains("&lt;script&gt;") && page.contains("&quot;&gt;&lt;img"));
    }

    #[test]
    fn minutes_are_those_that_have_begun() {
        let now = Moment::from_millis(1_000);
        for (later, text) in [
            (0, None),
            (1, Some("1 minute")),
            (60_000, Some("1 minute")),
            (61_000, Some("2 minutes")),
        ] {
            let until = now.after(Duration::from_millis(later));
            assert_eq!(minutes_until(until, now).as_deref(), text);
        }
    }
}
