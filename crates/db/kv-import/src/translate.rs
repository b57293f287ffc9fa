//! Turns the replication stream into commands for the target.
//!
//! A primary sends the effects of its commands, so nearly all pass unchanged. The exceptions are
//! those that set a deadline, those that steer the stream, and a few that only a replica accepts.

use bytes::Bytes;
use rdb::Event;
use resp::parse_i64;

use crate::convert::{Converter, Expiry, NO_SUCH_DATABASE, SHARED_LIBRARIES, database_of};
use crate::deadlines::Holds;
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::request::Request;
use crate::selection::Selection;

/// The options that introduce a time, and the commands that take the same one for a key or a field.
const SCALES: [(&[&str], Scale); 4] = [
    (&["EX", "EXPIRE", "HEXPIRE", "SETEX"], Scale::Duration(1_000)),
    (&["PX", "PEXPIRE", "HPEXPIRE", "PSETEX"], Scale::Duration(1)),
    (&["EXAT", "EXPIREAT", "HEXPIREAT"], Scale::Date(1_000)),
    (&["PXAT", "PEXPIREAT", "HPEXPIREAT"], Scale::Date(1)),
];

/// Commands whose result may differ between servers: it depends on the math library or the locale,
/// or, for a range of members with unequal scores, is unspecified.
const INEXACT: [&str; 6] =
    ["GEORADIUS", "GEORADIUSBYMEMBER", "GEOSEARCHSTORE", "SORT", "ZRANGESTORE", "ZREMRANGEBYLEX"];

/// The kind of a time, and the milliseconds of its unit.
#[derive(Clone, Copy)]
enum Scale {
    Duration(u64),
    Date(u64),
}

#[derive(Debug)]
pub(crate) struct Translator {
    pub(crate) holds: Holds,
    selection: Selection,
    database: u64,
    /// The stream is between `MULTI` and `EXEC`.
    pub(crate) is_in_transaction: bool,
    /// The stream had one of the [`INEXACT`] commands.
    pub(crate) is_inexact: bool,
}

impl Translator {
    pub(crate) const fn new(holds: Holds, selection: Selection, database: u64) -> Self {
        Self { holds, selection, database, is_in_transaction: false, is_inexact: false }
    }

    /// Fails for a command whose effect on a single imported database cannot be followed.
    pub(crate) fn check(&self, request: &Request) -> Result {
        let Selection::One { source, .. } = self.selection else {
            return Ok(());
        };
        let names_source = [1, 2].iter().any(|at| number(request, *at) == Some(source));
        if request.has(0, &["SWAPDB"]) && names_source || request.has(0, &["EVAL", "EVALSHA"]) {
            let name = request.0[0].escape_ascii();
            return Err(Error::new(format!(
                "the source has replicated {name}, which can bring keys of another database into \
                 database {source}"
            )));
        }
        Ok(())
    }

    /// `now_ms` is the origin of durations, which servers before Redis 7 send instead of dates.
    pub(crate) fn translate(&mut self, mut request: Request, now_ms: u64, plan: &mut Plan) {
        match &request.0[0].to_ascii_uppercase()[..] {
            b"PING" | b"REPLCONF" | b"PUBLISH" | b"SPUBLISH" => {}
            b"MULTI" => self.is_in_transaction = true,
            b"EXEC" => self.is_in_transaction = false,
            b"SELECT" => self.database = number(&request, 1).unwrap_or(u64::MAX),
            name => {
                if let Selection::One { source, target } = self.selection {
                    let Some(confined) = self.confine(request, source, plan) else { return };
                    request = confined;
                    let name = request.0[0].to_ascii_uppercase();
                    return self.write((&name, request), target.into(), now_ms, plan);
                }
                match name {
                    b"FLUSHALL" | b"SWAPDB" | b"SCRIPT" => plan.write(0, request),
                    b"FUNCTION" => {
                        make_repeatable(&mut request);
                        plan.write(0, request);
                    }
                    _ => self.write((name, request), self.database, now_ms, plan),
                }
            }
        }
    }

