//! Faults against Redis keys with an expiry, drawn once the regions have converged: a clock that
//! steps, an empty region with a wrong clock, an outage, and concurrent changes of an expiry.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::sync::Arc;

use bytes::BytesMut;
use geo_core::{Access, Space, Warning};
use geo_redis::{DEFAULT_USER, Login, Pipeline, Proof, Route, Session};
use parking_lot::Mutex;
use resp::{Decoder, Limits, Value, ValueDecoder};
use sim::Violation;
use stdx::{NodeId, Prng};

use crate::disasters::{HOUR_MS, set_clock};
use crate::node::{Node, Start, members};
use crate::run::{Run, Task};

const LIFETIME: &str = "keys live as long as they were given";
const ATOMIC: &str = "transactions are seen whole";
const RECLAIMED: &str = "expired values are freed";

/// The machine of a region that joins late.
const NEWCOMER: NodeId = NodeId::new(7);

const ERRORS_MS: [i64; 5] = [HOUR_MS, -HOUR_MS, 25_000, -25_000, 10 * 365 * 24 * HOUR_MS];

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// The same for a deadline that a fast clock may have set.
const TTL_LATE: RangeInclusive<i64> = 500..=i64::MAX;

const POLL: Duration = Duration::from_millis(20);
const POLLS_MAX: usize = 3_000;

/// The time to live that is left of 600 s at the end of a fault.
const TTL_LEFT: RangeInclusive<i64> = 500..=601;

