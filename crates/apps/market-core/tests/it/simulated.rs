//! Several servers on one database, in virtual time: transactions are delayed, replies lost and
//! servers killed, and buyers retry until they get a reply. In the end the audit must pass, and
//! every reply must match the stored orders.

use core::fmt::Write as _;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use expect_test::expect_file;
use market_core::delivery::cancel;
use market_core::order::{Method, Order, OrderId, Purchase, Wanted, buy};
use market_core::payment::{Event, Message, on_message};
use market_core::{Action, Batcher, Loaded, Moment, Party, Refusal, request};
use sim::EventQueue;
use stdx::{Fingerprint, Instant, Prng};

use crate::database::Database;

const SERVERS: usize = 3;
const ITEMS: u64 = 4;
const UNITS: i64 = 60;
const BUYERS: u64 = 200;

enum Happening {
    /// A buyer sends a request: the buyer and the server's index.
    Ask(u64, usize),
    /// An action reaches the database.
    Act(usize, u64, Action, Reply),
    /// Its answer reaches the server.
    Answered(usize, u64, Answer),
    Kill(usize),
}

/// The fate of a reply.
#[derive(Clone, Copy, PartialEq)]
enum Reply {
    Comes,
    Lost,
}

enum Answer {
    Loaded(Vec<Loaded>),
    Written(Vec<u64>),
    Conflict(Vec<Loaded>),
    Unknown,
}

type Answers = Arc<Mutex<BTreeMap<u64, Result<Order, Refusal>>>>;

struct World {
    prng: Prng,
    now: Instant,
    events: EventQueue<Happening>,
    database: Database,
    desks: Vec<(Batcher, u64, bool)>,
    incarnations: u64,
    answers: Answers,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            prng: Prng::from_seed(seed),
            now: Instant::EPOCH,
            events: EventQueue::new(),
            database: Database::default(),
            desks: Vec::new(),
            incarnations: 0,
            answers: Answers::default(),
        };
        for _ in 0..SERVERS {
            let desk = world.desk();
            world.desks.push(desk);
        }
        world
    }

    fn desk(&mut self) -> (Batcher, u64, bool) {
        self.incarnations += 1;
        (Batcher::new(&format!("life-{}", self.incarnations)), self.incarnations, false)
    }

    fn date(&self) -> Moment {
        Moment::from_millis(1_766_000_000_000 + self.now.as_nanos() / 1_000_000)
    }

    fn soon(&mut self) -> Instant {
        let delay = self.prng.duration(Duration::from_micros(200)..Duration::from_millis(8));
        self.now.after(delay)
    }

    fn ask(&mut self, buyer: u64, server: usize) {
        if self.answers.lock().unwrap().contains_key(&buyer) {
            return;
        }
        let (party, wanted) = wish(buyer);
        let purchase = Purchase {
            buyer: party.clone(),
            request: "once".to_owned(),
            wanted,
            coupon: None,
            method: if buyer.is_multiple_of(3) {
                Method::Later { provider: "demo".into(), patience: Duration::from_secs(60) }
            } else {
                Method::Direct
            },
        };
        let answers = Arc::clone(&self.answers);
        let rule = move |txn: &mut market_core::Transaction<'_>| {
            let order = buy(txn, &purchase)?;
            if buyer.is_multiple_of(7) {
                cancel(txn, &party, &(party.clone(), order.id.clone()))?;
            } else if buyer.is_multiple_of(3) {
                let message = Message {
                    provider: "demo".into(),
                    reference: format!("p{buyer}").into(),
                    event: Event::Paid,
                    amount: order.total(),
                };
                on_message(txn, &(party.clone(), order.id.clone()), &message)?;
            }
            Ok(order)
        };
        let answer = move |outcome| {
            answers.lock().unwrap().entry(buyer).or_insert(outcome);
        };
        self.desks[server].0.push(request(rule, answer));
        // A buyer without a reply asks another server.
        let again = self.now.after(Duration::from_millis(200));
        self.events.push(again, Happening::Ask(buyer, (server + 1) % SERVERS));
        self.wake(server);
    }

    fn wake(&mut self, server: usize) {
        let date = self.date();
        let (desk, _, is_busy) = &mut self.desks[server];
        if *is_busy {
            return;
        }
        if let Some(action) = desk.next(date) {
            *is_busy = true;
            self.send(server, action);
        }
    }

    fn send(&mut self, server: usize, action: Action) {
        let incarnation = self.desks[server].1;
        let mut at = self.soon();
        let mut reply = Reply::Comes;
        if matches!(action, Action::Commit(_)) && self.prng.chance(1, 12) {
            reply = Reply::Lost;
            // The server times out before or long after the execution, or there is no execution.
            let unknown = self.now.after(Duration::from_millis(20));
            let answer = Happening::Answered(server, incarnation, Answer::Unknown);
            self.events.push(unknown, answer);
            if self.prng.chance(1, 3) {
                return;
            }
            at = at.after(self.prng.duration(Duration::ZERO..Duration::from_millis(60)));
        }
        self.events.push(at, Happening::Act(server, incarnation, action, reply));
    }

    fn step(&mut self, event: Happening) {
        match event {
            Happening::Ask(buyer, server) => self.ask(buyer, server),
            Happening::Act(server, incarnation, action, reply) => {
                let answer = match &action {
                    Action::Load(keys) => Answer::Loaded(self.database.load(keys)),
                    Action::Commit(commit) => match self.database.commit(commit) {
                        Ok(versions) => Answer::Written(versions),
                        Err(read_back) => Answer::Conflict(read_back),
                    },
                };
                if reply == Reply::Comes {
                    let at = self.soon();
                    self.events.push(at, Happening::Answered(server, incarnation, answer));
                }
            }
            Happening::Answered(server, incarnation, answer) => {
                let (desk, current, is_busy) = &mut self.desks[server];
                if *current != incarnation {
                    return;
                }
                *is_busy = false;
                let next = match answer {
                    Answer::Loaded(loaded) => desk.on_loaded(loaded),
                    Answer::Written(versions) => {
                        desk.on_written(&versions);
                        None
                    }
                    Answer::Conflict(read_back) => desk.on_conflict(read_back),
                    Answer::Unknown => desk.on_unknown(),
                };
                match next {
                    Some(action) => {
                        *is_busy = true;
                        self.send(server, action);
                    }
                    None => self.wake(server),
                }
            }
            Happening::Kill(server) => self.desks[server] = self.desk(),
        }
    }
}

