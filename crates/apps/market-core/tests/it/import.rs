//! Tables as spreadsheets and other shops save them, and the items that they become.

use core::fmt::Write as _;

use expect_test::expect;
use market_core::goods::{Category, Goods};
use market_core::import::export::{Exported, write};
use market_core::import::{Mapping, Options, Plan, TableError, plan, resolve};
use market_core::{Currency, Moment, Money};

fn read(text: &str, mappings: &[&str], default_quantity: Option<i64>) -> Result<Plan, TableError> {
    let options = Options {
        seller: "Ann".to_owned(),
        mappings: mappings.iter().map(|it| it.parse().unwrap()).collect(),
        default_quantity,
        // 2025-12-19
        now: Moment::from_millis(1_766_179_801_123),
        ..Options::default()
    };
    plan(text, &options)
}

/// Describes what a plan does to an empty USD shop.
fn describe(plan: &Plan) -> String {
    let mut text = String::new();
    for (row, entry) in &plan.entries {
        match resolve(entry, None, Currency::USD) {
            Ok((it, _)) => {
                let (category, description) = (it.category.name(), it.description);
                writeln!(
                    text,
                    "{} | {category} | {} | {} | {description:?}",
                    it.name, it.price, it.quantity
                )
            }
            Err(fault) => writeln!(text, "{}", row.error(fault.column, &fault.refusal.to_string())),
        }
        .unwrap();
    }
    for line in plan.refused.iter().map(|(_, why)| why).chain(&plan.notes) {
        writeln!(text, "{line}").unwrap();
    }
    text
}

fn import(tables: &[&str]) -> String {
    let results = tables.iter().map(|text| match read(text, &[], None) {
        Ok(plan) => describe(&plan),
        Err(error) => format!("error: {error}\n"),
    });
    let text = results.collect::<Vec<_>>().join("\n");
    // Sources are ASCII.
    let escaped = |c: char| {
        if c.is_ascii() { c.to_string() } else { c.escape_unicode().to_string() }
    };
    text.chars().map(escaped).collect()
}

#[test]
fn the_headings_are_found_among_records_rather_than_lines() {
    for table in [
        "name,\"Notes\n(internal)\",price\nA,x,1",
        "name;price;\"Weight\n(kg)\"\nA;1;2",
        "name;price;description\nA;1;\"x\nname,price,stock\ny\"",
        "\"Spring list\nname,price\n\"A\",1",
        &format!("{}name,price\nA,1", "\n".repeat(40)),
    ] {
        let items = describe(&read(table, &[], Some(3)).unwrap());
        assert!(items.starts_with("A | Others | $1"), "{table}: {items}");
    }
}

#[test]
fn spreadsheet_layouts_give_the_same_item() {
    for text in [
        "Title;Qty;Price;Colour\r\nLamp;2,00;1.299,50;red\r\n;;;\r\n",
        "PRODUCT_NAME\tstock\tprice\nLamp\t2\t1.299,50",
        "Stock\r\n# of today\r\nname|price|quantity\r\nLamp|1299.5|2\r\n",
        "Stock\rname|price|quantity\rLamp|1299.5|2\r",
        "[Export 2026]\nname;price;quantity\nLamp;1299,5;2",
        "[2026]\nname;price;quantity\nLamp;1299,5;2",
        "sep=:\nname:price:quantity\nLamp:1299,5:2\n",
        "sep=;\nname;price;quantity\nLamp;1299,5;2;\n",
        "Product,Cost,Retail Price,Qty\nLamp,2.10,\"1,299.50\",2",
        "Product,Cost,Sale Price,Qty\nLamp,2.10,1299.50,2",
        "name,price,quantity,published,status\nLamp,1299.50,2,1999,used",
        "[{\"name\": \"Lamp\", \"price\": 1299.5, \"stock\": 2, \"tags\": []}]",
        "{\"name\": \"Lamp\", \"price\": 1299.5, \"stock\": 2, \"tags\": []}",
        "{\"products\": [{\"name\": \"Lamp\", \"price\": 1299.5, \"quantity\": 2}]}",
    ] {
        assert_eq!(import(&[text]), "Lamp | Others | $1,299.50 | 2 | \"\"\n", "{text}");
    }
}

