//! In-memory full-text search over items.
//!
//! An inverted index maps each word of a name or description to its items. A query word matches the
//! words that it is a prefix of; if there are none, it is treated as a typo. The result is the
//! items with all query words, or those with the most if none has all. An item's score depends only
//! on the query and the item, so cursors stay valid while items are added and removed.
//!
//! The variants of a product appear once, as the variant that ranks best.
//!
//! # Trade-offs
//!
//! Each server builds its own index at startup. An on-disk index would start faster with millions
//! of items, but could be stale or corrupt.

mod names;
mod page;
mod spelling;
mod words;

use core::fmt;
use core::ops::{Bound, RangeInclusive};
use core::str::FromStr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::Refusal;
use crate::category::CategoryId;
use crate::goods::{Category, Item};
use names::Names;
use spelling::Spelling;
pub(crate) use words::squeezed;
use words::words;

/// The number of words of a description that are indexed.
const DESCRIPTION_WORDS_MAX: usize = 300;
/// The longest suffix that is stripped from a query word, as in "boxes".
const ENDING_CHARS_MAX: usize = 2;
/// A shorter query word is a prefix of too many words, so it must match exactly unless it is last.
const BEGINNING_BYTES_MIN: usize = 3;
/// The number of query words that are used.
const QUERY_WORDS_MAX: usize = 12;

/// Field weights: a match in the name, and one in the description.
const IN_NAME: u16 = 4;
const IN_DESCRIPTION: u16 = 1;
/// Match weights, multiplied by the field's: exact, without a suffix, by prefix, and fuzzy.
const SAME: u16 = 12;
const SHORTER: u16 = 10;
const BEGINS: u16 = 8;
const ALIKE: u16 = 3;

/// The sort order of results.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Order {
    /// By relevance, then newest first.
    #[default]
    Best,
    /// Newest first.
    Newest,
    /// Cheapest first.
    Cheapest,
}

/// A pagination cursor, formatted as `12-7`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Cursor {
    rank: u64,
    item: u64,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.rank, self.item)
    }
}

impl FromStr for Cursor {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let read = |text: &str| text.parse::<u64>().ok();
        let parts = text.split_once('-');
        let parts = parts.and_then(|(rank, item)| Some((read(rank)?, read(item)?)));
        let (rank, item) = parts.ok_or_else(|| Refusal::invalid("there is no such page"))?;
        Ok(Self { rank, item })
    }
}

/// A search query.
#[derive(Clone, Debug)]
pub struct Query {
    /// The search words; empty matches all items.
    pub text: String,
    /// The category; `None` matches all.
    pub category: Option<Category>,
    /// The price range.
    pub price: RangeInclusive<i64>,
    /// The sort order.
    pub order: Order,
    /// The cursor of the previous page.
    pub after: Option<Cursor>,
    /// The page size.
    pub most: usize,
}

/// A page of results.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Found {
    /// The item ids, in order.
    pub items: Vec<u64>,
    /// The number of matches per category, ignoring the category filter.
    pub counts: BTreeMap<Category, usize>,
    /// The cursor of the next page, if there is one.
    pub next: Option<Cursor>,
    /// Whether no item matches all words of the query, so that these match only some.
    pub is_near: bool,
}

/// How the web shop presents an item.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Placement {
    /// The item's category in the shop.
    pub category: CategoryId,
    /// A number that all variants of one product share.
    pub product: Option<u64>,
    /// The SKU, which is searched like the name.
    pub sku: Box<str>,
    /// Hidden items are found only by [`Index::named`].
    pub is_hidden: bool,
}

/// The number of results in each of the shop's categories.
pub type Counts = BTreeMap<CategoryId, usize>;

#[derive(Clone, Copy, Debug)]
struct Facts {
    category: Category,
    shop_category: CategoryId,
    /// 0 if the item is not a variant, and else its product's number plus 1.
    product: u64,
    is_hidden: bool,
    price: i64,
    /// The position of its name in `Names`.
    name: usize,
}

/// A posting: an item, and whether the word is in its name. Packed, as there are millions.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Posting(u64);

impl Posting {
    fn new(item: u64, is_in_name: bool) -> Self {
        Self((item << 1) | u64::from(is_in_name))
    }

    fn item(self) -> usize {
        slot(self.0 >> 1)
    }

