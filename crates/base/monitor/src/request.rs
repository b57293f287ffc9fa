//! HTTP requests and error responses.

use core::fmt::Display;
use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use listen::grpc::Peer;
use listen::{Reach, is_here};

/// A `GET` request and its client.
#[derive(Debug)]
pub struct Request {
    pub(crate) peer: Peer,
    pub(crate) reach: Reach,
    pub(crate) headers: HeaderMap,
    pub(crate) query: String,
}

impl Request {
    /// The client's address and certificate.
    #[must_use]
    pub const fn peer(&self) -> &Peer {
        &self.peer
    }

    /// The `Authorization` header.
    #[must_use]
    pub fn credentials(&self) -> Option<&[u8]> {
        let credentials = self.headers.get(header::AUTHORIZATION);
        credentials.map(HeaderValue::as_bytes)
    }

    /// The host name that the client used for this process.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        let host = self.headers.get(header::HOST)?.to_str().ok()?;
        let is_port = |port: &str| !port.is_empty() && port.bytes().all(|it| it.is_ascii_digit());
        let host = match host.rsplit_once(':') {
            Some((host, port)) if is_port(port) => host,
            _ => host,
        };
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
        (!host.is_empty() && host.bytes().all(is_plain)).then_some(host)
    }

    /// A parameter of the query string; empty if it is absent.
    #[must_use]
    pub fn parameter(&self, name: &str) -> String {
        let mut pairs = form_urlencoded::parse(self.query.as_bytes());
        let found = pairs.find(|(key, _)| key == name);
        found.map_or_else(String::new, |(_, value)| value.into_owned())
    }

    /// Whether the client is in a network that the operator trusts, or on this machine and not a
    /// browser that a web site has sent here: see [`Self::is_local`].
    #[must_use]
    pub fn is_trusted(&self) -> bool {
        let has_no_host = !self.headers.contains_key(header::HOST);
        self.reach == Reach::Anybody || self.is_local() || has_no_host && self.is_here()
    }

    /// Whether the client is on this machine and names it by address or as `localhost`.
    ///
    /// The name matters because any web site can point its own name at 127.0.0.1 (DNS rebinding).
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.is_here() && self.is_addressed_directly()
    }

    /// Refuses a client on this machine that a web site may have sent here, unless it proves who it
    /// is. Credentials prove that only if the service `has_users`, and so checks them.
    ///
    /// # Errors
    ///
    /// For such a client.
    pub fn refuse_foreign_host(&self, has_users: bool) -> Result<(), Refusal> {
        let has_proof = self.peer.identity.is_some() || has_users && self.credentials().is_some();
        let text = "name this machine by an IP address or as localhost, or authenticate";
        match has_users {
            _ if has_proof || !self.is_here() || self.is_trusted() => Ok(()),
            true => Err(Refusal::unauthenticated(text)),
            false => Err(Refusal::forbidden(text)),
        }
    }

    /// Whether the client names this process by address or as `localhost`.
    #[must_use]
    pub fn is_addressed_directly(&self) -> bool {
        let is_address = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        self.host().is_some_and(|host| host == "localhost" || is_address(host))
    }

    fn is_here(&self) -> bool {
        self.peer.address.is_some_and(|address| is_here(address, self.peer.local))
    }

    pub(crate) fn accepts_html(&self) -> bool {
        let accepted = self.headers.get(header::ACCEPT);
        accepted.is_some_and(|it| it.to_str().is_ok_and(|it| it.contains("text/html")))
    }
}

/// An error response: a status, and the reason in one line.
#[derive(Debug)]
pub struct Refusal(StatusCode, String);

impl Refusal {
    /// 400: a parameter is invalid.
    #[must_use]
    pub fn bad_request(reason: impl Display) -> Self {
        Self(StatusCode::BAD_REQUEST, reason.to_string())
    }

    /// 401: a browser asks for a user name and password.
    #[must_use]
    pub fn unauthenticated(reason: impl Display) -> Self {
        Self(StatusCode::UNAUTHORIZED, reason.to_string())
    }

    /// 403: the client lacks a permission.
    #[must_use]
    pub fn forbidden(reason: impl Display) -> Self {
        Self(StatusCode::FORBIDDEN, reason.to_string())
    }

    /// 404.
    #[must_use]
    pub fn not_found(reason: impl Display) -> Self {
        Self(StatusCode::NOT_FOUND, reason.to_string())
    }

    /// 503: a later request may succeed.
    #[must_use]
    pub fn unavailable(reason: impl Display) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, reason.to_string())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Self(status, reason) = self;
        let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"kontiki\"")];
        let challenge = (status == StatusCode::UNAUTHORIZED).then_some(challenge);
        let plain = [(header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
        (status, challenge, plain, reason + "\n").into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(address: &str, host: &'static str, reach: Reach) -> Request {
        Request {
            peer: Peer { address: Some(address.parse().unwrap()), ..Peer::default() },
            reach,
            headers: HeaderMap::from_iter([(header::HOST, HeaderValue::from_static(host))]),
            query: "a=1&b=x+%26".to_owned(),
        }
    }

    #[test]
    fn a_local_request_comes_from_this_machine_and_names_it() {
        for (address, host, reach, is_trusted, is_local) in [
            ("127.0.0.1:5", "localhost:1", Reach::Known, true, true),
            ("[::1]:5", "[::1]:1", Reach::ThisMachine, true, true),
            ("127.0.0.1:5", "site.example", Reach::Known, false, false),
            ("192.0.2.1:5", "localhost", Reach::Known, false, false),
            ("192.0.2.1:5", "localhost", Reach::Anybody, true, false),
        ] {
            let request = request(address, host, reach);
            let found = (request.is_trusted(), request.is_local());
            assert_eq!(found, (is_trusted, is_local), "{request:?}");
            assert_eq!(request.parameter("b"), "x &");
        }
    }
}
