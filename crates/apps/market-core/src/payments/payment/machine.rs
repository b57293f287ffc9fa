//! The life of an order's payment, as one state machine.
//!
//! A provider reports [`Fact`]s late, twice and in any order, and [`observe`] applies them:
//!
//! | phase | fact | next phase | goods and money |
//! | --- | --- | --- | --- |
//! | unpaid | payable | unpaid | reserved while the provider's page is open |
//! | unpaid | processing | processing | reserved until the bank decides |
//! | unpaid, processing | declined, abandoned | unpaid | reserved for another attempt, or released |
//! | unpaid, processing | paid | paid, or off | taken from stock, or else the money is refunded |
//! | any other | paid | the same | the money is refunded |
//!
//! Refunds and disputes are recorded in the order's [list of reversals](crate::reversal). While a
//! dispute is open, the shop's refunds wait. Once nothing is left of a payment, unshipped goods
//! return to stock.

use core::time::Duration;

pub use super::record::OrderRef;
use super::{Event, Message, on_message, reserve};

use crate::order::{Order, OrderId, Pay, release};

use crate::transaction::{Halt, Transaction};
use crate::{Moment, Party, coupon};

/// The key prefix of the [`OrderRef`] records of orders with an undecided dispute.
pub const DISPUTES: &str = "market/{dispute}/";

/// The reservation for a delayed payment. Every report renews it once half has passed.
const PROCESSING_HOLD: Duration = Duration::from_hours(30 * 24);

/// The reservation after a delayed payment has failed.
const RETRY_HOLD: Duration = Duration::from_mins(30);

/// The buyer and the order.
type Id = (Party, OrderId);

/// Where an order's payment stands.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    /// The buyer pays the sellers, who [record it](super::direct).
    Direct,
    /// The buyer can pay.
    Unpaid,
    /// The buyer has used a delayed method, such as a bank debit, whose result is not known yet.
    Processing,
    /// The provider has confirmed the payment.
    Paid,
    /// The buyer's bank has withdrawn the payment until a dispute is decided.
    Disputed,
    /// The order ended before it was paid.
    Off,
}

impl Phase {
    /// Returns an order's phase.
    #[must_use]
    pub fn of(order: &Order) -> Self {
        match order.pay {
            Pay::Direct => Self::Direct,
            Pay::Due { .. } if order.details.is_processing => Self::Processing,
            Pay::Due { .. } => Self::Unpaid,
            Pay::Paid if order.details.reversals.is_disputed() => Self::Disputed,
            Pay::Paid => Self::Paid,
            Pay::Off => Self::Off,
        }
    }
}

/// What a provider reports about an order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Fact {
    /// The provider's page is open.
    Payable {
        /// The time by which the shop will know the result.
        until: Moment,
    },
    /// A delayed payment has begun.
    Processing,
    /// The provider's page has expired.
    Abandoned,
    /// A payment succeeded or was declined.
    Message(Message),
}

/// Applies a fact to an order. Facts about unknown orders are ignored.
///
/// # Errors
///
/// When a record is damaged, or an item has too many reservations.
pub fn observe(txn: &mut Transaction<'_>, id: &Id, fact: &Fact) -> Result<(), Halt> {
    let Some(found) = txn.get::<Order>(id)? else {
        return Ok(());
    };
    let (mut order, now) = (Order::clone(&found), txn.now());
    match (Phase::of(&order), fact) {
        (Phase::Unpaid, Fact::Payable { until }) => extend(txn, id, &mut order, *until, *until)?,
        (Phase::Unpaid | Phase::Processing, Fact::Processing) => {
            order.details.is_processing = true;
            let (least, until) = (now.after(PROCESSING_HOLD / 2), now.after(PROCESSING_HOLD));
            extend(txn, id, &mut order, least, until)?;
        }
        (Phase::Unpaid | Phase::Processing, Fact::Abandoned) => {
            order.details.is_processing = false;
            unreserve(txn, id, &mut order)?;
        }
        (Phase::Processing, Fact::Message(message)) => {
            order.details.is_processing = false;
            if message.event == Event::Declined {
                unreserve(txn, id, &mut order)?;
                let until = now.after(RETRY_HOLD);
                extend(txn, id, &mut order, until, until)?;
            }
        }
        (_, Fact::Payable { .. } | Fact::Processing | Fact::Abandoned | Fact::Message(_)) => {}
    }
    if order != *found {
        txn.put(id, order);
    }
    match fact {
        Fact::Message(message) => on_message(txn, id, message),
        Fact::Payable { .. } | Fact::Processing | Fact::Abandoned => Ok(()),
    }
}

/// Reserves an unpaid order's goods up to `until`, unless they are reserved up to `least`. If they
/// are gone, a payment will be refunded.
fn extend(
    txn: &mut Transaction<'_>,
    id: &Id,
    order: &mut Order,
    least: Moment,
    until: Moment,
) -> Result<(), Halt> {
    if until > txn.now() && matches!(order.pay, Pay::Due { until: end, .. } if end < least) {
        let _obstacle = reserve(txn, &id.0, order, until)?;
    }
    Ok(())
}

/// Ends an unpaid order's reservation.
fn unreserve(txn: &mut Transaction<'_>, id: &Id, order: &mut Order) -> Result<(), Halt> {
    if let Pay::Due { until, .. } = &mut order.pay {
        *until = txn.now();
    }
    release(txn, order)?;
    coupon::give_back(txn, &id.0, order)
}