    /// What a command does to the only database that is imported, as a command within that.
    fn confine(&mut self, mut request: Request, source: u64, plan: &mut Plan) -> Option<Request> {
        let is_inside = self.database == source;
        let option = (3..request.0.len()).find(|at| request.has(*at, &["DB"]));
        // The position of the key that arrives in another database, and that database.
        let (key, to) = match (&request.0[0].to_ascii_uppercase()[..], option) {
            (b"FLUSHALL", _) => return Some(Request::of("FLUSHDB")),
            (b"FUNCTION", _) if request.has(1, &["LOAD", "RESTORE"]) => {
                plan.losses.push(format!("{}: {SHARED_LIBRARIES}", request.summary()));
                return None;
            }
            (b"FUNCTION" | b"SCRIPT" | b"SWAPDB", _) => return None,
            (b"MOVE", _) => (1, number(&request, 2)?),
            (b"COPY", Some(at)) => {
                let to = number(&request, at + 1)?;
                request.0.drain(at..at + 2);
                (2, to)
            }
            _ => return is_inside.then_some(request),
        };
        let deletion = Request::of("DEL").key(&request.0[key]);
        match (is_inside, to == source) {
            (true, true) => Some(request),
            (true, false) => request.has(0, &["MOVE"]).then_some(deletion),
            // The stream lacks its value. The deletion names it to the comparison, which copies it.
            (false, true) => {
                self.is_inexact = true;
                Some(deletion)
            }
            (false, false) => None,
        }
    }

    fn write(
        &mut self,
        (name, mut request): (&[u8], Request),
        database: u64,
        now_ms: u64,
        plan: &mut Plan,
    ) {
        if matches!(name, b"RESTORE" | b"RESTORE-ASKING") && request.0.len() >= 4 {
            return self.restore(&request, database, now_ms, plan);
        }
        self.is_inexact |= request.has(0, &INEXACT);
        // A malformed command is passed on, and the target's error names it.
        self.rewrite(name, &mut request, now_ms);
        let Some(database) = database_of(database) else {
            let loss = format!("{} in database {database}: {NO_SUCH_DATABASE}", request.summary());
            return plan.losses.push(loss);
        };
        plan.write(database, request);
    }

    fn rewrite(&mut self, name: &[u8], request: &mut Request, now_ms: u64) -> Option<()> {
        match name {
            b"EXPIRE" | b"PEXPIRE" | b"EXPIREAT" | b"PEXPIREAT" => {
                let date_ms = self.holds.key(date(request, (0, 2), now_ms)?);
                // Its condition held at the source, or it would not have been replicated.
                *request = Request::of("PEXPIREAT").key(&request.0[1]).number(date_ms);
            }
            b"HEXPIRE" | b"HPEXPIRE" | b"HEXPIREAT" | b"HPEXPIREAT" => {
                let date_ms = self.holds.field(date(request, (0, 2), now_ms)?);
                (request.0[0], request.0[2]) = ("HPEXPIREAT".into(), date_ms.to_string().into());
            }
            b"SETEX" | b"PSETEX" => {
                let date_ms = self.holds.key(date(request, (0, 2), now_ms)?);
                let set = Request::of("SET").key(&request.0[1]).key(request.0.get(3)?);
                *request = set.arg("PXAT").number(date_ms);
            }
            b"SET" => hold_option(request, 3, now_ms, |it| self.holds.key(it)),
            b"GETEX" => hold_option(request, 2, now_ms, |it| self.holds.key(it)),
            b"MSETEX" => {
                let pairs = usize::try_from(number(request, 1)?).ok()?;
                let first = pairs.saturating_add(1).saturating_mul(2);
                hold_option(request, first, now_ms, |it| self.holds.key(it));
            }
            b"HSETEX" | b"HGETEX" => hold_option(request, 2, now_ms, |it| self.holds.field(it)),
            b"XADD" | b"XTRIM" => drop_trim_options(request),
            _ => {}
        }
        Some(())
    }

