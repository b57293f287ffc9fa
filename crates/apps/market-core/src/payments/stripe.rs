//! The rules for Stripe Checkout: amounts, Checkout Sessions and failed refunds.
//!
//! An unpaid order has at most one open session, recorded in a [`Checkout`]. The record is written
//! before the session is created and determines the idempotency key, so repeated clicks and several
//! servers create one session. A payment's reference is the id of its `PaymentIntent`.

mod amount;
pub mod refunds;

use core::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

pub(crate) use self::amount::from_amount;
pub(crate) use self::amount::smallest_charge;
pub use self::amount::{PROVIDER, to_amount};
use crate::delivery::tell_buyer;
use crate::key::Key;
use crate::mail::queue_failed_refund;
use crate::order::{Order, OrderId, Pay};
use crate::payment::machine::{Fact, OrderRef, observe};
use crate::payment::{Event, Message, Refund, repayment};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Moment, Party, Refusal};

/// The key prefix of all [`FailedRefund`] records.
pub const FAILED_REFUNDS: &str = "market/{failed-refund}/";

/// The key prefix of the [`OrderRef`] records of orders whose session may still change.
pub const SESSIONS: &str = "market/{session}/";

/// How long goods stay reserved after a session's end, so that the shop learns of a payment in its
/// last moment even without a webhook.
const RESERVATION_MARGIN: Duration = Duration::from_mins(10);

/// A session's lifetime. Stripe's minimum is 30 minutes from its creation; the rest covers
/// [`CREATION_TIME_MAX`] and clock skew.
const SESSION_TTL: Duration = Duration::from_mins(35);

/// How long the creation of a session is repeated with the same idempotency key.
const CREATION_TIME_MAX: Duration = Duration::from_mins(2);

/// An order's latest attempt to pay.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Checkout {
    /// Counts the order's attempts.
    pub number: u32,
    /// When it began.
    pub at: Moment,
    /// Its state.
    pub state: State,
}

/// The state of a [`Checkout`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The session is being created. No buyer has its URL.
    Creating,
    /// The session with this id exists.
    Created(Box<str>),
    /// The session was paid, expired or failed, or it could not be created.
    Closed,
}

impl Entity for Checkout {
    /// The buyer and the order.
    type Id = (Party, OrderId);

    fn key((buyer, order): &Self::Id) -> Key {
        Key::of("checkout", &[buyer.id(), order.as_str()])
    }
}

impl Checkout {
    /// Returns the idempotency key for creating its session.
    #[must_use]
    pub fn idempotency_key(&self, order: &OrderId) -> String {
        format!("checkout-{order}-{}-{}", self.number, self.at.as_millis())
    }

    /// Returns when its session expires, in Unix seconds.
    #[must_use]
    pub fn expires_at(&self) -> u64 {
        self.at.after(SESSION_TTL).as_millis() / 1_000
    }
}

/// Returns an order and its current attempt, which is new unless one is in progress. Returns `None`
/// if there is nothing to pay.
///
/// # Errors
///
/// When a record is damaged.
pub fn begin(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
) -> Result<Option<(Order, Checkout)>, Halt> {
    txn.need([Order::key(id), Checkout::key(id)])?;
    let order = txn.get::<Order>(id)?;
    let Some(order) = order.filter(|order| matches!(order.pay, Pay::Due { .. })) else {
        return Ok(None);
    };
    let (now, last) = (txn.now(), txn.get::<Checkout>(id)?);
    let current = last.as_deref().filter(|last| match last.state {
        State::Creating => now < last.at.after(CREATION_TIME_MAX),
        State::Created(_) => true,
        State::Closed => false,
    });
    if let Some(current) = current {
        return Ok(Some((Order::clone(&order), current.clone())));
    }
    let checkout = Checkout {
        number: last.map_or(1, |last| last.number + 1),
        at: now,
        state: State::Creating,
    };
    txn.put(id, checkout.clone());
    Ok(Some((Order::clone(&order), checkout)))
}

/// Moves an attempt to `state`. Returns false if a concurrent change prevents that.
///
/// # Errors
///
/// When a record is damaged.
pub fn advance(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
    seen: &Checkout,
    state: &State,
) -> Result<bool, Halt> {
    let next = Checkout { state: state.clone(), ..seen.clone() };
    let current = txn.get::<Checkout>(id)?;
    if current.as_deref() != Some(seen) {
        return Ok(current.as_deref() == Some(&next));
    }
    match state {
        State::Created(_) => txn.put_counted(&session_key(id), OrderRef(id.clone())),
        State::Creating | State::Closed => txn.remove_at(&session_key(id)),
    }
    txn.put(id, next);
    Ok(true)
}

/// Returns an order's key under [`SESSIONS`].
#[must_use]
pub fn session_key((buyer, order): &(Party, OrderId)) -> Key {
    Key::among("session", &[buyer.id(), order.as_str()])
}

/// Returns the key of the [`OrderRef`] of a `PaymentIntent`. Stripe's refunds and disputes name
/// only that. Payments from before format 4 have none.
#[must_use]
pub fn payment_key(payment: &str) -> Key {
    Key::of("payment", &[payment])
}

/// The fields of a Checkout Session that the shop reads.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
pub struct Session {
    /// Its id.
    pub id: Box<str>,
    /// `open`, `complete` or `expired`.
    pub status: Option<Box<str>>,
    /// `paid`, `unpaid` or `no_payment_required`.
    pub payment_status: Box<str>,
    /// The id of its `PaymentIntent`, once the buyer has tried to pay.
    pub payment_intent: Option<Box<str>>,
    /// The total, as [`to_amount`] writes it.
    pub amount_total: Option<i64>,
    /// The currency, in lowercase.
    pub currency: Option<Box<str>>,
    /// The payment page, while the session is open.
    pub url: Option<Box<str>>,
}

