//! Authenticates requests.
//!
//! A session is two cookies, an access token and a refresh token. An expired access token is
//! renewed while the requested page is served. A guest who fills a cart gets a third cookie, and
//! a fourth keeps the keys of the order links that the browser has opened.
//! Requests that change anything must be same-origin.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use kv::accounts::{PeopleError, Person, SESSION_LIFE, Session};
use listen::http::{Client, Origin};
use market_core::{Party, Refusal, guest};

use super::fields::in_address;
use super::page_error::PageError;
use super::{Site, see};
use crate::accounts::{SELLER, Visitors, party_of};
use crate::integrations::random_id;

const ACCESS: &str = "market_access";
const REFRESH: &str = "market_refresh";
const GUEST: &str = "market_guest";
const LINKS: &str = "market_links";
/// Changes at every sign-in and sign-out. `live.js` reads it, to reload the tabs that are open.
const VISIT: &str = "market_visit";
/// Order links whose access a browser keeps. An older one has to be opened again.
const LINKS_MAX: usize = 20;

/// The header in which a proxy reports the client's protocol.
const PROTOCOL: &str = "x-forwarded-proto";

/// The sender of a request, signed in or anonymous.
#[derive(Clone, Debug, Default)]
pub(super) struct Visitor {
    pub(super) person: Option<Person>,
    /// The guest whose cookie the browser has.
    pub(super) guest: Option<Party>,
}

/// The token by which a request was authenticated.
#[derive(Clone)]
pub(super) struct AccessToken(pub(super) Option<String>);

/// A signed-in user.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) party: Party,
    pub(super) person: Person,
}

impl Visitor {
    pub(super) fn member(self) -> Option<Member> {
        let person = self.person?;
        let party = party_of(&person);
        Some(Member { party, person })
    }

    pub(super) fn party(&self) -> Option<Party> {
        self.person.as_ref().map(party_of)
    }

    /// The party whose cart and orders the visitor sees: the account, or else the guest.
    pub(super) fn buyer(&self) -> Option<Party> {
        self.party().or_else(|| self.guest.clone())
    }
}

impl Visitors {
    /// Authenticates the tokens. Also returns the new session if they had to be refreshed.
    async fn who(&self, tokens: &Tokens) -> Result<(Visitor, Option<Session>), PeopleError> {
        if let Some(access) = &tokens.access {
            match self.people.who(access).await {
                Ok(person) => {
                    let person = Some(person);
                    return Ok((Visitor { person, guest: None }, None));
                }
                Err(PeopleError::SignedOut) => {}
                Err(error) => return Err(error),
            }
        }
        let Some(refresh) = &tokens.refresh else {
            return Ok((Visitor::default(), None));
        };
        let session = match self.renew(refresh).await {
            Ok(session) => session,
            Err(PeopleError::SignedOut) => return Ok((Visitor::default(), None)),
            Err(error) => return Err(error),
        };
        let person = Some(self.people.who(&session.access_token).await?);
        Ok((Visitor { person, guest: None }, Some(session)))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Visitor {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        Ok(parts.extensions.get::<Self>().cloned().unwrap_or_default())
    }
}

/// An anonymous visitor is sent to sign in, and returns to a read-only page.
impl<S: Send + Sync> FromRequestParts<S> for Member {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let visitor = parts.extensions.get::<Visitor>();
        if let Some(member) = visitor.cloned().and_then(Visitor::member) {
            return Ok(member);
        }
        let back = if parts.method == Method::GET {
            parts.uri.path_and_query().map_or("/", |it| it.as_str())
        } else {
            let referer = parts.headers.get(header::REFERER);
            let referer = referer.and_then(|it| it.to_str().ok()).unwrap_or_default();
            let path = referer.splitn(4, '/').nth(3).unwrap_or_default();
            return Err(sign_in_first(&format!("/{path}")));
        };
        Err(sign_in_first(back))
    }
}

