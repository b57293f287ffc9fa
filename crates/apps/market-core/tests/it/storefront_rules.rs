//! Examples of the web shop's rules: variants, categories, addresses, settings and the order export.

use core::time::Duration;

use expect_test::expect;
use market_core::address::{Address, Country};
use market_core::cart::set;
use market_core::category::{Categories, CategoryId};
use market_core::checkout::{Checkout, Destination, place};
use market_core::delivery::ship;
use market_core::edit::{Baseline, fields_of};
use market_core::goods::{Item, Shelf, withdraw};
use market_core::import::{Options, Target, apply, plan};
use market_core::listing::{Form, Listing, Outcome, create, save};
use market_core::order::{Method, Order};
use market_core::payment::direct::mark_received;
use market_core::refund::{Request, grant};
use market_core::report::{Filter, HEADER, rows};
use market_core::search::{self, Index, Placement, Query};
use market_core::settings::{self, Legal, Settings, save_page};
use market_core::{Currency, Entity as _, Party, Refusal};

use crate::database::{Market, goods};

pub(crate) fn address(country: &str) -> Address {
    Address {
        name: "Ada".into(),
        street: "1 Quay".into(),
        extra: "".into(),
        city: "Port".into(),
        region: "OR".into(),
        postal_code: "01234".into(),
        country: Country::parse(country).unwrap(),
        phone: "".into(),
    }
}

fn ann() -> Party {
    Party::account("ann")
}

fn list(market: &mut Market, product: &str, option: &str, sku: &str) -> Result<u64, Refusal> {
    let (option, sku, category) = (option.into(), sku.into(), None);
    let listing = Listing { option, sku, category };
    let goods = goods(&listing.name(product), 5, 1_000);
    market.run(move |txn| create(txn, &ann(), &goods, &listing))
}

fn form(market: &Market, id: u64) -> Form {
    let item: Item = market.database.get(&id).unwrap();
    let goods = fields_of(&item, market.database.get::<Shelf>(&id).unwrap().stock);
    let listing = market.database.get::<Listing>(&id).unwrap_or_default();
    let listing = listing.explicit(item.category);
    let shown = Some((Baseline::of(&goods), listing.clone()));
    Form { shown, goods, listing }
}

fn submit(market: &mut Market, id: u64, form: Form) -> Outcome {
    market.run(move |txn| save(txn, &ann(), id, &form)).unwrap()
}

/// Orders two units of item 1, and ships them.
fn order(market: &mut Market, address: Address) -> Order {
    let checkout = Checkout {
        buyer: Party::account("@ada"),
        request: "key".to_owned(),
        coupon: None,
        method: Method::Direct,
        shown: None,
        total: None,
        destination: Destination::Address(Box::new(address)),
        rates: [].into(),
    };
    let request = Request {
        amount: 250,
        returned: [(1, 1)].into(),
        reason: "-1".to_owned(),
        ..Request::default()
    };
    let id = market.run(move |txn| {
        set(txn, &checkout.buyer, 1, 2, Duration::from_secs(9))?;
        let id = (checkout.buyer.clone(), place(txn, &checkout)?.id);
        ship(txn, &ann(), &id)?;
        mark_received(txn, &ann(), &id, true)?;
        grant(txn, &ann(), &id, &request).map(|_| id)
    });
    market.database.get(&id.unwrap()).unwrap()
}

#[test]
fn skus_and_options_are_unique_until_their_item_is_withdrawn() {
    let mut market = Market::new();
    list(&mut market, "Shirt", "M", "sh-m").unwrap();
    for (option, sku, why) in [
        ("L", " SH-M", "Shirt - M already has the SKU SH-M"),
        ("M ", "other", "Shirt already has the variant M"),
    ] {
        assert_eq!(list(&mut market, "Shirt", option, sku).unwrap_err().to_string(), why);
    }
    market.run(|txn| withdraw(txn, &ann(), 1)).unwrap();
    assert_eq!(list(&mut market, "Shirt", "M", "sh-m"), Ok(2));
    for size in 1..100 {
        list(&mut market, "Shirt", &size.to_string(), "").unwrap();
    }
    assert!(matches!(list(&mut market, "Shirt", "XL", ""), Err(Refusal::Limit(_))));
    market.assert_sound();
}

