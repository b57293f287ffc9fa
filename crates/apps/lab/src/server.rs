//! `--serve`: the replay page with controls.
//!
//! The server has no state. The page sends its whole script after each action, and gets the run from
//! its start. A run is deterministic, so everything before the action stays as it was.

use core::future::{pending, ready};
use std::io::Write;

use axum::Router;
use axum::http::StatusCode;
use axum::response::Html;
use axum::routing::{get, put};
use bytes::Bytes;
use listen::{Alpn, Arrivals, HTTP_REFUSAL, ListenerPolicy, Reach};

use crate::page;
use crate::player::play;
use crate::script::Script;

/// Serves a page on loopback until the process is stopped.
pub(crate) fn serve(
    page: String,
    port: u16,
    out: &mut dyn Write,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    // One thread, so that one simulation runs at a time.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let reach = Reach::ThisMachine;
        let listener = listen::bind(&format!("127.0.0.1:{port}"), reach)?.listener()?;
        writeln!(out, "Open http://{}/ in a browser. Ctrl-C stops.", listener.local_addr())?;
        out.flush()?;
        let (speech, refusal) = (Alpn::Http1, HTTP_REFUSAL);
        let policy = ListenerPolicy { reach, tls: None, speech, refusal, guests: None };
        // A browser lets other sites send a POST, but not a PUT.
        let router = Router::new()
            .route("/", get(Html(Bytes::from(page))))
            .route("/run", put(|script: Bytes| ready(run(&script))));
        Ok(listen::http::serve(router, Arrivals::new(listener, policy), Box::pin(pending()))
            .await?)
    })
}

fn run(script: &[u8]) -> Result<String, (StatusCode, String)> {
    let played = Script::parse(script).and_then(|it| Ok(page::played(&it, &play(&it)?)));
    played.map(|it| it.to_string()).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))
}