/// Redirects to the sign-in page, which continues at `back`.
pub(super) fn sign_in_first(back: &str) -> Response {
    see(&format!("/sign-in?to={}", in_address(back)))
}

impl Site {
    /// Checks that a member may sell.
    pub(super) async fn check_seller(&self, member: &Member) -> Result<(), Refusal> {
        let is_seller = |person: &Person| person.has_role(SELLER);
        let settings = self.shop.catalogue.settings();
        if is_seller(&member.person) || settings.owner.as_ref() == Some(&member.party) {
            return Ok(());
        }
        // The cached account may be stale for half a second after it became a seller.
        let found = self.visitors.people.find(&member.person.name).await;
        if found.is_ok_and(|found| found.as_ref().is_some_and(is_seller)) {
            return Ok(());
        }
        let why = "open your own shop first, under Sell";
        Err(Refusal::Forbidden(why.into()))
    }
}

/// The tokens in a browser's cookies.
#[derive(Debug, Default)]
struct Tokens {
    access: Option<String>,
    refresh: Option<String>,
    guest: Option<String>,
    links: Vec<String>,
}

impl Tokens {
    fn of(headers: &HeaderMap) -> Self {
        let mut tokens = Self::default();
        let cookies = headers.get_all(header::COOKIE).into_iter();
        for cookies in cookies.filter_map(|it| it.to_str().ok()) {
            for (name, value) in cookies.split(';').filter_map(|it| it.trim().split_once('=')) {
                match name {
                    ACCESS => tokens.access = Some(value.to_owned()),
                    REFRESH => tokens.refresh = Some(value.to_owned()),
                    LINKS => {
                        let is_key = |key: &&str| {
                            !key.is_empty()
                                && key.bytes().all(|it| it.is_ascii_hexdigit() || it == b'.')
                        };
                        tokens.links = value
                            .split('-')
                            .filter(is_key)
                            .take(LINKS_MAX)
                            .map(str::to_owned)
                            .collect();
                    }
                    GUEST
                        if value.len() == 32 && value.bytes().all(|it| it.is_ascii_hexdigit()) =>
                    {
                        tokens.guest = Some(value.to_owned());
                    }
                    _ => {}
                }
            }
        }
        tokens
    }
}

/// Whether the browser used HTTPS, in which case the cookies are `Secure`.
fn is_encrypted(headers: &HeaderMap) -> bool {
    let proto = headers.get(PROTOCOL);
    proto.is_some_and(|proto| proto.as_bytes() == b"https")
}

fn cookie(name: &str, value: &str, max_age: Duration, is_encrypted: bool) -> HeaderValue {
    cookie_with(name, value, &format!("Max-Age={}; HttpOnly; ", max_age.as_secs()), is_encrypted)
}

fn cookie_with(name: &str, value: &str, attributes: &str, is_encrypted: bool) -> HeaderValue {
    let secure = if is_encrypted { "; Secure" } else { "" };
    let text = format!("{name}={value}; Path=/; {attributes}SameSite=Lax{secure}");
    HeaderValue::from_str(&text).expect("tokens are letters and digits")
}

/// Returns the keys of the order links that the browser has opened, newest first.
pub(super) fn opened_links(request: &HeaderMap) -> Vec<String> {
    Tokens::of(request).links
}

/// Lets the browser see the order of a valid key until it is closed, or its user changes.
pub(super) fn keep_link(response: &mut Response, key: &str, request: &HeaderMap) {
    let known = opened_links(request);
    let others = known.iter().map(String::as_str).filter(|it| *it != key);
    let keys = Vec::from_iter([key].into_iter().chain(others).take(LINKS_MAX)).join("-");
    let cookie = cookie_with(LINKS, &keys, "HttpOnly; ", is_encrypted(request));
    response.headers_mut().append(header::SET_COOKIE, cookie);
}

