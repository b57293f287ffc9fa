//! The seeded choice of arguments and of RESP pipelines.
//!
//! Templates are dealt from shuffled decks, one deck per way of sending a command, so one run sends
//! every command in every way that it allows.

use bytes::Bytes;
use kv_core::{digest, hash_slot};
use stdx::Prng;

use super::model::{Model, now_ms};
use super::table::{CommandTable, EXTENDED, FAILING, PORTABLE, Request, SERVER, UNQUEUED, words};

/// Few keys, so that commands collide; some share a slot, and one is not text.
pub(super) const KEYS: [&[u8]; 9] =
    [b"a", b"b", b"c", b"d", b"e", b"{a}1", b"{a}2", b"{b}1", b"\xff\0 z"];
const VALUES: [&str; 7] = ["", "1", "-7", "10.5", "word", "9223372036854775807", "p\r\nq"];
const NUMBERS: [&str; 6] = ["0", "1", "-1", "3", "-4", "x"];

/// Texts at the edges of what counts as an integer or a float, separated by `|`.
const UNUSUAL_VALUES: &str = "0|-0|+5| 5|5 |007|.5|5.|0.1|1e3|3.0e2|1e-7|1e17|1e18|-1e-18|1e400\
    |1e5000|1e-5000|inf|-inf|nan|0x1A|0x.8p3|9223372036854775806|9223372036854775808\
    |-9223372036854775808|99999999999999999999|1.000000000000000001|0.30000000000000004\
    |123456789.987654321|3.14159265358979323846264338327950288";
const UNUSUAL_NUMBERS: &str = "|100|9223372036854775807|-9223372036854775807|-9223372036854775808";

/// Key counts on both sides of the limit for reads that share a batch with writes.
const MANY: [usize; 4] = [63, 64, 65, 130];

/// What may happen between `WATCH` and `MULTI`.
const INTERFERING: [&str; 6] = ["SET K V", "DEL K", "INCR K", "GET K", "RENAME K K", "PERSIST K"];

/// How a deck's commands are sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Mode {
    Alone,
    Pipeline,
    Multi,
    Fenced,
    Once,
    /// Inside `MULTI`, with both prefixes on `EXEC`, or one of them.
    GuardedMulti,
}

struct Deck {
    mode: Mode,
    is_portable: bool,
    templates: Vec<&'static str>,
}

#[derive(Clone, Debug)]
pub(super) struct Pipeline {
    pub(super) requests: Vec<Request>,
    /// Whether Redis must give the same replies.
    pub(super) is_portable: bool,
}

pub(super) struct Generator {
    pub(super) prng: Prng,
    /// It is part of each idempotency key, because saved replies outlast the flush between runs.
    seed: u64,
    decks: Vec<Deck>,
    /// Counts the deadlines and idempotency keys, to make each unique.
    serial: u64,
    /// Earlier requests under an idempotency key.
    retries: Vec<Vec<Request>>,
}

impl Generator {
    pub(super) fn new(seed: u64, table: &CommandTable) -> Self {
        let mut prng = Prng::from_seed(seed);
        let mut decks = Vec::new();
        let all = [EXTENDED, SERVER, FAILING, UNQUEUED];
        for (mode, is_portable, lists) in [
            (Mode::Alone, true, &[PORTABLE][..]),
            (Mode::Alone, false, &all),
            (Mode::Pipeline, true, &[PORTABLE, PORTABLE]),
            (Mode::Pipeline, false, &[PORTABLE, EXTENDED, SERVER, FAILING, UNQUEUED]),
            (Mode::Multi, true, &[PORTABLE]),
            (Mode::Multi, false, &[PORTABLE, EXTENDED, SERVER, FAILING]),
            (Mode::Fenced, false, &[PORTABLE, EXTENDED]),
            (Mode::Once, false, &[PORTABLE, EXTENDED]),
            (Mode::GuardedMulti, false, &[PORTABLE, EXTENDED]),
        ] {
            let mut templates: Vec<_> = lists.iter().flat_map(|it| it.split('|')).collect();
            if matches!(mode, Mode::Fenced | Mode::Once) {
                // Invalid arguments are rejected before the prefixes are evaluated.
                templates.retain(|it| table.find(&words(it)).unwrap().is_write && !is_invalid(it));
                templates.extend(["INCRBY K 3", "DECRBY K 3", "INCRBYFLOAT K 0.5"]);
            }
            prng.shuffle(&mut templates);
            decks.push(Deck { mode, is_portable, templates });
        }
        Self { prng, seed, decks, serial: 0, retries: Vec::new() }
    }

