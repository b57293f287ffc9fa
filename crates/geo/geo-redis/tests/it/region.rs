//! A replica with one Redis connection, whose writes replicate only on demand.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use geo_core::{
    Absence, Change, Down, Horizon, Identity, Incarnation, Key, Origin, Replica, Space, Time,
    Vector,
};
use geo_redis::{
    Cursors, DEFAULT_USER, Keyspace, Login, Pipeline, Proof, Reclaimer, Route, Session, Settings,
    Staged, View,
};
use resp::{Decoder, Encoder, Limits, Protocol, Value, ValueDecoder, encode_request};

pub(crate) const START_MS: u64 = 1_800_000_000_000;

pub(crate) struct Region {
    pub(crate) replica: Replica,
    /// Its own writes, in order.
    pub(crate) log: Vec<Change>,
    /// The number of batches that it has run.
    pub(crate) batches: usize,
    cursors: Cursors,
    reclaimer: Reclaimer,
    session: Session,
}

impl Region {
    #[expect(clippy::redundant_closure_for_method_calls, reason = "a path would fix the lifetime")]
    pub(crate) fn new(number: u64) -> Self {
        let incarnation = Incarnation::new(number + 1);
        let login = Login { name: DEFAULT_USER.into(), proof: Proof::Trusted };
        let settings = Settings { has_local_conditions: true, ..Settings::default() };
        let session =
            Session::new(1, String::new(), login, Arc::default()).with_settings(Arc::new(settings));
        let mut region = Self {
            replica: Replica::new(Identity::new("r", Origin::new(incarnation, 1), number + 1, 0)),
            log: Vec::new(),
            batches: 0,
            cursors: Cursors::default(),
            reclaimer: Reclaimer::new(incarnation, 0),
            session,
        };
        assert!(!region.batch(0, |keys| keys.continue_count()));
        region
    }

    /// The version vector of all that it has.
    pub(crate) fn known(&self) -> Vector {
        self.replica.table().all().map(|row| (row.stamp.origin, row.stamp.time)).collect()
    }

    /// Runs a function as one batch, `ms` after the start, and commits its writes.
    pub(crate) fn batch<T>(&mut self, ms: u64, run: impl FnOnce(&mut Keyspace<'_>) -> T) -> T {
        let (mut staged, wall_ms) = (Staged::new(), START_MS + ms);
        let mut keys = Keyspace::new(&mut self.replica, &mut staged, &mut self.cursors, wall_ms);
        self.batches += 1;
        let result = run(&mut keys);
        for change in keys.into_changes() {
            self.replica.commit(change.clone());
            self.log.push(change);
        }
        result
    }

    /// Runs commands, separated by `;`, as one pipeline. Returns the replies in the same way.
    pub(crate) fn run(&mut self, ms: u64, commands: &str) -> String {
        if let Some(words) = commands.trim().strip_prefix("geo ") {
            return self.run_native(ms, &words.split(' ').collect::<Vec<_>>());
        }
        let mut pipeline = Pipeline::default();
        for command in commands.split(';') {
            let mut input = BytesMut::new();
            encode_request(&mut input, &command.split_whitespace().collect::<Vec<_>>());
            let mut decoder = Decoder::new(Limits::default());
            let request = decoder.decode(&input).unwrap().unwrap();
            let route = self.session.route(&request, &mut pipeline);
            if !matches!(route, Route::Queued) {
                self.drain(ms, &mut pipeline);
            }
            let mut out = Encoder::new(&mut pipeline.output, Protocol::Resp2);
            match route {
                Route::Queued => {}
                Route::Error(error) => out.error(&error),
                Route::Local(command) => {
                    let length = out.len();
                    let action = self.session.answer(command, &request, &mut out);
                    if out.len() == length {
                        out.simple(&format!("{action:?}"));
                    }
                }
            }
        }
        self.drain(ms, &mut pipeline);
        let mut decoder = ValueDecoder::new();
        let replies = std::iter::from_fn(|| decoder.decode(&mut pipeline.output).unwrap());
        let replies: Vec<String> = replies.map(|reply| show(&reply)).collect();
        assert_eq!(replies.len(), commands.split(';').count(), "{commands}");
        replies.join("; ")
    }

    /// Runs `incr` or `put` as a query actor does.
    fn run_native(&mut self, ms: u64, words: &[&str]) -> String {
        match *words {
            ["incr", key, by] => {
                let total = self.batch(ms, |keys| keys.add(key.as_bytes(), by.parse().unwrap()));
                total.unwrap().to_string()
            }
            ["put", key, text] => {
                let (wall_ms, name) = (START_MS + ms, Bytes::from(key.to_owned()));
                self.batch(ms, |keys| keys.vacate(&name, false)).unwrap();
                let view = View::new(&self.replica, wall_ms);
                let value = view.value_register(&name, text.to_owned().into());
                let key = Key { space: Space::Value, name };
                let change = self.replica.write(wall_ms, key, Some(value), Time::ZERO);
                self.replica.commit(change.clone());
                self.log.push(change);
                "OK".to_owned()
            }
            _ => panic!("{words:?}"),
        }
    }

    fn drain(&mut self, ms: u64, pipeline: &mut Pipeline) {
        while pipeline.waiting() > 0 {
            self.batch(ms, |keys| pipeline.run(keys));
            pipeline.commit();
        }
    }

    pub(crate) fn reclaim(&mut self, ms: u64, horizon_ms: u64) {
        self.reclaim_without(ms, horizon_ms, None);
    }

    /// Reclaims while a region that may have the writes of `absent` is unreachable.
    pub(crate) fn reclaim_without(&mut self, ms: u64, horizon_ms: u64, absent: Option<Vector>) {
        let present = vec![self.replica.origin().life()];
        let absent = absent.map(|shared| Absence { shared, present, ..Absence::default() });
        self.reclaim_within(ms, horizon_ms, Horizon { absent, ..Horizon::default() });
    }

    /// Reclaims the keys to which a horizon applies.
    pub(crate) fn reclaim_within(&mut self, ms: u64, horizon_ms: u64, scope: Horizon) {
        self.replica.take(Down {
            start: 1,
            number: 1,
            changes: Vec::new(),
            drops: Vec::new(),
            known: Some(Arc::new(self.known())),
            correction_ms: 0,
            confirmed: true,
        });
        while self.replica.merge(usize::MAX, |_, _| {}) {}
        let (mut reclaimer, time_ms) = (self.reclaimer.clone(), START_MS + horizon_ms);
        let horizon = Horizon { time_ms, stamps_ms: time_ms, ..scope };
        while self.batch(ms, |keys| reclaimer.step(keys, &horizon).is_behind) {}
        self.reclaimer = reclaimer;
    }

    pub(crate) fn live_registers(&self) -> usize {
        Space::ALL
            .iter()
            .filter(|it| **it != Space::Region)
            .map(|it| self.replica.table().live(*it))
            .sum()
    }
}

/// Gives every region every write.
pub(crate) fn heal(regions: &mut [&mut Region]) {
    let all: Vec<Change> = regions.iter().flat_map(|it| it.log.clone()).collect();
    for region in regions {
        all.iter().for_each(|it| drop(region.replica.commit(it.clone())));
    }
}

fn show(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Simple(text) | Value::Bulk(text) | Value::Error(text) => {
            String::from_utf8_lossy(text).into_owned()
        }
        Value::Array(items) => {
            format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}
