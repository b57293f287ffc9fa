//! The one summary of an order's money. Pages, e-mails and the export show it, and the ledger's
//! entries add up to it.

use core::fmt;

use crate::order::{Order, PartState, Pay};
use crate::reversal::State;
use crate::{Money, Party};

/// The money of an order, or of one seller's part of it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Balance {
    /// The total at checkout.
    pub total: Money,
    /// The total after cancellations and refunds.
    pub remaining: Money,
    /// What the buyer has yet to pay.
    pub due: Money,
    /// What has arrived.
    pub paid: Money,
    /// What has gone back to the buyer, also through a dispute.
    pub refunded: Money,
    /// What the buyer is promised, and does not have yet.
    pub pending: Money,
    /// The state in a few words.
    pub standing: Standing,
}

/// The state of an order's money.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Standing {
    /// A payment is due.
    Unpaid,
    /// A delayed payment is undecided.
    Processing,
    /// It ended before it was paid.
    NothingToPay,
    /// The shop has the money.
    Paid,
    /// The provider has yet to accept a refund, or the seller to return a direct payment.
    RefundPending,
    /// A refund failed, and waits for an administrator.
    RefundFailed,
    /// Some of the money has gone back.
    PartlyRefunded,
    /// All of the money has gone back.
    Refunded,
    /// The buyer's bank has withdrawn money until a dispute is decided.
    Disputed,
    /// A dispute was lost.
    ChargedBack,
}

impl Standing {
    /// The name on pages.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unpaid => "unpaid",
            Self::Processing => "processing",
            Self::NothingToPay => "nothing to pay",
            Self::Paid => "paid",
            Self::RefundPending => "refund pending",
            Self::RefundFailed => "refund failed",
            Self::PartlyRefunded => "partly refunded",
            Self::Refunded => "refunded",
            Self::Disputed => "disputed",
            Self::ChargedBack => "charged back",
        }
    }
}

impl Balance {
    /// The money of a whole order.
    #[must_use]
    pub fn of(order: &Order) -> Self {
        Self::of_parts(order, &Vec::from_iter(order.sellers().into_iter().map(|it| it.0)))
    }

    /// The money of one seller's part.
    #[must_use]
    pub fn of_part(order: &Order, seller: &Party) -> Self {
        Self::of_parts(order, &[seller])
    }

    /// The money of the parts of some distinct sellers.
    ///
    /// A provider knows no parts. While any refund of the order is pending, it therefore counts as
    /// pending in each part that is promised money, so that none says "refunded" too early.
    #[must_use]
    pub fn of_parts(order: &Order, sellers: &[&Party]) -> Self {
        let sum = |of: &dyn Fn(&Party) -> i64| sellers.iter().map(|it| of(it)).sum::<i64>();
        let left = |seller: &Party| match (&order.pay, order.part(seller)) {
            (Pay::Off, _) | (_, PartState::Cancelled) => 0,
            _ => order.refundable(seller).minor,
        };
        let (total, remaining) = (sum(&|it| order.part_total(it).minor), sum(&left));
        let payments = || order.payments.iter().filter(|it| it.amount.currency == order.currency);
        let in_flight: i64 = payments().map(|it| it.pending).sum();
        let (due, paid, refunded, pending) = if order.pay == Pay::Direct {
            let receipts = &order.details.receipts;
            let due = sum(&|it| if receipts.contains_key(it) { 0 } else { left(it) });
            let paid = sum(&|it| receipts.get(it).map_or(0, |it| it.amount));
            let refunded = sum(&|it| receipts.get(it).map_or(0, |it| it.returned));
            (due, paid, refunded, paid - refunded - (remaining - due))
        } else {
            let due = if matches!(order.pay, Pay::Due { .. }) { total } else { 0 };
            let (paid, promised) = if sellers.len() == order.sellers().len() {
                let paid = payments().map(|it| it.amount.minor).sum();
                (paid, payments().map(|it| order.repaid(it)).sum())
            } else if due == 0 && payments().next().is_some() {
                (total, total - remaining)
            } else {
                (0, 0)
            };
            let pending = in_flight.min(promised);
            (due, paid, promised - pending, pending)
        };
        let money = |minor| Money::new(minor, order.currency);
        let amounts = Self {
            total: money(total),
            remaining: money(remaining),
            due: money(due),
            paid: money(paid),
            refunded: money(refunded),
            pending: money(pending),
            standing: Standing::Paid,
        };
        Self { standing: amounts.standing_in(order), ..amounts }
    }

    /// The export's `payment_status`. It stays `paid` while the shop keeps some of the money, because
    /// the export has a row for each refund.
    #[must_use]
    pub const fn payment_status(&self) -> &'static str {
        match self.standing {
            Standing::Unpaid | Standing::NothingToPay => "unpaid",
            Standing::Processing => "processing",
            Standing::Disputed => "disputed",
            Standing::ChargedBack => "charged_back",
            Standing::Paid => "paid",
            _ if self.remaining.minor > 0 => "paid",
            Standing::RefundPending => "refund_pending",
            Standing::RefundFailed => "refund_failed",
            Standing::PartlyRefunded | Standing::Refunded => "refunded",
        }
    }

    fn standing_in(&self, order: &Order) -> Standing {
        let has = |state| order.details.reversals.all().iter().any(|it| it.state == state);
        if self.due.minor > 0 {
            if order.details.is_processing { Standing::Processing } else { Standing::Unpaid }
        } else if self.paid.minor == 0 {
            let is_free = self.total.minor == 0 && !order.is_cancelled();
            if is_free { Standing::Paid } else { Standing::NothingToPay }
        } else if has(State::Disputed) {
            Standing::Disputed
        } else if has(State::Lost) {
            Standing::ChargedBack
        } else if self.pending.minor > 0 {
            if order.failed_refunds().is_empty() {
                Standing::RefundPending
            } else {
                Standing::RefundFailed
            }
        } else if self.refunded.minor == 0 {
            Standing::Paid
        } else if self.refunded.minor < self.paid.minor {
            Standing::PartlyRefunded
        } else {
            Standing::Refunded
        }
    }
}

/// Lists the amounts that are not 0: `$10 paid, $3 refunded, $2 refund pending`.
impl fmt::Display for Balance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let refunded = match self.standing {
            Standing::Disputed | Standing::ChargedBack => "refunded or taken back by the bank",
            _ => "refunded",
        };
        let due = if self.standing == Standing::Processing { "being processed" } else { "to pay" };
        let amounts = [
            (self.paid, "paid"),
            (self.refunded, refunded),
            (self.pending, "refund pending"),
            (self.due, due),
        ];
        let amounts = amounts.into_iter().filter(|(amount, _)| amount.minor != 0);
        let texts = Vec::from_iter(amounts.map(|(amount, what)| format!("{amount} {what}")));
        if texts.is_empty() {
            return f.write_str(Standing::NothingToPay.label());
        }
        f.write_str(&texts.join(", "))
    }
}
