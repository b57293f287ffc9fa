//! Brings an order of format 5 or earlier to format 6. It can be repeated.
//!
//! Earlier formats kept direct payments out of the ledger, and booked a refund when it was granted.

use crate::journal::What;
use crate::key::Key;
use crate::order::{Order, OrderId, Receipt};
use crate::payment::{Refund, note};
use crate::reversal::State;
use crate::transaction::{Halt, Transaction};
use crate::{Money, Party};

/// Returns whether an order has money that [`book_money`] may have to book.
#[must_use]
pub fn has_old_money(order: &Order) -> bool {
    !order.details.unbooked_receipts.is_empty()
        || order.payments.iter().any(|it| order.repaid(it) > 0)
}

/// Adds an order's direct payments to the ledger, and corrects the entries of refunds that have not
/// reached the buyer. `tasks` are the keys of the order's refund tasks.
///
/// # Errors
///
/// When a record is damaged.
pub fn book_money(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
    tasks: &[Key],
) -> Result<(), Halt> {
    let Some(before) = txn.get::<Order>(id)? else {
        return Ok(());
    };
    let mut order = Order::clone(&before);
    for (seller, at) in core::mem::take(&mut order.details.unbooked_receipts) {
        let (earlier, later): (Vec<_>, Vec<_>) =
            before.refunds_of(&seller).partition(|it| it.at < at);
        let [waived, returned] =
            [earlier, later].map(|all| all.iter().map(|it| it.amount).sum::<i64>());
        let amount = before.part_total(&seller).minor - waived;
        note(txn, What::Paid, &id.0, &id.1, Money::new(amount, order.currency));
        note(txn, What::Refunded, &id.0, &id.1, Money::new(returned, order.currency));
        order.details.receipts.insert(seller, Receipt { at, amount, returned });
    }
    for (old, payment) in before.payments.iter().zip(&mut order.payments) {
        let books = before.books(old);
        let mut owed: i64 = books.failures().iter().map(|it| it.1).sum();
        for key in tasks {
            let task = txn.get::<Refund>(&Refund::id_of(key)?)?;
            owed += task.filter(|it| it.reference == old.reference).map_or(0, |it| it.amount.minor);
        }
        // A refund that waits for a dispute has no task.
        let is_held = books.has(|state| state == State::Disputed);
        payment.pending =
            if is_held { books.debt() } else { owed.min(books.debt()) }.max(old.pending);
        let correction = Money::new(old.pending - payment.pending, old.amount.currency);
        note(txn, What::Refunded, &id.0, &id.1, correction);
    }
    if order != *before {
        txn.put(id, order);
    }
    Ok(())
}
