//! Decides who may see and act on the order under `/orders/ID`.
//!
//! The key in an e-mail's link is exchanged for a cookie, so that it is in no page and in no address
//! that the Back button could return to.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Path};
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use market_core::guest::Adopted;
use market_core::order::{Order, OrderId};
use market_core::{Party, Refusal, guest};

use super::fields::Fields;
use super::page_error::PageError;
use super::visitor::{Member, Visitor, keep_link, opened_links};
use super::{Site, see};

/// An order with its id.
pub(super) type Placed = ((Party, OrderId), Order);

/// An order that the visitor owns, or whose link the browser has opened.
pub(super) struct OwnOrder {
    pub(super) visitor: Visitor,
    /// The buyer and the order's number.
    pub(super) id: (Party, OrderId),
    pub(super) order: Order,
}

impl OwnOrder {
    /// The path of the order's page, or of the page `below` it.
    pub(super) fn link(&self, below: &str) -> String {
        format!("/orders/{}{below}", self.id.1)
    }

    /// The party whose order it is.
    pub(super) fn owner(&self) -> &Party {
        self.order.owner(&self.id.0)
    }
}

impl FromRequestParts<Arc<Site>> for OwnOrder {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, site: &Arc<Site>) -> Result<Self, Response> {
        let refuse = |refusal: Refusal| PageError::from(refusal).into_response();
        let path = Path::<String>::from_request_parts(parts, site).await;
        let number = OrderId::typed(&path.map_err(|_| PageError::not_found().into_response())?);
        let visitor = parts.extensions.get::<Visitor>().cloned().unwrap_or_default();
        let query = Fields::read(parts.uri.query().unwrap_or_default().as_bytes());
        let key = query.text("key");
        if site.order_of_key(key, &number).await.map_err(refuse)?.is_some() {
            let is_page = parts.method == Method::GET;
            let mut response =
                if is_page { see(parts.uri.path()) } else { see(&format!("/orders/{number}")) };
            keep_link(&mut response, key, &parts.headers);
            return Err(response);
        }
        if let Some(owner) = visitor.buyer()
            && let Some((id, order)) = site.order_of_owner(&owner, &number).await.map_err(refuse)?
        {
            return Ok(Self { visitor, id, order });
        }
        for key in opened_links(&parts.headers) {
            if let Some((id, order)) = site.order_of_key(&key, &number).await.map_err(refuse)? {
                return Ok(Self { visitor, id, order });
            }
        }
        if !key.is_empty() {
            return Err(refuse(Refusal::Unknown(
                "order with this link: open the whole link".into(),
            )));
        }
        Member::from_request_parts(parts, site).await?;
        Err(refuse(Refusal::Unknown(format!("order {number} of yours").into())))
    }
}

impl Site {
    async fn order_of_key(&self, key: &str, number: &OrderId) -> Result<Option<Placed>, Refusal> {
        let Some(id) = guest::named_by(key).map(|guest| (guest, number.clone())) else {
            return Ok(None);
        };
        let order = self.shop.records.get::<Order>(&id).await?;
        Ok(order.filter(|order| guest::opens(key, order)).map(|order| (id, order)))
    }

    async fn order_of_owner(
        &self,
        owner: &Party,
        number: &OrderId,
    ) -> Result<Option<Placed>, Refusal> {
        let (records, mut id) = (&self.shop.records, (owner.clone(), number.clone()));
        let mut order = records.get::<Order>(&id).await?;
        if order.is_none()
            && let Some(moved) =
                records.get::<Adopted>(owner).await?.unwrap_or_default().find(number)
        {
            id = moved.clone();
            order = records.get::<Order>(&id).await?;
        }
        Ok(order.filter(|order| order.owner(&id.0) == owner).map(|order| (id, order)))
    }
}