    /// The next pipeline, until all decks are dealt.
    pub(super) fn pipeline(&mut self, model: &Model, table: &CommandTable) -> Option<Pipeline> {
        if !self.retries.is_empty() && self.prng.chance(1, 10) {
            return Some(Pipeline {
                requests: self.prng.choose(&self.retries)?.clone(),
                is_portable: false,
            });
        }
        let cards = self.decks.iter().enumerate();
        let cards: Vec<_> = cards.flat_map(|(at, it)| vec![at; it.templates.len()]).collect();
        let deck = &mut self.decks[*self.prng.choose(&cards)?];
        let (mode, is_portable) = (deck.mode, deck.is_portable);
        let count = match mode {
            Mode::Alone => 1,
            _ => 2 + self.prng.index(8),
        };
        let mut templates = deck.templates.split_off(deck.templates.len().saturating_sub(count));
        // Most commands do little on a missing key.
        if mode != Mode::Alone && model.records.len() < KEYS.len() / 2 {
            templates.insert(0, "MSET K V K V K V K V K V");
        }
        let mut requests: Vec<_> = templates.iter().map(|it| self.fill(it, model)).collect();
        match mode {
            Mode::Alone => {}
            Mode::Pipeline => self.add_wrong_arity(&mut requests, table),
            Mode::Multi => requests = self.transaction(requests, model, table),
            Mode::Fenced | Mode::Once => requests = self.guard_each(requests, mode, model),
            Mode::GuardedMulti => requests = self.guarded_transaction(requests, model),
        }
        Some(Pipeline { requests, is_portable })
    }

    /// Sometimes repeats a data command with one argument too few or too many.
    fn add_wrong_arity(&mut self, requests: &mut Vec<Request>, table: &CommandTable) {
        let at = self.prng.index(requests.len());
        let mut request = requests[at].clone();
        let Some(command) = table.find(&request).filter(|it| it.is_data) else {
            return;
        };
        let count = usize::try_from(command.arity.abs()).unwrap();
        let is_subcommand = command.name.contains('|');
        if command.arity > 0 && self.prng.chance(1, 4) {
            request.push("x".into());
        } else if count > 1 + usize::from(is_subcommand) && self.prng.chance(1, 4) {
            request.truncate(count - 1);
        } else {
            return;
        }
        requests.insert(at, request);
    }

    fn transaction(
        &mut self,
        mut commands: Vec<Request>,
        model: &Model,
        table: &CommandTable,
    ) -> Vec<Request> {
        let mut requests = Vec::new();
        // A failing attempt comes first, so that every template also runs.
        if self.prng.chance(1, 2) {
            let mut doomed = commands.clone();
            self.add_wrong_arity(&mut doomed, table);
            let is_aborted = doomed.len() > commands.len();
            let end = if is_aborted { "EXEC" } else { "DISCARD" };
            requests.extend([vec![words("MULTI")], doomed, vec![words(end)]].concat());
        }
        if self.prng.chance(1, 2) {
            requests.extend(self.watch(model));
            requests.extend([words("MULTI"), self.fill("APPEND K V", model), words("EXEC")]);
        }
        if self.prng.chance(1, 8) {
            commands.insert(0, words("MULTI"));
        }
        [requests, vec![words("MULTI")], commands, vec![words("EXEC")]].concat()
    }

    fn watch(&mut self, model: &Model) -> Vec<Request> {
        let interfering = *self.prng.choose(&INTERFERING).unwrap();
        vec![self.fill("WATCH K K K", model), self.fill(interfering, model)]
    }

    fn guard_each(&mut self, commands: Vec<Request>, mode: Mode, model: &Model) -> Vec<Request> {
        let mut requests = Vec::new();
        for command in commands {
            let is_both = self.prng.chance(1, 4);
            let (once, fence) = (mode == Mode::Once || is_both, mode == Mode::Fenced || is_both);
            let request = [self.prefixes(once, fence, model), command].concat();
            if once && self.remember(vec![request.clone()]) && self.prng.chance(1, 2) {
                requests.push(request.clone());
            }
            requests.push(request);
        }
        requests
    }

    fn guarded_transaction(&mut self, mut commands: Vec<Request>, model: &Model) -> Vec<Request> {
        // The reply of a read-only transaction need not be saved.
        let at = self.prng.index(commands.len() + 1);
        commands.insert(at, self.fill("APPEND K V", model));
        let (once, fence) = [(true, false), (false, true), (true, true)][self.prng.index(3)];
        let exec = [self.prefixes(once, fence, model), words("EXEC")].concat();
        let transaction = [vec![words("MULTI")], commands, vec![exec]].concat();
        let mut requests = match self.prng.chance(1, 2) {
            true => self.watch(model),
            false => Vec::new(),
        };
        requests.extend_from_slice(&transaction);
        // The retry of a client that has lost its connection, and with it the `WATCH`.
        if once && self.remember(transaction.clone()) && self.prng.chance(1, 2) {
            requests.extend(transaction);
        }
        requests
    }

