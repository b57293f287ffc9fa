//! Coupons and their usage limits.
//!
//! An unpaid order counts as one use until its reservation expires. The limit per buyer applies to
//! the account or the guest, and also to each of the buyer's e-mail addresses.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::key::Key;
use crate::limits::{COUPONS_MAX, HOLDS_MAX, WORD_BYTES_MAX};
use crate::mail::Contact;
use crate::order::{Order, OrderId};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Currency, Moment, Money, Party, Refusal};

/// A coupon's discount.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Off {
    /// A percentage.
    Percent(u8),
    /// An amount.
    Amount(Money),
}

/// A use that waits for a payment.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Pending {
    /// The buyer.
    pub buyer: Party,
    /// The unpaid order.
    pub order: OrderId,
    /// The time at which it expires.
    pub until: Moment,
}

/// A coupon.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Coupon {
    /// The seller to whose items it applies.
    pub seller: Party,
    /// The discount.
    pub off: Off,
    /// The minimum price of the seller's lines.
    #[serde(default)]
    pub least: i64,
    /// The time at which it ends.
    #[serde(default)]
    pub until: Option<Moment>,
    /// The limit on uses in total.
    pub uses_max: u64,
    /// The limit on uses per buyer.
    pub buyer_uses_max: u64,
    /// The number of uses by settled orders.
    #[serde(default)]
    pub used: u64,
    /// The uses by unpaid orders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<Pending>,
}

impl Coupon {
    /// Returns the discount on `goods`, the price of its seller's lines. Usage limits are checked
    /// only at checkout.
    ///
    /// # Errors
    ///
    /// When the coupon has expired or does not apply.
    pub fn discount(&self, code: &str, goods: Money, now: Moment) -> Result<i64, Refusal> {
        let refuse = |why: &str| Err(Refusal::State(format!("coupon {code}: {why}").into()));
        if self.until.is_some_and(|end| end <= now) {
            return refuse("it has expired");
        }
        if goods.minor == 0 {
            return refuse("it does not apply to these items");
        }
        if goods.minor < self.least {
            return refuse("the order is below its minimum for this seller");
        }
        match self.off {
            Off::Percent(percent) => Ok(share(goods.minor, i64::from(percent), 100)),
            Off::Amount(off) if off.currency == goods.currency => Ok(off.minor.min(goods.minor)),
            Off::Amount(_) => refuse("it is in another currency"),
        }
    }
}

impl Entity for Coupon {
    /// Its code.
    type Id = str;

    fn key(code: &str) -> Key {
        Key::of("coupon", &[&code.trim().to_uppercase()])
    }
}

/// One buyer's uses of a coupon.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CouponUse {
    /// The number of uses.
    pub used: u64,
}

impl Entity for CouponUse {
    /// The code and the buyer.
    type Id = (Box<str>, Party);

    fn key((code, party): &(Box<str>, Party)) -> Key {
        Key::of("coupon-use", &[&code.trim().to_uppercase(), party.id()])
    }
}

/// The uses of a coupon with one e-mail address.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct AddressUse {
    /// The number of uses by settled orders.
    pub used: u64,
    /// Unpaid orders. They count while they are in [`Coupon::pending`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pending: Vec<OrderId>,
}

impl Entity for AddressUse {
    /// The code and the digest of the address.
    type Id = (Box<str>, Box<str>);

    fn key((code, digest): &Self::Id) -> Key {
        Key::of("coupon-address", &[digest, code])
    }
}

/// Records in an order under which addresses its coupon counts: that of the checkout, and that of
/// the buyer's `account`. Returns their [`AddressUse`] ids, or none if it had them already.
pub fn assign_addresses(order: &mut Order, account: &str) -> Vec<(Box<str>, Box<str>)> {
    if !order.details.coupon_addresses.is_empty() {
        return Vec::new();
    }
    let addresses = [&*order.details.email, account].into_iter().filter(|it| !it.is_empty());
    order.details.coupon_addresses = addresses.map(digest).collect();
    address_ids(order)
}

/// A digest, because the record outlives an account and its address.
fn digest(address: &str) -> Box<str> {
    hex::encode(&Sha256::digest(address.to_ascii_lowercase())[..16]).into()
}

fn address_ids(order: &Order) -> Vec<(Box<str>, Box<str>)> {
    let digests = order.details.coupon_addresses.iter();
    digests.filter_map(|digest| Some((order.coupon.clone()?, digest.clone()))).collect()
}

/// The codes of a seller's coupons.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Issued {
    /// The codes, oldest first.
    pub codes: Vec<Box<str>>,
}

impl Entity for Issued {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("issued", &[party.id()])
    }
}

