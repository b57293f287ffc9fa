//! A web shop under random operations, checked against a model of its money and stock.
//!
//! The model predicts every checkout's total and whether each refund is accepted. A simulated
//! provider carries out the refund tasks; what it holds must equal what the model's buyers kept.

use core::time::Duration;
use std::collections::BTreeMap;

use market_core::address::Country;
use market_core::cart::set;
use market_core::checkout::{Checkout, Destination, place};
use market_core::delivery::cancel;
use market_core::edit::{Baseline, fields_of};
use market_core::goods::{Item, Shelf, withdraw};
use market_core::listing::{Form, Listing, NewVariant, add_variant, create, save};
use market_core::order::{Method, Order, OrderId, Pay};
use market_core::payment::direct::mark_received;
use market_core::payment::{Event, Message, REFUNDS, Refund, on_message, refunded};
use market_core::refund::{Request, grant};
use market_core::report::rows;
use market_core::shipping::{Rate, Rates, Tracking, put_rate, ship_tracked};
use market_core::{Batcher, Currency, Key, Money, Party, decode, settings};
use stdx::Prng;

use crate::database::{Market, goods};
use crate::storefront_rules::address;

const HOLD: Duration = Duration::from_secs(60);

/// One seller's part of a settled order.
#[derive(Clone)]
struct Part {
    id: (Party, OrderId),
    seller: Party,
    is_direct: bool,
    is_shipped: bool,
    /// The money and the units that the buyer has not got back or returned.
    money: i64,
    units: BTreeMap<u64, i64>,
    refunds: usize,
}

struct World {
    prng: Prng,
    market: Market,
    other_server: Batcher,
    stock: BTreeMap<u64, i64>,
    parts: Vec<Part>,
    /// What the provider has taken and not yet returned.
    held: i64,
    orders: u64,
    seen: BTreeMap<&'static str, u32>,
}

impl World {
    fn number(&mut self, below: i64) -> i64 {
        i64::try_from(self.prng.below(below.unsigned_abs())).unwrap()
    }

    fn seller(&mut self) -> Party {
        Party::account(self.prng.choose(&["ann", "ben"]).unwrap())
    }

    fn item(&mut self) -> Item {
        let id = 1 + self.prng.below(self.stock.len() as u64);
        self.market.database.get(&id).unwrap()
    }

    fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    /// Few values, so that SKUs and options collide.
    fn listing(&mut self) -> Listing {
        Listing {
            option: (*self.prng.choose(&["", "S", "M", "L"]).unwrap()).into(),
            sku: (*self.prng.choose(&["", "", "a", "A", "b", "c"]).unwrap()).into(),
            category: None,
        }
    }

    fn list(&mut self) {
        let (seller, listing, stock) = (self.seller(), self.listing(), 5 + self.number(30));
        let name = listing.name(&format!("Shirt {}", self.number(3)));
        let goods = goods(&name, stock, 1 + self.number(3_000));
        let created = self.market.run(move |it| create(it, &seller, &goods, &listing));
        self.stock.extend(created.ok().map(|id| (id, stock)));
    }

    fn edit(&mut self) {
        let (item, listing) = (self.item(), self.listing());
        let (id, seller) = (item.id, item.seller.clone());
        if self.prng.chance(1, 6) {
            if self.market.run(move |it| withdraw(it, &seller, id)).is_ok() {
                self.stock.insert(id, 0);
            }
        } else if self.prng.chance(1, 2) {
            let new = NewVariant {
                first_option: "XS".to_owned(),
                option: listing.option.into(),
                sku: listing.sku.into(),
                price: 500,
                quantity: 9,
            };
            let added = self.market.run(move |it| add_variant(it, &seller, id, &new));
            self.stock.extend(added.ok().map(|id| (id, 9)));
        } else {
            // The form showed a stock that is long out of date.
            let mut goods = fields_of(&item, 77);
            let shown = self.market.database.get::<Listing>(&id).unwrap_or_default();
            let shown = Some((Baseline::of(&goods), shown.explicit(item.category)));
            goods.name = listing.name(&format!("Shirt {}", self.number(3)));
            let form = Form { shown, goods, listing };
            if self.market.run(move |it| save(it, &seller, id, &form)).is_ok() {
                self.count("edit");
            }
        }
    }