    const fn weight(self) -> u16 {
        if self.0 & 1 == 1 { IN_NAME } else { IN_DESCRIPTION }
    }
}

/// An item's score for a query.
#[derive(Clone, Copy, Debug, Default)]
struct Score {
    /// The total over the query words so far.
    sum: u16,
    /// The best score of the last query word that matched.
    word: u16,
    /// That word's position in the query, from 1.
    turn: u8,
    /// The number of query words that matched.
    words: u8,
}

/// A word's posting list, sorted by item id.
#[derive(Debug)]
struct Word {
    places: Vec<Posting>,
    /// Its position in the [`Spelling`].
    spelled: usize,
}

/// An inverted index of items.
#[derive(Debug, Default)]
pub struct Index {
    /// Indexed by item id; ids count up from 1.
    facts: Vec<Option<Facts>>,
    /// Counts the visible items; a product counts once, in the category of its newest variant.
    counts: Counts,
    /// The visible variants of each product.
    products: BTreeMap<u64, BTreeSet<u64>>,
    /// The SKUs whose words are indexed.
    skus: BTreeMap<u64, Box<str>>,
    words: BTreeMap<Arc<str>, Word>,
    spelling: Spelling,
    names: Names,
}

/// Converts an item id to a vector index.
fn slot(item: u64) -> usize {
    usize::try_from(item).expect("a number of an item that is in memory")
}

/// An item's distinct words, and whether each is in its name.
fn words_of(item: &Item, sku: &str) -> Vec<(String, bool)> {
    let described = words(&item.description).into_iter();
    let described = described.take(DESCRIPTION_WORDS_MAX);
    let mut found: Vec<_> = described.map(|word| (word, false)).collect();
    let named = words(&item.name).into_iter().chain(words(sku));
    found.extend(named.map(|word| (word, true)));
    // Among duplicates, the word from the name sorts first and is kept.
    found.sort_unstable_by(|one, other| (&one.0, other.1).cmp(&(&other.0, one.1)));
    found.dedup_by(|later, first| later.0 == first.0);
    found
}

impl Index {
    /// Adds an item that is not in the index, under its classic category.
    pub fn insert(&mut self, item: &Item) {
        let placement = Placement {
            category: item.category.into(),
            product: None,
            sku: "".into(),
            is_hidden: false,
        };
        self.insert_at(item, &placement);
    }

    /// Adds an item that is not in the index.
    pub fn insert_at(&mut self, item: &Item, placement: &Placement) {
        let at = slot(item.id);
        if at >= self.facts.len() {
            self.facts.resize(at + 1, None);
        }
        let facts = Facts {
            category: item.category,
            shop_category: placement.category,
            product: placement.product.map_or(0, |product| product + 1),
            is_hidden: placement.is_hidden,
            price: item.price.minor,
            name: self.names.insert(item.id, &item.name),
        };
        self.facts[at] = Some(facts);
        self.recount(item.id, facts, true);
        if !placement.sku.is_empty() {
            self.skus.insert(item.id, placement.sku.clone());
        }
        for (word, is_in_name) in words_of(item, &placement.sku) {
            let place = Posting::new(item.id, is_in_name);
            if let Some(Word { places, .. }) = self.words.get_mut(&*word) {
                places.insert(places.partition_point(|other| *other < place), place);
                continue;
            }
            let word: Arc<str> = word.into();
            let spelled = self.spelling.insert(&word);
            let places = vec![place];
            self.words.insert(word, Word { places, spelled });
        }
    }

    /// Removes an item, which must be as it was when indexed.
    pub fn remove(&mut self, item: &Item) {
        let facts = self.facts.get(slot(item.id)).and_then(|it| *it);
        let Some(facts) = facts else {
            return;
        };
        self.recount(item.id, facts, false);
        self.facts[slot(item.id)] = None;
        let sku = self.skus.remove(&item.id).unwrap_or_default();
        self.names.remove(facts.name);
        for (moved, name) in self.names.tidy() {
            if let Some(facts) = &mut self.facts[slot(moved)] {
                facts.name = name;
            }
        }
        for (word, is_in_name) in words_of(item, &sku) {
            let Some(Word { places, spelled }) = self.words.get_mut(&*word) else {
                continue;
            };
            if let Ok(at) = places.binary_search(&Posting::new(item.id, is_in_name)) {
                places.remove(at);
            }
            if !places.is_empty() {
                continue;
            }
            let at = *spelled;
            self.words.remove(&*word);
            let moved = self.spelling.remove(&word, at);
            if let Some(moved) = moved.and_then(|moved| self.words.get_mut(moved)) {
                moved.spelled = at;
            }
        }
    }

