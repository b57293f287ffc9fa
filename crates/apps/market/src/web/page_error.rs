//! What a handler returns: redirects and error pages.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use kv::accounts::PeopleError;
use market_core::Refusal;
use maud::html;

use super::frame::Frame;

/// A handler's result.
pub(super) type Page = Result<Response, PageError>;

/// The redirect that answers a form submission.
pub(super) fn see(page: &str) -> Response {
    match HeaderValue::from_str(page) {
        Ok(page) => (StatusCode::SEE_OTHER, [(header::LOCATION, page)]).into_response(),
        Err(_) => PageError::not_found().into_response(),
    }
}

/// An error that is rendered as a page.
#[derive(Clone, Debug)]
pub(super) struct PageError {
    status: StatusCode,
    reason: String,
    /// The path and the label of the way back.
    back: (String, &'static str),
}

impl PageError {
    pub(super) fn new(status: StatusCode, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { status, reason, back: ("/".to_owned(), "Back to the shop") }
    }

    pub(super) fn leading_to(self, path: String, label: &'static str) -> Self {
        Self { back: (path, label), ..self }
    }

    pub(super) const fn status(&self) -> StatusCode {
        self.status
    }

    pub(super) fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "there is no such page")
    }
}

/// The HTTP status for a refusal.
pub(super) const fn status(refusal: &Refusal) -> StatusCode {
    match refusal {
        Refusal::Invalid(_) => StatusCode::UNPROCESSABLE_ENTITY,
        Refusal::Unknown(_) => StatusCode::NOT_FOUND,
        Refusal::Gone { .. } => StatusCode::GONE,
        Refusal::Forbidden(_) => StatusCode::FORBIDDEN,
        Refusal::Exists(_)
        | Refusal::TooFew { .. }
        | Refusal::Dearer { .. }
        | Refusal::State(_) => StatusCode::CONFLICT,
        Refusal::Limit(_) => StatusCode::TOO_MANY_REQUESTS,
        Refusal::Unavailable(_) | Refusal::Lost => StatusCode::SERVICE_UNAVAILABLE,
        Refusal::Damaged(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl From<Refusal> for PageError {
    fn from(refusal: Refusal) -> Self {
        Self::new(status(&refusal), refusal.to_string())
    }
}

impl From<PeopleError> for PageError {
    fn from(error: PeopleError) -> Self {
        let status = match error {
            PeopleError::Store(_) => StatusCode::SERVICE_UNAVAILABLE,
            PeopleError::Busy(_) => StatusCode::TOO_MANY_REQUESTS,
            PeopleError::Refused | PeopleError::SignedOut => StatusCode::UNAUTHORIZED,
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        };
        Self::new(status, error.to_string())
    }
}

/// Formats a reason as a sentence.
pub(super) fn sentence(reason: &str) -> String {
    let mut letters = reason.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    let mut sentence: String = first.chain(letters).collect();
    if !sentence.ends_with(['.', '!', '?']) {
        sentence.push('.');
    }
    sentence
}

impl PageError {
    pub(super) fn page(&self, frame: &Frame) -> Response {
        let main = html! {
            h1 { "That did not work" }
            p.trouble role="alert" dir="auto" { (sentence(&self.reason)) }
            p { a.button href=(self.back.0) { (self.back.1) } }
        };
        (self.status, frame.page("That did not work", &main)).into_response()
    }
}

/// The page as a guest sees it. It carries the error, so that the middleware that knows the
/// visitor can render it again.
impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        let mut response = self.page(&Frame::default());
        response.extensions_mut().insert(self);
        response
    }
}
