//! Routes to type-erased handlers.
//!
//! `axum` compiles its stack of services again for each type of handler. With one type for all
//! pages, it compiles the stack once.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{self, MethodRouter};
use listen::Boxed;

use super::{Site, see};

type Reply = Boxed<'static, Response>;

/// Serves `GET` and `HEAD`.
pub(super) fn get<T>(show: impl Handler<T, Arc<Site>, Future = Reply>) -> MethodRouter<Arc<Site>> {
    routing::get(Erased::new(show))
}

/// Serves `POST`. A browser that reloads a refused form sends `GET`, and is sent to the page above.
pub(super) fn post<T>(
    submit: impl Handler<T, Arc<Site>, Future = Reply>,
) -> MethodRouter<Arc<Site>> {
    form(parent, submit)
}

/// Serves a page and the form that posts to it.
pub(super) fn form<T, U>(
    show: impl Handler<T, Arc<Site>, Future = Reply>,
    submit: impl Handler<U, Arc<Site>, Future = Reply>,
) -> MethodRouter<Arc<Site>> {
    get(show).post(Erased::new(submit))
}

async fn parent(uri: Uri) -> Response {
    let parent = uri.path().rsplit_once('/').map(|(parent, _)| parent);
    see(parent.filter(|it| !it.is_empty()).unwrap_or("/"))
}

#[derive(Clone)]
struct Erased(Arc<dyn Fn(Request, Arc<Site>) -> Reply + Send + Sync>);

impl Erased {
    fn new<T>(handler: impl Handler<T, Arc<Site>, Future = Reply>) -> Self {
        Self(Arc::new(move |request, site| handler.clone().call(request, site)))
    }
}

impl Handler<(), Arc<Site>> for Erased {
    type Future = Reply;

    fn call(self, request: Request, site: Arc<Site>) -> Reply {
        (self.0)(request, site)
    }
}