#[test]
fn errors_name_the_row_the_column_and_the_cause() {
    expect![[r#"
        error: the file is empty

        error: there is no column "name" (or title, product, product name) among ["a", "b"]: choose one with --column name=HEADING

        error: there is no column "price" (or regular price, variant price, retail price, selling price, sales price, unit price) among ["name", "colour"]: choose one with --column price=HEADING

        error: line 2: a quote is opened and never closed

        error: item 1 is not an object

        error: expected one list of items, found ["a", "b"]

        item 1, field "stock": "1.5" is not a quantity: write a whole number, such as 12

        line 10, column "Price": "0" is not a price: it must be more than 0
        line 4, column "Qty": "many" is not a quantity: write a whole number, such as 12
        line 5, column "Name": there is no name
        line 6, column "Name": "Caf\u{fffd}" has an unreadable character: save the table as UTF-8
        line 7, column "Name": "Total" looks like a summary row, not like an item
        line 8, column "Price": there is no price: write it like 12.50
        line 9, column "Qty": there is no quantity: write how many there are, 0 for none

        line 2: 4 cells for 3 headings: put quotes around a value that contains the delimiter
        line 3: 4 cells for 3 headings: put quotes around a value that contains the delimiter

        Rug | Others | $5 | 1 | ""
        line 2: 5 cells for 4 headings: put quotes around a value that contains the delimiter

        line 2, column "CURRENCY_CODE": the price is in JPY, but the shop sells in USD
        Kite | Others | $15 | 1 | ""

        Red Kite | Others | $10 | 1 | ""
        Caf\u{e9} | Others | $1 | 1 | ""
        line 3, column "name": "Red Kite" is a duplicate of line 2
        line 5, column "name": "Caf\u{e9}" is a duplicate of line 4

        line 2: a new item needs a price
        no price column, so prices stay (--column price=HEADING chooses one)
    "#]].assert_eq(&import(&[
        "",
        "a;b\n1;2",
        "name,colour\nLamp,red",
        "name,price,quantity\n\"Lamp,1,1",
        "[1]",
        "{\"a\": [{}], \"b\": [{}]}",
        "[{\"name\": \"Lamp\", \"price\": 2, \"stock\": 1.5}]",
        "Stock\n\nName;Price;Qty\nLamp;1;many\n;1;1\nCaf\u{fffd};1;1\nTotal;100;7\nDesk;;1\nRug;1;\nPin;0;1",
        "name,price,quantity\nSofa,1,299.00,2\nTeapot,12,50,3",
        "name,price,quantity,description\nSofa,1,299.00,2,\nRug,5,1,",
        "TITLE,PRICE,CURRENCY_CODE,QUANTITY\nPaper Crane,1500,JPY,3\nKite,15,usd,1",
        "name,price,quantity\nRed  Kite,10,1\nRed Kite,12,5\nCaf\u{e9},1,1\nCafe\u{301},1,1",
        "name,quantity\nLamp,1",
    ]));
}

#[test]
fn cost_and_amount_are_used_only_when_they_are_chosen() {
    let table = "name,cost,amount\nCandle,2.10,30";
    assert!(import(&[table]).starts_with("error: there is no column \"price\""));
    let chosen = read(table, &["price=cost", "quantity=amount"], None).unwrap();
    assert_eq!(describe(&chosen), "Candle | Others | $2.10 | 30 | \"\"\n");
}

#[test]
fn guesses_are_noted() {
    expect![[r#"
        Candle | Others | $2.10 | 30 | ""
        unknown category, so new items go under Others (--create-categories adds it): Lighting

        Felt Hat | Others | $15 | 0 | ""
        negative stock is imported as 0: line 2

        Scarf | Others | $10 | 2 | "Caf\u{e9} colours \u{2013} it\u{2019}s 30\u{b0} wash"
        Cup & plate | Others | $8 | 2 | "Salt & pepper"
    "#]].assert_eq(&import(&[
        "name,price,quantity,type\nCandle,2.10,30,Lighting",
        "name,price,quantity\nFelt Hat,15,-2",
        "name,price,quantity,description\n\
         Scarf,10,2,\"<p>Caf&eacute; colours &ndash; it&rsquo;s 30&#176; wash</p><style>.a{color:red}</style>\"\n\
         Cup &amp; plate,8,2,Salt &amp; pepper",
    ]));
}

