//! Recomputes the market from its ledger and reports discrepancies.
//!
//! The audit takes all records in any order and cross-checks them: stock equals the sum of its
//! movements, payments less refunds equal the goods and shipping that buyers kept, no refund
//! exceeds its part, SKUs are unique, ratings equal the sum of buyers' stars, and notification
//! numbers have no gaps. Findings are plain text.

use std::collections::{BTreeMap, BTreeSet};

use crate::coupon::{Coupon, CouponUse};
use crate::goods::{Catalogue, Item, Rating, Shelf};
use crate::journal::{Entry, What};
use crate::key::{Key, parts};
use crate::listing::Listing;
use crate::notice::{Inbox, News, Notice};
use crate::order::{Line, Order, OrderId, PartState, Pay};
use crate::snapshot::{KINDS, View};
use crate::stock::{is_counted, units};
use crate::transaction::decode;
use crate::wish::{Rated, Wish, WishPage, Wishers};
use crate::{Moment, Party, Refusal};

/// An audit's totals and findings.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Report {
    /// Items, including withdrawn ones.
    pub items: u64,
    /// Orders.
    pub orders: u64,
    /// Units listed, less those withdrawn.
    pub listed: i64,
    /// Units sold, less those returned.
    pub sold: i64,
    /// Units in stock.
    pub stock: i64,
    /// Notices.
    pub notices: u64,
    /// The inconsistencies found.
    pub findings: Vec<String>,
}

#[derive(Debug, Default)]
struct Goods {
    item: Option<Item>,
    shelf: Option<Shelf>,
    listing: Listing,
    /// Units listed and sold, according to the ledger.
    listed: i64,
    sold: i64,
    rated: Rating,
    wishers: u64,
    wishes: BTreeSet<Party>,
    wishing: BTreeSet<Party>,
}

/// One order's totals in the ledger.
#[derive(Debug, Default)]
struct Moved {
    units: BTreeMap<u64, i64>,
    paid: i64,
    back: i64,
}

type OrderKey = (Party, OrderId);

/// Accumulates records into a [`Report`].
#[derive(Debug, Default)]
pub struct Audit {
    goods: BTreeMap<u64, Goods>,
    orders: BTreeMap<OrderKey, Order>,
    moved: BTreeMap<OrderKey, Moved>,
    catalogue: Catalogue,
    inboxes: BTreeMap<Party, u64>,
    /// The occurrences of each notice number, by recipient.
    notices: BTreeMap<Party, BTreeMap<u64, u64>>,
    /// Units sold, according to the sellers' notices.
    notified_sales: BTreeMap<(Party, OrderId, u64), i64>,
    coupons: BTreeMap<String, Coupon>,
    coupon_uses: BTreeMap<(String, String), u64>,
    findings: Vec<String>,
}

impl Audit {
    /// The key prefixes of the records that the audit needs, besides the ledger and the
    /// [`Catalogue`].
    pub fn prefixes() -> impl Iterator<Item = String> {
        KINDS.into_iter().flat_map(Key::prefixes)
    }

    /// Adds a record to the audit.
    pub fn add(&mut self, key: &str, bytes: &[u8]) {
        if let Err(refusal) = self.read(key, bytes) {
            self.findings.push(refusal.to_string());
        }
    }

