//! Decides who may see and act on the order under `/orders/ID`.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use market_core::order::{Order, OrderId};
use market_core::{Party, Refusal, guest};

use super::Site;
use super::fields::Fields;
use super::page_error::PageError;
use super::visitor::{Member, Visitor};

/// An order of the visitor's account or guest cookie, or one whose link the visitor has.
pub(super) struct OwnOrder {
    pub(super) visitor: Visitor,
    /// The buyer and the order's number.
    pub(super) id: (Party, OrderId),
    pub(super) order: Order,
}

impl OwnOrder {
    /// The path of the order's page, or of the page `below` it.
    pub(super) fn link(&self, below: &str) -> String {
        guest::link(&self.id.0, &self.order, below)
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
        let buyers = [
            (visitor.party(), false),
            (visitor.guest.clone(), false),
            (guest::named_by(key), true),
        ];
        for (buyer, needs_key) in buyers {
            let Some(id) = buyer.map(|buyer| (buyer, number.clone())) else {
                continue;
            };
            let order = site.shop.records.get::<Order>(&id).await.map_err(refuse)?;
            if let Some(order) = order.filter(|order| !needs_key || guest::opens(key, order)) {
                return Ok(Self { visitor, id, order });
            }
        }
        if let Some(account) = visitor.party() {
            let records = &site.shop.records;
            let adopted = records.get::<guest::Adopted>(&account).await.map_err(refuse)?;
            let mut ids = adopted.unwrap_or_default().orders.into_iter().map(|(_, id)| id);
            if let Some(id) = ids.find(|id| id.1 == number)
                && let Some(order) = records.get::<Order>(&id).await.map_err(refuse)?
            {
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
