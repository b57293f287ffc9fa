//! A gRPC call that ends when its caller's access is revoked.

use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};

use super::users::Pass;

/// Serves a call until its admission is revoked.
pub(super) async fn serve<S>(
    mut inner: S,
    request: http::Request<Body>,
    pass: Pass,
) -> Result<http::Response<Body>, S::Error>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
{
    let until = |body, side| Body::new(Until::new(body, pass.clone(), side));
    let request = request.map(|body| until(body, Side::Request));
    tokio::select! {
        answer = inner.call(request) => Ok(answer?.map(|body| until(body, Side::Reply))),
        refusal = end(pass.clone()) => Ok(refusal.into_http()),
    }
}

/// Waits until the admission is revoked, and returns the reason.
async fn end(mut pass: Pass) -> Status {
    let ended = pass.wait_for(Option::is_some).await;
    let refusal = ended.ok().and_then(|refusal| refusal.clone());
    refusal.unwrap_or_else(|| Status::unavailable("the service is shutting down"))
}

/// The direction of a body.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Side {
    Request,
    Reply,
}

/// A request or response body that ends when the admission is revoked.
struct Until {
    body: Body,
    side: Side,
    end: Pin<Box<dyn Future<Output = Status> + Send>>,
    has_ended: bool,
}

impl Until {
    fn new(body: Body, pass: Pass, side: Side) -> Self {
        Self { body, side, end: Box::pin(end(pass)), has_ended: false }
    }
}

impl http_body::Body for Until {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let Poll::Ready(refusal) = self.end.as_mut().poll(context) else {
            return Pin::new(&mut self.body).poll_frame(context);
        };
        self.has_ended = true;
        if self.side == Side::Request {
            return Poll::Ready(Some(Err(refusal)));
        }
        // A gRPC response carries its status in the trailers.
        let mut trailers = http::HeaderMap::new();
        let written = refusal.add_header(&mut trailers);
        Poll::Ready(Some(written.map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