    fn read(&mut self, key: &str, bytes: &[u8]) -> Result<(), Refusal> {
        let damaged = || Refusal::Damaged(key.into());
        let (kind, parts) = parts(key);
        let number = |at: usize| -> Result<u64, Refusal> {
            let part = parts.get(at).and_then(|part| part.parse().ok());
            part.ok_or_else(damaged)
        };
        let party = |at: usize| -> Result<Party, Refusal> {
            let id = parts.get(at).ok_or_else(damaged)?;
            Party::of_id(id).ok_or_else(damaged)
        };
        match kind {
            "item" => self.goods(number(0)?).item = Some(decode(key, bytes)?),
            "shelf" => self.goods(number(0)?).shelf = Some(decode(key, bytes)?),
            "listing" => self.goods(number(0)?).listing = decode(key, bytes)?,
            "catalogue" => self.catalogue = decode(key, bytes)?,
            "order" => {
                let order: Order = decode(key, bytes)?;
                let buyer = party(0)?;
                if parts.get(1).map(String::as_str) != Some(order.id.as_str()) {
                    return Err(damaged());
                }
                self.orders.insert((buyer, order.id.clone()), order);
            }
            "journal" => {
                for entry in Entry::read(key, bytes)? {
                    self.entry(&entry);
                }
            }
            "inbox" => {
                let inbox: Inbox = decode(key, bytes)?;
                self.inboxes.insert(party(0)?, inbox.last);
            }
            "notice" => {
                let party = party(0)?;
                for notice in Notice::read(key, bytes)? {
                    self.notice(&party, &notice);
                }
            }
            "rated" => {
                let rated: Rated = decode(key, bytes)?;
                let goods = self.goods(number(0)?);
                goods.rated.stars += rated.stars;
                goods.rated.count += 1;
            }
            "wishers" => self.goods(number(0)?).wishers = decode::<Wishers>(key, bytes)?.noted,
            "wishing" => {
                let page: WishPage = decode(key, bytes)?;
                let goods = self.goods(number(0)?);
                goods.wishing.extend(page.parties);
            }
            "wish" => {
                decode::<Wish>(key, bytes)?;
                let party = party(0)?;
                self.goods(number(1)?).wishes.insert(party);
            }
            "coupon" => {
                let code = parts.first().ok_or_else(damaged)?;
                self.coupons.insert(code.clone(), decode(key, bytes)?);
            }
            "coupon-use" => {
                let (code, party) = parts.first().zip(parts.get(1)).ok_or_else(damaged)?;
                let used = decode::<CouponUse>(key, bytes)?.used;
                self.coupon_uses.insert((code.clone(), party.clone()), used);
            }
            // Not about goods or money: credentials, carts, tasks.
            _ => {}
        }
        Ok(())
    }

    fn goods(&mut self, item: u64) -> &mut Goods {
        self.goods.entry(item).or_default()
    }

    fn entry(&mut self, entry: &Entry) {
        if entry.left < 0 {
            self.findings.push(format!("stock was negative: {entry}"));
        }
        match entry.what {
            What::Listed | What::Updated | What::Withdrawn => {
                self.goods(entry.item).listed += entry.by;
            }
            What::Sold | What::Returned => {
                let goods = self.goods(entry.item);
                goods.sold -= entry.by;
                if !is_counted(entry.left) {
                    // Uncounted units are listed as they are sold.
                    goods.listed -= entry.by;
                }
            }
            What::Paid | What::Refunded => {}
        }
        let Some(order) = &entry.order else {
            return;
        };
        let order = (entry.who.clone(), order.clone());
        let moved = self.moved.entry(order).or_default();
        match entry.what {
            What::Sold | What::Returned => *moved.units.entry(entry.item).or_default() -= entry.by,
            What::Paid => moved.paid += entry.money.minor,
            What::Refunded => moved.back += entry.money.minor,
            What::Listed | What::Updated | What::Withdrawn => {}
        }
    }

    fn notice(&mut self, party: &Party, notice: &Notice) {
        let numbers = self.notices.entry(party.clone()).or_default();
        *numbers.entry(notice.number).or_default() += 1;
        if let News::Sold { item, quantity, order, .. } = &notice.news {
            let sale = (party.clone(), order.clone(), *item);
            *self.notified_sales.entry(sale).or_default() += quantity;
        }
    }

