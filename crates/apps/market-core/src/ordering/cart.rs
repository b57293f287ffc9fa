//! Carts, which reserve their items for a limited time.

use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::classic::check_web;
use crate::goods::{Hold, Item, ReserveFailure, check_quantity, item_on_sale, shelf};
use crate::key::Key;
use crate::limits::LINES_MAX;
use crate::order::{Amend, Method, Order, OrderId, Purchase, Wanted, buy_with};
use crate::reserved::put_shelf;
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Moment, Party, Refusal, settings};

/// A cart line.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CartLine {
    /// The item.
    pub item: u64,
    /// The number of units.
    pub quantity: i64,
    /// The price that the buyer saw.
    pub seen: i64,
    /// The end of their reservation.
    pub until: Moment,
}

/// A cart.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Cart {
    /// The lines.
    pub lines: Vec<CartLine>,
    /// The order that emptied it last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered: Option<OrderId>,
}

impl Entity for Cart {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("cart", &[party.id()])
    }
}

/// The lines that a checkout page displayed, written as `item:quantity:price,..`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Shown(Vec<(u64, i64, i64)>);

impl Shown {
    /// Takes the item, quantity and unit price of each line.
    pub fn new(lines: impl IntoIterator<Item = (u64, i64, i64)>) -> Self {
        let mut lines: Vec<_> = lines.into_iter().collect();
        // Sorted like the lines of an order.
        lines.sort_unstable();
        Self(lines)
    }

