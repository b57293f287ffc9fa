//! Keeps the ledger, the refund tasks and the administrator's queues in step with an order's
//! [list of reversals](crate::reversal).
//!
//! # Invariant
//!
//! A payment's pending tasks add up to at least what is due of it: every change that raises that
//! amount writes a task for the difference. A Stripe task pays no more than is due when it runs.

use super::machine::OrderRef;
use super::{Payment, Refund, note};
use crate::delivery::{cancel_because, tell_buyer};
use crate::journal::What;
use crate::key::Key;
use crate::mail::queue_dispute;
use crate::order::{Order, OrderId, PartState, Pay};
use crate::reversal::{Books, Reversal};
use crate::stripe::{FailedRefund, PROVIDER, refund_failed, refund_id};
use crate::transaction::{Entity as _, Halt, Transaction};
use crate::{Money, Party};

/// The buyer and the order.
type Id = (Party, OrderId);

/// Merges reports of reversals, oldest first, and applies their effects. The reversals of a payment
/// that is not known yet take effect when it is.
pub(crate) fn record(txn: &mut Transaction<'_>, id: &Id, reports: &[Reversal]) -> Result<(), Halt> {
    let Some(before) = txn.get::<Order>(id)? else {
        return Ok(());
    };
    let mut order = Order::clone(&before);
    // A new refund may repeat a known one that has failed, so the known ones are updated first.
    let (known, new): (Vec<_>, Vec<_>) =
        reports.iter().partition(|it| before.details.reversals.find(it).is_some());
    for report in known.into_iter().chain(new) {
        let payment = before.payments.iter().find(|it| it.reference == report.payment);
        let mut report = report.clone();
        report.amount =
            report.amount.min(payment.map_or_else(|| before.total(), |it| it.amount).minor);
        let (amount, state) = (Money::new(report.amount, order.currency), report.state);
        let is_news = order.details.reversals.merge(report, payment.map_or(0, |it| it.back));
        if is_news && state.is_dispute() {
            queue_dispute(txn, &order, amount, state)?;
        }
    }
    if order == *before {
        return Ok(());
    }
    let change = book(txn, id, &before, &mut order)?;
    let amount = Money::new(change.abs(), order.currency);
    // The buyer's bank reports on a dispute.
    if change != 0 && !reports.iter().any(|it| it.state.is_dispute()) {
        let what = match change > 0 {
            true => format!("you get {amount} back"),
            false => format!("the refund of {amount} was cancelled"),
        };
        tell_buyer(txn, id, &what)?;
    }
    store(txn, id, order)
}

/// Writes the ledger entries and the refund tasks for a change of an order's grants or reversals.
/// The ledger gets only money that has moved. Returns how much more the buyer is promised.
pub(crate) fn book(
    txn: &mut Transaction<'_>,
    id: &Id,
    before: &Order,
    after: &mut Order,
) -> Result<i64, Halt> {
    let mut total = 0;
    for (at, old) in before.payments.iter().enumerate() {
        let debt = after.books(&after.payments[at]).debt();
        let new_debt = (debt - before.books(old).debt()).max(0);
        after.payments[at].pending = debt.min(old.pending + new_debt);
        let new = &after.payments[at];
        let returned = after.returned_of(new) - before.returned_of(old);
        note(txn, What::Refunded, &id.0, &id.1, Money::new(returned, new.amount.currency));
        total += after.repaid(new) - before.repaid(old);
        enqueue(txn, id, after, old, after.books(new).due() - before.books(old).due())?;
    }
    Ok(total)
}

/// Writes a task that refunds `minor` of a payment, if that is more than 0.
pub(crate) fn enqueue(
    txn: &mut Transaction<'_>,
    id: &Id,
    order: &Order,
    payment: &Payment,
    minor: i64,
) -> Result<(), Halt> {
    if minor <= 0 {
        return Ok(());
    }
    let task = payment.refund(id, minor);
    // Other providers have a task for each grant, so the sum of the earlier grants is a new number.
    let mut key = (id.1.clone(), payment.reference.clone(), payment.back);
    if *payment.provider == *PROVIDER {
        // Stripe remembers the tasks that a restored shop has forgotten, so the number is the time.
        key.2 = -i64::try_from(txn.now().as_millis()).unwrap_or(0);
        let is_used = |key: &Key| {
            let name = refund_id(key, &task);
            order.books(payment).entries().any(|it| *it.task == *name)
        };
        while txn.get_new::<Refund>(&key)?.is_some() || is_used(&Refund::key(&key)) {
            key.2 -= 1;
        }
    }
    txn.put_counted(&key, task);
    Ok(())
}

/// Writes an order, and updates its entries in the queues of disputes and failed refunds. Cancels
/// its unshipped parts once nothing is left of its payments.
pub(crate) fn store(txn: &mut Transaction<'_>, id: &Id, order: Order) -> Result<(), Halt> {
    if order.details.reversals.is_empty() {
        txn.put(id, order);
        return Ok(());
    }
    txn.put(id, order.clone());
    let key = Key::among("dispute", &[id.0.id(), id.1.as_str()]);
    if order.details.reversals.is_disputed() {
        txn.put_counted(&key, OrderRef(id.clone()));
    } else {
        txn.remove_at(&key);
    }
    for payment in &order.payments {
        for (failed, owed) in order.books(payment).failures() {
            index_failure(txn, failed, &payment.refund(id, owed))?;
        }
    }
    let mut books = order.payments.iter().map(|it| order.books(it));
    let is_reversed = books.clone().any(|it| it.final_extra() > 0);
    if order.pay == Pay::Paid && is_reversed && books.all(Books::is_gone) {
        for (seller, _) in order.sellers().into_iter().filter(|it| it.1 == PartState::Open) {
            cancel_because(txn, Some(seller), id, "it is cancelled, as its payment went back")?;
        }
    }
    Ok(())
}

/// Shows what is `owed` of a failed refund in the administrator's queue.
fn index_failure(txn: &mut Transaction<'_>, failed: &Reversal, owed: &Refund) -> Result<(), Halt> {
    let is_settled = owed.amount.minor == 0;
    match txn.get::<FailedRefund>(failed.name())? {
        None if is_settled => {}
        None => refund_failed(txn, failed.name(), owed, &failed.reason)?,
        Some(known) => {
            let (refund, reason) = (owed.clone(), known.reason.clone());
            txn.put(failed.name(), FailedRefund { refund, reason, is_settled });
        }
    }
    Ok(())
}
