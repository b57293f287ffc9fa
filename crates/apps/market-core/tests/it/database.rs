//! An in-memory database, and a market on it without networking.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, sync_channel};

use market_core::audit::{Audit, Report};
use market_core::goods::{Category, Goods};
use market_core::notice::Notice;
use market_core::{
    Action, Batcher, Commit, Currency, Entity, Halt, Key, Loaded, Moment, Money, Party, Refusal,
    Transaction, decode, request,
};

/// Records whose versions are never reused.
#[derive(Clone, Debug, Default)]
pub(crate) struct Database {
    pub(crate) records: BTreeMap<String, (Vec<u8>, u64)>,
    versions: u64,
}

impl Database {
    pub(crate) fn load(&self, keys: &[Key]) -> Vec<Loaded> {
        let found = keys
            .iter()
            .map(|key| Loaded { key: key.clone(), found: self.records.get(key.as_str()).cloned() });
        found.collect()
    }

    /// Executes a transaction. On a conflict, returns the current records if it asks for them.
    pub(crate) fn commit(&mut self, commit: &Commit) -> Result<Vec<u64>, Vec<Loaded>> {
        let holds = commit.compare.iter().all(|(key, version)| {
            let found = self.records.get(key.as_str());
            found.map_or(0, |(_, version)| *version) == *version
        });
        if !holds {
            let keys: Vec<Key> = commit.compare.iter().map(|(key, _)| key.clone()).collect();
            return Err(if commit.read_back { self.load(&keys) } else { Vec::new() });
        }
        let mut versions = Vec::new();
        for (key, value) in &commit.put {
            self.versions += 1;
            versions.push(self.versions);
            let record = (value.clone(), self.versions);
            self.records.insert(key.as_str().to_owned(), record);
        }
        for key in &commit.delete {
            self.records.remove(key.as_str());
        }
        Ok(versions)
    }

    pub(crate) fn get<E: Entity>(&self, id: &E::Id) -> Option<E> {
        let key = E::key(id);
        let (bytes, _) = self.records.get(key.as_str())?;
        Some(decode(key.as_str(), bytes).unwrap())
    }

    /// The records with this key prefix.
    pub(crate) fn begin_with(&self, prefix: &str) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        let found = self.records.range(prefix.to_owned()..);
        let found = found.take_while(move |(key, _)| key.starts_with(prefix));
        found.map(|(key, (bytes, _))| (key, bytes))
    }

    pub(crate) fn notices(&self, party: &Party) -> Vec<Notice> {
        let prefix = Notice::prefix(party);
        let records = self.begin_with(&prefix);
        records.flat_map(|(key, bytes)| Notice::read(key, bytes).unwrap()).collect()
    }

    pub(crate) fn audit(&self, now: Moment) -> Report {
        let mut audit = Audit::default();
        for (key, (bytes, _)) in &self.records {
            audit.add(key, bytes);
        }
        audit.finish(now)
    }
}

/// A market with one server.
#[derive(Debug)]
pub(crate) struct Market {
    pub(crate) database: Database,
    pub(crate) desk: Batcher,
    pub(crate) now: Moment,
    /// The round trips that [`Self::settle`] has spent on reading.
    pub(crate) loads: usize,
}

impl Market {
    pub(crate) fn new() -> Self {
        Self {
            database: Database::default(),
            desk: Batcher::new("one"),
            loads: 0,
            now: Moment::from_millis(1_766_000_000_000),
        }
    }

    /// Submits a request, which [`Self::settle`] answers.
    pub(crate) fn ask<T: Send + 'static>(
        &mut self,
        rule: impl FnMut(&mut Transaction<'_>) -> Result<T, Halt> + Send + 'static,
    ) -> Receiver<Result<T, Refusal>> {
        let (sender, receiver) = sync_channel(1);
        self.desk.push(request(rule, move |answer| sender.send(answer).unwrap()));
        receiver
    }

    /// Processes all pending requests.
    pub(crate) fn settle(&mut self) {
        while let Some(mut action) = self.desk.next(self.now) {
            loop {
                let next = match &action {
                    Action::Load(keys) => {
                        self.loads += 1;
                        self.desk.on_loaded(self.database.load(keys))
                    }
                    Action::Commit(commit) => match self.database.commit(commit) {
                        Ok(versions) => {
                            self.desk.on_written(&versions);
                            None
                        }
                        Err(read_back) => self.desk.on_conflict(read_back),
                    },
                };
                match next {
                    Some(next) => action = next,
                    None => break,
                }
            }
        }
    }

    pub(crate) fn run<T: Send + 'static>(
        &mut self,
        rule: impl FnMut(&mut Transaction<'_>) -> Result<T, Halt> + Send + 'static,
    ) -> Result<T, Refusal> {
        let answer = self.ask(rule);
        self.settle();
        answer.recv().unwrap()
    }

    /// Lists an item for 10.00.
    pub(crate) fn sell(&mut self, seller: &Party, name: &str, quantity: i64) -> u64 {
        let (seller, goods) = (seller.clone(), goods(name, quantity, 1_000));
        self.run(move |txn| market_core::goods::sell(txn, &seller, &goods)).unwrap()
    }

    pub(crate) fn assert_sound(&self) -> Report {
        let report = self.database.audit(self.now);
        assert_eq!(report.findings, [""; 0]);
        assert_eq!(report.sold + report.stock, report.listed);
        report
    }
}

pub(crate) fn goods(name: &str, quantity: i64, cents: i64) -> Goods {
    Goods {
        name: name.to_owned(),
        category: Category::Electronics,
        description: String::new(),
        quantity,
        price: Money::new(cents, Currency::USD),
    }
}

pub(crate) fn party(number: u16) -> Party {
    Party::at(&format!("127.0.0.1:{number}")).unwrap()
}
