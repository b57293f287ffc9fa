//! The web console: a static page, and the JSON that it polls.
//!
//! The console only reads. Its state comes from this node alone, so it works without a quorum.

mod keys;
mod problems;
mod state;

use std::sync::Arc;

use axum::Router;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use crate::page::Page;

const INDEX: &str = include_str!("../web/index.html");
const SCRIPT: &str = include_str!("../web/console.js");
const STYLE: &str = include_str!("../web/console.css");

/// No inline script and no other origin: a key or value can never run as code.
const POLICY: &str = "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'";

pub(crate) fn routes() -> Router<Arc<Page>> {
    Router::new()
        .route(
            "/console/console.js",
            get(async || respond("text/javascript", SCRIPT)),
        )
        .route(
            "/console/console.css",
            get(async || respond("text/css", STYLE)),
        )
        .route("/console/state", get(state::get))
        .route("/console/keys", get(keys::list))
        .route("/console/key", get(keys::show))
}

/// The page, for a browser's request for `/`.
pub(crate) fn index() -> Response {
    respond("text/html", INDEX)
}

fn json(value: &serde_json::Value) -> Response {
    respond("application/json", value.to_string())
}

fn respond(kind: &str, body: impl IntoResponse) -> Response {
    let headers = [
        (header::CONTENT_TYPE, format!("{kind}; charset=utf-8")),
        (header::CONTENT_SECURITY_POLICY, POLICY.to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (headers, body).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_console_is_small_and_self_contained() {
        let all = [INDEX, SCRIPT, STYLE].concat();
        assert!(all.len() < 300_000);
        assert!(!all.contains("innerHTML") && !all.contains("https://"));
    }
}
