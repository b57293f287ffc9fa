//! Lists and exports the web shop's orders.
//!
//! Orders are keyed by buyer, so both scan all of them. An index by date would cost every purchase
//! a write, and would lack the orders that earlier versions stored.

use std::collections::{BTreeMap, BTreeSet};

use market_core::mail::Contact;
use market_core::notice::whose;
use market_core::order::{Order, OrderId};
use market_core::report::{Filter, rows};
use market_core::{Entity as _, Key, Moment, Party, Refusal, decode};

use crate::records::Records;

/// Orders in one export, which is sorted in memory.
const EXPORT_ORDERS_MAX: usize = 200_000;

/// An order's position in a list by date.
pub(crate) type Position = (Moment, OrderId);

/// One page of orders, newest first.
#[derive(Debug)]
pub(crate) struct OrderPage {
    /// Each order with its buyer.
    pub(crate) orders: Vec<(Party, Order)>,
    /// The number of matching orders on all pages.
    pub(crate) count: usize,
    /// The `before` of the next page.
    pub(crate) next: Option<Position>,
}

impl Records {
    /// Returns the `most` newest matching orders that precede `before`.
    pub(crate) async fn orders(
        &self,
        filter: &Filter,
        before: Option<&Position>,
        most: usize,
    ) -> Result<OrderPage, Refusal> {
        let (mut newest, mut count, mut has_more) = (BTreeMap::new(), 0, false);
        let visit = |buyer: Party, order: Order| {
            let position = (order.at, order.id.clone());
            count += 1;
            if before.is_none_or(|before| position < *before) {
                newest.insert(position, (buyer, order));
            }
            if newest.len() > most {
                has_more = newest.pop_first().is_some();
            }
            Ok(())
        };
        self.scan_orders(filter, visit).await?;
        Ok(OrderPage {
            next: newest.keys().next().filter(|_| has_more).cloned(),
            orders: newest.into_values().rev().collect(),
            count,
        })
    }

    /// Returns the CSV rows of each matching order, oldest first.
    pub(crate) async fn export_orders(&self, filter: &Filter) -> Result<Vec<String>, Refusal> {
        let mut all = BTreeMap::new();
        let visit = |buyer: Party, order: Order| {
            if all.len() == EXPORT_ORDERS_MAX {
                let why = format!("an export has at most {EXPORT_ORDERS_MAX} orders: choose dates");
                return Err(Refusal::Limit(why.into()));
            }
            let parts = filter.parts(&buyer, &order).into_iter();
            let text: String = parts.map(|seller| rows(&buyer, &order, seller)).collect();
            all.insert((order.at, order.id, buyer), text);
            Ok(())
        };
        self.scan_orders(filter, visit).await?;
        Ok(all.into_values().collect())
    }

    /// Gives the orders that have no e-mail address that of their buyer's account.
    pub(crate) async fn add_emails(&self, orders: &mut [(Party, Order)]) -> Result<(), Refusal> {
        let lacking = orders.iter().filter(|(_, order)| order.details.email.is_empty());
        let keys: BTreeSet<Key> = lacking.map(|(buyer, _)| Contact::key(buyer)).collect();
        let contacts = BTreeMap::from_iter(self.many::<Contact>(Vec::from_iter(keys)).await?);
        for (buyer, order) in orders.iter_mut().filter(|it| it.1.details.email.is_empty()) {
            if let Some(contact) = contacts.get(&Contact::key(buyer)) {
                order.details.email.clone_from(&contact.address);
            }
        }
        Ok(())
    }

    async fn scan_orders(
        &self,
        filter: &Filter,
        mut visit: impl FnMut(Party, Order) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut pages = self.under(web_orders());
        while let Some(page) = pages.next().await? {
            let mut orders = Vec::with_capacity(page.len());
            for (key, found) in page {
                let key = String::from_utf8_lossy(&key);
                let order: Order = decode(&key, &found.value)?;
                let buyer = whose(&key).ok_or_else(|| Refusal::Damaged((*key).into()))?;
                orders.push((buyer, order));
            }
            self.add_emails(&mut orders).await?;
            for (buyer, order) in orders {
                if !filter.parts(&buyer, &order).is_empty() {
                    visit(buyer, order)?;
                }
            }
        }
        Ok(())
    }
}

/// The key prefixes of the web shop's orders. The ids of accounts and guests start with `u`.
pub(crate) fn web_orders() -> Vec<String> {
    Key::prefixes("order").map(|prefix| prefix + "u").collect()
}