#[test]
fn shopify_variants_become_items_and_drafts_stay_out() {
    expect![[r#"
        Linen Shirt - S, Blue | Fashion | $40 | 0 | "Light linen."
        Linen Shirt - M, Blue | Fashion | $40 | 7 | "Light linen."
        Linen Shirt - L, Blue | Fashion | $44 | 5 | "Light linen."
        Oak Tray | Others | $30 | 4 | "Oiled."
        skipped as draft, archived or unpublished: line 7, line 8, line 9

        Tin Whistle | Others | $14 | 0 | ""
        no stock count, so new items are sold out unless --quantity gives one: line 2
    "#]].assert_eq(&import(&[
        "Handle,Title,Body (HTML),Type,Published,Option1 Value,Option2 Value,Variant Inventory Qty,Variant Price,Image Src,Status\n\
         shirt,Linen Shirt,<p>Light linen.</p>,Apparel,true,S,Blue,0,40.00,,active\n\
         shirt,,,,,M,Blue,7,40.00,,\n\
         shirt,,,,,L,Blue,5,44.00,,\n\
         shirt,,,,,,,,,https://shop.example/back.jpg,\n\
         tray,Oak Tray,<p>Oiled.</p>,,TRUE,Default Title,,4,30.00,,active\n\
         stool,New Stool,,,true,Low,,9,1.00,,draft\n\
         stool,,,,,High,,9,1.00,,\n\
         bowl,Old Bowl,,,false,Default Title,,3,12.00,,archived",
        "Handle,Title,Published,Option1 Value,Variant Price\nwhistle,Tin Whistle,true,Default Title,14.00",
    ]));
}

const WOOCOMMERCE: &str = "\
ID,Type,SKU,Name,Published,Short description,Description,Date sale price ends,In stock?,Stock,Sale price,Regular price,Categories,Parent,Attribute 1 value(s)
1,simple,mug,Blue Mug,1,,Holds 300 ml.\\nSee C:\\\\notes.,,1,6,8,12,Kitchen,,Blue
2,simple,jug,Unfinished Jug,'-1,,Not ready.,,1,2,,1,Kitchen,,
3,\"simple, virtual\",pin,Brass Pin,1,Short.,,2025-12-18 23:59:59,1,50,.5,.75,,,
4,simple,cap,Wool Cap,1,Warm.,Knitted.,,1,,,20,Clothing > Hats,,
5,simple,sock,Wool Socks,1,Warm.,Knitted.,,0,,,9,Clothing > Socks,,
6,variable,tee,Tee,1,,Cotton.,,1,9,,,Clothing,,\"Red, Green\"
7,variation,,Tee - Red,1,,,,1,3,,15,,tee,Red
8,variation,,Tee,1,,Organic.,,1,parent,,16,,id:6,Green
9,grouped,set,Set,1,,,,1,,,,,,
10,external,flag,Flag,1,,,,1,,,11,,,
11,variable,vest,Vest,-1,,,,1,,,,,,Red
12,variation,,Vest - Red,1,,,,1,3,,15,,vest,Red
";

