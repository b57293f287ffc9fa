//! Imports into a running market.

use core::fmt::Write as _;

use market::import::{Report, export, is_outage, run};
use market_core::import::export::write;
use market_core::import::{Options, plan};
use market_proto::v1::{CategoriesRequest, Goods, PutRequest};
use tokio::io::{AsyncReadExt as _, copy};
use tokio::net::{TcpListener, TcpStream};

use crate::browser::Browser;
use crate::pages::count_pages;
use crate::web::{sell, seller};
use crate::world::Running;

pub(crate) async fn import(market: &Running, text: &str, is_dry_run: bool) -> Report {
    let mut office = market.office().await;
    let categories = office.categories(CategoriesRequest {}).await.unwrap();
    let options = Options {
        seller: "ann".to_owned(),
        categories: categories.into_inner().names,
        ..Options::default()
    };
    let plan = plan(text, &options).unwrap();
    run(&office, "ann", plan, is_dry_run).await.unwrap()
}

pub(crate) async fn exported(market: &Running, as_json: bool) -> String {
    let office = market.office().await;
    write(&export(&office).await.unwrap(), as_json)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_import_opens_the_shop_and_every_item_is_on_some_page() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut ann = Browser::join(&market.web, "ann").await;
    let mut text = "name,price,quantity\n".to_owned();
    for number in 0..1_001 {
        writeln!(text, "Bead {number},1.50,10").unwrap();
    }
    let report = import(&market, &text, false).await;
    assert_eq!((report.imported.len(), report.refused), (1_001, Vec::new()));
    assert_eq!(count_pages(&mut ann, "/desk", "More items", "Bead").await, [1_000, 1]);
    let pages = count_pages(&mut ann, "/sellers?name=u%3Aann", "More", "Bead").await;
    assert_eq!(pages, [500, 500, 1]);
    for item in 1..=201 {
        ann.post("/wishes", &[("item", &item.to_string()), ("wish", "yes")]).await;
    }
    assert_eq!(count_pages(&mut ann, "/wishes", "More", "Bead").await, [200, 1]);
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_price_list_changes_only_prices_and_a_dry_run_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut ann = seller(&market, "ann").await;
    for name in ["Lamp", "Twin", "Twin"] {
        sell(&mut ann, name, "25", "4").await;
    }
    let before = exported(&market, false).await;
    let text = "name,price,currency\nLamp,27,\nTwin,1,\nCrane,1500,JPY\nRug,5,USD";
    let after = before.replacen("25.00", "27.00", 1) + "Rug,Others,5.00,0,,ann\n";
    for (is_dry_run, expected) in [(true, before), (false, after)] {
        let report = import(&market, text, is_dry_run).await;
        let is_new: Vec<bool> = report.imported.iter().map(|(_, it)| it.is_new).collect();
        assert_eq!(is_new, [false, true]);
        let refused: Vec<&str> = report.refused.iter().map(|(_, why)| &**why).collect();
        let reasons = [
            "line 3, column \"name\": items [2, 3] all have this name: rename them first",
            "line 4, column \"currency\": the price is in JPY, but the shop sells in USD",
        ];
        assert_eq!(refused, reasons);
        assert_eq!(exported(&market, false).await, expected);
    }
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_sku_neither_replaces_an_item_nor_joins_a_product() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    seller(&market, "ann").await;
    let text = "name,variant,sku,price,quantity\nMug,,M1,5,50\nShirt,M,007,5,5\nCup,,,1,1";
    import(&market, text, false).await;
    let before = exported(&market, false).await;
    for is_dry_run in [true, false] {
        let text = "name,sku,price,quantity\nMug,M2,99,1\nShirt,7,6,1";
        let refused = import(&market, text, is_dry_run).await.refused;
        assert_eq!(refused.len(), 2, "{refused:?}");
        assert!(refused[0].1.contains("Mug has the SKU M1, not M2"));
        assert!(refused[1].1.contains("none has the SKU 7"));
        assert_eq!(exported(&market, false).await, before);
    }
    let report = import(&market, "name,sku,price\nShirt,007,6\nCup,C1,2", false).await;
    assert_eq!((report.imported.len(), report.refused), (2, Vec::new()));
    // `Put` replaces all fields, including the SKU.
    let goods = Some(Goods { sku: "C2".to_owned(), ..report.imported[1].1.goods.clone().unwrap() });
    let mut office = market.office().await;
    assert!(!office.put(PutRequest { goods }).await.unwrap().get_ref().is_new);
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_connection_is_one_error_and_the_import_can_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    seller(&market, "ann").await;
    let mut text = "name,price,quantity\n".to_owned();
    for number in 0..1_000 {
        writeln!(text, "Bead {number},1.50,10").unwrap();
    }
    // A proxy that fails after some hundred replies.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let channel = market::client::channel(&listener.local_addr().unwrap().to_string(), None);
    let (from_server, mut to_server) =
        TcpStream::connect(&market.address).await.unwrap().into_split();
    let proxy = tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let mut replies = from_server.take(30_000);
        tokio::select! {
            _ = copy(&mut from_client, &mut to_server) => {}
            _ = copy(&mut replies, &mut to_client) => {}
        }
    });
    let office = market::client::office(channel.unwrap(), &market.address).await.unwrap();
    let plan = plan(&text, &Options::default()).unwrap();
    let status = run(&office, "ann", plan, false).await.map(drop).unwrap_err();
    assert!(is_outage(&status), "{status:?}");
    proxy.await.unwrap();

    assert_eq!(import(&market, &text, false).await.refused, Vec::new());
    assert_eq!(exported(&market, false).await.lines().count(), 1_001);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn created_categories_keep_the_order_of_the_table() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    seller(&market, "ann").await;
    let mut text = "name,price,quantity,category\nRefused,free,1,Kind 0\n".to_owned();
    for number in 0..300 {
        writeln!(text, "Bead {number},1.50,1,Kind {}", number % 30).unwrap();
    }
    let options = Options { creates_categories: true, ..Options::default() };
    let mut office = market.office().await;
    let report = run(&office, "ann", plan(&text, &options).unwrap(), false).await.unwrap();
    assert_eq!((report.imported.len(), report.refused.len()), (300, 1));
    let categories = office.categories(CategoriesRequest {}).await.unwrap();
    let expected: Vec<String> = (0..30).map(|number| format!("Kind {number}")).collect();
    assert_eq!(categories.into_inner().names[2..32], expected);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_imports_list_each_item_once() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    seller(&market, "ann").await;
    let mut text = "name,price,quantity\n".to_owned();
    for number in 0..150 {
        writeln!(text, "Bead {number},1.50,10").unwrap();
    }
    let (one, other) = tokio::join!(import(&market, &text, false), import(&market, &text, false));
    assert_eq!((one.refused, other.refused), (Vec::new(), Vec::new()));
    assert_eq!(exported(&market, false).await.lines().count(), 151);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_price_is_read_by_the_conventions_of_its_file_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    Browser::join(&market.web, "ann").await;
    for (price, others, read) in [
        ("5,355", "7", None),
        ("8.925", "7", None),
        ("5,355", "12,50", None),
        ("5,355", "12.50\nC;12,50;1", None),
        ("5,355", "12.50", Some("5355.00")),
        ("$5,355", "1,200,000", Some("5355.00")),
        ("8.925", "12,50", Some("8925.00")),
    ] {
        let report =
            import(&market, &format!("Name;Price;Stock\nA;{price};1200\nB;{others};1"), true).await;
        let first = report.imported.iter().find(|(row, _)| row.place() == 2);
        assert_eq!(
            first.map(|(_, it)| &*it.goods.as_ref().unwrap().price),
            read,
            "{price} beside {others}"
        );
    }
    import(&market, "name,price,quantity\nDesk,90.00,1", false).await;
    import(&market, "name,cost,quantity\nDesk,35.00,4", false).await;
    assert!(exported(&market, false).await.contains("Desk,Others,90.00,4,"));
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_match_in_any_case_and_spacing_and_a_new_variant_takes_its_products_fields() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    Browser::join(&market.web, "ann").await;
    let head = "name,variant,price,quantity,category,description\n";
    let first = format!("{head}Linen Shirt,\"M, Blue\",5,1,FASHION,Soft.\nLinen Shirt,L,5,1,,");
    let preview = import(&market, &first, true).await;
    assert!(
        preview.imported.iter().all(|(_, it)| it.goods.as_ref().unwrap().category == "Fashion")
    );
    import(&market, &first, false).await;
    let rows = "linen  shirt,\"m,blue\",6,2,,\nLINEN SHIRT,XL,7,3,,\nLinen Shirt,xl,8,4,,";
    let report = import(&market, &format!("{head}{rows}"), false).await;
    assert_eq!(report.refused.len(), 1, "{:?}", report.refused);
    let export = exported(&market, false).await;
    assert_eq!(export.lines().count(), 4, "{export}");
    for row in [
        "Fashion,6.00,2,Soft.,ann,\"M, Blue\"",
        "Fashion,5.00,1,Soft.,ann,L",
        "Fashion,7.00,3,Soft.,ann,XL",
    ] {
        assert!(export.contains(&format!("Linen Shirt,{row}")), "{row}: {export}");
    }
    market.assert_sound().await;
    market.stop().await;
}