    /// Cross-checks all records and returns the report.
    #[must_use]
    pub fn finish(mut self, now: Moment) -> Report {
        let mut report = Report {
            items: self.goods.len() as u64,
            orders: self.orders.len() as u64,
            ..Report::default()
        };
        let mut findings = core::mem::take(&mut self.findings);
        for (id, goods) in &self.goods {
            report.listed += goods.listed;
            report.sold += goods.sold;
            report.stock += goods.shelf.as_ref().map_or(0, |shelf| units(shelf.stock));
            check_goods(*id, goods, now, &mut findings);
        }
        let last = self.goods.last_key_value().map_or(0, |(id, _)| *id);
        if last != self.catalogue.items {
            let counted = self.catalogue.items;
            findings
                .push(format!("the catalogue counts {counted} items, but the last id is {last}"));
        }
        for (key, order) in &self.orders {
            self.check_order(key, order, &mut findings);
        }
        for (buyer, order) in self.moved.keys() {
            if !self.orders.contains_key(&(buyer.clone(), order.clone())) {
                findings
                    .push(format!("the ledger has order {order} of {buyer}, which does not exist"));
            }
        }
        report.notices = self.check_notices(&mut findings);
        self.check_coupons(&mut findings);
        self.check_skus(&mut findings);
        report.findings = findings;
        report
    }

    fn check_order(&self, key: &OrderKey, order: &Order, findings: &mut Vec<String>) {
        let id = &order.id;
        let nothing = Moved::default();
        let moved = self.moved.get(key).unwrap_or(&nothing);
        if OrderId::of(&key.0, &order.request) != *id {
            findings.push(format!("order {id} does not match its idempotency key"));
        }
        let is_kept = |line: &&Line| order.part(&line.seller) != PartState::Cancelled;
        for line in &order.lines {
            let is_sold = order.is_settled() && is_kept(&line);
            let (due, found) = (
                if is_sold { line.quantity - order.returned(line.item) } else { 0 },
                moved.units.get(&line.item).copied().unwrap_or(0),
            );
            if due != found {
                let item = line.item;
                findings.push(format!("order {id} has {due} of item {item}, the ledger {found}"));
            }
            let sale = (line.seller.clone(), id.clone(), line.item);
            let notified = self.notified_sales.get(&sale).copied().unwrap_or(0);
            if order.is_settled() && notified != line.quantity {
                let (seller, sold) = (&line.seller, line.quantity);
                findings.push(format!(
                    "{seller} was notified of {notified} units of order {id}, not {sold}"
                ));
            }
        }
        let taken: i64 = order.payments.iter().map(|it| it.amount.minor).sum();
        let back: i64 = order.payments.iter().map(|it| it.back).sum();
        let receipts = || order.details.receipts.values();
        let arrived = taken + receipts().map(|it| it.amount).sum::<i64>();
        let repaid = order.payments.iter().map(|it| order.returned_of(it));
        let repaid: i64 = repaid.chain(receipts().map(|it| it.returned)).sum();
        // Formats up to 5 booked a reversal that was undone as a refund and another payment.
        let is_reversed = !order.details.reversals.all().is_empty();
        let undone = if is_reversed { (moved.paid - arrived).max(0) } else { 0 };
        if (arrived + undone, repaid + undone) != (moved.paid, moved.back) {
            let (paid, returned) = (moved.paid, moved.back);
            findings.push(format!(
                "order {id}: {arrived} charged and {repaid} refunded, in the ledger {paid} and {returned}"
            ));
        }
        check_refunds(order, findings);
        let due = order.remaining().minor - order.refunded().minor;
        let due = if order.pay == Pay::Paid { due } else { 0 };
        if taken - back != due {
            let kept = taken - back;
            findings.push(format!("order {id} costs {due}, but {kept} was charged"));
        }
    }

    fn check_skus(&self, findings: &mut Vec<String>) {
        let mut owners = BTreeMap::new();
        for (id, goods) in &self.goods {
            let sku = &goods.listing.sku;
            if let Some(item) = goods.item.as_ref().filter(|it| !it.gone && !sku.is_empty())
                && let Some(other) = owners.insert((&item.seller, sku.to_lowercase()), id)
            {
                findings.push(format!("items {other} and {id} both have the SKU {sku}"));
            }
        }
    }