/// What a session means for its order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Progress {
    /// The buyer can pay at this URL.
    Open(Box<str>),
    /// The buyer chose a delayed method, such as a bank debit, whose result is not known yet.
    Processing,
    /// The payment is recorded.
    Paid,
    /// The session is over; paying needs a new one.
    Closed,
    /// This shop started no checkout for this order.
    Foreign,
}

/// Applies a session's state, from a webhook or the API, in any order and any number of times.
/// `has_failed` is set for the event `checkout.session.async_payment_failed`.
///
/// # Errors
///
/// When a paid session lacks its amount or `PaymentIntent`.
pub fn on_session(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
    session: &Session,
    has_failed: bool,
) -> Result<Progress, Halt> {
    let Some(checkout) = txn.get::<Checkout>(id)? else {
        return Ok(Progress::Foreign);
    };
    let payable = Fact::Payable { until: checkout.at.after(SESSION_TTL + RESERVATION_MARGIN) };
    let (progress, fact) = match (session.status.as_deref(), &session.url) {
        _ if &*session.payment_status == "paid" => {
            let message = message(session, Event::Paid)?;
            txn.put_counted(&payment_key(&message.reference), OrderRef(id.clone()));
            (Progress::Paid, Fact::Message(message))
        }
        _ if has_failed => (Progress::Closed, Fact::Message(message(session, Event::Declined)?)),
        (Some("expired"), _) => (Progress::Closed, Fact::Abandoned),
        (Some("open"), Some(url)) => (Progress::Open(url.clone()), payable),
        (Some("complete"), _) => (Progress::Processing, Fact::Processing),
        _ => (Progress::Processing, payable),
    };
    // Of an earlier session, only money still matters.
    let is_current = checkout.state == State::Created(session.id.clone());
    if is_current || progress == Progress::Paid {
        observe(txn, id, &fact)?;
    }
    if is_current && matches!(progress, Progress::Paid | Progress::Closed) {
        advance(txn, id, &checkout, &State::Closed)?;
    }
    Ok(progress)
}

fn message(session: &Session, event: Event) -> Result<Message, Refusal> {
    let (Some(reference), Some(amount), Some(currency)) =
        (&session.payment_intent, session.amount_total, &session.currency)
    else {
        let why = "the session lacks `payment_intent`, `amount_total` or `currency`";
        return Err(Refusal::invalid(why));
    };
    Ok(Message {
        provider: PROVIDER.into(),
        reference: reference.clone(),
        event,
        amount: from_amount(amount, currency)?,
    })
}

/// Returns the id of the refund task under `key`. It is sent to Stripe as the idempotency key
/// and in the refund's metadata.
#[must_use]
pub(crate) fn refund_id(key: &Key, refund: &Refund) -> String {
    // After a restore from a backup, the same key can stand for another amount.
    let digest = Sha256::digest(format!("{}/{}", key.as_str(), refund.amount.minor));
    format!("refund-{}", &format!("{digest:x}")[..32])
}

/// A refund that Stripe rejected or could not deliver, in the administrator's queue. The order's
/// list of refunds determines its amount and whether it is settled.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FailedRefund {
    /// The refund, with the amount that is still owed.
    pub refund: Refund,
    /// Stripe's reason.
    pub reason: Box<str>,
    /// Set once nothing is owed. The record stays, so that the buyer is told only once.
    pub is_settled: bool,
}

impl Entity for FailedRefund {
    /// The id of its task, or Stripe's id for a refund that began in the Dashboard.
    type Id = str;

    fn key(id: &str) -> Key {
        Key::among("failed-refund", &[id])
    }
}

/// Records a failed refund once, and tells the buyer and the shop's owner. Refunds of other shops
/// are ignored.
///
/// # Errors
///
/// When a record is damaged.
pub fn refund_failed(
    txn: &mut Transaction<'_>,
    id: &str,
    refund: &Refund,
    reason: &str,
) -> Result<(), Halt> {
    let order = (refund.buyer.clone(), refund.order.clone());
    txn.need([FailedRefund::key(id), Order::key(&order)])?;
    if txn.get::<FailedRefund>(id)?.is_some() || txn.get::<Order>(&order)?.is_none() {
        return Ok(());
    }
    let failed = FailedRefund { refund: refund.clone(), reason: reason.into(), is_settled: false };
    txn.put(id, failed);
    queue_failed_refund(txn, refund, reason)?;
    let amount = refund.amount;
    let what = format!("the refund of {amount} failed; the shop will settle it with you");
    tell_buyer(txn, &order, &what)
}

/// Marks a failed refund as settled by hand.
///
/// # Errors
///
/// When there is no such refund.
pub fn settle(txn: &mut Transaction<'_>, id: &str) -> Result<(), Halt> {
    let failed = txn.get::<FailedRefund>(id)?;
    let failed = failed.ok_or_else(|| Refusal::Unknown("such refund".into()))?;
    if failed.is_settled {
        return Ok(());
    }
    txn.put(id, FailedRefund { is_settled: true, ..FailedRefund::clone(&failed) });
    let key = (failed.refund.buyer.clone(), failed.refund.order.clone());
    let Some(found) = txn.get::<Order>(&key)? else {
        return Ok(());
    };
    let mut order = Order::clone(&found);
    let failures = found.payments.iter().flat_map(|it| found.books(it).failures());
    for (_, owed) in failures.filter(|(it, _)| it.name() == id) {
        order.details.reversals.settle(id, owed);
    }
    repayment::book(txn, &key, &found, &mut order)?;
    repayment::store(txn, &key, order)
}
