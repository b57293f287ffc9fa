//! Imports of other shops' exports into a running market: handles, uncounted stock and pictures.

use std::fs;

use market::import::pictures::{Folders, upload};
use market::import::{Report, known, run};
use market_core::import::{Options, plan_update};

use crate::browser::Browser;
use crate::import::exported;
use crate::web::{put, seller};
use crate::world::Running;

const HEADINGS: &str = "Handle,Title,Option1 Value,Variant SKU,Variant Inventory Tracker,\
                        Variant Inventory Qty,Variant Price,Image Src";

/// Returns the ids of the imported items, too.
async fn import(market: &Running, rows: &str) -> (Vec<u64>, Report) {
    let office = market.office().await;
    let known = known(&office, "ANN").await.unwrap();
    let plan = plan_update(&format!("{HEADINGS}\n{rows}"), &Options::default(), &known).unwrap();
    let report = run(&office, "ann", plan, false).await.unwrap();
    assert_eq!(report.refused, []);
    (report.imported.iter().map(|(_, it)| it.item_id).collect(), report)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_identifies_its_product_across_imports() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    seller(&market, "ann").await;
    for (rows, ids) in [
        ("helmet,Aurora,L,AH-L,shopify,3,79,", &[1][..]),
        ("coat,Aurora,Navy,,shopify,1,640,", &[2]),
        ("coat,Aurora,Navy,,shopify,2,600,\nhelmet,Aurora,L,AH-L2,shopify,4,70,", &[2, 1]),
    ] {
        assert_eq!(import(&market, rows).await.0, ids, "{rows}");
    }
    let table = "name,category,price,quantity,description,seller,variant,sku\n\
                 Aurora,Others,70.00,4,,ann,L,AH-L2\nAurora (coat),Others,600.00,2,,ann,Navy,\n";
    assert_eq!(exported(&market, false).await, table);
    assert_eq!(import(&market, "coat,Down Coat,Navy,,shopify,2,600,").await.0, [2]);
    assert_eq!(exported(&market, false).await, table.replace("Aurora (coat)", "Down Coat"));
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uncounted_stock_is_shown_edited_and_exported() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut ann = seller(&market, "ann").await;
    import(&market, "sign,Sign,,,,0,45,").await;
    let mut bob = Browser::join(&market.web, "bob").await;
    assert_eq!(put(&mut bob, "1", "5000").await.status, 303);
    for path in ["/", "/items/1", "/cart"] {
        let page = bob.get(path).await.text;
        assert!(page.contains("Sign") && !page.contains("old out"), "{page}");
        assert!(!page.contains("0000000000"), "{page}");
    }
    for path in ["/desk", "/items/1"] {
        assert!(ann.get(path).await.text.contains("stock not counted"), "{path}");
    }
    for as_json in [false, true] {
        let table = exported(&market, as_json).await;
        assert!(table.contains("unlimited"), "{table}");
        assert_eq!(crate::import::import(&market, &table, false).await.refused, []);
        assert_eq!(exported(&market, as_json).await, table);
    }
    for (was_uncounted, uncounted, stock) in [(true, "", ",7,"), (false, "yes", ",unlimited,")] {
        let form = ann.get("/desk/items/1").await;
        assert_eq!(form.text.contains("value=\"yes\" checked"), was_uncounted);
        let shown = form.field("shown");
        let fields = [
            ("shown", &*shown),
            ("name", "Sign"),
            ("price", "45"),
            ("quantity", "7"),
            ("quantity-uncounted", uncounted),
        ];
        assert_eq!(ann.post("/desk/items/1", &fields).await.to, "/items/1");
        assert!(exported(&market, false).await.contains(stock));
        market.assert_sound().await;
    }
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pictures_come_from_a_folder_beside_the_table_once() {
    let (dir, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let market = Running::start(dir.path()).await;
    let mut ann = seller(&market, "ann").await;
    let beside = files.path().join("export");
    fs::create_dir_all(beside.join("Images")).unwrap();
    let photo = include_bytes!("../testdata/display-p3.jpg");
    // Padding makes the files distinct, and the first longer than a gRPC message.
    for (name, padding) in [
        ("Images/Front View.JPG", 5 << 20),
        ("back.jpg", 1),
        ("Images/c-1.jpg", 2),
        ("private.jpg", 3),
        ("../outside.jpg", 4),
    ] {
        fs::write(beside.join(name), [&photo[..], &vec![0; padding]].concat()).unwrap();
    }
    fs::write(beside.join("text.jpg"), "no picture").unwrap();
    let rows = "hat,Hat,,,,,5,https://cdn.example/front%20view.jpg?v=1\nhat,,,,,,,text.jpg\n\
                hat,,,,,,,back.jpg\nhat,,,,,,,../outside.jpg\n\
                hat,,,,,,,https://cdn.example/private.jpg\ncap,Cap,,C-1,,,5,";
    let office = market.office().await;
    for _ in 0..2 {
        let (ids, report) = import(&market, rows).await;
        let found = Folders::open(Some(&beside), None).unwrap().find(&report);
        let left_out: Vec<_> = found.notes.iter().map(|it| it.split("): ").last()).collect();
        assert_eq!(left_out, ["https://cdn.example/private.jpg", "../outside.jpg"].map(Some));
        let refused = upload(&office, "ann", found).await.unwrap();
        assert_eq!(refused.len(), 1, "{refused:?}");
        assert!(refused[0].contains("text.jpg: this is not a supported"), "{refused:?}");
        for (id, count) in ids.iter().zip([2, 1]) {
            let page = ann.get(&format!("/desk/items/{id}/pictures")).await.text;
            assert_eq!(page.matches("name=\"remove\"").count(), count, "{page}");
        }
    }
    market.stop().await;
}