    /// A payload is converted like a key of the dump: it may be large, or have field deadlines.
    fn restore(&mut self, request: &Request, database: u64, now_ms: u64, plan: &mut Plan) {
        let is_date = (4..request.0.len()).any(|at| request.has(at, &["ABSTTL"]));
        let origin_ms = if is_date { 0 } else { now_ms };
        let time_ms = number(request, 2).filter(|it| *it > 0);
        let key = Event::Key {
            database,
            name: &request.0[1],
            expires_ms: time_ms.map(|it| it.saturating_add(origin_ms)),
        };
        let mut converter = Converter::new(Expiry::Held(self.holds));
        converter.convert_payload(key, &request.0[3], plan);
        if let Expiry::Held(holds) = converter.expiry {
            self.holds = holds;
        }
    }
}

/// A number; a negative one counts as 0.
fn number(request: &Request, at: usize) -> Option<u64> {
    Some(parse_i64(request.0.get(at)?)?.max(0).unsigned_abs())
}

/// The date for the word and the number at these positions.
fn date(request: &Request, (word, at): (usize, usize), now_ms: u64) -> Option<u64> {
    let (_, scale) = SCALES.iter().find(|it| request.has(word, it.0))?;
    let (unit_ms, origin_ms) = match *scale {
        Scale::Duration(unit_ms) => (unit_ms, now_ms),
        Scale::Date(unit_ms) => (unit_ms, 0),
    };
    let time_ms = number(request, at)?.saturating_mul(unit_ms);
    Some(time_ms.saturating_add(origin_ms))
}

/// Replaces a time among the options from position `at` by `PXAT` and the held date.
fn hold_option(request: &mut Request, mut at: usize, now_ms: u64, hold: impl FnOnce(u64) -> u64) {
    while at < request.0.len() {
        if let Some(date_ms) = date(request, (at, at + 1), now_ms) {
            (request.0[at], request.0[at + 1]) = ("PXAT".into(), hold(date_ms).to_string().into());
            return;
        }
        let operands = if request.has(at, &["FIELDS"]) {
            let count = number(request, at + 1).and_then(|it| usize::try_from(it).ok());
            let width = 1 + usize::from(request.has(0, &["HSETEX"]));
            count.unwrap_or(0).min(request.0.len()) * width + 1
        } else {
            request.has(at, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]).into()
        };
        at += 1 + operands;
    }
}

/// A primary makes approximate trimming exact but leaves its `LIMIT`, which only a replica
/// ignores. `KEEPREF` is the default.
fn drop_trim_options(request: &mut Request) {
    let mut at = 2;
    while at < request.0.len() {
        if request.has(at, &["MAXLEN", "MINID"]) {
            at += 2 + usize::from(request.has(at + 1, &["=", "~"]));
        } else if request.has(at, &["NOMKSTREAM"]) {
            at += 1;
        } else if request.has(at, &["LIMIT"]) {
            request.0.drain(at..request.0.len().min(at + 2));
        } else if request.has(at, &["KEEPREF"]) {
            request.0.remove(at);
        } else {
            return;
        }
    }
}

