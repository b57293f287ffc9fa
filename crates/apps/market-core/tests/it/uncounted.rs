//! Goods without counted stock, through sales, returns and changes of the stock.

use market_core::cart::check_out;
use market_core::delivery::cancel;
use market_core::goods::{Change, Shelf, update, withdraw};
use market_core::order::Method;
use market_core::stock::UNCOUNTED;
use stdx::Prng;

use crate::database::Market;
use crate::orders::{anna, put, shop};

#[test]
fn they_never_sell_out_and_the_ledger_balances_when_counting_starts_or_ends() {
    for seed in 0..20 {
        let (mut market, mut prng) = (Market::new(), Prng::from_seed(seed));
        let item = market.sell(&shop(), "Sign", UNCOUNTED);
        // The model: `None` while the stock is not counted.
        let (mut stock, mut orders) = (None, Vec::new());
        for step in 0..30 {
            let units = 1 + i64::try_from(prng.below(5)).unwrap();
            match prng.below(5) {
                0 => {
                    stock = (units > 2).then_some(units);
                    let quantity = Some(stock.unwrap_or(UNCOUNTED));
                    let change = Change { quantity, ..Change::default() };
                    market.run(move |txn| update(txn, &shop(), item, &change)).unwrap();
                }
                1 if !orders.is_empty() => {
                    let (id, units) = orders.swap_remove(prng.index(orders.len()));
                    market.run(move |txn| cancel(txn, &shop(), &id)).unwrap();
                    stock = stock.map(|stock| stock + units);
                }
                _ => {
                    let is_put = put(&mut market, anna(), item, units).is_ok();
                    assert_eq!(is_put, stock.is_none_or(|stock| stock >= units), "seed {seed}");
                    if is_put {
                        let key = step.to_string();
                        let order = market
                            .run(move |txn| check_out(txn, &anna(), &key, None, &Method::Direct));
                        orders.push(((anna(), order.unwrap().id), units));
                        stock = stock.map(|stock| stock - units);
                    }
                }
            }
            let shelf: Shelf = market.database.get(&item).unwrap();
            assert_eq!(shelf.stock, stock.unwrap_or(UNCOUNTED), "seed {seed}");
            assert_eq!(market.assert_sound().stock, stock.unwrap_or(0), "seed {seed}");
        }
        market.run(move |txn| withdraw(txn, &shop(), item)).unwrap();
        let report = market.assert_sound();
        assert_eq!((report.listed, report.stock), (report.sold, 0));
    }
}
