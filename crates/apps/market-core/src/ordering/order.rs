//! Orders: one per idempotency key, created in one transaction, split by seller.
//!
//! An order takes all of its goods or none. Its id is a hash of the buyer and the key, so a retried
//! request finds the order that it created. An unpaid order reserves its goods until a deadline.

mod id;
pub(crate) mod record;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

pub use self::id::OrderId;
pub(crate) use self::id::{HOLDER_PREFIX, holder};
pub use self::record::{Details, Latest, Line, Order, PartState, Pay, Receipt};
use crate::coupon;
use crate::goods::{Hold, Item, ReserveFailure, Shelf, check_quantity, item_on_sale, shelf};
use crate::journal::{Entry, What};
use crate::limits::{LINES_MAX, TOTAL_MAX, WORD_BYTES_MAX};
use crate::notice::{Inbox, News};
use crate::payment::{self, Payment};
use crate::reserved::put_shelf;
use crate::stripe::smallest_charge;
use crate::transaction::{Entity as _, Halt, Transaction};
use crate::{Currency, Moment, Money, Party, Refusal, sale};

/// One line of a purchase request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Wanted {
    /// The item.
    pub item: u64,
    /// The number of units.
    pub quantity: i64,
    /// The price that the buyer saw. A higher one is refused, a lower one taken.
    pub seen: Option<i64>,
}

/// A payment method.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Method {
    /// Directly to the seller.
    Direct,
    /// Through a provider, which reports the result later.
    Later {
        /// The provider's name.
        provider: Box<str>,
        /// The duration of the goods' reservation.
        patience: Duration,
    },
    /// A provider has already captured the payment for this order.
    Taken {
        /// The provider's name.
        provider: Box<str>,
        /// The provider's reference for the payment.
        reference: Box<str>,
        /// The captured amount.
        amount: Money,
    },
}

/// A purchase request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Purchase {
    /// The buyer.
    pub buyer: Party,
    /// The idempotency key.
    pub request: String,
    /// The requested lines.
    pub wanted: Vec<Wanted>,
    /// A coupon's code.
    pub coupon: Option<String>,
    /// The payment method.
    pub method: Method,
}

/// Creates an order. Repeating the request returns the same order.
///
/// # Errors
///
/// When any line is unavailable; then nothing is bought.
pub fn buy(txn: &mut Transaction<'_>, purchase: &Purchase) -> Result<Order, Halt> {
    buy_with(txn, purchase, &|_, _| Ok(()))
}

