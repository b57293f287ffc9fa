//! Money that goes back to a buyer without a request from the shop: a refund in the provider's
//! dashboard, or a chargeback. Internal: not part of the stable interface.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Moment;

/// A refund or a dispute that began at the provider.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Reversal {
    /// The provider's id. Empty for a dispute that is known only from a rejected refund.
    pub id: Box<str>,
    /// The payment's reference.
    pub payment: Box<str>,
    /// The amount, in the payment's currency.
    pub amount: i64,
    /// The latest known state.
    pub state: State,
    /// When the provider reported that state, by its own clock; 0 if it did not say.
    pub reported: Moment,
    /// When the shop learned of the reversal.
    pub at: Moment,
}

/// The state of a [`Reversal`], in the order in which they follow each other.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The refund is pending or done.
    Refunded,
    /// The refund failed or was cancelled, so the shop has the money again.
    RefundFailed,
    /// The buyer's bank has withdrawn the money, and has yet to decide.
    Disputed,
    /// The buyer keeps the money.
    Lost,
    /// The shop has the money again.
    Won,
}

impl State {
    /// Returns whether the buyer has the money.
    #[must_use]
    pub(crate) const fn is_with_buyer(self) -> bool {
        matches!(self, Self::Refunded | Self::Disputed | Self::Lost)
    }

    const fn is_dispute(self) -> bool {
        matches!(self, Self::Disputed | Self::Lost | Self::Won)
    }

    /// Describes it to a seller.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Refunded => "was refunded at the payment provider",
            Self::RefundFailed => "could not be refunded at the payment provider",
            Self::Disputed => "is disputed, and the buyer's bank has withdrawn it",
            Self::Lost => "was charged back: the dispute is lost",
            Self::Won => "was disputed and has come back: the dispute is won",
        }
    }
}

/// The reversals of one order's payments, and their effect on the shop's own refunds.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Reversals {
    list: Vec<Reversal>,
    /// By payment: what the shop owes but has not refunded, because a reversal covers it.
    pub(crate) withheld: BTreeMap<Box<str>, i64>,
    /// Counts the refund tasks for amounts that were withheld.
    pub(crate) reissues: i64,
}

impl Reversals {
    /// All reversals, in the order in which the shop learned of them.
    #[must_use]
    pub fn all(&self) -> &[Reversal] {
        &self.list
    }

    /// Returns whether a dispute is undecided.
    #[must_use]
    pub fn is_disputed(&self) -> bool {
        self.list.iter().any(|it| it.state == State::Disputed)
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds up a payment's reversals in the selected states.
    pub(crate) fn sum(&self, payment: &str, select: impl Fn(State) -> bool) -> i64 {
        let selected = self.list.iter().filter(|it| *it.payment == *payment && select(it.state));
        selected.map(|it| it.amount).sum()
    }

    /// Merges a report, in any order and any number of times. Returns whether it is news.
    pub(crate) fn merge(&mut self, new: Reversal) -> bool {
        let is_same = |known: &&mut Reversal| {
            let is_presumed = known.id.is_empty() && new.state.is_dispute();
            known.payment == new.payment && (known.id == new.id || is_presumed)
        };
        let Some(known) = self.list.iter_mut().find(is_same) else {
            self.list.push(new);
            return true;
        };
        // An appeal reopens a dispute, so its states have no fixed order. A refund's have.
        let version = |it: &Reversal| (it.state.is_dispute().then_some(it.reported), it.state);
        if version(&new) < version(known) {
            return false;
        }
        let is_news = new.state != known.state;
        *known = Reversal { at: known.at, ..new };
        is_news
    }
}
