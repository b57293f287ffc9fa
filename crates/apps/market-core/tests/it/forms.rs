//! Forms that are submitted after the data they showed has changed.

use market_core::cart::{Shown, agree, check_out};
use market_core::edit::{Baseline, Outcome, fields_of, save};
use market_core::goods::{Change, Goods, Item, Shelf, update};
use market_core::order::{Method, Order};
use market_core::words::{Terms, edit_terms};
use market_core::{Currency, Money, Refusal};

use crate::database::Market;
use crate::orders::{anna, buy, put, shop};

fn form(market: &Market, item: u64) -> Goods {
    let stock = market.database.get::<Shelf>(&item).unwrap().stock;
    fields_of(&market.database.get::<Item>(&item).unwrap(), stock)
}

fn submit(market: &mut Market, item: u64, baseline: Baseline, typed: &Goods) -> Outcome {
    // Round-trip through the form's encoding.
    let (baseline, typed) = (baseline.to_string().parse().unwrap(), typed.clone());
    let outcome = market.run(move |txn| save(txn, &shop(), item, baseline, &typed));
    outcome.unwrap()
}

fn reprice(market: &mut Market, item: u64, cents: i64) {
    let change = Change { price: Some(cents), ..Change::default() };
    let outcome = market.run(move |txn| update(txn, &shop(), item, &change));
    outcome.unwrap();
}

#[test]
fn saving_a_description_keeps_a_sale_and_a_price_from_meanwhile() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Vase", 1);
    let mut typed = form(&market, item);
    let baseline = Baseline::of(&typed);
    buy(&mut market, item, "a", None, Method::Direct);
    reprice(&mut market, item, 1_500);
    typed.description = "One of a kind.\r\nBlue.".to_owned();
    assert_eq!(submit(&mut market, item, baseline, &typed), Outcome::Saved(None));
    let saved = form(&market, item);
    assert_eq!(saved.description, "One of a kind.\nBlue.");
    assert_eq!((saved.quantity, saved.price.minor), (0, 1_500));
    market.assert_sound();
}

#[test]
fn a_field_that_changed_on_both_sides_is_a_conflict_until_it_is_saved_again() {
    for quantity in [4, 9] {
        let mut market = Market::new();
        let item = market.sell(&shop(), "Vase", 5);
        let mut typed = form(&market, item);
        let shown = Baseline::of(&typed);
        buy(&mut market, item, "a", None, Method::Direct);
        reprice(&mut market, item, 1_500);
        let before = form(&market, item);
        (typed.quantity, typed.name) = (quantity, "Blue vase".to_owned());
        let Outcome::Conflict { reason, merged, baseline } =
            submit(&mut market, item, shown, &typed)
        else {
            panic!("{quantity} was saved");
        };
        assert!(reason.to_string().contains("(the stock is now 4)"), "{reason}");
        assert_eq!(form(&market, item), before);
        typed.price = Money::new(1_500, Currency::USD);
        assert_eq!(merged, typed);
        assert_eq!(submit(&mut market, item, baseline, &merged), Outcome::Saved(None));
        assert_eq!(form(&market, item), typed);
    }
}

#[test]
fn an_order_is_what_the_page_showed_or_cheaper() {
    let mut market = Market::new();
    let [lamp, book] = ["Lamp", "Book"].map(|name| market.sell(&shop(), name, 9));
    let shown: Shown = Shown::new([(lamp, 2, 1_000)]).to_string().parse().unwrap();
    let order = |market: &mut Market| -> Result<Order, Refusal> {
        let shown = shown.clone();
        market.run(move |txn| {
            let order = check_out(txn, &anna(), "k", None, &Method::Direct)?;
            shown.check(&order)?;
            Ok(order)
        })
    };
    for (lamps, books, price) in [(3, 0, 1_000), (2, 1, 1_000), (0, 2, 1_000), (2, 0, 1_001)] {
        put(&mut market, anna(), lamp, lamps).unwrap();
        put(&mut market, anna(), book, books).unwrap();
        reprice(&mut market, lamp, price);
        // In another tab.
        market.run(|txn| agree(txn, &anna())).unwrap();
        let error = order(&mut market).unwrap_err();
        assert!(error.to_string().contains("your cart changed"), "{error}");
        assert_eq!(market.assert_sound().orders, 0);
    }
    reprice(&mut market, lamp, 900);
    for _ in 0..2 {
        assert_eq!(order(&mut market).unwrap().total().minor, 1_800);
    }
    assert_eq!(market.assert_sound().orders, 1);
}

#[test]
fn terms_from_another_tab_are_not_overwritten_unseen() {
    let mut market = Market::new();
    let mut edit = |shown: &'static str, text: &'static str| {
        let outcome = market.run(move |txn| edit_terms(txn, &shop(), shown, text));
        let saved = market.database.get::<Terms>(&shop()).unwrap().text;
        (outcome.is_ok(), saved.into_string())
    };
    assert_eq!(edit("", "Cash"), (true, "Cash".to_owned()));
    assert_eq!(edit("", ""), (true, "Cash".to_owned()));
    assert_eq!(edit("", "Cheque"), (false, "Cash".to_owned()));
    assert_eq!(edit("Cash", "Cheque"), (true, "Cheque".to_owned()));
}

#[test]
fn damaged_hidden_fields_are_refused() {
    for text in ["", "1-2-3", "1:2", "x-1-1-1-1", "1:2:3,"] {
        text.parse::<Baseline>().unwrap_err();
        text.parse::<Shown>().unwrap_err();
    }
}