/// Gives the browser another user, or none: replaces its session, and ends its access by links.
pub(super) fn change_user(response: &mut Response, session: Option<&Session>, request: &HeaderMap) {
    keep(response, session, request);
    let is_encrypted = is_encrypted(request);
    let links = cookie(LINKS, "", Duration::ZERO, is_encrypted);
    for cookie in [links, cookie_with(VISIT, &random_id(), "", is_encrypted)] {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

/// Sets or clears the session cookies.
fn keep(response: &mut Response, session: Option<&Session>, request: &HeaderMap) {
    let (access, refresh, max_age) = session.map_or(("", "", Duration::ZERO), |session| {
        (session.access_token.as_str(), session.refresh_token.as_str(), SESSION_LIFE)
    });
    let is_encrypted = is_encrypted(request);
    for (name, value) in [(ACCESS, access), (REFRESH, refresh)] {
        let cookie = cookie(name, value, max_age, is_encrypted);
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

/// Returns the browser's guest, who is new if it has none, and the cookie that keeps the guest.
pub(super) fn as_guest(request: &HeaderMap) -> (Party, HeaderValue) {
    let secret = Tokens::of(request).guest.unwrap_or_else(random_id);
    (guest::party(&secret), cookie(GUEST, &secret, guest::LIFE, is_encrypted(request)))
}

/// Clears the guest's cookie, so that the browser's next user sees nothing of the guest.
pub(super) fn forget_guest(response: &mut Response, request: &HeaderMap) {
    if Tokens::of(request).guest.is_some() {
        let cookie = cookie(GUEST, "", Duration::ZERO, is_encrypted(request));
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

/// Returns the guest whose cookie a request has.
pub(super) fn known_guest(request: &HeaderMap) -> Option<Party> {
    Tokens::of(request).guest.as_deref().map(guest::party)
}

/// The request's refresh token, for revoking it.
pub(super) fn refresh_token(headers: &HeaderMap) -> Option<String> {
    Tokens::of(headers).refresh
}

/// Returns the client address by which password attempts are throttled.
///
/// Only a proxy on this machine is trusted, and only for the `X-Forwarded-For` entry that it added:
/// the last entry of the last header line. nginx extends the client's line, and `HAProxy` adds a
/// line of its own; everything before that comes from the client.
pub(super) fn source(headers: &HeaderMap, peer: Origin) -> String {
    let ip = peer.address.ip().to_canonical();
    let line = headers.get_all("x-forwarded-for").iter().next_back();
    let forwarded = line.filter(|_| ip.is_loopback()).and_then(|line| {
        let entry = line.as_bytes().rsplit(|byte| *byte == b',').next()?;
        let entry = core::str::from_utf8(entry).ok()?.trim();
        // Some proxies add the port, which differs for each connection.
        let with_port = entry.parse::<SocketAddr>().map(|address| address.ip());
        with_port.or_else(|_| entry.parse::<IpAddr>()).ok()
    });
    forwarded.unwrap_or(ip).to_canonical().to_string()
}

/// Whether a request is same-origin, or not from a browser.
fn is_own(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|it: &HeaderValue| it.to_str().ok());
    if let Some(site) = text("sec-fetch-site") {
        return matches!(site, "same-origin" | "none");
    }
    let Some(origin) = text("origin") else {
        return true;
    };
    // Many proxies omit the port, and cookies ignore ports too.
    let name = |host: &str| match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|it| it.is_ascii_digit()) => name.to_owned(),
        _ => host.to_owned(),
    };
    let host = origin.split_once("://").map(|(_, host)| name(host));
    host.is_some() && host == text("host").map(name)
}

/// Middleware that marks the requests of TLS connections.
pub(super) async fn mark_encrypted(
    ConnectInfo(client): ConnectInfo<Client>,
    mut request: Request,
    next: Next,
) -> Response {
    if client.origin.is_encrypted {
        // Set the header as a TLS-terminating proxy would.
        let https = HeaderValue::from_static("https");
        request.headers_mut().insert(PROTOCOL, https);
    }
    next.run(request).await
}

/// Middleware that authenticates every page request.
pub(super) async fn admit(
    State(site): State<Arc<Site>>,
    mut request: Request,
    next: Next,
) -> Response {
    if request.method() != Method::GET && !is_own(request.headers()) {
        let why = "this form was sent by another site, or through a proxy that doesn't pass on the header Host";
        return PageError::new(StatusCode::FORBIDDEN, why).into_response();
    }
    let headers = request.headers().clone();
    let tokens = Tokens::of(&headers);
    let (mut visitor, renewed) = match site.visitors.who(&tokens).await {
        Ok(found) => found,
        Err(error) => return PageError::from(error).into_response(),
    };
    visitor.guest = tokens.guest.as_deref().map(guest::party);
    request.extensions_mut().insert(visitor.clone());
    let access = renewed.as_ref().map(|it| it.access_token.clone()).or(tokens.access);
    request.extensions_mut().insert(AccessToken(access));
    let mut response = next.run(request).await;
    // If the database is unavailable, the error page keeps the signed-out header.
    if let Some(error) = response.extensions_mut().remove::<PageError>()
        && error.status().is_client_error()
        && let Ok(frame) = site.frame(&visitor).await
    {
        *response.body_mut() = error.page(&frame).into_body();
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    // Signing in or out sets its own cookies.
    let mut cookies = response.headers().get_all(header::SET_COOKIE).iter();
    if !cookies.any(|it| it.as_bytes().starts_with(ACCESS.as_bytes()))
        && let Some(session) = renewed
    {
        keep(&mut response, Some(&session), &headers);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&'static str, &'static str)]) -> HeaderMap {
        let lines = lines.iter();
        lines
            .map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)))
            .collect()
    }

    #[test]
    fn forms_of_other_sites_are_told_apart() {
        for (is_good, lines) in [
            (true, &[][..]),
            (true, &[("sec-fetch-site", "same-origin")]),
            (false, &[("sec-fetch-site", "cross-site")]),
            (false, &[("sec-fetch-site", "same-site")]),
            (true, &[("origin", "http://shop:80"), ("host", "shop:80")]),
            (true, &[("origin", "http://shop:81"), ("host", "shop")]),
            (true, &[("origin", "http://[::1]:81"), ("host", "[::1]")]),
            (false, &[("origin", "http://[::1]:81"), ("host", "[::2]")]),
            (false, &[("origin", "http://evil"), ("host", "shop:80")]),
            (false, &[("origin", "null"), ("host", "shop:80")]),
        ] {
            assert_eq!(is_own(&headers(lines)), is_good, "{lines:?}");
        }
    }

    #[test]
    fn only_the_entry_of_a_local_proxy_names_the_client() {
        let (proxy, client) = ("127.0.0.1:1", "192.0.2.7");
        for (peer, lines, expected) in [
            (proxy, &["192.0.2.7"][..], client),
            (proxy, &["198.51.100.1, 192.0.2.7"], client),
            (proxy, &["198.51.100.1", "192.0.2.7"], client),
            (proxy, &["caf\u{e9}, 192.0.2.7:4711"], client),
            (proxy, &["[2001:db8::1]:4711"], "2001:db8::1"),
            (proxy, &["192.0.2.7, unknown"], "127.0.0.1"),
            (proxy, &[], "127.0.0.1"),
            ("192.0.2.7:1", &["198.51.100.1"], client),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                let line = HeaderValue::from_bytes(line.as_bytes()).unwrap();
                headers.append("x-forwarded-for", line);
            }
            let peer = Origin { address: peer.parse().unwrap(), is_encrypted: false };
            assert_eq!(source(&headers, peer), expected, "{lines:?}");
        }
    }

    #[test]
    fn tokens_are_found_among_other_cookies() {
        let headers = headers(&[("cookie", "a=b; market_refresh=r; market_access=x=y")]);
        let tokens = Tokens::of(&headers);
        assert_eq!(tokens.access.as_deref(), Some("x=y"));
        assert_eq!(tokens.refresh.as_deref(), Some("r"));
    }
}
