//! Random searches in an index while items are added and removed.

use core::fmt::Write as _;
use std::collections::BTreeMap;

use expect_test::expect_file;
use market_core::goods::{Category, Item, Rating};
use market_core::search::{Index, Order, Query};
use market_core::{Currency, Moment, Money, Party};
use stdx::{Fingerprint, Prng};

const WORDS: [&str; 24] = [
    "desk",
    "desks",
    "lamp",
    "lampshade",
    "oak",
    "of",
    "for",
    "a",
    "warm",
    "warmer",
    "light",
    "lights",
    "linen",
    "table",
    "tables",
    "cup",
    "cups",
    "teacup",
    "tea",
    "bowl",
    "bowls",
    "red",
    "reed",
    "\u{8336}\u{7897}",
];

fn text(prng: &mut Prng, words: u64) -> String {
    let count = prng.below(words + 1);
    let words = (0..count).map(|_| *prng.choose(&WORDS).unwrap());
    words.collect::<Vec<_>>().join(" ")
}

fn item(prng: &mut Prng, id: u64) -> Item {
    Item {
        id,
        seller: Party::account("shop"),
        name: text(prng, 4).into(),
        category: *prng.choose(&Category::ALL).unwrap(),
        description: text(prng, 9).into(),
        price: Money::new(1 + i64::try_from(prng.below(50)).unwrap(), Currency::USD),
        rating: Rating::default(),
        added: Moment::default(),
        gone: false,
    }
}

fn query(prng: &mut Prng) -> Query {
    let mut text = text(prng, 3);
    // One letter is wrong, or the last word is incomplete.
    if prng.chance(1, 2) && text.is_ascii() && !text.is_empty() {
        let at = prng.index(text.len());
        match prng.below(3) {
            0 => drop(text.remove(at)),
            1 => text.insert(at, 'e'),
            _ => text.truncate(at),
        }
    }
    let least = i64::try_from(prng.below(20)).unwrap();
    Query {
        text,
        category: prng.choose(&Category::ALL).copied().filter(|_| least % 2 == 0),
        price: if prng.chance(1, 3) { least..=least + 20 } else { 0..=i64::MAX },
        order: *prng.choose(&[Order::Best, Order::Newest, Order::Cheapest]).unwrap(),
        after: None,
        most: 1 + prng.index(12),
    }
}

/// Results depend only on the current items, not on removed ones, and pages list each item once.
/// After an intended change: `cargo xtask bless -p market-core`.
#[test]
fn drawn_searches_find_what_they_found() {
    let mut page = String::new();
    for seed in 0..6 {
        let mut prng = Prng::from_seed(seed);
        let (mut index, mut items) = (Index::default(), BTreeMap::new());
        for id in 1..500 {
            let new = item(&mut prng, id);
            index.insert(&new);
            items.insert(id, new);
            let old = 1 + prng.below(id);
            if prng.chance(4, 5)
                && let Some(old) = items.remove(&old)
            {
                index.remove(&old);
            }
        }
        let mut fresh = Index::default();
        items.values().for_each(|item| fresh.insert(item));
        let mut print = Fingerprint::default();
        for _ in 0..300 {
            let mut query = query(&mut prng);
            let named = index.named(&query.text, query.category);
            assert_eq!(named, fresh.named(&query.text, query.category), "{query:?}");
            print.add(format!("{named:?}").as_bytes());
            let mut seen = Vec::new();
            loop {
                let found = index.find(&query);
                assert_eq!(found, fresh.find(&query), "{query:?}");
                print.add(format!("{found:?}").as_bytes());
                seen.extend(found.items);
                query.after = found.next;
                if query.after.is_none() {
                    break;
                }
            }
            let count = seen.len();
            seen.sort_unstable();
            seen.dedup();
            assert_eq!(seen.len(), count, "{query:?}");
        }
        writeln!(page, "seed {seed}: {} items, {print}", items.len()).unwrap();
    }
    expect_file!["../testdata/unchanged_searches.txt"].assert_eq(&page);
}
