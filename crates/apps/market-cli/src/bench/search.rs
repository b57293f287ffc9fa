//! Search load over the generated items.

use anyhow::Result;

use super::browser::Browser;
use super::goods::{MAKERS, THINGS, word};
use super::pace::{self, Pace, Prng, Report, Worker};

/// Searches in flight: in the closed-loop run, and at a fixed rate.
const CLOSED: usize = 4;
const OPEN: usize = 64;

struct SearchWorker {
    browser: Browser,
    /// The next page of the last search.
    more: Option<String>,
}

/// The nth query: all items, the newest, words, prefixes, typos and price ranges.
fn asked(number: u64) -> String {
    let mut prng = Prng(number);
    let thing = prng.pick(THINGS);
    let maker = word(prng.below(MAKERS));
    // Transpose two letters.
    let typo = [&maker[..1], &maker[2..3], &maker[1..2], &maker[3..]].concat();
    match number % 10 {
        0 => "/".to_owned(),
        1 => format!("/?q={thing}"),
        2 => format!("/?q={thing}s"),
        3 => format!("/?q=small+oak+{thing}"),
        4 => format!("/?q={}", &thing[..3]),
        5 => format!("/?q={maker}+{thing}"),
        6 => format!("/?q={typo}"),
        7 => format!("/?q=a+{thing}+by+{maker}+for+the+garden"),
        8 => format!("/?q={thing}&in=Fashion&from=10&to=400&by=cheap"),
        _ => "/?by=cheap".to_owned(),
    }
}

impl Worker for SearchWorker {
    async fn act(&mut self, number: u64) -> bool {
        let more = self.more.take().filter(|_| number.is_multiple_of(4));
        let path = more.unwrap_or_else(|| asked(number));
        let Ok(page) = self.browser.get(&path).await else {
            return false;
        };
        self.more = page.between("rel=\"next\" href=\"", "\"");
        page.status == 200 && page.text.contains("class=\"card\"")
    }
}

pub(super) async fn run(web: &str, pace: &Pace) -> Result<Report> {
    let mut workers = Vec::new();
    for _ in 0..if pace.rate.is_some() { OPEN } else { CLOSED } {
        let browser = Browser::open(web).await?;
        let more = None;
        workers.push(SearchWorker { browser, more });
    }
    pace::run(workers, pace).await
}