    fn configure(&mut self) {
        let seller = self.seller();
        if self.prng.chance(1, 3) {
            let owner = self.prng.chance(1, 4).then_some(seller);
            let change = move |it: &mut settings::Settings| {
                it.owner.clone_from(&owner);
                Ok(())
            };
            self.market.run(move |it| settings::change(it, &change)).unwrap();
            return;
        }
        let rate = Rate {
            name: "Post".into(),
            countries: Country::parse_list(self.prng.choose(&["", "DE", "US DE"]).unwrap())
                .unwrap(),
            price: Money::new(self.number(900), Currency::USD),
            per_extra_unit: self.number(50),
            free_from: self.prng.chance(1, 2).then_some(4_000),
        };
        self.market.run(move |it| put_rate(it, &seller, None, &rate)).unwrap();
    }

    /// Fills a new buyer's cart, and returns the parts that ordering it would create.
    fn fill_cart(&mut self, id: &(Party, OrderId), is_direct: bool) -> Vec<Part> {
        let mut parts: BTreeMap<Party, Part> = BTreeMap::new();
        let items: BTreeMap<u64, Item> =
            (0..3).map(|_| self.item()).map(|it| (it.id, it)).collect();
        for (number, item) in items {
            let (buyer, units) = (id.0.clone(), 1 + self.number(3));
            if self.market.run(move |it| set(it, &buyer, number, units, HOLD)).is_ok() {
                let part = parts.entry(item.seller.clone()).or_insert_with(|| Part {
                    id: id.clone(),
                    seller: item.seller.clone(),
                    is_direct,
                    is_shipped: false,
                    money: 0,
                    units: BTreeMap::new(),
                    refunds: 0,
                });
                part.money += units * item.price.minor;
                part.units.insert(number, units);
            }
        }
        parts.into_values().collect()
    }

    fn buy(&mut self) {
        self.orders += 1;
        let buyer = Party::account(&format!("buyer {}", self.orders));
        let (id, is_direct) = ((buyer.clone(), OrderId::of(&buyer, "key")), self.prng.chance(1, 3));
        let mut parts = self.fill_cart(&id, is_direct);
        let address = address(self.prng.choose(&["DE", "US", "JP"]).unwrap());
        let (mut rates, mut is_possible) = (BTreeMap::new(), !parts.is_empty());
        for part in &mut parts {
            let all = self.market.database.get::<Rates>(&part.seller).unwrap_or_default().list;
            let named = all.iter().rfind(|it| it.1.countries.contains(&address.country));
            let Some((id, rate)) =
                named.or_else(|| all.iter().find(|it| it.1.countries.is_empty()))
            else {
                is_possible &= all.is_empty();
                continue;
            };
            let further = part.units.values().sum::<i64>() - 1;
            let is_free = rate.free_from.is_some_and(|least| part.money >= least);
            let price = i64::from(!is_free) * (rate.price.minor + further * rate.per_extra_unit);
            let understated = i64::from(self.prng.chance(1, 12));
            is_possible &= understated == 0;
            rates.insert(part.seller.clone(), (*id, price - understated));
            part.money += price;
        }
        let provider = "bank".into();
        let checkout = Checkout {
            buyer,
            request: "key".to_owned(),
            coupon: None,
            method: if is_direct {
                Method::Direct
            } else {
                Method::Later { provider, patience: HOLD }
            },
            shown: None,
            total: None,
            destination: Destination::Address(Box::new(address)),
            rates,
        };
        let order = self.market.run(move |it| place(it, &checkout));
        assert_eq!(order.is_ok(), is_possible, "{order:?}");
        if let Ok(order) = order {
            assert_eq!(order.total().minor, parts.iter().map(|it| it.money).sum::<i64>());
            self.settle(id, &order, parts);
        }
    }

    fn settle(&mut self, id: (Party, OrderId), order: &Order, parts: Vec<Part>) {
        if !order.is_settled() {
            let message = Message {
                provider: "bank".into(),
                reference: order.id.as_str().into(),
                event: Event::Paid,
                amount: order.total(),
            };
            self.market.run(move |it| on_message(it, &id, &message)).unwrap();
            self.held += order.total().minor;
        }
        for (item, units) in parts.iter().flat_map(|part| &part.units) {
            *self.stock.get_mut(item).unwrap() -= units;
        }
        self.count(if order.shipping().minor > 0 { "charged" } else { "free" });
        self.parts.extend(parts);
    }

