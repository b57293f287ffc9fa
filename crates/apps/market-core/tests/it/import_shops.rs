//! The exports of other shops: identity, stock, visibility and pictures.

use expect_test::expect;
use market_core::import::{Known, Options, Plan, check_file_type, plan_update};
use market_core::stock::describe;

const TWO_PRODUCTS: &str = include_str!("../testdata/import/shopify-one-title-two-products.csv");
const NO_OPTIONS: &str = include_str!("../testdata/import/shopify-one-title-no-options.csv");
const NOT_TRACKED: &str = include_str!("../testdata/import/shopify-stock-not-tracked.csv");

fn read(text: &str, default_quantity: Option<i64>, known: &[Known]) -> Plan {
    let options = Options { default_quantity, creates_categories: true, ..Options::default() };
    let plan = plan_update(text, &options, known).unwrap();
    assert_eq!(plan.refused, []);
    plan
}

/// Each new item with its stock, and the notes.
fn summary(tables: &[&str], default_quantity: Option<i64>) -> String {
    let mut lines = Vec::new();
    for plan in tables.iter().map(|text| read(text, default_quantity, &[])) {
        lines.extend(plan.entries.iter().map(|(_, it)| {
            let stock = describe(it.quantity.unwrap_or(it.default_quantity), "left");
            format!("{}: {stock}\n", it.name)
        }));
        lines.extend(plan.notes.iter().map(|note| format!("  {note}\n")));
    }
    lines.concat()
}