fn wish(buyer: u64) -> (Party, Vec<Wanted>) {
    let party = Party::account(&format!("b{buyer}"));
    let wanted = |item, quantity| Wanted { item, quantity, seen: None };
    // Some name an item twice: both draw on one stock.
    let item = 1 + buyer % ITEMS;
    let lines = vec![wanted(item, 1), wanted(1 + (buyer / 2) % ITEMS, 1)];
    (party, lines)
}

/// Returns a fingerprint of the final database.
fn run(seed: u64) -> Fingerprint {
    let mut world = World::new(seed);
    let mut shop = crate::database::Market::new();
    for item in 0..ITEMS {
        shop.sell(&Party::account("shop"), &format!("item {item}"), UNITS);
    }
    world.database = shop.database;
    for buyer in 0..BUYERS {
        let at = world.prng.duration(Duration::ZERO..Duration::from_secs(1));
        let server = world.prng.index(SERVERS);
        world.events.push(Instant::EPOCH.after(at), Happening::Ask(buyer, server));
    }
    for _ in 0..6 {
        let at = world.prng.duration(Duration::ZERO..Duration::from_secs(1));
        let server = world.prng.index(SERVERS);
        world.events.push(Instant::EPOCH.after(at), Happening::Kill(server));
    }
    while let Some((at, event)) = world.events.pop() {
        world.now = at;
        assert!(at < Instant::EPOCH.after(Duration::from_secs(60)), "seed {seed} doesn't end");
        world.step(event);
    }
    let report = world.database.audit(world.date());
    assert_eq!(report.findings, [""; 0], "seed {seed}");
    assert_eq!(report.sold + report.stock, report.listed, "seed {seed}");
    let answers = world.answers.lock().unwrap();
    assert_eq!(answers.len() as u64, BUYERS, "seed {seed}");
    let mut sold = 0;
    for (buyer, answer) in answers.iter() {
        let (party, _) = wish(*buyer);
        let id = (party.clone(), OrderId::of(&party, "once"));
        let found: Option<Order> = world.database.get(&id);
        // A buyer who retried may get a refusal, although the first attempt succeeds later.
        assert!(answer.is_err() || found.is_some(), "seed {seed}, buyer {buyer}: {answer:?}");
        if found.is_some() && !buyer.is_multiple_of(7) {
            sold += 2;
        }
    }
    assert_eq!(report.sold, sold, "seed {seed}");
    assert!(sold > 0 && sold <= UNITS * i64::try_from(ITEMS).unwrap());
    Fingerprint::of(format!("{:?}{answers:?}", world.database.records).as_bytes())
}

#[test]
fn servers_that_sell_the_same_goods_never_oversell_or_repeat() {
    for seed in 0..60 {
        run(seed);
    }
}

/// After an intended change: `cargo xtask bless -p market-core`.
#[test]
fn drawn_markets_go_as_they_went() {
    let mut page = String::new();
    for seed in 0..8 {
        writeln!(page, "seed {seed}: {}", run(seed)).unwrap();
    }
    expect_file!["../testdata/unchanged.txt"].assert_eq(&page);
}
