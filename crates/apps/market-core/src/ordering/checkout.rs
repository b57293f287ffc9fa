//! The web shop's checkout: orders a cart with a delivery address and shipping charges.

use std::collections::BTreeMap;

use crate::address::Address;
use crate::cart::{Shown, order_cart};
use crate::limits::TOTAL_MAX;
use crate::listing::Listing;
use crate::mail::check_address;
use crate::order::{Method, Order};
use crate::settings::seller_name;
use crate::shipping::{Charge, Rates};
use crate::stripe::smallest_charge;
use crate::transaction::{Entity as _, Halt, Transaction};
use crate::words::{Home, send_to};
use crate::{Money, Party, Refusal};

/// An order's delivery address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Destination {
    /// A structured address.
    Address(Box<Address>),
    /// Free text. It names no country, so only sellers without shipping rates accept it.
    Text(String),
}

/// A submitted checkout form.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Checkout {
    /// The buyer.
    pub buyer: Party,
    /// The idempotency key.
    pub request: String,
    /// A coupon's code.
    pub coupon: Option<String>,
    /// The payment method.
    pub method: Method,
    /// The lines that the page showed.
    pub shown: Option<Shown>,
    /// The total that the page showed.
    pub total: Option<i64>,
    /// The delivery address.
    pub destination: Destination,
    /// For each seller, the id of the chosen rate and the price that the page showed for it.
    pub rates: BTreeMap<Party, (u64, i64)>,
}

/// Orders the buyer's cart. Repeating the request returns the same order.
///
/// # Errors
///
/// When the cart, a price or the total is not what the page showed, the address is invalid,
/// or a seller does not ship there; and as [`cart::check_out`](crate::cart::check_out).
pub fn place(txn: &mut Transaction<'_>, checkout: &Checkout) -> Result<Order, Halt> {
    place_with_email(txn, checkout, None, "")
}

/// As [`place`], with the buyer's e-mail address, which a guest must give. `token` is random, and
/// becomes the secret in the link to a guest's order.
///
/// # Errors
///
/// As [`place`], and when the e-mail address is invalid or missing.
pub fn place_with_email(
    txn: &mut Transaction<'_>,
    checkout: &Checkout,
    email: Option<&str>,
    token: &str,
) -> Result<Order, Halt> {
    let Checkout { buyer, request, .. } = checkout;
    let email = email.or_else(|| buyer.is_guest().then_some(""));
    let email = email.map(check_address).transpose()?.unwrap_or_default();
    let token = if buyer.is_guest() { token } else { "" };
    let (coupon, method) = (checkout.coupon.as_deref(), &checkout.method);
    let complete = |txn: &mut Transaction<'_>, order: &mut Order| {
        (order.details.email, order.details.token) = (email.into(), token.into());
        complete(txn, order, checkout)
    };
    let order = order_cart(txn, buyer, request, coupon, method, &complete)?;
    if let Some(shown) = &checkout.shown {
        shown.check(&order)?;
    }
    if let Some(shown) = checkout.total {
        check_total(&order, method, shown)?;
    }
    if let Destination::Text(text) = &checkout.destination {
        send_to(txn, &(buyer.clone(), order.id.clone()), text)?;
    }
    Ok(order)
}

/// Refuses a total that the page did not show. Each part may have been rounded down for a provider.
fn check_total(order: &Order, method: &Method, shown: i64) -> Result<(), Refusal> {
    let step = match method {
        Method::Later { provider, .. } => smallest_charge(provider, order.currency),
        Method::Direct | Method::Taken { .. } => 1,
    };
    let (total, rounding) = (order.total(), order.sellers().iter().map(|_| step - 1).sum::<i64>());
    if (total.minor..=total.minor + rounding).contains(&shown) {
        return Ok(());
    }
    let why =
        format!("nothing was ordered, because the total is now {total}: check it and order again");
    Err(Refusal::State(why.into()))
}

/// Adds the address, the SKUs and the shipping charges to a new order, before it is paid.
fn complete(txn: &mut Transaction<'_>, order: &mut Order, checkout: &Checkout) -> Result<(), Halt> {
    let lines = order.lines.iter();
    txn.need(lines.flat_map(|line| [Listing::key(&line.item), Rates::key(&line.seller)]))?;
    if let Destination::Address(address) = &checkout.destination {
        let address = address.checked()?;
        order.address = address.to_string().into();
        order.details.destination = Some(Box::new(address.clone()));
        // The last order wins, so neither record needs to be read.
        txn.put_counted(&checkout.buyer, address);
        txn.remove::<Home>(&checkout.buyer);
    }
    for line in &order.lines {
        let listing = txn.get::<Listing>(&line.item)?;
        if let Some(listing) = listing.filter(|it| !it.sku.is_empty()) {
            order.details.skus.insert(line.item, listing.sku.clone());
        }
    }
    let sellers: Vec<Party> = order.sellers().iter().map(|it| it.0.clone()).collect();
    let mut total = order.total().minor;
    for seller in sellers {
        let rates = txn.get::<Rates>(&seller)?.unwrap_or_default();
        if !rates.list.is_empty() {
            let name = seller_name(txn, &seller)?;
            let charge = charge(order, (&seller, &name), &rates, checkout.rates.get(&seller))?;
            total = total.saturating_add(charge.price);
            order.details.shipping.insert(seller, charge);
        }
    }
    if total > TOTAL_MAX {
        let most = Money::new(TOTAL_MAX, order.currency);
        return Err(Refusal::Limit(format!("an order's total is at most {most}").into()).into());
    }
    Ok(())
}

fn charge(
    order: &Order,
    (seller, name): (&Party, &str),
    rates: &Rates,
    chosen: Option<&(u64, i64)>,
) -> Result<Charge, Refusal> {
    let address = order.details.destination.as_ref();
    let country = address.map(|address| &address.country);
    let country = country.ok_or_else(|| Refusal::invalid("the country is missing"))?;
    let offered = rates.to(country, order.currency);
    if offered.is_empty() {
        let why = format!("{name} does not ship to {}", country.name());
        return Err(Refusal::State(why.into()));
    }
    let units = order.lines_of(seller).map(|line| line.quantity).sum();
    let lines = order.lines_of(seller);
    let subtotal = lines.map(|line| line.price * line.quantity).sum();
    let charge = chosen.and_then(|(id, shown)| {
        let (_, rate) = offered.iter().find(|(other, _)| other == id)?;
        let (method, price) = (rate.name.clone(), rate.price_for(units, subtotal));
        (price <= *shown).then_some(Charge { method, price })
    });
    charge.ok_or_else(|| {
        let why = format!(
            "shipping to {} has been recalculated: check the total and order again",
            country.name()
        );
        Refusal::State(why.into())
    })
}
