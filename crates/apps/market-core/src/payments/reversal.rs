//! The list of refunds and disputes of an order's payments, from the shop, the provider
//! or a bank.
//!
//! What the shop still owes is derived from this list and from what it has granted:
//!
//! ```text
//! promised = granted + what the entries add to that, but at most the payment
//! debt     = promised - what the buyer has received
//! due      = debt - failed refunds that wait for an administrator - requests in flight
//! ```

use serde::{Deserialize, Serialize};

use crate::Moment;

/// A refund or a dispute.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Reversal {
    /// The provider's id. It is the id of the task for a request that the provider has not
    /// accepted, and empty for a dispute that is known only from a rejected refund.
    pub id: Box<str>,
    /// The payment's reference.
    pub payment: Box<str>,
    /// The amount, in the payment's currency.
    pub amount: i64,
    /// The latest known state.
    pub state: State,
    /// When the provider reported that state, by its own clock; 0 if it did not say.
    pub reported: Moment,
    /// When the shop learned of it.
    pub at: Moment,
    /// The id of the shop's refund task. Empty if it began at the provider.
    #[serde(default)]
    pub(crate) task: Box<str>,
    /// The provider's reason for a failure.
    #[serde(default)]
    pub(crate) reason: Box<str>,
    /// The share of the amount that pays for the shop's cancellations and credits.
    #[serde(default)]
    granted: i64,
    /// The share of the amount that repeats refunds which had failed before it.
    #[serde(default)]
    repeats: i64,
    /// The share of a failed refund that an administrator has paid outside the provider.
    #[serde(default)]
    by_hand: i64,
}

impl Reversal {
    /// Returns a reversal that began at the provider.
    pub(crate) fn new(id: &str, payment: &str, amount: i64, state: State, at: Moment) -> Self {
        Self {
            id: id.into(),
            payment: payment.into(),
            amount,
            state,
            reported: Moment::default(),
            at,
            task: "".into(),
            reason: "".into(),
            granted: 0,
            repeats: 0,
            by_hand: 0,
        }
    }

    /// Returns the shop's request for a refund, before the provider has accepted it.
    pub(crate) fn request(task: &str, payment: &str, amount: i64, at: Moment) -> Self {
        let request = Self::new(task, payment, amount, State::Requested, at);
        Self { task: task.into(), granted: amount, ..request }
    }

    /// Returns this reversal after it has ended in a failure.
    pub(crate) fn ended(self, state: State, reason: &str) -> Self {
        Self { state, reason: reason.into(), ..self }
    }

    /// Returns whether the order's cancellations and credits do not already account for it.
    #[must_use]
    pub fn is_external(&self) -> bool {
        self.task.is_empty() || self.extra() > 0
    }

    /// The id that stays the same when the provider accepts a request.
    pub(crate) fn name(&self) -> &str {
        if self.task.is_empty() { &self.id } else { &self.task }
    }

    /// What it promises the buyer beyond the shop's grants and earlier refunds.
    pub(crate) fn extra(&self) -> i64 {
        if self.state.is_promised() {
            (self.amount - self.granted - self.repeats).max(0)
        } else {
            0
        }
    }

    fn is_same(&self, new: &Self) -> bool {
        let is_presumed = self.id.is_empty() && new.state.is_dispute();
        let is_requested = !new.task.is_empty() && self.id == new.task;
        self.payment == new.payment && (self.id == new.id || is_presumed || is_requested)
    }
}

/// The state of a [`Reversal`], in the order in which they follow each other.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The shop has asked for the refund, and does not know the provider's answer.
    Requested,
    /// The refund is pending or done.
    Refunded,
    /// The refund failed. The buyer is still owed the money, and an administrator has to act.
    Failed,
    /// The refund no longer counts: its author cancelled it, or a dispute replaced it.
    #[serde(alias = "refund_failed")]
    Withdrawn,
    /// The buyer's bank has withdrawn the money, and has yet to decide.
    Disputed,
    /// The buyer keeps the money.
    Lost,
    /// The shop has the money again.
    Won,
}

impl State {
    const fn is_with_buyer(self) -> bool {
        matches!(self, Self::Refunded | Self::Disputed | Self::Lost)
    }

    const fn is_promised(self) -> bool {
        self.is_with_buyer() || matches!(self, Self::Failed)
    }

    pub(crate) const fn is_dispute(self) -> bool {
        matches!(self, Self::Disputed | Self::Lost | Self::Won)
    }

    /// Describes it to a seller.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Requested => "is being refunded",
            Self::Refunded => "was refunded at the payment provider",
            Self::Failed => "could not be refunded at the payment provider",
            Self::Withdrawn => "was not refunded after all",
            Self::Disputed => "is disputed, and the buyer's bank has withdrawn it",
            Self::Lost => "was charged back: the dispute is lost",
            Self::Won => "was disputed and has come back: the dispute is won",
        }
    }
}