/// Issues a coupon.
///
/// # Errors
///
/// When the code exists, or a value is invalid.
pub fn issue(txn: &mut Transaction<'_>, code: &str, coupon: &Coupon) -> Result<(), Halt> {
    let is_plain = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_');
    let code = code.trim();
    if code.is_empty() || code.len() > WORD_BYTES_MAX || !code.chars().all(is_plain) {
        return Err(Refusal::invalid("a coupon code must consist of letters and digits").into());
    }
    let makes_sense = match coupon.off {
        Off::Percent(percent) => (1..=100).contains(&percent),
        Off::Amount(amount) => amount.minor > 0,
    };
    if !makes_sense || coupon.uses_max == 0 || coupon.buyer_uses_max == 0 || coupon.least < 0 {
        return Err(Refusal::invalid("a coupon needs a discount and at least one use").into());
    }
    if txn.get::<Coupon>(code)?.is_some() {
        return Err(Refusal::Exists(format!("coupon {code} already exists").into()).into());
    }
    let issued = txn.get::<Issued>(&coupon.seller)?.unwrap_or_default();
    let mut issued = Issued::clone(&issued);
    if issued.codes.len() == COUPONS_MAX {
        let why = format!("a seller has at most {COUPONS_MAX} coupons");
        return Err(Refusal::Limit(why.into()).into());
    }
    issued.codes.push(code.to_uppercase().into());
    txn.put(&coupon.seller, issued);
    txn.put(code, coupon.clone());
    Ok(())
}

/// Ends a coupon now. Orders that already use it keep their discount.
///
/// # Errors
///
/// When the seller has no such coupon.
pub fn end(txn: &mut Transaction<'_>, seller: &Party, code: &str) -> Result<(), Halt> {
    let found = txn.get::<Coupon>(code)?;
    let found = found.filter(|coupon| coupon.seller == *seller);
    let found = found.ok_or_else(|| Refusal::Unknown(format!("coupon {code} of yours").into()))?;
    let now = txn.now();
    let ended = Coupon {
        until: Some(found.until.map_or(now, |until| until.min(now))),
        ..Coupon::clone(&found)
    };
    txn.put(code, ended);
    Ok(())
}

/// Applies a coupon's discount to an order. The use expires at `until` unless the order is paid.
pub(crate) fn redeem(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &mut Order,
    code: &str,
    until: Option<Moment>,
) -> Result<(), Halt> {
    let code = code.trim().to_uppercase();
    let user = (code.as_str().into(), buyer.clone());
    txn.need([Coupon::key(&code), CouponUse::key(&user)])?;
    let coupon = txn.get::<Coupon>(&code)?;
    let coupon = coupon.ok_or_else(|| Refusal::Unknown(format!("coupon {code}").into()))?;
    let lines = order.lines.iter_mut();
    let mut lines: Vec<_> = lines.filter(|line| line.seller == coupon.seller).collect();
    let sum: i64 = lines.iter().map(|line| line.total()).sum();
    let off = coupon.discount(&code, Money::new(sum, order.currency), txn.now())?;
    // The last line absorbs the rounding remainder.
    let (mut left, mut rest) = (off, sum);
    for line in &mut lines {
        let total = line.total();
        let part = share(total, left, rest);
        line.off += part;
        (left, rest) = (left - part, rest - total);
    }
    order.coupon = Some(code.into());
    claim(txn, buyer, order, until)
}

/// `of * part / whole`, without overflow.
fn share(of: i64, part: i64, whole: i64) -> i64 {
    if whole == 0 {
        return 0;
    }
    let share = i128::from(of) * i128::from(part) / i128::from(whole);
    i64::try_from(share).expect("a part of an amount is no larger")
}

/// Counts a use of the order's coupon, if there is one left.
pub(crate) fn claim(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &mut Order,
    until: Option<Moment>,
) -> Result<(), Halt> {
    let Some(code) = order.coupon.clone() else {
        return Ok(());
    };
    let buyer = &order.owner(buyer).clone();
    let user = &(code, buyer.clone());
    txn.need([Coupon::key(&user.0), CouponUse::key(user), Contact::key(buyer)])?;
    assign_addresses(order, &txn.get::<Contact>(buyer)?.unwrap_or_default().address);
    let (addresses, order) = (address_ids(order), &order.id);
    txn.need(addresses.iter().map(AddressUse::key))?;
    let Some(found) = txn.get::<Coupon>(&user.0)? else {
        return Ok(());
    };
    let mut coupon = Coupon::clone(&found);
    let now = txn.now();
    // A corrected address or a moved order can take a buyer over the limit. An order that holds a
    // use keeps it nevertheless, because its buyer may be paying.
    let holds_use = coupon.pending.iter().any(|it| it.until > now && it.order == *order);
    coupon.pending.retain(|pending| pending.until > now && pending.order != *order);
    let mut used = CouponUse::clone(&*txn.get::<CouponUse>(user)?.unwrap_or_default());
    let mine = coupon.pending.iter().filter(|it| it.buyer == user.1).count();
    if coupon.used + coupon.pending.len() as u64 >= coupon.uses_max {
        let why = format!("coupon {}: it was used up", user.0);
        return Err(Refusal::State(why.into()).into());
    }
    let (mut most, mut by_address) = (used.used + mine as u64, Vec::new());
    for id in addresses {
        let mut uses = AddressUse::clone(&*txn.get(&id)?.unwrap_or_default());
        uses.pending.retain(|order| coupon.pending.iter().any(|it| it.order == *order));
        most = most.max(uses.used + uses.pending.len() as u64);
        match until {
            Some(_) => uses.pending.push(order.clone()),
            None => uses.used += 1,
        }
        by_address.push((id, uses));
    }
    if !holds_use && most >= coupon.buyer_uses_max {
        let why = format!("coupon {}: you have used it", user.0);
        return Err(Refusal::State(why.into()).into());
    }
    match until {
        Some(_) if coupon.pending.len() == HOLDS_MAX => {
            let why = format!("coupon {}: too many unpaid orders use it", user.0);
            return Err(Refusal::Limit(why.into()).into());
        }
        Some(until) => {
            coupon.pending.push(Pending { buyer: user.1.clone(), order: order.clone(), until });
        }
        None => {
            coupon.used += 1;
            used.used += 1;
        }
    }
    txn.put::<Coupon>(&*user.0, coupon);
    txn.put(user, used);
    for (id, uses) in by_address {
        txn.put(&id, uses);
    }
    Ok(())
}