#[test]
fn products_of_one_title_stay_apart() {
    let woocommerce = "ID,Type,Name,Published,Stock,Regular price,Parent\n\
        1.0,variable,Cap,1,,,\n2.0,variation,Cap - S,1,1,5,id:1\n\
        3.0,variable,Cap,1,,,\n4.0,variation,Cap - S,1,2,9,id:3";
    expect![[r#"
        Aurora - L: 3 left
        Aurora (aurora-coat) - Navy: 1 left
          another product has the same title, so the handle or id is added to the name: line 3
        Hoop Earrings: 2 left
        Hoop Earrings (hoops-silver): 5 left
          another product has the same title, so the handle or id is added to the name: line 3
        Cap - S: 1 left
        Cap (3) - S: 2 left
          another product has the same title, so the handle or id is added to the name: line 5
    "#]]
    .assert_eq(&summary(&[TWO_PRODUCTS, NO_OPTIONS, woocommerce], None));
}

#[test]
fn a_product_keeps_its_name_and_its_item_in_any_later_table() {
    let item = |id, name: &str, sku: &str, handle: &str| Known {
        id,
        name: name.to_owned(),
        sku: sku.to_owned(),
        handle: handle.to_owned(),
        ..Known::default()
    };
    let known = [
        item(1, "Ring", "", "gold"),
        item(2, "Ring (silver)", "", "silver"),
        item(3, "Chain", "C1", ""),
        item(4, "Clasp", "", ""),
    ];
    for (rows, expected) in [
        ("silver,Ring,,1\ngold,Ring,,1", &[("Ring (silver)", Some(2)), ("Ring", Some(1))][..]),
        ("silver,Ring,,1", &[("Ring (silver)", Some(2))]),
        ("tin,Ring,,1", &[("Ring (tin)", None)]),
        ("silver,Band,B,1", &[("Band", Some(2))]),
        // Items that were listed without a handle.
        ("long,Chain,C2,1\nshort,Chain,c1,1", &[("Chain (long)", None), ("Chain", Some(3))]),
        ("clasp,Clasp,,1", &[("Clasp", None)]),
        ("gold,Clasp,,1", &[("Clasp (gold)", Some(1))]),
    ] {
        let plan = read(&format!("Handle,Title,SKU,Price\n{rows}"), Some(1), &known);
        let found: Vec<_> = plan.entries.iter().map(|(row, it)| (&*it.name, row.item())).collect();
        assert_eq!(found, expected, "{rows}");
    }
}

#[test]
fn stock_that_a_shop_does_not_count_is_not_counted() {
    let tables = [
        NOT_TRACKED,
        "ID,Type,Name,Published,In stock?,Stock,Backorders allowed?,Regular price,Parent\n\
         1,simple,Uncounted,1,1,,0,5,\n2,simple,Gone,1,0,,0,5,\n3,simple,Ahead,1,backorder,-2,notify,5,\n\
         4,variable,Shared,1,1,7,0,,\n5,variation,Shared - S,1,1,,0,5,id:4",
        "handleId,name,price,inventory\na,There,1,InStock\nb,Out,1,OutOfStock",
        "name,price,quantity\nOwn,1,Unlimited",
    ];
    expect![[r#"
        Name Sign: stock not counted
        Seed Box: stock not counted
          the stock is not counted, so these never sell out (--quantity gives new items a count instead): line 2, line 3
        Uncounted: stock not counted
        Gone: 0 left
        Ahead: stock not counted
        Shared - S: 0 left
          no stock count, so new items are sold out unless --quantity gives one: line 6
          the stock is not counted, so these never sell out (--quantity gives new items a count instead): line 2, line 4
        There: stock not counted
        Out: 0 left
          the stock is not counted, so these never sell out (--quantity gives new items a count instead): line 2
        Own: stock not counted
    "#]].assert_eq(&summary(&tables, None));
    assert_eq!(summary(&[NOT_TRACKED], Some(9)), "Name Sign: 9 left\nSeed Box: 9 left\n");
}

#[test]
fn hidden_goods_and_drafts_stay_out() {
    expect![[r#"
        Car Wax: 7 left
          skipped as draft, archived or unpublished: line 2
        Whisk: 4 left
          skipped as draft, archived or unpublished: line 3
        Shown: 1 left
          skipped as draft, archived or unpublished: line 3, line 4
        Da: 1 left
          skipped as draft, archived or unpublished: line 3
        Open: 1 left
          skipped as draft, archived or unpublished: line 3
    "#]]
    .assert_eq(&summary(
        &[
            include_str!("../testdata/import/wix-hidden.csv"),
            include_str!("../testdata/import/woo-saved-with-points.csv"),
            "ID;Name;Published;Visibility in catalog;Stock;Price\n\
             1;Shown;1,0;search;1;1\n2;Secret;1,0;hidden;1;1\n3;Transaction;-1,0;visible;1;1",
            "Handle;Title;Published;Qty;Price\na;Da;WAHR;1;1\nb;Weg;FALSCH;1;1",
            "name,price,qty,hidden\nOpen,1,1,no\nClosed,1,1,yes",
        ],
        None,
    ));
}

#[test]
fn a_draft_and_a_variation_are_recognized_in_any_typography() {
    for (minus_one, dash) in [("\u{2212}1", "\u{2013}"), ("(1)", "\u{2014}"), ("1.0-", "-")] {
        let table = format!(
            "ID,Type,Name,Published,Stock,Price,Parent\n1,simple,Sieve,{minus_one},1,1,\n\
             2,variable,Tee,1,,,\n3,variation,Tee {dash} S,1,{minus_one},1,id:2"
        );
        let plan = read(&table, None, &[]);
        let [(_, entry)] = &plan.entries[..] else { panic!("{plan:?}") };
        assert_eq!((entry.option.as_deref(), entry.quantity), (Some("S"), Some(0)));
    }
}

#[test]
fn control_characters_are_left_out_with_a_note() {
    let pump = include_str!("../testdata/import/shopify-control-character.csv");
    let plan = read(pump, None, &[]);
    assert_eq!(plan.entries[0].1.description.as_deref(), Some("With an AirLock head."));
    assert_eq!(plan.notes, ["invisible control characters are left out: line 2"]);
    let plan = read("name,sku,price,qty,text\nP\u{7}ump,A\u{1}1,1,1,one\u{b}two", None, &[]);
    let entry = &plan.entries[0].1;
    let texts = [Some(&*entry.name), entry.sku.as_deref(), entry.description.as_deref()];
    assert_eq!(texts, ["Pump", "A1", "one\ntwo"].map(Some));
}

#[test]
fn a_file_that_is_no_text_is_named_for_what_it_is() {
    let workbook = "this is a workbook: save it as CSV";
    for (file, why) in [
        (&include_bytes!("../testdata/import/workbook.xlsx")[..], workbook),
        (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", workbook),
        (b"PK\x03\x04mimetypeapplication/vnd.oasis.opendocument.spreadsheet", workbook),
        (b"PK\x03\x04products_export.csv", "this is an archive: unpack it first"),
    ] {
        assert_eq!(check_file_type(file).unwrap_err().to_string(), why);
    }
    check_file_type(b"PK,name,price\n1,xl/workbook,2").unwrap();
}

#[test]
fn the_pictures_of_a_product_go_to_its_first_variant() {
    for (table, expected) in [
        (
            "Handle,Title,Option1 Value,Price,Image Src,Variant Image\n\
             t,Tee,S,1,a.jpg,\nt,,M,1,b.jpg,m.jpg\nt,,,,c.jpg,",
            &["a.jpg b.jpg c.jpg", "m.jpg"][..],
        ),
        (
            "ID,Type,Name,Published,Price,Images,Parent\n1,variable,Tee,1,,\"a.jpg, b.jpg\",\n\
             2,variation,Tee - S,1,1,b.jpg,id:1\n3,variation,Tee - M,1,1,,id:1",
            &["b.jpg a.jpg", ""],
        ),
        ("TITLE,PRICE,IMAGE1,IMAGE2,IMAGE3\nTee,1,a.jpg,,c.jpg", &["a.jpg c.jpg"]),
        (r#"{"name": "Tee", "price": 1, "images": ["a.jpg", "b.jpg"]}"#, &["a.jpg b.jpg"]),
    ] {
        let plan = read(table, None, &[]);
        let found: Vec<_> = plan.entries.iter().map(|(row, _)| row.pictures().join(" ")).collect();
        assert_eq!(found, expected, "{table}");
    }
}

#[test]
fn an_archived_product_that_is_on_sale_is_refused() {
    let item = |id, name: &str, sku: &str, handle: &str| Known {
        id,
        name: name.into(),
        sku: sku.into(),
        handle: handle.into(),
        ..Known::default()
    };
    let known =
        [item(1, "Old name", "", "bowl"), item(2, "Cup", "C-1", ""), item(3, "Jug", "", "jug")];
    let table = "Handle,Title,Variant SKU,Variant Price,Status\nbowl,Bowl,,5,archived\nmug,Mug,c-1,5,draft\n\
                 jug,Jug,,5,active\njug-copy,Jug,,5,draft\nnew,New,,5,draft";
    let plan = plan_update(table, &Options::default(), &known).unwrap();
    assert_eq!((plan.entries.len(), plan.skipped, plan.refused.len()), (1, 2, 2));
    for ((_, why), item) in plan.refused.iter().zip(1..) {
        assert!(why.contains(&format!("is on sale as item {item}")), "{why}");
    }
}