#[test]
fn an_edit_reaches_all_variants_and_a_stale_form_undoes_nothing() {
    let mut market = Market::new();
    for size in ["S", "M"] {
        list(&mut market, "Shirt", size, size).unwrap();
    }
    let added = market.run(|txn| settings::change(txn, |it| it.categories.add("Tops")));
    let (mut stale, mut first) = (form(&market, 2), form(&market, 1));
    first.goods.name = "Blouse - S".to_owned();
    first.goods.description = "Linen.".to_owned();
    first.goods.price.minor = 900;
    first.listing.category = Some(added.unwrap());
    submit(&mut market, 1, first.clone());
    stale.listing.sku = "M2".into();
    assert_eq!(submit(&mut market, 2, stale.clone()), Outcome::Saved(Vec::new()));
    let Form { goods, listing, .. } = form(&market, 2);
    assert_eq!((&*goods.name, &*goods.description), ("Blouse - M", "Linen."));
    assert_eq!((goods.price.minor, &*listing.sku), (1_000, "M2"));
    assert_eq!(listing.category, first.listing.category);

    stale.listing.sku = "M3".into();
    let Outcome::Conflict(_, again) = submit(&mut market, 2, stale) else {
        panic!("the SKU changed on both sides");
    };
    submit(&mut market, 2, *again);
    let Form { goods, listing, .. } = form(&market, 2);
    assert_eq!((&*goods.name, &*listing.sku), ("Blouse - M", "M3"));
}

#[test]
fn a_product_is_found_and_counted_once_on_any_page() {
    let (mut market, mut index) = (Market::new(), Index::default());
    for id in 1..=9_u64 {
        list(&mut market, "Shirt", &id.to_string(), "").unwrap();
        let placement = Placement {
            category: CategoryId::OTHERS,
            product: Some(id % 3),
            sku: format!("sku{id}").into(),
            is_hidden: id % 3 == 0,
        };
        index.insert_at(&market.database.get(&id).unwrap(), &placement);
    }
    index.remove(&market.database.get(&8).unwrap());
    for (text, order, expected) in [
        ("", search::Order::Best, &[7, 5][..]),
        ("", search::Order::Cheapest, &[7, 5]),
        ("shirt sku2", search::Order::Best, &[2]),
    ] {
        let (text, price) = (text.to_owned(), 0..=i64::MAX);
        let mut query = Query { text, category: None, price, order, after: None, most: 1 };
        for (at, item) in expected.iter().enumerate() {
            let (found, counts) = index.find_in(&query, &|_| true);
            assert_eq!((found.items, counts[&CategoryId::OTHERS]), (vec![*item], expected.len()));
            assert_eq!(found.next.is_some(), at + 1 < expected.len());
            query.after = found.next;
        }
    }
    assert_eq!(index.named("shirt", None).len(), 8, "the classic service lists every item");
}

#[test]
fn categories_keep_their_ids_and_refuse_stale_renames() {
    let mut all = Categories::default();
    let (tea, first) = (all.add(" Tea ").unwrap(), all.named("electronics").unwrap());
    assert_eq!(all.add("TEA"), Ok(tea));
    all.rename(tea, "Tea", "Teas").unwrap();
    assert!(matches!(all.rename(tea, "Tea", "Chai"), Err(Refusal::State(_))));
    assert!(matches!(all.rename(tea, "Teas", "fashion"), Err(Refusal::Exists(_))));
    for _ in 0..2 {
        all.move_before(tea, first).unwrap();
    }
    all.remove(first).unwrap();
    all.remove(CategoryId::OTHERS).unwrap_err();
    assert_eq!(Vec::from_iter(all.iter().map(|it| it.1)), ["Teas", "Fashion", "Others"]);
    assert_eq!(all.name(first), "Others");
}

