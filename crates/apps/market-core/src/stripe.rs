//! The rules for Stripe Checkout: amounts, Checkout Sessions and failed refunds.
//!
//! An unpaid order has at most one open session, recorded in a [`Checkout`]. The record is written
//! before the session is created and determines the idempotency key, so repeated clicks and several
//! servers create one session. A payment's reference is the id of its `PaymentIntent`.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::delivery::tell_buyer;
use crate::draft::{Draft, Entity, Halt};
use crate::key::Key;
use crate::mail::queue_failed_refund;
use crate::order::{Order, OrderId, Pay};
use crate::payment::{Event, Message, Refund, on_message};
use crate::{Currency, Moment, Money, Party, Refusal};

/// The provider's name in records and URLs.
pub const PROVIDER: &str = "stripe";

/// The key prefix of all [`FailedRefund`] records.
pub const FAILED_REFUNDS: &str = "market/{failed-refund}/";

/// A session's lifetime. Stripe's minimum is 30 minutes from its creation; the rest covers
/// [`CREATION_TIME_MAX`] and clock skew.
const SESSION_LIFE: Duration = Duration::from_mins(35);

/// How long the creation of a session is repeated with the same idempotency key.
const CREATION_TIME_MAX: Duration = Duration::from_mins(2);

/// Stripe's zero-decimal currencies. It wants ISK and UGX with two decimal places that are zero.
const ZERO_DECIMAL: [&str; 15] = [
    "BIF", "CLP", "DJF", "GNF", "JPY", "KMF", "KRW", "MGA", "PYG", "RWF", "VND", "VUV", "XAF",
    "XOF", "XPF",
];
const THREE_DECIMAL: [&str; 5] = ["BHD", "JOD", "KWD", "OMR", "TND"];

/// Converts an amount to the integer that Stripe's API uses for its currency.
///
/// # Errors
///
/// When Stripe cannot represent it exactly.
pub fn to_amount(money: Money) -> Result<i64, Refusal> {
    let (ours, theirs) = (money.currency.digits(), digits(money.currency));
    rescale(money.minor, ours, theirs).ok_or_else(|| {
        Refusal::invalid(format!("Stripe cannot charge {money}: it has too many decimal places"))
    })
}

/// Converts an amount and a currency code of Stripe's API.
///
/// # Errors
///
/// When the shop cannot represent it exactly.
pub fn from_amount(amount: i64, currency: &str) -> Result<Money, Refusal> {
    let currency: Currency = currency.parse()?;
    let minor = rescale(amount, digits(currency), currency.digits());
    let minor = minor.filter(|minor| *minor > 0);
    let minor = minor.ok_or_else(|| Refusal::invalid(format!("bad amount {amount} {currency}")))?;
    Ok(Money::new(minor, currency))
}

fn digits(currency: Currency) -> usize {
    match currency.code() {
        code if ZERO_DECIMAL.contains(&code) => 0,
        code if THREE_DECIMAL.contains(&code) => 3,
        _ => 2,
    }
}

fn rescale(amount: i64, source_digits: usize, target_digits: usize) -> Option<i64> {
    let factor = (0..source_digits.abs_diff(target_digits)).fold(1, |factor, _| factor * 10);
    if target_digits >= source_digits {
        return amount.checked_mul(factor);
    }
    (amount % factor == 0).then_some(amount / factor)
}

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
        self.at.after(SESSION_LIFE).as_millis() / 1_000
    }
}

/// Returns an order and its current attempt, which is new unless one is in progress. Returns `None`
/// if there is nothing to pay.
///
/// # Errors
///
/// When a record is damaged.
pub fn begin(
    draft: &mut Draft<'_>,
    id: &(Party, OrderId),
) -> Result<Option<(Order, Checkout)>, Halt> {
    draft.need([Order::key(id), Checkout::key(id)])?;
    let order = draft.get::<Order>(id)?;
    let Some(order) = order.filter(|order| matches!(order.pay, Pay::Due { .. })) else {
        return Ok(None);
    };
    let (now, last) = (draft.now(), draft.get::<Checkout>(id)?);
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
    draft.put(id, checkout.clone());
    Ok(Some((Order::clone(&order), checkout)))
}