    fn check_notices(&self, findings: &mut Vec<String>) -> u64 {
        let mut count = 0;
        let nothing = BTreeMap::new();
        let parties: BTreeSet<&Party> = self.inboxes.keys().chain(self.notices.keys()).collect();
        for party in parties {
            let last = self.inboxes.get(party).copied().unwrap_or(0);
            let numbers = self.notices.get(party).unwrap_or(&nothing);
            count += numbers.len() as u64;
            let expected = 1..=last;
            if !numbers.keys().copied().eq(expected) || numbers.values().any(|&often| often != 1) {
                let found = numbers.len();
                findings.push(format!("{party} has {found} notices, not 1 to {last} once each"));
            }
        }
        count
    }

    fn check_coupons(&self, findings: &mut Vec<String>) {
        // By the party that placed the order: moved orders can take an account beyond its limit.
        let mut used: BTreeMap<(String, String), u64> = BTreeMap::new();
        for ((buyer, _), order) in &self.orders {
            if let Some(code) = order.coupon.as_ref().filter(|_| order.is_settled()) {
                let user = (code.to_string(), buyer.id().to_owned());
                *used.entry(user).or_default() += 1;
            }
        }
        for (code, coupon) in &self.coupons {
            let of_code = |uses: &BTreeMap<(String, String), u64>| {
                let uses = uses.iter().filter(|((it, _), _)| it == code);
                uses.map(|(_, count)| *count).sum::<u64>()
            };
            let (orders, counted) = (of_code(&used), coupon.used);
            if orders != counted || of_code(&self.coupon_uses) != counted {
                findings.push(format!("coupon {code} counts {counted} uses, orders have {orders}"));
            }
            let most = coupon.uses_max;
            if orders > most {
                findings.push(format!("coupon {code} was used {orders} times, {most} are allowed"));
            }
        }
        for (user, count) in &used {
            let most = self.coupons.get(&user.0).map_or(0, |it| it.buyer_uses_max);
            if *count > most {
                let (code, buyer) = user;
                findings.push(format!("coupon {code} was used {count} times by {buyer}"));
            }
        }
    }
}

impl View {
    /// Audits the records. `now` is no earlier than the snapshot's start.
    #[must_use]
    pub fn audit(self, now: Moment) -> Report {
        let mut audit = Audit::default();
        for (key, bytes) in self.0 {
            audit.add(&key, &bytes);
        }
        audit.finish(now)
    }
}

fn check_refunds(order: &Order, findings: &mut Vec<String>) {
    let id = &order.id;
    for refund in &order.details.refunds {
        if order.part(&refund.seller) != PartState::Shipped || refund.amount < 0 {
            findings.push(format!("refund {} is not for a shipped part", refund.id));
        }
    }
    for (seller, _) in order.sellers() {
        if order.refundable(seller).minor < 0 {
            findings.push(format!("order {id}: {seller} refunded more than it cost"));
        }
    }
    for line in &order.lines {
        if order.returned(line.item) > line.quantity {
            let item = line.item;
            findings.push(format!("order {id}: more of item {item} was returned than sold"));
        }
    }
}

fn check_goods(id: u64, goods: &Goods, now: Moment, findings: &mut Vec<String>) {
    let (Some(item), Some(shelf)) = (&goods.item, &goods.shelf) else {
        findings.push(format!("item {id} is incomplete"));
        return;
    };
    let sum = goods.listed - goods.sold;
    if units(shelf.stock) != sum {
        let stock = shelf.stock;
        findings.push(format!("item {id} has a stock of {stock}, its movements sum up to {sum}"));
    }
    let active = shelf.holds.iter().filter(|hold| hold.until > now);
    let held: i64 = active.map(|hold| hold.quantity).sum();
    if shelf.stock < 0 {
        findings.push(format!("item {id} is oversold: {}", shelf.stock));
    } else if held > shelf.stock {
        let stock = shelf.stock;
        findings.push(format!("item {id} has {held} held of {stock}"));
    }
    if item.rating != goods.rated {
        let (said, sum) = (item.rating, goods.rated);
        findings.push(format!(
            "item {id} shows {} stars from {} buyers, they gave {} from {}",
            said.stars, said.count, sum.stars, sum.count
        ));
    }
    if goods.wishes != goods.wishing || (goods.wishes.len() as u64) > goods.wishers {
        findings.push(format!("item {id}: its wish list index is wrong"));
    }
}