#[test]
fn addresses_are_checked_and_written_as_their_country_expects() {
    for (country, label) in [
        ("us", "Port, OR 01234\nUnited States"),
        ("Germany", "01234 Port\nOR\nGermany"),
        ("GB", "Port\nOR\n01234\nUnited Kingdom"),
    ] {
        assert_eq!(address(country).to_string(), format!("Ada\n1 Quay\n{label}"));
    }
    let bare = |country| Address { postal_code: " ".into(), ..address(country) }.checked();
    assert_eq!(bare("DE").unwrap_err().to_string(), "the postal code is missing");
    assert_eq!(bare("HK").unwrap().to_string(), "Ada\n1 Quay\nPort\nOR\nHong Kong");
    assert_eq!(Country::parse_list("eu de, New Zealand; US,").unwrap().len(), 29);
    Country::parse_list("DE, Atlantis").unwrap_err();
}

#[test]
fn settings_and_legal_pages_merge_or_refuse_concurrent_edits() {
    let shown = Settings::default();
    let named = |name: &str| Settings { name: name.into(), ..Settings::default() };
    let mut current = named("Oak");
    current.merge(&shown, &Settings { owner: Some(ann()), ..Settings::default() }).unwrap();
    assert_eq!((&*current.name, &current.owner), ("Oak", &Some(ann())));
    assert!(matches!(current.merge(&shown, &named("Elm")), Err(Refusal::State(_))));
    assert!(matches!(current.merge(&shown, &named(" ")), Err(Refusal::Invalid(_))));

    let mut market = Market::new();
    for (shown, text, is_saved, pages) in
        [(0, "a", true, 1), (0, "a", true, 1), (0, "b", false, 1), (1, "", true, 0)]
    {
        let saved = market.run(move |txn| save_page(txn, Legal::Terms, shown, text));
        let settings: Settings = market.database.get(&()).unwrap();
        assert_eq!((saved.is_ok(), settings.pages.len()), (is_saved, pages));
    }
}