/// The reversals of one order's payments.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Reversals {
    list: Vec<Reversal>,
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

    pub(crate) const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the books of a payment of `amount`, of which the shop has `granted` some back.
    pub(crate) fn books<'a>(&'a self, payment: &'a str, amount: i64, granted: i64) -> Books<'a> {
        Books { list: &self.list, payment, amount, granted }
    }

    /// Returns the entry that a report is about.
    pub(crate) fn find(&self, new: &Reversal) -> Option<&Reversal> {
        self.list.iter().find(|it| it.is_same(new))
    }

    /// Merges a report, in any order and any number of times. `granted` is what the shop has
    /// granted of its payment. Returns whether its state is news.
    pub(crate) fn merge(&mut self, new: Reversal, granted: i64) -> bool {
        let Some(known) = self.list.iter_mut().find(|it| it.is_same(&new)) else {
            self.insert(new, granted);
            return true;
        };
        known.id = new.id;
        // An appeal reopens a dispute, so its states have no fixed order. A refund's have.
        let version = |state: State, reported| (state.is_dispute().then_some(reported), state);
        if version(new.state, new.reported) < version(known.state, known.reported) {
            return false;
        }
        let is_news = new.state != known.state;
        if known.state == State::Requested {
            known.granted = new.amount;
        }
        (known.amount, known.state, known.reported) = (new.amount, new.state, new.reported);
        if is_news {
            known.reason = new.reason;
        }
        is_news
    }

    /// Adds an entry, and decides once which debt it pays.
    fn insert(&mut self, mut new: Reversal, granted: i64) {
        let books = self.books(&new.payment, i64::MAX, granted);
        if new.task.is_empty() {
            let waiting = books.waiting();
            // An administrator may mark a refund as settled first, and then repeat it.
            let is_repeated = |it: &&mut Reversal| {
                it.payment == new.payment && it.by_hand == new.amount && it.by_hand > waiting
            };
            let is_refund = matches!(new.state, State::Refunded | State::Failed);
            new.repeats = match self.list.iter_mut().find(is_repeated).filter(|_| is_refund) {
                Some(settled) => core::mem::take(&mut settled.by_hand),
                None => waiting.min(new.amount),
            };
        } else if new.granted == 0 {
            // The list has no request for it: the shop was restored from a backup, or an earlier
            // format kept none. What the grants do not explain was granted after the backup.
            new.granted = books.unpaid().min(new.amount);
        }
        self.list.push(new);
    }

    /// Forgets a task's request that the provider has not answered.
    pub(crate) fn retract(&mut self, task: &str) {
        self.list.retain(|it| it.state != State::Requested || *it.task != *task);
    }

    /// Records that an administrator has paid `minor` of a failed refund outside the provider.
    pub(crate) fn settle(&mut self, name: &str, minor: i64) {
        let mut failed = self.list.iter_mut().filter(|it| it.state == State::Failed);
        if let Some(failed) = failed.find(|it| it.name() == name) {
            failed.by_hand += minor;
        }
    }

    /// Counts earlier reversals towards a cancellation of parts that cost `total`: the `share` that
    /// these parts bore, or else the shop's own refunds that a restore has left without a grant.
    pub(crate) fn absorb(&mut self, share: i64, total: i64) {
        let (own, others): (Vec<_>, Vec<_>) =
            self.list.iter_mut().partition(|it| !it.task.is_empty());
        let forgotten: i64 = own.iter().map(|it| it.extra()).sum();
        let mut left = share.max(forgotten).min(total);
        for reversal in own.into_iter().chain(others) {
            let part = left.min(reversal.extra());
            reversal.granted += part;
            left -= part;
        }
    }
}

/// The sums over one payment's reversals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Books<'a> {
    list: &'a [Reversal],
    payment: &'a str,
    amount: i64,
    granted: i64,
}

impl<'a> Books<'a> {
    pub(crate) fn entries(self) -> impl Iterator<Item = &'a Reversal> {
        self.list.iter().filter(move |it| *it.payment == *self.payment)
    }

    pub(crate) fn has(self, select: impl Fn(State) -> bool) -> bool {
        self.entries().any(|it| select(it.state))
    }

    /// What the buyer has got back or will get back.
    pub(crate) fn promised(self) -> i64 {
        (self.granted + self.entries().map(Reversal::extra).sum::<i64>()).min(self.amount)
    }

    /// What the entries add to the grants, apart from undecided disputes.
    pub(crate) fn final_extra(self) -> i64 {
        self.entries().filter(|it| it.state != State::Disputed).map(Reversal::extra).sum()
    }

    /// Returns whether nothing is left of the payment, however open disputes end.
    pub(crate) fn is_gone(self) -> bool {
        self.granted + self.final_extra() >= self.amount
    }

    /// What the shop has to request now. A provider refunds nothing during a dispute.
    pub(crate) fn due(self) -> i64 {
        if self.has(|state| state == State::Disputed) {
            return 0;
        }
        (self.unpaid() - self.sum(|state| state == State::Requested)).max(0)
    }

    /// Returns each failed refund with what the buyer is still owed of it. Repetitions count
    /// towards the oldest ones.
    pub(crate) fn failures(self) -> Vec<(&'a Reversal, i64)> {
        let mut left = self.waiting().min(self.debt());
        let failed = self.list.iter().rev();
        let failed = failed.filter(|it| *it.payment == *self.payment && it.state == State::Failed);
        let failures = failed.map(|it| {
            let owed = left.min(it.amount - it.by_hand);
            left -= owed;
            (it, owed)
        });
        failures.collect()
    }

    fn sum(self, select: impl Fn(State) -> bool) -> i64 {
        self.entries().filter(|it| select(it.state)).map(|it| it.amount).sum()
    }

    fn by_hand(self) -> i64 {
        self.entries().map(|it| it.by_hand).sum()
    }

    /// What the buyer is promised, and the list does not show as returned.
    pub(crate) fn debt(self) -> i64 {
        (self.promised() - self.sum(State::is_with_buyer) - self.by_hand()).max(0)
    }

    /// The failed refunds that were neither repeated nor paid by hand.
    fn waiting(self) -> i64 {
        let repeats = self.entries().filter(|it| it.state.is_promised());
        let repeats: i64 = repeats.map(|it| it.repeats.min(it.amount)).sum();
        (self.sum(|state| state == State::Failed) - self.by_hand() - repeats).max(0)
    }

    /// The debt that does not wait for an administrator.
    fn unpaid(self) -> i64 {
        (self.debt() - self.waiting()).max(0)
    }
}
