//! The market's metrics and readiness.

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::sync::{Arc, Weak};

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use monitor::{Exposition, Refusal, Reply, Service, label, reply};
use tonic::service::Interceptor;

use crate::site::{Site, Traffic};

/// A store that takes longer to answer a readiness check counts as unavailable.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Counts the web shop's responses.
pub(crate) async fn count_response(
    State(traffic): State<Arc<Traffic>>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    let class = usize::from(response.status().as_u16() / 100);
    traffic.responses[class.clamp(1, 5) - 1].fetch_add(1, Ordering::Relaxed);
    response
}

/// Counts gRPC calls.
#[derive(Clone, Debug)]
pub(crate) struct CountCalls(pub(crate) Arc<Traffic>);

impl Interceptor for CountCalls {
    fn call(&mut self, request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        self.0.calls.fetch_add(1, Ordering::Relaxed);
        Ok(request)
    }
}

/// The source of the market's pages. It is weak because a server stops only once its site is gone.
#[derive(Debug)]
pub(crate) struct Pages(pub(crate) Weak<Site>);

impl Pages {
    fn site(&self) -> Result<Arc<Site>, Refusal> {
        let site = self.0.upgrade().filter(|site| !*site.shop.closing.borrow());
        site.ok_or_else(|| Refusal::unavailable("the market is stopping"))
    }
}

impl Service for Pages {
    fn check_ready(&self) -> Reply<'_, ()> {
        Box::pin(async move {
            let store = self.site()?.shop.records.store.clone();
            let read = tokio::time::timeout(STORE_TIMEOUT, store.get(crate::format::FORMAT)).await;
            let read = read.map_err(|_| Refusal::unavailable("the store does not answer"))?;
            read.map(drop).map_err(Refusal::unavailable)
        })
    }

    fn metrics(&self) -> Reply<'_, Exposition> {
        reply(self.site().map(|site| metrics(&site)))
    }
}

fn metrics(site: &Site) -> Exposition {
    let mut text = Exposition::default();
    let items = site.shop.catalogue.item_count();
    text.value("kontiki_market_items", "Items on sale.", items);
    let calls = site.traffic.calls.load(Ordering::Relaxed);
    text.value("kontiki_market_grpc_calls_total", "gRPC calls.", calls);
    let name = "kontiki_market_http_responses_total";
    text.head(name, "counter", "Responses of the web shop by status.");
    for (class, count) in (1..).zip(&site.traffic.responses) {
        let status = label("status", &format!("{class}xx"));
        text.sample(name, &status, count.load(Ordering::Relaxed));
    }
    text
}