/// Checks that a checkout with the address `email` could use a coupon once more. Changes nothing.
///
/// # Errors
///
/// When the coupon, or the buyer's share of it, is used up.
pub fn check_limits(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    email: &str,
    code: &str,
) -> Result<(), Halt> {
    let mut order = Order::empty(buyer, "", Currency::USD, txn.now());
    (order.coupon, order.details.email) = (Some(code.trim().to_uppercase().into()), email.into());
    claim(txn, buyer, &mut order, None)?;
    txn.discard();
    Ok(())
}

/// Counts the coupon of a guest's order under the account into which the order moves.
pub(crate) fn move_use(
    txn: &mut Transaction<'_>,
    order: &Order,
    guest: &Party,
    account: &Party,
) -> Result<(), Halt> {
    let Some(code) = &order.coupon else {
        return Ok(());
    };
    if order.is_settled() {
        for (party, change) in [(guest, -1), (account, 1)] {
            let user = (code.clone(), party.clone());
            let used = txn.get::<CouponUse>(&user)?.map_or(0, |it| it.used);
            txn.put(&user, CouponUse { used: used.saturating_add_signed(change) });
        }
    } else if let Some(found) = txn.get::<Coupon>(code)? {
        let mut coupon = Coupon::clone(&found);
        for pending in coupon.pending.iter_mut().filter(|it| it.order == order.id) {
            pending.buyer = account.clone();
        }
        txn.put::<Coupon>(code, coupon);
    }
    Ok(())
}

/// Also counts an order's coupon under its corrected e-mail address. The order keeps its discount.
pub(crate) fn add_address(txn: &mut Transaction<'_>, order: &mut Order) -> Result<(), Halt> {
    let Some(code) = order.coupon.clone() else {
        return Ok(());
    };
    let id = (code, digest(&order.details.email));
    if order.details.coupon_addresses.insert(id.1.clone()) {
        let mut uses = AddressUse::clone(&*txn.get(&id)?.unwrap_or_default());
        if order.is_settled() {
            uses.used += 1;
        } else {
            uses.pending.push(order.id.clone());
        }
        txn.put(&id, uses);
    }
    Ok(())
}

/// Releases the coupon use of an order that is cancelled before payment.
pub(crate) fn give_back(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &Order,
) -> Result<(), Halt> {
    let Some(code) = &order.coupon else {
        return Ok(());
    };
    let user = (code.clone(), buyer.clone());
    if let Some(found) = txn.get::<Coupon>(&user.0)? {
        let mut coupon = Coupon::clone(&found);
        coupon.pending.retain(|pending| pending.order != order.id);
        txn.put::<Coupon>(&*user.0, coupon);
    }
    Ok(())
}

/// Returns the coupon use of a settled order if the coupon's seller is among the `cancelled`.
pub(crate) fn return_use(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &mut Order,
    cancelled: &[Party],
) -> Result<(), Halt> {
    let Some(code) = &order.coupon else {
        return Ok(());
    };
    let user = (code.clone(), order.owner(buyer).clone());
    txn.need([Coupon::key(code), CouponUse::key(&user)])?;
    let found = txn.get::<Coupon>(code)?;
    let Some(found) = found.filter(|coupon| cancelled.contains(&coupon.seller)) else {
        return Ok(());
    };
    let mut coupon = Coupon::clone(&found);
    coupon.used = coupon.used.saturating_sub(1);
    txn.put::<Coupon>(code, coupon);
    let used = txn.get::<CouponUse>(&user)?.map_or(0, |it| it.used);
    let used = used.saturating_sub(1);
    txn.put(&user, CouponUse { used });
    for id in address_ids(order) {
        let mut uses = AddressUse::clone(&*txn.get(&id)?.unwrap_or_default());
        uses.used = uses.used.saturating_sub(1);
        txn.put(&id, uses);
    }
    // The audit counts one use for each settled order that names a coupon.
    order.coupon = None;
    Ok(())
}
