//! The security headers of every response.

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;

/// Pages load nothing from other origins, and send no form there.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The middleware.
pub(super) async fn guard(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        headers.entry(name).or_insert_with(|| HeaderValue::from_static(value));
    }
    response
}

/// Lets a page's form end at a payment provider. Chromium applies `form-action` to every redirect
/// after a submission, and a provider's hosts are not known: Stripe has custom domains.
pub(super) fn allow_redirect_to_provider(page: &mut Response) {
    let policy = POLICY.replace("form-action 'self'", "form-action 'self' https: http:");
    let policy = HeaderValue::from_str(&policy).expect("the policy is ASCII");
    page.headers_mut().insert(header::CONTENT_SECURITY_POLICY, policy);
}