impl Run<'_> {
    pub(crate) fn check_expiry(&mut self) -> Result<(), Violation> {
        let mut prng = Prng::from_seed(self.scenario.seed ^ 0x00e8_9127);
        let mut all = members(&mut self.world);
        let first = prng.index(all.len());
        all.rotate_left(first);
        self.wait_until("the clocks agree", |run| {
            Ok(all.iter().all(|it| run.warnings(*it).is_some_and(|it| it.is_empty())))
        })?;
        self.pass(3 * SECOND)?;
        if prng.chance(2, 5) {
            return self.check_guarantees(&mut prng, &all);
        }
        match prng.below(if all.len() > 1 { 8 } else { 1 }) {
            0 => self.join_with_wrong_clock(&mut prng, all),
            1 => self.step_clock(&mut prng, &all),
            2 => self.lose_region(&all),
            3 => self.restart_in_isolation(&mut prng, &all),
            4 => self.interrupt_transfer(&mut prng, &all),
            5 => self.overload_link(&all),
            6 => self.delete_in_outage(&all),
            _ => self.race(&mut prng, &all),
        }
    }

    /// One clock steps under load, perhaps in a partition or with a restart, and is set again.
    fn step_clock(&mut self, prng: &mut Prng, all: &[NodeId]) -> Result<(), Violation> {
        self.begin_load(all)?;
        let (variant, rounds) = (prng.below(3), prng.range(1..40));
        if variant == 1 {
            self.isolate(all);
        }
        set_clock(&mut self.world, all[0], ERRORS_MS[prng.index(ERRORS_MS.len())]);
        if variant == 2 {
            self.world.crash(all[0]);
            self.start_and_catch_up(all[0])?;
        }
        self.load(&all[1..], 0..rounds)?;
        set_clock(&mut self.world, all[0], 0);
        self.load(all, rounds..rounds + 4)?;
        self.world.network_mut().heal();
        self.check_load(all, rounds + 4)
    }

    /// A region restarts with a fast clock and reaches no other, repeatedly.
    fn restart_in_isolation(&mut self, prng: &mut Prng, all: &[NodeId]) -> Result<(), Violation> {
        self.begin_load(all)?;
        let (ahead_ms, rounds) = (HOUR_MS << prng.below(16), prng.range(1..4).cast_signed());
        for round in 1..=rounds {
            self.isolate(all);
            self.world.crash(all[0]);
            set_clock(&mut self.world, all[0], ahead_ms);
            self.start_and_catch_up(all[0])?;
            self.redis(all[0], &format!("INCR n; SADD s {round}; EXPIRE n 600"))?;
            self.expect(&all[..1], "EXISTS n s; EXISTS gone", &[2..=2, 0..=0])?;
            if round == rounds || prng.below(2) == 0 {
                self.world.network_mut().heal();
                self.pass(5 * SECOND)?;
                let count = round + 1;
                let expected = [count..=count, count..=count, TTL_LATE, 0..=0];
                self.expect(&all[1..], "GET n; SCARD s; TTL n; EXISTS gone", &expected)?;
            }
        }
        Ok(())
    }

    fn join_with_wrong_clock(
        &mut self,
        prng: &mut Prng,
        mut all: Vec<NodeId>,
    ) -> Result<(), Violation> {
        self.begin_load(&all)?;
        let mut start = Start::alone(NEWCOMER, self.scenario);
        (start.joins, start.ahead_ms) = (vec![all[0]], ERRORS_MS[prng.index(ERRORS_MS.len())]);
        self.world.add_host(NEWCOMER, start);
        self.start_and_catch_up(NEWCOMER)?;
        let warning = Warning::ClockOff(NEWCOMER.get().to_string().into());
        self.wait_until("a wrong clock is reported", |run| {
            Ok(run.warnings(all[0]).is_some_and(|it| it.contains(&warning)))
        })?;
        self.load(&all, 0..10)?;
        set_clock(&mut self.world, NEWCOMER, 0);
        all.push(NEWCOMER);
        self.check_load(&all, 10)
    }

    /// The others free what expires while a region is down, but not what that region has extended.
    fn lose_region(&mut self, all: &[NodeId]) -> Result<(), Violation> {
        self.redis(all[1], "SADD old a; EXPIRE old 600; SET extended v EX 600")?;
        self.expect(all, "EXISTS extended", &[1..=1])?;
        self.isolate(all);
        self.redis(
            all[0],
            "PERSIST extended; PERSIST old; SADD set0 0; EXPIRE set0 600; PERSIST set0",
        )?;
        self.world.crash(all[0]);
        self.redis(all[1], "PEXPIRE extended 1")?;
        self.pass(10 * SECOND)?;
        for (number, region) in all[1..].iter().cycle().take(6).enumerate() {
            let strings = "SET brief# v PX 500; SET briefer# v; PEXPIRE briefer# 500";
            self.redis(*region, &strings.replace('#', &number.to_string()))?;
            let writes = "HSET hash# f v; HINCRBY hash# n 1; SADD set# 1 2 3 4 5 6; INCR hit#";
            let expiries = "PEXPIRE hash# 500; PEXPIRE set# 500; PEXPIRE hit# 500";
            let commands = format!("{writes}; {expiries}").replace('#', &number.to_string());
            self.redis(*region, &commands)?;
        }
        self.redis(all[1], "SADD old b; PEXPIRE old 1")?;
        let holds_none = |run: &mut Self, regions: &[NodeId], space, prefix: &[u8]| {
            let tables = regions.iter().filter_map(|it| run.world.act(*it, Node::tables));
            tables.flatten().all(|it| it.rows(space, prefix, None).all(|row| row.value.is_none()))
        };
        self.pass(SECOND)?;
        self.wait_until(RECLAIMED, |run| Ok(holds_none(run, &all[1..], Space::Value, b"brief")))?;
        for (space, prefix) in [
            (Space::Wish, &b"\0\xfa"[..]),
            (Space::Wish, b"\0\xfb\x04h"),
            (Space::Wish, b"\0\xfb\x08briefer"),
            (Space::Member, b"\x04set"),
            (Space::Count, b"\x04hit"),
        ] {
            self.wait_until(RECLAIMED, |run| Ok(holds_none(run, &all[1..], space, prefix)))?;
        }
        self.pass(10 * SECOND)?;
        self.world.network_mut().heal();
        self.start_and_catch_up(all[0])?;
        self.wait_until(RECLAIMED, |run| Ok(holds_none(run, all, Space::Wish, b"\0\xfe")))?;
        self.expect(all, "SCARD old; SCARD set0; EXISTS hash0 set5 hit3", &[2..=2, 1..=1, 0..=0])?;
        self.expect(all, "TTL extended; EXISTS brief0 brief5", &[-1..=-1, 0..=0])
    }

    /// While a region is away, the others delete so much that they collect the tombstones without it.
    fn delete_in_outage(&mut self, all: &[NodeId]) -> Result<(), Violation> {
        let commands = "SET shared v; INCRBY hits 5; SADD tags a b; SET stays v";
        self.redis(all[0], commands)?;
        self.expect(all, "EXISTS shared hits tags stays", &[4..=4])?;
        self.pass(3 * SECOND)?;
        self.isolate(all);
        self.redis(all[0], "SET unseen v; INCR hits; SADD tags c")?;
        self.pass(6 * SECOND)?;
        self.redis(all[1], "DEL shared hits tags")?;
        for (number, region) in all[1..].iter().cycle().take(6).enumerate() {
            let keys: Vec<_> = (0..10).map(|it| format!("brief{number}.{it}")).collect();
            let (pairs, keys) = (keys.join(" v "), keys.join(" "));
            self.redis(*region, &format!("MSET {pairs} v; INCR n{number}; DEL {keys} n{number}"))?;
        }
        self.pass(5 * SECOND)?;
        self.wait_until("tombstones are collected in an outage", |run| {
            let tables = all[1..].iter().filter_map(|it| run.world.act(*it, Node::tables));
            Ok(tables.flatten().all(|it| it.rows(Space::Value, b"brief", None).count() < 40))
        })?;
        self.world.network_mut().heal();
        let query = "EXISTS shared brief0.0 n0; EXISTS stays unseen; GET hits; SCARD tags";
        for _ in 0..2 {
            self.expect(all, query, &[0..=0, 2..=2, 1..=1, 1..=1])?;
            self.pass(10 * SECOND)?;
        }
        Ok(())
    }

    /// Two regions' overlapping transactions take many packets, while links and regions fail.
    fn interrupt_transfer(&mut self, prng: &mut Prng, all: &[NodeId]) -> Result<(), Violation> {
        let names = |prefix| (0..20).map(|it| format!("{prefix}{it}")).collect::<Vec<_>>();
        let groups = [names("left"), names("right")];
        for (region, names) in all.iter().zip(&groups) {
            let pairs = names.join(" 1 ");
            self.redis(*region, &format!("MULTI; SET both 1; MSET {pairs} 1; EXEC"))?;
        }
        let [left, right] = groups.map(|it| it.join(" "));
        let query = format!("EXISTS {left}; EXISTS {right}; EXISTS both");
        for _ in 0..12 {
            self.pass(prng.duration(POLL..SECOND))?;
            let victim = all[prng.index(all.len())];
            match prng.below(6) {
                0 | 1 => {
                    self.isolate(&all[..2 + prng.index(all.len() - 1)]);
                    self.pass(4 * SECOND)?;
                }
                2 => {
                    self.world.crash(victim);
                    self.start_and_catch_up(victim)?;
                }
                _ => self.world.network_mut().heal(),
            }
            for region in all {
                let counts = self.redis(*region, &query)?;
                if !matches!(counts[..], [0, 0, 0] | [20, 0 | 20, 1] | [0, 20, 1]) {
                    return Err(Violation::new(ATOMIC, format!("{region} has {counts:?} keys")));
                }
            }
        }
        self.world.network_mut().heal();
        self.expect(all, &query, &[20..=20, 20..=20])
    }

    /// Two regions change the same keys in a partition, in either order.
    fn race(&mut self, prng: &mut Prng, all: &[NodeId]) -> Result<(), Violation> {
        self.redis(all[0], "INCR hits; EXPIRE hits 600; SET kept v EX 600; SET longer v")?;
        self.expect(all, "EXISTS longer", &[1..=1])?;
        self.isolate(all);
        let mut sides = [
            "DEL hits; PERSIST kept; EXPIRE longer 600",
            "INCR hits; EXPIRE kept 3; EXPIRE longer 3",
        ];
        sides.rotate_left(prng.index(2));
        for (region, commands) in all.iter().zip(sides) {
            self.redis(*region, commands)?;
            self.pass(prng.duration(POLL..SECOND))?;
        }
        self.world.network_mut().heal();
        self.pass(prng.duration(4 * SECOND..25 * SECOND))?;
        let expected = [1..=1, TTL_LEFT, -1..=-1, TTL_LEFT];
        self.expect(all, "GET hits; TTL hits; TTL kept; TTL longer", &expected)
    }

    fn begin_load(&mut self, all: &[NodeId]) -> Result<(), Violation> {
        self.redis(all[0], "SET gone v PX 1; INCR n; EXPIRE n 600; SADD s x; EXPIRE s 600")?;
        self.pass(2 * SECOND)?;
        self.expect(all, "TTL s; EXISTS gone", &[TTL_LEFT, 0..=0])
    }

    fn load(&mut self, all: &[NodeId], rounds: core::ops::Range<u64>) -> Result<(), Violation> {
        for (round, region) in rounds.zip(all.iter().cycle()) {
            let commands = format!("EXISTS gone; INCR n; SADD s {round}; SET t{round} v EX 600");
            if self.redis(*region, &commands)?[0] != 0 {
                return Err(Violation::new(
                    LIFETIME,
                    format!("an expired key is back at {region}"),
                ));
            }
            self.pass(10 * POLL)?;
        }
        Ok(())
    }

    fn check_load(&mut self, all: &[NodeId], rounds: u64) -> Result<(), Violation> {
        let mut commands = vec!["GET n; SCARD s; TTL n".to_owned()];
        commands.extend((0..rounds).map(|round| format!("TTL t{round}")));
        let count = rounds.cast_signed() + 1;
        let mut expected = vec![count..=count; 2];
        expected.extend((0..=rounds).map(|_| TTL_LATE));
        self.expect(all, &commands.join(";"), &expected)
    }

    /// Waits until every region's replies are in these ranges.
    pub(crate) fn expect(
        &mut self,
        all: &[NodeId],
        commands: &str,
        expected: &[RangeInclusive<i64>],
    ) -> Result<(), Violation> {
        for region in all {
            let end = self.world.now().after(40 * SECOND);
            loop {
                let replies = self.redis(*region, commands)?;
                if replies.iter().zip(expected).all(|(reply, range)| range.contains(reply)) {
                    break;
                }
                if self.world.now() >= end {
                    let detail = format!("{commands} at {region}: {replies:?}, not {expected:?}");
                    return Err(Violation::new(LIFETIME, detail));
                }
                self.pass(10 * POLL)?;
            }
        }
        Ok(())
    }

    /// Runs commands, separated by `;`. A reply that is no number counts as 0.
    pub(crate) fn redis(&mut self, region: NodeId, commands: &str) -> Result<Vec<i64>, Violation> {
        let login = Login { name: DEFAULT_USER.into(), proof: Proof::Node };
        let mut session = Session::new(1, String::new(), login, Arc::default());
        let mut pipeline = Pipeline::default();
        for command in commands.split(';') {
            let (line, mut decoder) = (format!("{command}\r\n"), Decoder::new(Limits::default()));
            let request = decoder.decode(line.as_bytes()).ok().flatten().expect("a command");
            assert!(matches!(session.route(&request, &mut pipeline), Route::Queued));
        }
        let pipeline = Arc::new(Mutex::new(pipeline));
        let run = |node: &mut Node, context: &mut sim::Context<'_, _>| {
            node.run_pipeline(context, Arc::clone(&pipeline))
        };
        let (mut answer, mut outcome) = (self.world.act(region, run), None);
        for _ in 0..POLLS_MAX {
            outcome = answer.as_mut().and_then(|it| it.try_recv().ok());
            if outcome.is_some() {
                break;
            }
            self.pass(POLL)?;
        }
        let mut output: BytesMut = core::mem::take(&mut pipeline.lock().output);
        let mut decoder = ValueDecoder::new();
        let replies =
            core::iter::from_fn(|| decoder.decode(&mut output).expect("it is well-formed"));
        let numbers = replies.map(|reply| match reply {
            Value::Integer(number) => Some(number),
            Value::Bulk(text) => resp::parse_i64(&text),
            Value::Error(_) => None,
            _ => Some(0),
        });
        let numbers = numbers.collect::<Option<_>>().filter(|_| matches!(outcome, Some(Ok(_))));
        let failure = || format!("{commands} fails at {region}: {outcome:?}");
        numbers.ok_or_else(|| Violation::new("regions go on", failure()))
    }

    pub(crate) fn start_and_catch_up(&mut self, region: NodeId) -> Result<(), Violation> {
        self.world.schedule(Duration::ZERO, Task::Start(region));
        self.wait_until("regions go on", |run| {
            Ok(run.world.act(region, Node::health).is_some_and(|it| it.access == Access::Full))
        })?;
        self.pass(SECOND)
    }

    /// Partitions the first region from the others.
    fn isolate(&mut self, all: &[NodeId]) {
        for other in &all[1..] {
            self.world.network_mut().cut(all[0], *other);
        }
    }

    fn warnings(&mut self, region: NodeId) -> Option<Vec<Warning>> {
        let mut warnings = self.world.act(region, Node::health)?.warnings;
        warnings.retain(|it| matches!(it, Warning::ClockOff(_) | Warning::Away(_)));
        Some(warnings)
    }

    pub(crate) fn pass(&mut self, duration: Duration) -> Result<(), Violation> {
        self.step_until(self.world.now().after(duration), false)
    }
}