/// Amends a new order after its lines are priced and before it is paid.
pub(crate) type Amend<'a> = &'a dyn Fn(&mut Transaction<'_>, &mut Order) -> Result<(), Halt>;

/// As [`buy`], with an amendment.
pub(crate) fn buy_with(
    txn: &mut Transaction<'_>,
    purchase: &Purchase,
    amend: Amend<'_>,
) -> Result<Order, Halt> {
    let Purchase { buyer, request, .. } = purchase;
    if request.is_empty() || request.len() > WORD_BYTES_MAX {
        let why = format!("an idempotency key must have 1 to {WORD_BYTES_MAX} bytes");
        return Err(Refusal::invalid(why).into());
    }
    let wanted = merged(&purchase.wanted)?;
    let id = (buyer.clone(), OrderId::of(buyer, request));
    if let Some(order) = txn.get_new::<Order>(&id)? {
        let found = order.lines.iter().map(|line| (line.item, line.quantity));
        let asked = wanted.iter().map(|(item, it)| (*item, it.quantity));
        if *order.request != **request || !found.eq(asked) {
            let why = "this idempotency key was used for a different order";
            return Err(Refusal::Exists(why.into()).into());
        }
        return Ok(Order::clone(&order));
    }
    let (lines, currency) = agreed(txn, &wanted)?;
    let mut order = Order { lines, ..Order::empty(buyer, request, currency, txn.now()) };
    let until = match &purchase.method {
        Method::Later { patience: hold, .. } => Some(txn.now().after(*hold)),
        Method::Direct | Method::Taken { .. } => None,
    };
    check_total(&order)?;
    amend(txn, &mut order)?;
    if let Some(code) = &purchase.coupon {
        coupon::redeem(txn, buyer, &mut order, code, until)?;
    }
    if let Method::Later { provider, .. } = &purchase.method {
        round_down(smallest_charge(provider, currency), &mut order);
    }
    settle(txn, buyer, &mut order, &purchase.method)?;
    if buyer.address().is_none() {
        let latest = txn.get::<Latest>(buyer)?;
        order.before = latest.map(|latest| latest.order.clone());
        let order = id.1.clone();
        txn.put(buyer, Latest { order });
    }
    txn.put(&id, order.clone());
    Ok(order)
}

/// Discounts each seller's part to a multiple of `step`, so that it can be charged and refunded.
fn round_down(step: i64, order: &mut Order) {
    let sellers: Vec<Party> = order.sellers().iter().map(|it| it.0.clone()).collect();
    for seller in sellers {
        let mut rest = order.part_total(&seller).minor % step;
        for line in order.lines.iter_mut().filter(|line| line.seller == seller) {
            let off = rest.min(line.total());
            (line.off, rest) = (line.off + off, rest - off);
        }
        if let Some(charge) = order.details.shipping.get_mut(&seller) {
            charge.price -= rest;
        }
    }
}

/// Takes the goods, or holds them until they are paid.
fn settle(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &mut Order,
    method: &Method,
) -> Result<(), Halt> {
    match method {
        Method::Direct => fulfil(txn, buyer, order, buyer.id()),
        Method::Taken { provider, reference, amount } => {
            if *amount != order.total() {
                let why = format!("{amount} were paid, but {} are due", order.total());
                return Err(Refusal::State(why.into()).into());
            }
            order.pay = Pay::Paid;
            let paid = Payment::new(provider, reference, *amount, txn.now());
            payment::note(txn, What::Paid, buyer, &order.id, *amount);
            order.payments.push(paid);
            fulfil(txn, buyer, order, buyer.id())
        }
        // A payment provider would refuse a zero amount.
        Method::Later { .. } if order.total().minor == 0 => {
            payment::has_coupon(txn, buyer, order)?;
            order.pay = Pay::Paid;
            fulfil(txn, buyer, order, buyer.id())
        }
        Method::Later { provider, patience: hold } => {
            let until = txn.now().after(*hold);
            order.pay = Pay::Due { provider: provider.clone(), until };
            hold_all(txn, buyer.id(), order, until)?;
            payment::take_early(txn, buyer, order)
        }
    }
}

/// Merges lines of the same item, which draw on one stock.
fn merged(wanted: &[Wanted]) -> Result<BTreeMap<u64, Wanted>, Refusal> {
    if wanted.is_empty() {
        return Err(Refusal::invalid("the order has no items"));
    }
    if wanted.len() > LINES_MAX {
        return Err(Refusal::Limit(format!("an order has at most {LINES_MAX} lines").into()));
    }
    let mut all: BTreeMap<u64, Wanted> = BTreeMap::new();
    for next in wanted {
        check_quantity(next.quantity, 1)?;
        let line = all.entry(next.item).or_insert(Wanted { quantity: 0, ..*next });
        line.quantity += next.quantity;
        line.seen = line.seen.min(next.seen);
        check_quantity(line.quantity, 1)?;
    }
    Ok(all)
}

/// Returns the order's lines at current prices, and their currency.
fn agreed(
    txn: &mut Transaction<'_>,
    wanted: &BTreeMap<u64, Wanted>,
) -> Result<(Vec<Line>, Currency), Halt> {
    let keys = wanted.keys();
    txn.need(keys.flat_map(|id| [Item::key(id), Shelf::key(id)]))?;
    let mut lines = Vec::with_capacity(wanted.len());
    let mut currencies = BTreeSet::new();
    for (item, wanted) in wanted {
        let (line, price) = line(txn, *item, wanted)?;
        currencies.insert(price.currency);
        lines.push(line);
    }
    let (Some(currency), true) = (currencies.pop_first(), currencies.is_empty()) else {
        let why = "these items are sold in different currencies: order them one after the other";
        return Err(Refusal::State(why.into()).into());
    };
    Ok((lines, currency))
}

fn line(txn: &mut Transaction<'_>, id: u64, wanted: &Wanted) -> Result<(Line, Money), Halt> {
    let item = item_on_sale(txn, id)?;
    if let Some(seen) = wanted.seen.filter(|&seen| seen < item.price.minor) {
        return Err(Refusal::Dearer {
            item: id,
            name: item.name.clone(),
            seen: Money::new(seen, item.price.currency),
            price: item.price,
        }
        .into());
    }
    let line = Line {
        item: id,
        name: item.name.clone(),
        seller: item.seller.clone(),
        quantity: wanted.quantity,
        price: item.price.minor,
        off: 0,
    };
    Ok((line, item.price))
}

fn check_total(order: &Order) -> Result<(), Refusal> {
    let mut total = 0_i64;
    for line in &order.lines {
        let sum = line.price.checked_mul(line.quantity);
        total = sum
            .and_then(|sum| total.checked_add(sum))
            .filter(|&total| total <= TOTAL_MAX)
            .ok_or_else(|| {
                let most = Money::new(TOTAL_MAX, order.currency);
                Refusal::Limit(format!("an order's total is at most {most}").into())
            })?;
    }
    Ok(())
}

/// Removes an order's goods from stock, using `holder`'s reservation first, and notifies the
/// sellers.
pub(crate) fn fulfil(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &Order,
    holder: &str,
) -> Result<(), Halt> {
    txn.need(order.lines.iter().map(|line| Inbox::key(&line.seller)))?;
    for line in &order.lines {
        let mut shelf = shelf(txn, line.item)?;
        if let Err(left) = shelf.take(holder, line.quantity, txn.now()) {
            return Err(too_few(line, left).into());
        }
        let price = Money::new(line.price, order.currency);
        let left = shelf.stock;
        note(txn, What::Sold, line, (-line.quantity, left), buyer, order);
        put_shelf(txn, line.item, shelf);
        let news = News::Sold {
            item: line.item,
            quantity: line.quantity,
            left,
            price,
            buyer: order.owner(buyer).clone(),
            order: order.id.clone(),
        };
        txn.notify(&line.seller, news)?;
    }
    sale::begin(txn, buyer, order);
    Ok(())
}

/// Returns whether the order's goods are on sale, and its reservation and the free stock cover them.
///
/// # Errors
///
/// When a record is damaged.
pub(crate) fn can_be_had(txn: &mut Transaction<'_>, order: &Order) -> Result<bool, Halt> {
    let keys = order.lines.iter();
    txn.need(keys.flat_map(|line| {
        [Item::key(&line.item), Shelf::key(&line.item), Inbox::key(&line.seller)]
    }))?;
    let holder = holder(&order.id);
    for line in &order.lines {
        // A cancellation returns units to the stock of a withdrawn item too.
        if txn.get::<Item>(&line.item)?.is_none_or(|item| item.gone)
            || shelf(txn, line.item)?.free_for(&holder, txn.now()) < line.quantity
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reserves the order's goods until it is paid, in place of the holder `previous`.
pub(crate) fn hold_all(
    txn: &mut Transaction<'_>,
    previous: &str,
    order: &Order,
    until: Moment,
) -> Result<(), Halt> {
    let now = txn.now();
    for line in &order.lines {
        let mut shelf = shelf(txn, line.item)?;
        shelf.holds.retain(|hold| *hold.by != *previous);
        let hold = Hold { by: holder(&order.id).into(), quantity: line.quantity, until };
        shelf.hold(hold, now).map_err(|kept| not_kept(line, kept))?;
        put_shelf(txn, line.item, shelf);
    }
    Ok(())
}

/// Releases an unpaid order's reservation.
pub(crate) fn release(txn: &mut Transaction<'_>, order: &Order) -> Result<(), Halt> {
    let holder = holder(&order.id);
    for line in &order.lines {
        let mut shelf = shelf(txn, line.item)?;
        shelf.holds.retain(|hold| *hold.by != *holder);
        put_shelf(txn, line.item, shelf);
    }
    Ok(())
}

fn too_few(line: &Line, left: i64) -> Refusal {
    Refusal::TooFew { item: line.item, name: line.name.clone(), left }
}

fn not_kept(line: &Line, kept: ReserveFailure) -> Refusal {
    match kept {
        ReserveFailure::TooFew(left) => too_few(line, left),
        ReserveFailure::TooMany => Refusal::Limit(
            format!("too many unpaid orders for {}: try again soon", line.name).into(),
        ),
    }
}

pub(crate) fn note(
    txn: &mut Transaction<'_>,
    what: What,
    line: &Line,
    (by, left): (i64, i64),
    buyer: &Party,
    order: &Order,
) {
    txn.note(Entry {
        at: txn.now(),
        what,
        item: line.item,
        name: line.name.clone(),
        by,
        left,
        money: Money::new(line.price, order.currency),
        who: buyer.clone(),
        order: Some(order.id.clone()),
    });
}