    /// Checks that an order has exactly these items and quantities, at no higher price. Call it in
    /// the rule that runs [`check_out`], so that a refusal discards the order.
    ///
    /// # Errors
    ///
    /// When the cart or a price changed after the page was shown.
    pub fn check(&self, order: &Order) -> Result<(), Refusal> {
        let mut pairs = self.0.iter().zip(&order.lines);
        let is_same = pairs.all(|(&(item, quantity, price), line)| {
            (line.item, line.quantity) == (item, quantity) && line.price <= price
        });
        if is_same && self.0.len() == order.lines.len() {
            return Ok(());
        }
        let why = "your cart changed after the page was shown: check it and order again";
        Err(Refusal::State(why.into()))
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.0.iter();
        let lines = lines.map(|(item, quantity, price)| format!("{item}:{quantity}:{price}"));
        f.write_str(&lines.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Shown {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let line = |line: &str| {
            let (item, rest) = line.split_once(':')?;
            let (quantity, price) = rest.split_once(':')?;
            Some((item.parse().ok()?, quantity.parse().ok()?, price.parse().ok()?))
        };
        let lines: Option<Vec<_>> = text.split(',').map(line).collect();
        lines.map(Self::new).ok_or_else(Refusal::damaged_form)
    }
}

/// Adds units to those that the cart has of an item, and renews the hold on all of them.
///
/// # Errors
///
/// As [`set`].
pub fn add(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    item: u64,
    quantity: i64,
    hold_for: Duration,
) -> Result<(), Halt> {
    check_quantity(quantity, 1)?;
    let cart = txn.get::<Cart>(buyer)?.unwrap_or_default();
    let line = cart.lines.iter().find(|line| line.item == item);
    let total = quantity + line.map_or(0, |line| line.quantity);
    set(txn, buyer, item, total, hold_for)
}

/// Sets the quantity of an item in a cart, and reserves the units. A quantity of 0 removes the
/// line.
///
/// # Errors
///
/// When too few units are available, or the web shop does not sell the item.
pub fn set(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    item: u64,
    quantity: i64,
    hold_for: Duration,
) -> Result<(), Halt> {
    check_quantity(quantity, 0)?;
    let mut cart = Cart::clone(&*txn.get::<Cart>(buyer)?.unwrap_or_default());
    if quantity == 0 && !cart.lines.iter().any(|line| line.item == item) {
        // There is no hold to release, and the item may not exist.
        return Ok(());
    }
    let now = txn.now();
    let until = now.after(hold_for);
    let mut shelf = shelf(txn, item)?;
    let hold = Hold { by: buyer.id().into(), quantity, until };
    let kept = shelf.hold(hold, now);
    cart.lines.retain(|line| line.item != item || quantity > 0);
    if quantity > 0 {
        let found = item_on_sale(txn, item)?;
        check_web(&found.seller, &found.name, item)?;
        settings::current(txn)?.check_seller(&found.seller)?;
        let name = found.name.clone();
        match kept {
            Ok(()) => {}
            Err(ReserveFailure::TooFew(left)) => {
                return Err(Refusal::TooFew { item, name, left }.into());
            }
            Err(ReserveFailure::TooMany) => {
                let why = format!("{name} is in too many carts: try again soon");
                return Err(Refusal::Limit(why.into()).into());
            }
        }
        // Only `agree` accepts a higher price.
        let before = cart.lines.iter().find(|line| line.item == item);
        let line = CartLine {
            item,
            quantity,
            seen: found.price.minor.min(before.map_or(i64::MAX, |it| it.seen)),
            until,
        };
        match cart.lines.iter().position(|line| line.item == item) {
            Some(at) => cart.lines[at] = line,
            None if cart.lines.len() == LINES_MAX => return Err(too_many_lines().into()),
            None => cart.lines.push(line),
        }
        cart.ordered = None;
    }
    put_shelf(txn, item, shelf);
    txn.put(buyer, cart);
    Ok(())
}

/// Moves a guest's cart into that of an account. A line keeps the price that the guest saw, and a
/// line that is no longer available stays without a reservation, so the cart's page shows both.
///
/// # Errors
///
/// When the two carts together have too many lines.
pub fn merge(
    txn: &mut Transaction<'_>,
    guest: &Party,
    account: &Party,
    hold_for: Duration,
) -> Result<(), Halt> {
    for line in &txn.get::<Cart>(guest)?.unwrap_or_default().lines {
        set(txn, guest, line.item, 0, hold_for)?;
        let is_held = match add(txn, account, line.item, line.quantity, hold_for) {
            Ok(()) => true,
            Err(Halt::Refused(_)) => false,
            Err(Halt::Missing) => return Err(Halt::Missing),
        };
        let mut cart = Cart::clone(&*txn.get::<Cart>(account)?.unwrap_or_default());
        match cart.lines.iter().position(|it| it.item == line.item) {
            Some(at) => {
                let own = &mut cart.lines[at];
                own.seen = own.seen.min(line.seen);
                own.quantity += if is_held { 0 } else { line.quantity };
            }
            None if cart.lines.len() == LINES_MAX => return Err(too_many_lines().into()),
            None => cart.lines.push(CartLine { until: txn.now(), ..line.clone() }),
        }
        txn.put(account, cart);
    }
    Ok(())
}

fn too_many_lines() -> Refusal {
    Refusal::Limit(format!("a cart has at most {LINES_MAX} lines").into())
}

/// Accepts the current prices of the cart's items.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when a record is damaged.
pub fn agree(txn: &mut Transaction<'_>, buyer: &Party) -> Result<(), Halt> {
    let mut cart = Cart::clone(&*txn.get::<Cart>(buyer)?.unwrap_or_default());
    txn.need(cart.lines.iter().map(|line| Item::key(&line.item)))?;
    for line in &mut cart.lines {
        if let Some(item) = txn.get::<Item>(&line.item)? {
            line.seen = item.price.minor;
        }
    }
    txn.put(buyer, cart);
    Ok(())
}

/// Orders the cart. A retry with the same idempotency key returns the same order; one with another
/// key is refused, because the cart is empty.
///
/// # Errors
///
/// When a line is unavailable, or costs more than the buyer saw.
pub fn check_out(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    request: &str,
    coupon: Option<&str>,
    method: &Method,
) -> Result<Order, Halt> {
    order_cart(txn, buyer, request, coupon, method, &|_, _| Ok(()))
}

/// As [`check_out`], with an amendment of the new order.
pub(crate) fn order_cart(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    request: &str,
    coupon: Option<&str>,
    method: &Method,
    amend: Amend<'_>,
) -> Result<Order, Halt> {
    let id = (buyer.clone(), OrderId::of(buyer, request));
    if let Some(order) = txn.get_new::<Order>(&id)? {
        return Ok(Order::clone(&order));
    }
    let cart = txn.get::<Cart>(buyer)?.unwrap_or_default();
    if cart.lines.is_empty() {
        let why = match &cart.ordered {
            Some(order) => format!("this cart has already been ordered: order {order}"),
            None => "the cart is empty".to_owned(),
        };
        return Err(Refusal::State(why.into()).into());
    }
    let wanted = cart.lines.iter().map(|line| Wanted {
        item: line.item,
        quantity: line.quantity,
        seen: Some(line.seen),
    });
    let purchase = Purchase {
        buyer: buyer.clone(),
        request: request.to_owned(),
        wanted: wanted.collect(),
        coupon: coupon.map(str::to_owned),
        method: method.clone(),
    };
    let order = buy_with(txn, &purchase, amend)?;
    let settings = settings::current(txn)?;
    // A cart that an earlier version stored may contain classic items.
    for line in &order.lines {
        check_web(&line.seller, &line.name, line.item)?;
        settings.check_seller(&line.seller)?;
    }
    let ordered = Cart { lines: Vec::new(), ordered: Some(order.id.clone()) };
    txn.put(buyer, ordered);
    Ok(order)
}