#[test]
fn the_order_export_escapes_formulas_and_filters_by_date() {
    let mut market = Market::new();
    list(&mut market, "=SUM(A1)", "", "+1").unwrap();
    let street = "1 Quay; =2+2 \"x\"".into();
    let order = order(&mut market, Address { street, ..address("DE") });
    let buyer = Party::account("@ada");
    let csv = rows(&buyer, &order, &ann()).replace(order.id.as_str(), "ID");
    expect![[r#"
        ID,2025-12-17 19:33:20,refunded,direct,'@ada,ann,item,1,'+1,'=SUM(A1),2,10.00,0.00,20.00,USD,,,,Ada,"1 Quay; '=2+2 ""x""",,Port,OR,01234,DE,,"Ada, 1 Quay; '=2+2 ""x"", 01234 Port, OR, Germany",,paid
        ID,2025-12-17 19:33:20,refunded,direct,'@ada,ann,refund,ID-R1,,'-1,-1,,,-2.50,USD,,,,Ada,"1 Quay; '=2+2 ""x""",,Port,OR,01234,DE,,"Ada, 1 Quay; '=2+2 ""x"", 01234 Port, OR, Germany",,paid
    "#]].assert_eq(&csv.replace('\r', ""));
    assert_eq!(HEADER.split(',').count(), 29);
    for (from, to, status, text, count) in [
        ("2025-12-17", "2025-12-17", "refunded", "QUAY", Some(1)),
        ("2025-12", "2025", "", "+1", Some(1)),
        ("2025-12-18", "", "", "", Some(0)),
        ("", "2025-11", "", "", Some(0)),
        ("", "", "open", "", Some(0)),
        ("17.12.2025", "", "", "", None),
        ("2026", "2025-12", "", "", None),
        ("", "", "lost", "", None),
    ] {
        let filter = Filter::parse(from, to, status, text).ok();
        assert_eq!(filter.map(|it| it.parts(&buyer, &order).len()), count, "{from} {to}");
    }
}

#[test]
fn the_audit_finds_wrong_refunds_shipping_charges_and_skus() {
    let mut market = Market::new();
    for sku in ["a", "b"] {
        list(&mut market, "Lamp", "", sku).unwrap();
    }
    let key = Order::key(&(Party::account("@ada"), order(&mut market, address("DE")).id));
    market.assert_sound();
    for (key, old, new, finding) in [
        (&key, "\"amount\":250", "\"amount\":2001", "refunded more than it cost"),
        (&key, "{\"1\":1}", "{\"1\":2}", "has 0 of item 1, the ledger 1"),
        (&key, "\"shipped\"", "\"open\"", "is not for a shipped part"),
        (&key, "\"direct\"", "\"paid\"", "costs 1750, but 0 was charged"),
        (&Listing::key(&2), "\"b\"", "\"A\"", "items 1 and 2 both have the SKU A"),
    ] {
        let mut database = market.database.clone();
        let (bytes, _) = database.records.get_mut(key.as_str()).unwrap();
        *bytes = String::from_utf8_lossy(bytes).replace(old, new).into_bytes();
        let findings = database.audit(market.now).findings;
        assert!(findings.iter().any(|it| it.contains(finding)), "{finding}: {findings:?}");
    }
}

/// Imports a table, and describes each row's result.
fn import(market: &mut Market, text: &str, creates_category: bool) -> String {
    let options = Options { creates_categories: creates_category, ..Options::default() };
    let plan = plan(text, &options).unwrap();
    let mut lines = plan.notes;
    lines.extend(plan.refused.into_iter().map(|(_, why)| why));
    for (row, entry) in plan.entries {
        let items = (1..).map_while(|id| market.database.get::<Item>(&id));
        let named = items.filter(|it| *it.name == entry.stored_name()).map(|it| it.id).collect();
        let (seller, currency) = (ann(), Currency::USD);
        let target = Target { seller, named, currency, creates_category, is_dry_run: false };
        lines.push(match market.run(move |txn| apply(txn, &entry, &target)).unwrap() {
            Ok(it) => format!(
                "{}: {} | {} | {} | {} | {}",
                it.id,
                it.goods.name,
                it.listing.option,
                it.listing.sku,
                it.category,
                it.goods.price
            ),
            Err(fault) => row.error(fault.column, &fault.refusal.to_string()),
        });
    }
    lines.join("\n") + "\n\n"
}

#[test]
fn imports_create_variants_and_categories_and_match_rows_by_sku() {
    let shopify = "Handle,Title,Type,Option1 Value,Variant SKU,Variant Inventory Qty,Variant Price\n\
                   shirt,Shirt,\"Tops, etc\",S,'001,1,40\nshirt,,,M,002,1,40\nshirt,,,L,002,1,44";
    let woo = "ID,Type,SKU,Name,Published,Stock,Regular price,Categories,Parent,Attribute 1 value(s)\n\
               1,variable,tee,Tee,1,,,\"Clothing > Tops, Sale\",,\"Red, Blue\"\n\
               2,variation,tee-r,Tee - Red,1,1,15,,tee,Red\n3,variation,,Tee,1,1,15,,tee,Blue\n\
               4,simple,cap,Cap,1,1,9,Hats &amp; caps,,Red";
    let prices = "sku,price,quantity\n001,41,1\nCAP,8,1\ncap,7,1\nnone,1,1";
    let renames =
        "name,variant,sku,price,quantity\nBeanie,,cap,8,1\nBlouse,,001,42,1\nTee,Blue,002,1,1";
    let mut market = Market::new();
    let tables = [(shopify, true), (woo, true), (prices, false), (renames, false)];
    let results = tables.map(|(text, creates)| import(&mut market, text, creates));
    expect![[r#"
        a repeated or overlong SKU is left out: line 4
        1: Shirt - S | S | 001 | Tops, etc | $40
        2: Shirt - M | M | 002 | Tops, etc | $40
        3: Shirt - L | L |  | Tops, etc | $44

        4: Tee - Red | Red | tee-r | Tops | $15
        5: Tee - Blue | Blue |  | Tops | $15
        6: Cap |  | cap | Hats & caps | $9

        line 4, column "sku": "cap" is a duplicate of line 3
        1: Shirt - S | S | 001 | Tops, etc | $41
        6: Cap |  | CAP | Hats & caps | $8
        line 5, column "sku": no item has the SKU none, and a new item needs a name

        6: Beanie |  | cap | Hats & caps | $8
        1: Shirt - S | S | 001 | Tops, etc | $42
        line 4, column "sku": Shirt - M already has the SKU 002

    "#]]
    .assert_eq(&results.concat());
    market.assert_sound();
}
