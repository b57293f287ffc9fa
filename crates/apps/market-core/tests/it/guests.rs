//! Buyers without an account.

use std::collections::BTreeMap;

use market_core::cart::{Cart, merge};
use market_core::checkout::{Checkout, Destination, place_with_email};
use market_core::goods::withdraw;
use market_core::guest::{is_temporary, link, named_by, opens, party};
use market_core::order::Method;
use market_core::{Entity as _, Key};

use crate::database::Market;
use crate::orders::{anna, put, shop};
use crate::payment_world::HOLD;
use crate::storefront_rules::address;

#[test]
fn a_guests_order_has_an_address_and_a_link_and_outlives_the_cart() {
    let (mut market, guest) = (Market::new(), party("secret"));
    let item = market.sell(&shop(), "Lamp", 1);
    put(&mut market, guest.clone(), item, 1).unwrap();
    let mut place = |email: Option<&'static str>, token: &'static str| {
        let checkout = Checkout {
            buyer: guest.clone(),
            request: "key".to_owned(),
            coupon: None,
            method: Method::Direct,
            shown: None,
            total: None,
            destination: Destination::Address(Box::new(address("DE"))),
            rates: BTreeMap::new(),
        };
        market.run(move |txn| place_with_email(txn, &checkout, email, token))
    };
    place(None, "first").unwrap_err();
    let order = place(Some("gil@example.com"), "first").unwrap();
    assert_eq!(place(Some("gil@example.com"), "second").unwrap(), order);
    let page = link(&guest, &order);
    let (_, key) = page.split_once("?key=").unwrap();
    assert_eq!(named_by(key), Some(guest));
    assert!(opens(key, &order) && !opens(&key.replace("first", "second"), &order));

    let keys = market.database.records.keys();
    let temporary: Vec<_> = keys.filter(|key| is_temporary(&Key::from(key.as_str()))).collect();
    assert!(temporary.len() == 2 && temporary[0].starts_with("market/{address."), "{temporary:?}");
    assert!(temporary[1].starts_with("market/{cart.") && !is_temporary(&Cart::key(&anna())));
    market.assert_sound();
}

#[test]
fn signing_in_adds_every_line_to_the_accounts_cart() {
    let (mut market, guest) = (Market::new(), party("secret"));
    let (gone, lamp) = (market.sell(&shop(), "Vase", 1), market.sell(&shop(), "Lamp", 3));
    put(&mut market, guest.clone(), gone, 1).unwrap();
    put(&mut market, guest, lamp, 2).unwrap();
    put(&mut market, anna(), lamp, 1).unwrap();
    market.run(move |txn| withdraw(txn, &shop(), gone)).unwrap();
    for _ in 0..2 {
        market.run(|txn| merge(txn, &party("secret"), &anna(), HOLD)).unwrap();
        let lines = market.database.get::<Cart>(&anna()).unwrap().lines;
        assert_eq!(
            Vec::from_iter(lines.iter().map(|it| (it.item, it.quantity))),
            [(lamp, 3), (gone, 1)]
        );
    }
    market.assert_sound();
}
