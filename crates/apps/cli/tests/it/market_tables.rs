//! Importing and exporting items at a real market.

use std::fs;

use crate::market::{Lines, Process, free_address, kontiki};

#[test]
fn a_table_is_put_on_sale_and_what_is_wrong_is_named_with_its_cell() {
    let dir = tempfile::tempdir().unwrap();
    let (market, web) = (free_address(), free_address());
    let words = ["demo", "--listen", &market, "--web", &web];
    let mut server = Process(kontiki(dir.path(), &words).spawn().unwrap());
    Lines::of(&mut server).until("ready");
    let run = |words: &[&str]| {
        let output = kontiki(dir.path(), &[words, &["--market", &market]].concat()).output();
        let output = output.unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        let trouble = String::from_utf8(output.stderr).unwrap();
        (output.status.code(), said, trouble)
    };
    // The shop is populated while it is already serving.
    while !run(&["export"]).1.contains("CS-44") {}

    let table = "\u{feff}Prices of 2026;;;\r\nArtikel;Title;Price;Stock;Type\r\n\
                 1;Brass lamp;1.299,50;3;Lighting\r\n2;Batcher;12;many;Others\r\n3;Chair;cheap;1;Others\r\n\
                 4;Table;0;1;Others\r\n5;Brass lamp;5;1;Others\r\n6;Shelf;20;0;Others\r\n";
    fs::write(dir.path().join("goods.csv"), table).unwrap();
    let import = ["import", "--seller", "harbour books", "goods.csv"];
    let (code, said, trouble) = run(&import);
    assert_eq!((code, &*said), (Some(1), "2 new, 0 changed, 4 refused\n"), "{trouble}");
    let lines: Vec<&str> = trouble.lines().collect();
    let expected = [
        "note: unknown category, so new items go under Others (--create-categories adds it): Lighting",
        "goods.csv, line 4, column \"Stock\": \"many\" is not a quantity: write a whole number, such as 12",
        "goods.csv, line 5, column \"Price\": \"cheap\" is not a price: write it like 12.50",
        "goods.csv, line 6, column \"Price\": \"0\" is not a price: it must be more than 0",
        "goods.csv, line 7, column \"Title\": \"Brass lamp\" is a duplicate of line 3",
    ];
    assert_eq!(lines, expected);
    let exported = run(&["export"]).1;
    assert!(exported.contains("Brass lamp,Others,1299.50,3,,Harbour Books,,\n"), "{exported}");
    assert!(exported.contains("Shelf,Others,20.00,0,"), "{exported}");

    let prices = "Nome;Pre\u{e7}o\nBrass lamp;7,50\nStool;3\n";
    fs::write(dir.path().join("prices.csv"), prices).unwrap();
    let flags = "--dry-run --quantity 4 --column name=Nome --column price=Pre\u{e7}o prices.csv";
    let flags: Vec<&str> = flags.split(' ').collect();
    let (code, said, trouble) = run(&[&import[..3], &flags].concat());
    let preview = "columns: name=Nome, price=Pre\u{e7}o\n\
                   line 2: change \"Brass lamp\", Others, 7.50 USD, 3 in stock\n\
                   line 3: new \"Stool\", Others, 3.00 USD, 4 in stock\n\
                   dry run: 1 new, 1 changed, 0 refused\n";
    assert_eq!((code, &*said, &*trouble), (Some(0), preview, ""));
    assert_eq!(run(&["export"]).1, exported);

    fs::write(dir.path().join("latin.csv"), b"name;price;stock\nCaf\xe9;3;1\n").unwrap();
    let flags = ["--dry-run", "--encoding", "windows-1252", "latin.csv"];
    assert!(run(&[&import[..3], &flags].concat()).1.contains("new \"Caf\u{e9}\""));

    // The whole export can be imported again.
    fs::write(dir.path().join("all.csv"), &exported).unwrap();
    let again = run(&["import", "--seller", "Harbour Books", "all.csv"]);
    assert_eq!(again.0, Some(0), "{}", again.2);
    assert_eq!(again.1, "0 new, 8 changed, 0 refused, 27 skipped\n");
    assert_eq!(run(&["export"]).1, exported);
    let (code, _, trouble) = run(&["import", "--seller", "nobody", "goods.csv"]);
    assert_eq!(code, Some(2));
    assert!(trouble.contains("\"nobody\" in the shop"), "{trouble}");
    let audit = run(&["audit"]).1;
    assert!(audit.ends_with("no inconsistency found\n"), "{audit}");
}