/// Libraries change outside transactions, so a command whose outcome is unknown is sent again.
fn make_repeatable(request: &mut Request) {
    let replace = Bytes::from("REPLACE");
    if request.has(1, &["LOAD"]) && request.0.len() == 3 {
        request.0.insert(2, replace);
    } else if request.has(1, &["RESTORE"]) && !request.has(3, &["FLUSH"]) {
        request.0.truncate(3);
        request.0.push(replace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `@` and a number stand for a held date.
    const CASES: &str = "\
        SET k v => SET k v
        set k EX ex 5 NX => set k EX PXAT @5000 NX
        SET k v IFEQ PX PX 7 => SET k v IFEQ PX PXAT @7
        SET k v PXAT 2000000000009 => SET k v PXAT @9
        SETEX k 5 v => SET k v PXAT @5000
        EXPIRE k 5 GT => PEXPIREAT k @5000
        EXPIREAT k 2000000001 => PEXPIREAT k @1000
        EXPIRE k x => EXPIRE k x
        GETEX k PX 7 => GETEX k PXAT @7
        MSETEX 2 EX 1 PX 2 PX 7 => MSETEX 2 EX 1 PX 2 PXAT @7
        HPEXPIREAT k 2000000000009 GT FIELDS 1 f => HPEXPIREAT k @9 GT FIELDS 1 f
        HSETEX k FIELDS 1 EX 5 => HSETEX k FIELDS 1 EX 5
        HSETEX k FNX PX 7 FIELDS 1 f v => HSETEX k FNX PXAT @7 FIELDS 1 f v
        XADD k MAXLEN = 9 LIMIT 5 1-1 LIMIT 5 => XADD k MAXLEN = 9 1-1 LIMIT 5
        XTRIM k MINID = 9 LIMIT 5 KEEPREF => XTRIM k MINID = 9
        FUNCTION LOAD code => FUNCTION LOAD REPLACE code
        FUNCTION RESTORE payload APPEND => FUNCTION RESTORE payload REPLACE";

    const NOW_MS: u64 = 2_000_000_000_000;

    #[test]
    fn deadlines_are_held_and_nothing_else_is_mistaken_for_one() {
        for line in CASES.lines() {
            let (sent, expected) = line.trim().split_once(" => ").unwrap();
            let expected = expected.split(' ').map(|word| match word.strip_prefix('@') {
                Some(ms) => crate::deadlines::held(NOW_MS + ms.parse::<u64>().unwrap()).to_string(),
                None => word.to_owned(),
            });
            let expected = Request(expected.map(Bytes::from).collect());
            let (mut translator, mut plan) =
                (Translator::new(Holds::default(), Selection::All, 0), Plan::default());
            translator.translate(Request::of(sent), NOW_MS, &mut plan);
            assert_eq!(plan.writes, [(0, expected)], "{sent}");
            let Holds { has_keys, has_fields, .. } = translator.holds;
            assert_eq!(has_keys || has_fields, line.contains('@'), "{sent}");
        }
    }

    #[test]
    fn an_import_of_one_database_gets_only_what_happens_in_it() {
        let selection = Selection::One { source: 20, target: 3 };
        for (selected, sent, expected) in [
            (20, "SET k v", "SET k v"),
            (3, "SET k v", ""),
            (3, "FLUSHDB", ""),
            (3, "FLUSHALL ASYNC", "FLUSHDB"),
            (20, "SWAPDB 1 3", ""),
            (20, "FUNCTION FLUSH", ""),
            (20, "MOVE k 3", "DEL k"),
            (3, "MOVE k 20", "DEL k"),
            (3, "MOVE k 4", ""),
            (20, "COPY a DB DB 3", ""),
            (20, "COPY a b DB 20 REPLACE", "COPY a b REPLACE"),
            (3, "COPY a b DB 20", "DEL b"),
        ] {
            let mut translator = Translator::new(Holds::default(), selection, selected);
            let mut plan = Plan::default();
            translator.check(&Request::of(sent)).unwrap();
            translator.translate(Request::of(sent), NOW_MS, &mut plan);
            let expected =
                Vec::from_iter((!expected.is_empty()).then(|| (3, Request::of(expected))));
            assert_eq!(plan.writes, expected, "{sent} in {selected}");
            assert_eq!(translator.is_inexact, selected == 3 && sent.ends_with("20"), "{sent}");
            assert!(translator.check(&Request::of("SWAPDB 0 20")).is_err());
        }
    }

    #[test]
    fn writes_to_a_database_that_the_target_lacks_are_named() {
        let (mut translator, mut plan) =
            (Translator::new(Holds::default(), Selection::All, 2), Plan::default());
        for sent in ["DEL a", "PING", "SELECT 16", "DEL b", "FLUSHALL"] {
            translator.translate(Request::of(sent), NOW_MS, &mut plan);
        }
        assert_eq!(plan.writes, [(2, Request::of("DEL a")), (0, Request::of("FLUSHALL"))]);
        assert_eq!(plan.losses, [format!("DEL \"b\" in database 16: {NO_SUCH_DATABASE}")]);
    }
}