#[test]
fn woocommerce_sales_variations_and_uncounted_stock() {
    expect![[r#"
        Blue Mug | Others | $8 | 6 | "Holds 300 ml.\nSee C:\\notes."
        Brass Pin | Others | $0.75 | 50 | "Short."
        Wool Cap | Fashion | $20 | 1000000000000000 | "Knitted."
        Wool Socks | Fashion | $9 | 0 | "Knitted."
        Tee - Red | Fashion | $15 | 3 | "Cotton."
        Tee - Green | Fashion | $16 | 0 | "Organic."
        no stock count, so new items are sold out unless --quantity gives one: line 9
        skipped as draft, archived or unpublished: line 3, line 12, line 13
        skipped as grouped or external products: line 10, line 11
        the sale price is used (--column sale-price= ignores it): line 2
        the stock is not counted, so these never sell out (--quantity gives new items a count instead): line 5
        unknown category, so new items go under Others (--create-categories adds it): Kitchen
    "#]]
    .assert_eq(&import(&[WOOCOMMERCE]));
    let text = describe(&read(WOOCOMMERCE, &["sale-price="], Some(25)).unwrap());
    for line in ["Mug | Others | $12 | 6", "Cap | Fashion | $20 | 25", "Socks | Fashion | $9 | 0"] {
        assert!(text.contains(line), "{text}");
    }
}

#[test]
fn sale_dates_are_compared_as_dates() {
    for (dates, expected) in [
        ("01/01/2020,31/01/2020", "$100"),
        ("1/1/2020,2/2/2020", "$100"),
        ("01.06.2030,30.06.2030", "$100"),
        ("1.12.2025,1.2.2026", "$50"),
        ("12/01/2025 0:00,01/31/2026 23:59", "$50"),
        ("2025-12-19T08:00:00,2025/12/19", "$50"),
        ("soon,2025-12-18", "$100"),
        (",next week", "\"sale-end\": \"next week\" is not a date: write it like"),
        (",31/01/20", "is not a date"),
        ("2025-13-01,", "is not a date"),
    ] {
        let table = format!("name,price,sale-price,sale-start,sale-end\nLamp,100,50,{dates}");
        let text = import(&[&table]);
        assert!(text.contains(expected), "{dates}: {text}");
    }
    let options = Options {
        // 2025-06-15
        now: Moment::from_millis(1_750_000_000_000),
        ..Options::default()
    };
    let plan = plan("name,price,sale-price,sale-end\nLamp,100,50,01/12/2025", &options).unwrap();
    assert!(describe(&plan).contains("the day or the month first"), "{plan:?}");
}

#[test]
fn columns_can_be_mapped() {
    let text = "ID,Tipo,Nome,Publicado,Descri\u{e7}\u{e3}o,Estoque,Prec\u{327}o\n\
                1,simple,Caneca,1,De barro.\\nAzul.,4,\"12,50\"\n2,simple,Jarra,-1,,1,3";
    let error = read(text, &[], None).unwrap_err().to_string();
    assert!(error.contains("--column name=HEADING") && error.contains("Estoque"), "{error}");
    let mappings = [
        "name=nome",
        "price=Pre\u{e7}o",
        "quantity=Estoque",
        "published=Publicado",
        "description=Descri\u{e7}\u{e3}o",
    ];
    expect![[r#"
        Caneca | Others | $12.50 | 4 | "De barro.\nAzul."
        skipped as draft, archived or unpublished: line 3
    "#]]
    .assert_eq(&describe(&read(text, &mappings, None).unwrap()));
    let notes = read(text, &mappings[..3], None).unwrap().notes;
    assert!(notes[0].contains("--column published="), "{notes:?}");
    let error = read(text, &["name=Nome", "price=Valor"], None).unwrap_err();
    assert!(error.to_string().contains("no heading \"Valor\""), "{error}");
    for text in ["price", "colour=Cor"] {
        text.parse::<Mapping>().unwrap_err();
    }
}

#[test]
fn an_update_keeps_what_the_table_lacks_and_never_changes_the_currency() {
    let lamp = Goods {
        name: "Lamp".to_owned(),
        category: Category::Electronics,
        description: "Brass.".to_owned(),
        quantity: 4,
        price: Money::new(2_500, Currency::USD),
    };
    let update = |text: &str, currency| {
        let plan = read(text, &[], Some(99)).unwrap();
        resolve(&plan.entries[0].1, Some(lamp.clone()), currency)
    };
    for (text, cents, quantity) in [
        ("name,price,quantity\nLamp,27.00,9", 2_700, Some(9)),
        ("name,price,category,description\nLamp,27.00,Lighting,", 2_700, None),
        ("name,stock\nLamp,0", 2_500, Some(0)),
    ] {
        let (goods, change) = update(text, Currency::USD).unwrap();
        let expected = Goods {
            price: Money::new(cents, Currency::USD),
            quantity: quantity.unwrap_or(4),
            ..lamp.clone()
        };
        assert_eq!((goods, change.quantity), (expected, quantity), "{text}");
    }
    let fault = update("name,price\nLamp,900", "JPY".parse().unwrap()).unwrap_err();
    let expected = "the price is in JPY, but the item is listed in USD";
    assert_eq!(fault.refusal.to_string(), expected);
}

#[test]
fn an_export_is_read_back_verbatim_without_other_sellers_rows() {
    for (description, code) in
        [("Why <i> needs </i>.\n\n&amp; more; \\n", "USD"), ("=1+1", "JPY"), ("'-", "EUR")]
    {
        let currency: Currency = code.parse().unwrap();
        let own = Exported {
            name: "Tag \"Primer\", &lt;".to_owned(),
            category: "Fashion".to_owned(),
            price: Money::new(900, currency).decimal(),
            quantity: 2,
            description: description.to_owned(),
            seller: "ann".to_owned(),
            currency: Some(currency),
            ..Exported::default()
        };
        let other = Exported { seller: "ben".to_owned(), ..own.clone() };
        for as_json in [false, true] {
            let text = write(&[own.clone(), other.clone()], as_json);
            let plan = read(&text, &[], None).unwrap();
            assert_eq!((plan.entries.len(), plan.skipped, plan.notes.len()), (1, 1, 1), "{text}");
            let entry = &plan.entries[0].1;
            let (goods, _) = resolve(entry, None, currency).unwrap();
            assert_eq!((&goods.name, &*goods.description), (&own.name, description));
            assert_eq!(
                (goods.price.minor, goods.quantity, goods.category),
                (900, 2, Category::Fashion)
            );
            assert_eq!(resolve(entry, None, Currency::USD).is_ok(), code == "USD");
        }
    }
}

#[test]
fn headings_of_woocommerce_can_mean_something_else() {
    for text in [
        "ID,Title,Published,Price,Quantity\n1,Dune,1965,9.99,3",
        "Name,Price,In stock\nDune,9.99,3",
    ] {
        let usual = import(&["name,price,quantity\nDune,9.99,3"]);
        assert_eq!(import(&[text]).lines().next(), usual.lines().next(), "{text}");
    }
}

#[test]
fn a_stray_quote_or_a_trailing_delimiter_hides_no_mistake() {
    expect![[r#"
        error: line 2: a quote is opened and never closed

        A | Others | $5 | 3 | ""
        line 3: 4 cells for 3 headings: put quotes around a value that contains the delimiter
    "#]]
    .assert_eq(&import(&[
        "name,price,quantity,description\nLamp,5,3,\"Nice\nStool,6,4,oak\nPipe,7,1,\"long\"\n",
        "name,price,quantity,\nA,5,3,\nB,7,50,3\n",
    ]));
}

#[test]
fn the_point_of_a_json_number_begins_the_decimals_whatever_other_prices_have() {
    let found = import(&[r#"[{"name":"A","price":5.355,"quantity":1},
        {"name":"B","price":"12,50","quantity":1}, {"name":"C","price":1,"quantity":1.234}]"#]);
    assert!(found.contains(r#"item 1, field "price": "5.355""#), "{found}");
    assert!(found.contains("12.50"), "{found}");
    assert!(found.contains(r#"item 3, field "quantity": 1.234 is not"#), "{found}");
}

#[test]
fn a_refused_price_is_quoted_as_its_own_cell_has_it() {
    let found = import(&["Name;Price;Sale price;Stock\nA;5,355;;1\nB;12,50;;1\nC;9000;4,355;1"]);
    assert!(found.contains(r#"line 2, column "Price": "5,355""#), "{found}");
    assert!(found.contains(r#"line 4, column "Sale price": "4,355""#), "{found}");
}

#[test]
fn the_variants_of_a_new_product_share_the_category_and_description_of_any_row() {
    let table = "name,price,quantity,option1,category,description\n\
        Sock,1,1,S,,\nSock,1,1,M,Fashion,wool\nsock,1,1,L,,\nHat,1,1,S,,";
    let plan = read(table, &[], None).unwrap();
    let found = plan.entries.iter().map(|(_, it)| (it.category, it.description.as_deref()));
    let sock = (Some(Category::Fashion), Some("wool"));
    assert_eq!(Vec::from_iter(found), [sock, sock, sock, (None, None)]);
}

#[test]
fn prices_of_other_sellers_and_currencies_do_not_decide_what_a_comma_means() {
    for other in ["EUR;Ann", "USD;Bob"] {
        let table =
            format!("name;price;quantity;currency;seller\nA;5,355;1;USD;Ann\nB;5.50;1;{other}");
        let found = import(&[&table]);
        assert!(found.contains("its comma could group thousands"), "{found}");
    }
}
