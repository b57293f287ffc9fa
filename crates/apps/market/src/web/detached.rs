//! Runs a POST to its end even if the browser disconnects.
//!
//! The HTTP server drops the handler of a closed connection. A change that spans several
//! transactions, such as a password reset, would stop halfway at a second click or a reload.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use tokio::sync::Semaphore;

/// Requests that may outlive their connections. Further ones end with theirs.
const REQUESTS_MAX: u16 = 1_024;

/// The requests that run in tasks of their own.
#[derive(Clone, Debug)]
pub(super) struct Detached(Arc<Semaphore>);

impl Detached {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(REQUESTS_MAX.into())))
    }

    /// Waits until all of them have ended.
    pub(super) async fn drain(&self) {
        drop(self.0.acquire_many(REQUESTS_MAX.into()).await);
    }

    async fn run(self, handler: impl Future<Output = Response> + Send + 'static) -> Response {
        let Ok(permit) = self.0.try_acquire_owned() else {
            return handler.await;
        };
        let task = tokio::spawn(async move {
            let _permit = permit;
            handler.await
        });
        let response = task.await;
        response.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
    }
}

/// The middleware.
pub(super) async fn finish_posts(
    State(detached): State<Detached>,
    request: Request,
    next: Next,
) -> Response {
    if request.method() == Method::POST {
        detached.run(next.run(request)).await
    } else {
        next.run(request).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_handler_outlives_its_connection_and_shutdown_waits_for_it() {
        let detached = Detached::new();
        let (begin, began) = oneshot::channel();
        let (resume, resumed) = oneshot::channel();
        let (end, mut ended) = oneshot::channel();
        let connection = tokio::spawn(detached.clone().run(async move {
            begin.send(()).unwrap();
            resumed.await.unwrap();
            end.send(()).unwrap();
            StatusCode::OK.into_response()
        }));
        began.await.unwrap();
        connection.abort();
        assert!(connection.await.unwrap_err().is_cancelled());
        resume.send(()).unwrap();
        detached.drain().await;
        ended.try_recv().unwrap();
    }
}