    fn deliver(&mut self, at: usize) {
        let Part { id, seller, is_shipped, .. } = self.parts[at].clone();
        if self.prng.chance(2, 3) {
            let (shown, number) = (Tracking::default(), "1Z".into());
            let typed = Tracking { number, ..Tracking::default() };
            self.market.run(move |it| ship_tracked(it, &seller, &id, &shown, &typed)).unwrap();
            self.parts[at].is_shipped = true;
            return;
        }
        let cancelled = self.market.run(move |it| cancel(it, &seller, &id));
        assert_eq!(cancelled.is_ok(), !is_shipped);
        if !is_shipped {
            for (item, units) in self.parts.swap_remove(at).units {
                *self.stock.get_mut(&item).unwrap() += units;
            }
            self.count("cancelled");
        }
    }

    fn refund(&mut self, at: usize) {
        let part = self.parts[at].clone();
        let (&item, &kept) = part.units.first_key_value().unwrap();
        let amounts = [part.money, part.money + 1, part.money / 3, 0, -1];
        let (amount, units) = (*self.prng.choose(&amounts).unwrap(), self.number(3));
        let is_stale = part.refunds > 0 && self.prng.chance(1, 5);
        let request = Request {
            shown: part.refunds - usize::from(is_stale),
            amount,
            returned: [(item, units)].into(),
            reason: format!("reason {}", part.refunds),
        };
        let is_valid = (0..=part.money).contains(&amount) && units <= kept && amount + units > 0;
        let is_accepted = part.is_shipped && is_valid && !is_stale;
        let is_direct = self.market.database.get::<Order>(&part.id).unwrap().pay == Pay::Direct;
        if is_direct && part.is_shipped {
            let part = part.clone();
            self.market.run(move |it| mark_received(it, &part.seller, &part.id, true)).unwrap();
        }
        // The second request is a double click.
        for _ in 0..2 {
            let (part, request) = (part.clone(), request.clone());
            let granted = self.market.run(move |it| grant(it, &part.seller, &part.id, &request));
            assert_eq!(granted.is_ok(), is_accepted, "{granted:?}");
        }
        if is_accepted {
            *self.stock.get_mut(&item).unwrap() += units;
            self.parts[at].units.insert(item, kept - units);
            self.parts[at].money -= amount;
            self.parts[at].refunds += 1;
            self.count(if amount == part.money { "full refund" } else { "partial refund" });
        }
    }

    fn step(&mut self) {
        if self.prng.chance(1, 4) {
            core::mem::swap(&mut self.market.desk, &mut self.other_server);
        }
        self.market.now = self.market.now.after(2 * HOLD);
        let recent = self.parts.len().saturating_sub(1 + self.prng.index(5));
        match self.prng.below(16) {
            _ if self.stock.len() < 3 => self.list(),
            0 => self.list(),
            1 | 2 => self.edit(),
            3 => self.configure(),
            4..8 if !self.parts.is_empty() => self.deliver(recent),
            8..13 if !self.parts.is_empty() => self.refund(recent),
            _ => self.buy(),
        }
    }

    fn check(&mut self) {
        let tasks = self.market.database.begin_with(REFUNDS);
        let tasks = tasks.map(|(key, it)| (Key::from(&**key), decode::<Refund>(key, it).unwrap()));
        for (key, refund) in tasks.collect::<Vec<_>>() {
            self.held -= refund.amount.minor;
            self.market.run(move |it| refunded(it, &key)).unwrap();
        }
        let paid = self.parts.iter().filter(|part| !part.is_direct);
        assert_eq!(self.held, paid.map(|part| part.money).sum::<i64>());
        for (item, stock) in &self.stock {
            assert_eq!(self.market.database.get::<Shelf>(item).unwrap().stock, *stock);
        }
        for part in &self.parts {
            let order: Order = self.market.database.get(&part.id).unwrap();
            let csv = rows(&part.id.0, &order, &part.seller);
            let amounts = csv.lines().map(|row| row.split(',').nth(13).unwrap().replace('.', ""));
            assert_eq!(amounts.map(|it| it.parse::<i64>().unwrap()).sum::<i64>(), part.money);
        }
        self.market.assert_sound();
    }
}

#[test]
fn money_and_stock_are_conserved_through_variants_shipping_and_refunds() {
    let mut seen = BTreeMap::new();
    for seed in 0..25 {
        println!("seed {seed}");
        let mut world = World {
            prng: Prng::from_seed(seed),
            market: Market::new(),
            other_server: Batcher::new("two"),
            stock: BTreeMap::new(),
            parts: Vec::new(),
            held: 0,
            orders: 0,
            seen,
        };
        for _ in 0..6 {
            (0..40).for_each(|_| world.step());
            world.check();
        }
        seen = world.seen;
    }
    assert!(seen.len() == 6 && seen.values().all(|it| *it >= 20), "{seen:?}");
}