/// Moves an attempt to `state`. Returns false if a concurrent change prevents that.
///
/// # Errors
///
/// When a record is damaged.
pub fn advance(
    draft: &mut Draft<'_>,
    id: &(Party, OrderId),
    seen: &Checkout,
    state: &State,
) -> Result<bool, Halt> {
    let next = Checkout { state: state.clone(), ..seen.clone() };
    let current = draft.get::<Checkout>(id)?;
    if current.as_deref() != Some(seen) {
        return Ok(current.as_deref() == Some(&next));
    }
    draft.put(id, next);
    Ok(true)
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
    draft: &mut Draft<'_>,
    id: &(Party, OrderId),
    session: &Session,
    has_failed: bool,
) -> Result<Progress, Halt> {
    let Some(checkout) = draft.get::<Checkout>(id)? else {
        return Ok(Progress::Foreign);
    };
    let progress = match (session.status.as_deref(), &session.url) {
        _ if &*session.payment_status == "paid" => {
            on_message(draft, id, &message(session, Event::Paid)?)?;
            Progress::Paid
        }
        _ if has_failed => {
            on_message(draft, id, &message(session, Event::Declined)?)?;
            Progress::Closed
        }
        (Some("expired"), _) => Progress::Closed,
        (Some("open"), Some(url)) => return Ok(Progress::Open(url.clone())),
        _ => return Ok(Progress::Processing),
    };
    if checkout.state == State::Created(session.id.clone()) {
        advance(draft, id, &checkout, &State::Closed)?;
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
pub fn refund_id(key: &Key, refund: &Refund) -> String {
    // After a restore from a backup, the same key can stand for another amount.
    let digest = Sha256::digest(format!("{}/{}", key.as_str(), refund.amount.minor));
    format!("refund-{}", &format!("{digest:x}")[..32])
}

/// A refund that Stripe rejected or could not deliver. An administrator has to settle it by hand.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FailedRefund {
    /// The refund.
    pub refund: Refund,
    /// Stripe's reason.
    pub reason: Box<str>,
    /// Set by the administrator. The record stays, so that a repeated webhook is recognized.
    pub is_settled: bool,
}

impl Entity for FailedRefund {
    /// Its [`refund_id`].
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
    draft: &mut Draft<'_>,
    id: &str,
    refund: &Refund,
    reason: &str,
) -> Result<(), Halt> {
    let order = (refund.buyer.clone(), refund.order.clone());
    draft.need([FailedRefund::key(id), Order::key(&order)])?;
    if draft.get::<FailedRefund>(id)?.is_some() || draft.get::<Order>(&order)?.is_none() {
        return Ok(());
    }
    let failed = FailedRefund { refund: refund.clone(), reason: reason.into(), is_settled: false };
    draft.put(id, failed);
    queue_failed_refund(draft, refund, reason)?;
    let amount = refund.amount;
    let what = format!("the refund of {amount} failed; the shop will settle it with you");
    tell_buyer(draft, &order, &what)
}

/// Marks a failed refund as settled by hand.
///
/// # Errors
///
/// When there is no such refund.
pub fn settle(draft: &mut Draft<'_>, id: &str) -> Result<(), Halt> {
    let failed = draft.get::<FailedRefund>(id)?;
    let failed = failed.ok_or_else(|| Refusal::Unknown("such refund".into()))?;
    let settled = FailedRefund { is_settled: true, ..FailedRefund::clone(&failed) };
    draft.put(id, settled);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_use_stripes_decimal_places() {
        for (text, code, amount) in [
            ("12.50", "USD", 1_250),
            ("500", "JPY", 500),
            ("500", "KRW", 500),
            ("5", "ISK", 500),
            ("5", "UGX", 500),
            ("10.45", "HUF", 1_045),
            ("700", "RWF", 700),
            ("5.120", "KWD", 5_120),
        ] {
            let money = Money::parse(text, code.parse().unwrap()).unwrap();
            assert_eq!(to_amount(money), Ok(amount), "{code}");
            assert_eq!(from_amount(amount, &code.to_lowercase()), Ok(money));
        }
        to_amount(Money::new(70_050, "RWF".parse().unwrap())).unwrap_err();
        to_amount(Money::new(i64::MAX, "ISK".parse().unwrap())).unwrap_err();
        from_amount(550, "isk").unwrap_err();
        from_amount(-1, "usd").unwrap_err();
    }
}