    /// The items whose name contains this text, ignoring case, optionally of one category, in id
    /// order.
    #[must_use]
    pub fn named(&self, part: &str, category: Option<Category>) -> Vec<u64> {
        let fits = |facts: &Facts| category.is_none_or(|category| category == facts.category);
        let part = names::folded(part);
        if part.is_empty() {
            let all = self.all().filter(|(_, facts)| fits(facts));
            return all.map(|(item, _)| item).collect();
        }
        let mut found = self.names.find(&part);
        found.retain(|item| self.facts[slot(*item)].as_ref().is_some_and(fits));
        found
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = (u64, Facts)> {
        let all = self.facts.iter().enumerate();
        all.filter_map(|(at, facts)| Some((at as u64, (*facts)?)))
    }

    /// Finds a page of items by their classic categories.
    #[must_use]
    pub fn find(&self, query: &Query) -> Found {
        let is_wanted = |id: CategoryId| query.category.is_none_or(|it| it == id.classic());
        let (mut found, counts) = self.find_in(query, &is_wanted);
        for (id, count) in counts {
            *found.counts.entry(id.classic()).or_default() += count;
        }
        found
    }

    /// Finds a page of items in the shop's categories that `is_wanted` selects. It ignores
    /// [`Query::category`], and returns the counts in place of [`Found::counts`].
    #[must_use]
    pub fn find_in(
        &self,
        query: &Query,
        is_wanted: &dyn Fn(CategoryId) -> bool,
    ) -> (Found, Counts) {
        let mut wanted = words(&query.text);
        wanted.truncate(QUERY_WORDS_MAX);
        // The last word may be incomplete.
        let last = wanted.last().cloned().unwrap_or_default();
        wanted.sort_unstable();
        wanted.dedup();
        if wanted.is_empty() && query.price == (0..=i64::MAX) && query.order != Order::Cheapest {
            return self.newest(query, is_wanted);
        }
        if wanted.is_empty() {
            return self.page(query, is_wanted, self.all().map(|(item, _)| (item, 0)));
        }
        let mut scores = vec![Score::default(); self.facts.len()];
        let mut found = Vec::new();
        for (word, turn) in wanted.iter().zip(1..) {
            let is_whole = word.len() < BEGINNING_BYTES_MIN && *word != last;
            let (mut places, compounds) = (self.places(word, is_whole), self.compounds(word));
            places.push((&compounds, BEGINS));
            count(turn, &places, &mut scores, &mut found);
        }
        found.retain(|at| self.facts[*at].is_some_and(|facts| !facts.is_hidden));
        let most = found.iter().map(|at| scores[*at].words).max();
        let most = most.unwrap_or(0);
        let found = found.into_iter().filter(|at| scores[*at].words == most);
        let found = found.map(|at| (at as u64, scores[at].sum));
        let (mut page, counts) = self.page(query, is_wanted, found);
        page.is_near = usize::from(most) < wanted.len();
        (page, counts)
    }

    /// Returns the items whose name has a query word as two words: `Tea pot` for `teapot`.
    fn compounds(&self, wanted: &str) -> Vec<Posting> {
        let mut found = Vec::new();
        for (at, _) in wanted.char_indices().skip(1) {
            let (Some(first), Some(second)) =
                (self.words.get(&wanted[..at]), self.words.get(&wanted[at..]))
            else {
                continue;
            };
            let named = first.places.iter().filter(|it| it.weight() == IN_NAME);
            found.extend(named.filter(|it| second.places.binary_search(it).is_ok()));
        }
        found
    }

    /// Returns the weighted posting lists for a query word. Unless `is_whole`, it also matches by
    /// prefix or without its suffix, and failing that as a typo.
    fn places(&self, wanted: &str, is_whole: bool) -> Vec<(&[Posting], u16)> {
        if is_whole {
            let found = self.words.get(wanted).into_iter();
            return found.map(|word| (&word.places[..], SAME)).collect();
        }
        let mut found = Vec::new();
        // A search for "lamps" should match "lamp" rather than "lampshade".
        for (at, _) in wanted.char_indices().rev().take(ENDING_CHARS_MAX) {
            let places = self.words.get(&wanted[..at]).filter(|_| at >= 3);
            found.extend(places.map(|word| (&word.places[..], SHORTER)));
        }
        let range = (Bound::Included(wanted), Bound::Unbounded);
        let beginning = self.words.range::<str, _>(range);
        for (text, word) in beginning.take_while(|(text, _)| text.starts_with(wanted)) {
            let factor = if **text == *wanted { SAME } else { BEGINS };
            found.push((&word.places[..], factor));
        }
        if !found.is_empty() {
            return found;
        }
        let letters: Vec<char> = wanted.chars().collect();
        let errors_max = match letters.len() {
            0..=3 => return found,
            4..=7 => 1,
            _ => 2,
        };
        let alike = self.spelling.alike(&letters, errors_max);
        let words = alike.filter_map(|text| self.words.get(text));
        words.map(|word| (&word.places[..], ALIKE)).collect()
    }
}

/// Adds a query word's score to each matching item. Newly matched items are appended to `found`.
fn count(turn: u8, places: &[(&[Posting], u16)], scores: &mut [Score], found: &mut Vec<usize>) {
    for (places, factor) in places {
        for place in *places {
            let score = &mut scores[place.item()];
            if score.words == 0 {
                found.push(place.item());
            }
            if score.turn != turn {
                score.turn = turn;
                score.words += 1;
                score.word = 0;
            }
            let more = (place.weight() * factor).saturating_sub(score.word);
            score.word += more;
            score.sum += more;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goods::Rating;
    use crate::{Currency, Moment, Money, Party};

    fn item(id: u64, name: &str, description: &str, price: i64) -> Item {
        Item {
            id,
            seller: Party::account("shop"),
            name: name.into(),
            category: Category::ALL[usize::try_from(id % 3).unwrap()],
            description: description.into(),
            price: Money::new(price, Currency::USD),
            rating: Rating::default(),
            added: Moment::default(),
            gone: false,
        }
    }

    fn index() -> Index {
        let mut index = Index::default();
        for item in [
            item(1, "Desk lamp", "Warm light, made of oak", 4_000),
            item(2, "Oak desk", "For two", 20_000),
            item(3, "Caf\u{e9} cups", "Six, from Dresden", 3_000),
            item(4, "Lampshade", "Linen", 1_500),
            item(5, "\u{8336}\u{7897}", "A bowl for tea", 900),
        ] {
            index.insert(&item);
        }
        index
    }

    fn query(text: &str) -> Query {
        Query {
            text: text.to_owned(),
            category: None,
            price: 0..=i64::MAX,
            order: Order::Best,
            after: None,
            most: 10,
        }
    }

    #[test]
    fn what_fits_best_comes_first() {
        let index = index();
        for (text, items) in [
            ("", &[5, 4, 3, 2, 1][..]),
            ("lamp", &[1, 4]),
            ("LAMPS", &[1, 4]),
            ("oak", &[2, 1]),
            ("desk oak", &[2, 1]),
            ("cafe", &[3]),
            ("lmap", &[1]),
            ("lampshaed", &[4]),
            ("\u{7897}", &[5]),
            ("zebra", &[]),
            ("lamp zebra", &[1, 4]),
            ("a warm lamp for the desk", &[1]),
            ("?!", &[5, 4, 3, 2, 1]),
        ] {
            assert_eq!(index.find(&query(text)).items, items, "{text}");
        }
    }

    #[test]
    fn pages_go_on_where_they_ended_whatever_comes_and_goes() {
        let mut index = index();
        for order in [Order::Best, Order::Newest, Order::Cheapest] {
            let mut asked = Query { order, most: 2, ..query("") };
            let mut seen = Vec::new();
            loop {
                let found = index.find(&asked);
                seen.extend(found.items);
                let Some(next) = found.next else { break };
                asked.after = Some(next.to_string().parse().unwrap());
                // A new, expensive item sorts before or after the cursor, but must cause no repeats
                // or gaps.
                index.insert(&item(100 + seen.len() as u64, "New", "", 90_000));
            }
            let old = seen.iter().filter(|id| **id < 100);
            let mut sorted: Vec<u64> = old.copied().collect();
            sorted.sort_unstable();
            assert_eq!(sorted, [1, 2, 3, 4, 5], "{order:?}: {seen:?}");
            for id in 100..110 {
                index.remove(&item(id, "New", "", 90_000));
            }
        }
    }

    #[test]
    fn prices_and_categories_narrow_the_page_and_are_counted() {
        let index = index();
        let found = index.find(&Query {
            price: 1_000..=5_000,
            category: Some(Category::Fashion),
            ..query("")
        });
        assert_eq!(found.items, [4, 1]);
        let counts: Vec<_> = found.counts.into_iter().collect();
        assert_eq!(counts, [(Category::Electronics, 1), (Category::Fashion, 2)]);
    }

    #[test]
    fn what_was_removed_leaves_nothing_behind() {
        let mut index = index();
        index.remove(&item(1, "Desk lamp", "Warm light, made of oak", 4_000));
        assert_eq!(index.find(&query("desk")).items, [2]);
        assert!(!index.words.contains_key("warm"));
        assert_eq!(index.named("desk", None), [2]);
        // The last one of its kind.
        index.remove(&item(3, "Caf\u{e9} cups", "Six, from Dresden", 3_000));
        let counts: Vec<_> = index.find(&query("")).counts.into_iter().collect();
        assert_eq!(counts, [(Category::Fashion, 1), (Category::Others, 2)]);
    }

    #[test]
    fn a_part_of_a_name_may_end_in_a_sigma() {
        let mut index = Index::default();
        index.insert(&item(1, "\u{3a0}\u{3a1}\u{39f}\u{3a3}\u{3a6}", "", 1_000));
        assert_eq!(index.named("\u{3a1}\u{39f}\u{3a3}", None), [1]);
    }

    #[test]
    fn items_are_found_by_the_names_that_they_have_now() {
        let mut index = Index::default();
        for id in 1..10 {
            index.insert(&item(id, "Desk lamp", "", 1_000));
        }
        for id in [3, 5, 7] {
            index.remove(&item(id, "Desk lamp", "", 1_000));
            index.insert(&item(id, "Oak table", "", 1_000));
        }
        assert_eq!(index.find(&query("lamp")).items, [9, 8, 6, 4, 2, 1]);
        let either = index.find(&query("table lamp"));
        assert_eq!((either.items.len(), either.is_near), (9, true));
    }

    #[test]
    fn the_longest_words_may_have_typing_errors_as_well() {
        let word = "abcdefghijklmnopqrstuvwxyz012345";
        let mut index = Index::default();
        index.insert(&item(1, word, "", 1_000));
        for typed in [word.replace('k', "x"), word.replace('k', ""), word.replace('k', "kx")] {
            assert_eq!(index.find(&query(&typed)).items, [1], "{typed}");
        }
    }

    #[test]
    fn near_misses_are_shown_only_where_nothing_has_all_words() {
        let index = index();
        for (text, is_near) in [("oak lamp", false), ("oak zebra", true), ("", false)] {
            assert_eq!(index.find(&query(text)).is_near, is_near, "{text}");
        }
    }

    #[test]
    fn a_part_of_a_name_is_enough_in_any_case() {
        let mut index = index();
        for (part, category, items) in [
            ("", None, &[1, 2, 3, 4, 5][..]),
            (" ", Some(Category::Fashion), &[1, 4]),
            ("AMP", None, &[1, 4]),
            ("k  l", None, &[1]),
            ("desk", Some(Category::Others), &[2]),
            ("p\nl", None, &[]),
            ("light", None, &[]),
        ] {
            assert_eq!(index.named(part, category), items, "{part:?}");
        }
        // Renamed items move in the name buffer, which is compacted along the way.
        for round in 0..500 {
            let (old, new) = (format!("Lampshade {round}"), format!("Lampshade {}", round + 1));
            let was = if round == 0 { "Lampshade" } else { &*old };
            index.remove(&item(4, was, "Linen", 1_500));
            index.insert(&item(4, &new, "Linen", 1_500));
        }
        assert_eq!(index.named("lamp", None), [1, 4]);
        assert_eq!(index.named("shade 500", None), [4]);
        assert_eq!(index.named("shade 499", None), [0; 0]);
    }
}