    /// Keeps requests for a later retry, unless running them twice compares equal deadlines.
    fn remember(&mut self, requests: Vec<Request>) -> bool {
        let compares = requests.iter().flatten().any(|it| it == "GT" || it == "LT");
        self.retries.extend((!compares).then_some(requests));
        !compares
    }

    fn prefixes(&mut self, once: bool, fence: bool, model: &Model) -> Request {
        let mut prefixes = Vec::new();
        if once {
            prefixes.push(vec!["KONTIKI.ONCE".into(), self.unique_name()]);
        }
        if fence {
            prefixes.push(self.fill("KONTIKI.FENCE lock FENCE", model));
        }
        self.prng.shuffle(&mut prefixes);
        prefixes.concat()
    }

    /// Replaces the placeholders of a template.
    fn fill(&mut self, template: &str, model: &Model) -> Request {
        let mut request = Vec::new();
        for word in template.split(' ') {
            let text = match word {
                "K" => {
                    request.push(self.key());
                    continue;
                }
                "V" => {
                    request.push(self.value());
                    continue;
                }
                "K.." | "P.." => {
                    for (nth, key) in self.many_keys().into_iter().enumerate() {
                        request.push(key);
                        request.extend((word == "P..").then(|| nth.to_string().into()));
                    }
                    continue;
                }
                "N" => self.choose(&NUMBERS, UNUSUAL_NUMBERS).to_owned(),
                "D" => format!("{:016x}", digest(&self.value())),
                "SLOT" => hash_slot(&self.key()).to_string(),
                "T" => (self.ttl_ms() / 1_000).to_string(),
                "MS" => self.ttl_ms().to_string(),
                "@T" => ((now_ms() + self.ttl_ms()) / 1_000).to_string(),
                "@MS" => (now_ms() + self.ttl_ms()).to_string(),
                "FENCE" => self.fencing_token(model).to_string(),
                "OWNER" => format!("owner-{}", self.prng.below(2)),
                literal => literal.to_owned(),
            };
            request.push(text.into());
        }
        request
    }

    pub(super) fn key(&mut self) -> Bytes {
        Bytes::from_static(self.prng.choose(&KEYS).unwrap())
    }

    pub(super) fn many_keys(&mut self) -> Vec<Bytes> {
        let count = *self.prng.choose(&MANY).unwrap();
        let tag = *self.prng.choose(&["k", "{a}k"]).unwrap();
        let mut keys: Vec<_> = (1..count).map(|nth| format!("{tag}{nth}").into()).collect();
        keys.push(self.key());
        keys
    }

    pub(super) fn value(&mut self) -> Bytes {
        Bytes::from(self.choose(&VALUES, UNUSUAL_VALUES))
    }

    /// Mostly one of the few usual texts, so that comparisons of values often hold.
    fn choose(&mut self, usual: &[&'static str], unusual: &'static str) -> &'static str {
        let unusual: Vec<_> = unusual.split('|').collect();
        let texts = if self.prng.chance(1, 3) { &unusual } else { usual };
        self.prng.choose(texts).unwrap()
    }

    /// A whole number of hours that no earlier call returned, so the order of two deadlines does
    /// not depend on timing.
    pub(super) fn ttl_ms(&mut self) -> i64 {
        self.serial += 1;
        i64::try_from(self.serial * 7_919 % 100_003 + 1).unwrap() * 3_600_000
    }

    pub(super) fn unique_name(&mut self) -> Bytes {
        self.serial += 1;
        format!("token-{}-{}", self.seed, self.serial).into()
    }

    /// Mostly the latest fencing token; otherwise an older one, or one that was never issued.
    pub(super) fn fencing_token(&mut self, model: &Model) -> u64 {
        let token = match self.prng.below(8) {
            0 => None,
            1 => self.prng.choose(&model.fencing_tokens),
            _ => model.fencing_tokens.last(),
        };
        token.copied().unwrap_or(99)
    }
}

/// Whether a template can have arguments that are wrong whatever the data.
fn is_invalid(template: &str) -> bool {
    let ends = [" N", "NX XX", "EX 0", "-1 V", "MSET K V K", "FLOAT K V"];
    ends.iter().any(|end| template.ends_with(end))
}
