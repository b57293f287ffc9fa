//! Simulated shoppers, modelled on Online Boutique's load generator.
//!
//! The tasks, their weights and the think time are from `src/loadgenerator/locustfile.py` of
//! `github.com/GoogleCloudPlatform/microservices-demo` (Google LLC, Apache License 2.0).

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::browser::{Browser, Page};
use super::goods::item;
use super::pace::{Prng, Report, Times};

/// A shopper's next task, named as in the original.
#[derive(Clone, Copy, Debug)]
enum Task {
    Index,
    /// This shop has one currency, so the shopper lists all items in another order.
    SetCurrency,
    BrowseProduct,
    AddToCart,
    ViewCart,
    Checkout,
}

/// The tasks with the original's weights.
const TASKS: [(Task, u64); 6] = [
    (Task::Index, 1),
    (Task::SetCurrency, 2),
    (Task::BrowseProduct, 10),
    (Task::AddToCart, 2),
    (Task::ViewCart, 3),
    (Task::Checkout, 1),
];
/// Number of products that they browse and buy.
const PRODUCTS: u64 = 9;
/// Milliseconds between two tasks.
const PAUSE: RangeInclusive<u64> = 1_000..=10_000;
/// Concurrent sign-ups.
const TOGETHER: usize = 16;

struct Shopper {
    browser: Browser,
    products: Vec<u64>,
    prng: Prng,
    failed: u64,
}

fn task(prng: &mut Prng) -> Task {
    let all = TASKS.iter().flat_map(|(task, weight)| (0..*weight).map(|_| *task));
    prng.pick(&all.collect::<Vec<_>>())
}

async fn sign_up(web: &str, name: &str) -> Result<Browser> {
    let mut browser = Browser::open(web).await?;
    // Each run has its own accounts.
    let run = std::process::id();
    let fields = format!("name={name}+{run}&password=long+enough");
    let status = browser.post("/sign-up", &fields).await?.status;
    ensure!(status == 200, "cannot sign up: status {status}");
    browser.took.clear();
    Ok(browser)
}

/// Lists the products in the web shop, which does not sell the items of `bench fill`.
async fn list_products(web: &str) -> Result<Vec<u64>> {
    let mut seller = sign_up(web, "seller").await?;
    seller.post("/desk", "").await?;
    let mut products = Vec::new();
    for number in 0..PRODUCTS {
        let item = item(number);
        // The generated texts are letters, digits and spaces.
        let fields = format!(
            "name={}&description={}&category=Others&price={}&quantity={}",
            item.product_name,
            item.description,
            item.price_cents / 100,
            item.quantity
        );
        let page = seller.post("/desk/new", &fields.replace(' ', "+")).await?;
        let id = page.between("href=\"/desk/items/", "\"");
        let id = id.with_context(|| format!("cannot list an item: status {}", page.status))?;
        products.push(id.parse()?);
    }
    Ok(products)
}

impl Shopper {
    async fn join(web: String, number: u64, products: Vec<u64>) -> Result<Self> {
        Ok(Self {
            browser: sign_up(&web, &format!("shopper+{number}")).await?,
            products,
            prng: Prng(number),
            failed: 0,
        })
    }

    fn check(&mut self, page: Page) -> Page {
        self.failed += u64::from(page.status != 200);
        page
    }

    async fn look(&mut self, path: &str) -> Result<Page> {
        let page = self.browser.get(path).await?;
        Ok(self.check(page))
    }

    async fn add_to_cart(&mut self) -> Result<Page> {
        let product = self.prng.pick(&self.products);
        self.look(&format!("/items/{product}")).await?;
        let quantity = self.prng.below(10) + 1;
        let fields = format!("item={product}&quantity={quantity}");
        let cart = self.browser.post("/cart", &fields).await?;
        Ok(self.check(cart))
    }

    async fn act(&mut self, task: Task) -> Result<Page> {
        match task {
            Task::Index => self.look("/").await,
            Task::SetCurrency => self.look("/?by=new").await,
            Task::BrowseProduct => {
                let product = self.prng.pick(&self.products);
                self.look(&format!("/items/{product}")).await
            }
            Task::AddToCart => self.add_to_cart().await,
            Task::ViewCart => self.look("/cart").await,
            Task::Checkout => {
                let cart = self.add_to_cart().await?;
                let key = cart.between("name=\"key\" value=\"", "\"");
                let key = key.context("cannot check out the cart")?;
                let shown = cart.between("name=\"shown\" value=\"", "\"");
                let shown = shown.context("cannot check out the cart")?;
                let fields = format!("key={key}&shown={shown}&address=1+Quay&pay=&coupon=");
                let order = self.browser.post("/cart/order", &fields).await?;
                Ok(self.check(order))
            }
        }
    }

    async fn shop(mut self, end: Instant) -> Result<Times> {
        // Stagger the shoppers' start times.
        let first = self.prng.below(*PAUSE.end());
        sleep(Duration::from_millis(first)).await;
        self.act(Task::Index).await?;
        while Instant::now() < end {
            let next = task(&mut self.prng);
            self.act(next).await?;
            let pause = PAUSE.start() + self.prng.below(PAUSE.end() - PAUSE.start());
            sleep(Duration::from_millis(pause)).await;
        }
        Ok(Times { took: self.browser.took, failed: self.failed })
    }
}

pub(super) async fn run(web: &str, count: u64, length: Duration) -> Result<Report> {
    let products = list_products(web).await?;
    let mut joining = JoinSet::new();
    let mut shoppers = Vec::new();
    for number in 0..count {
        if joining.len() == TOGETHER
            && let Some(joined) = joining.join_next().await
        {
            shoppers.push(joined??);
        }
        joining.spawn(Shopper::join(web.to_owned(), number, products.clone()));
    }
    while let Some(joined) = joining.join_next().await {
        shoppers.push(joined??);
    }
    let begin = Instant::now();
    let end = begin.checked_add(length).context("--seconds is too long")?;
    let mut all = JoinSet::new();
    for shopper in shoppers {
        all.spawn(shopper.shop(end));
    }
    let mut times = Times::default();
    while let Some(done) = all.join_next().await {
        times.add(done??);
    }
    times.report(begin.elapsed())
}
