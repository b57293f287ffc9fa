//! Memory stays bounded on links that are neither up nor down.
//!
//! Every region creates keys that expire or are deleted within a second, for ten minutes. No
//! replica may ever hold more than a fixed part of them, and a key that one region extends must
//! survive. A link that is slow in one direction must not delay any other.

use core::time::Duration;

use geo_core::{Space, Table};
use sim::Violation;
use sim::scenario::catch;
use stdx::NodeId;

use crate::expiry::SECOND;
use crate::node::{Node, members};
use crate::run::{Run, end_trouble};
use crate::scenario::Scenario;
use crate::throttle::Throttle;

const BOUNDED: &str = "memory is bounded on every link";
const PROGRESS: &str = "a slow link delays no other";

/// The duration of the load, and the part of it whose writes a replica may hold.
const SECONDS: usize = 600;
const RETAINED_SECONDS: usize = 150;

/// The bytes per second of a slow link, and of a load that is too heavy for it. Large values keep the
/// rows few, and so the simulation short.
const SLOW_LINK_BYTES: u32 = 5_000;
const HEAVY_VALUE_BYTES: usize = 8_000;

/// What is wrong between the first two regions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BadLink {
    /// It is down for 8 s in every 20.
    Flapping,
    /// It flaps, while a third region is unreachable but for one contact with the second.
    FlappingInOutage,
    /// Only the packets of the second region arrive.
    OneWay,
    /// It is down for good, while a third region reaches both.
    Bridged,
    /// The first region writes more than its links carry.
    Slow,
    /// Both do.
    SlowBothWays,
}

/// What the first two regions write each second.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Load {
    /// Strings of their own.
    OwnKeys,
    /// The same without deletions, whose tombstones are kept up to the size of a packet.
    ExpiringKeys,
    /// Also the same members and fields, again and again.
    SameElements,
    /// One field of a new hash, which the second region creates and the first overwrites.
    SameHashes,
    /// Strings of their own, of which the second region's names alone exceed a slow link.
    LongNames,
}

/// Runs a load over a bad link, in the store of a scenario.
///
/// # Errors
///
/// Returns the violated property.
pub fn run_bad_link(scenario: &Scenario, link: BadLink, load: Load) -> Result<(), Violation> {
    let mut run = Run::new(scenario);
    catch(|| {
        run.add_regions();
        end_trouble(&mut run.world, scenario.disk);
        run.pass(15 * SECOND)?;
        run.check_bad_link(link, load)
    })
}

impl Load {
    /// The commands of the first or second region. A heavy one writes more than its link carries.
    fn commands(self, region: usize, second: usize, is_heavy: bool) -> String {
        let (name, large) = (format!("{region}.{second}"), "v".repeat(HEAVY_VALUE_BYTES));
        let value = if is_heavy { &large } else { "v" };
        let own = format!("SET k{name} {value} PX 900; DEL d{name}");
        match (self, region) {
            (Self::OwnKeys, _) => own,
            (Self::ExpiringKeys, _) => format!("SET k{name} {value} PX 900"),
            // The regions take turns, so that each write replaces one that has arrived.
            (Self::SameElements, _) if second % 2 != region => own,
            (Self::SameElements, _) => format!("{own}; SADD online ann bob; HSET last by {name}"),
            (Self::SameHashes, _) => {
                let key = format!("h{}", second + region);
                format!("HSET {key} f {value}; PEXPIRE {key} 2900")
            }
            (Self::LongNames, 0) => format!("SET k{name} v PX 900"),
            (Self::LongNames, _) => format!("SET k{name}{large} v PX 900"),
        }
    }
}

impl Run<'_> {
    fn check_bad_link(&mut self, link: BadLink, load: Load) -> Result<(), Violation> {
        let all = members(&mut self.world);
        self.redis(all[0], "HSET extended f v; EXPIRE extended 40")?;
        self.expect(&all, "TTL extended", &[1..=40])?;
        let heavy = match link {
            BadLink::Slow => &all[..1],
            BadLink::SlowBothWays => &all[..2],
            _ => &[],
        };
        for region in heavy {
            self.world.act(*region, |it, _| it.throttle = Some(Throttle::new(SLOW_LINK_BYTES)));
        }
        let large_writers = heavy.len().max(1) + usize::from(load == Load::LongNames);
        // A region that is behind two slow links keeps what either of its peers may still need.
        let retained = RETAINED_SECONDS * if heavy.is_empty() { 1 } else { all.len() - 1 };
        // Two regions each create and delete one key a second.
        let rows_max = 4 * if load == Load::OwnKeys { RETAINED_SECONDS } else { retained };
        let bytes_max = large_writers * HEAVY_VALUE_BYTES * retained;
        let (mut peaks, mut extended) = (Vec::new(), Vec::new());
        for second in 0..SECONDS {
            let network = self.world.network_mut();
            match link {
                BadLink::Flapping | BadLink::FlappingInOutage if second % 20 >= 8 => {
                    network.mend(all[0], all[1]);
                }
                BadLink::Flapping | BadLink::FlappingInOutage | BadLink::Bridged => {
                    network.cut(all[0], all[1]);
                }
                BadLink::OneWay => network.cut_one_way(all[0], all[1]),
                BadLink::Slow | BadLink::SlowBothWays => {}
            }
            if second == 21 {
                self.redis(all[1], "PERSIST extended")?;
            }
            if link == BadLink::FlappingInOutage {
                self.continue_outage(&all, second)?;
            }
            let end = self.world.now().after(SECOND);
            for (at, region) in all[..2].iter().enumerate() {
                self.redis(*region, &load.commands(at, second, heavy.contains(region)))?;
            }
            if matches!(load, Load::SameElements | Load::SameHashes) {
                extended.extend(self.extend_overwritten(&all, second)?);
            }
            if link == BadLink::Slow {
                self.check_progress(&all, load, second)?;
            }
            self.step_until(end, false)?;
            peaks.extend((second % 20 == 0).then(|| self.most_held(&all)));
            if peaks.last().is_some_and(|(rows, bytes)| *rows > rows_max || *bytes > bytes_max) {
                let detail = format!("{link:?}, {load:?}: too many rows or bytes: {peaks:?}");
                return Err(Violation::new(BOUNDED, detail));
            }
        }
        self.world.network_mut().heal();
        for region in heavy {
            self.world.act(*region, |it, _| it.throttle = None);
        }
        self.pass(Duration::from_mins(4))?;
        for key in extended {
            self.expect(&all, &format!("HLEN {key}"), &[1..=1])?;
            self.expect(&all, &format!("STRLEN {key}s"), &[1..=1])?;
            self.redis(all[0], &format!("DEL {key} {key}s"))?;
        }
        if link == BadLink::FlappingInOutage {
            self.expect(&all, "HLEN late; TTL late", &[1..=1, -1..=-1])?;
        }
        self.expect(&all, "HLEN extended; TTL extended", &[1..=1, -1..=-1])?;
        self.redis(all[0], "DEL extended late online last probe")?;
        self.wait_until("nothing is left", |run| Ok(run.most_held(&all) == (0, 0)))
    }

    /// Every 20 s the second region, whose links are fast, makes a write that all must have 5 s later.
    fn check_progress(
        &mut self,
        all: &[NodeId],
        load: Load,
        second: usize,
    ) -> Result<(), Violation> {
        // It may wait behind a forwarded backlog of hashes, of which a tiny packet holds one.
        let seconds_max = if load == Load::SameHashes && all.len() > 2 { 19 } else { 5 };
        let (round, age) = ((second + 10) / 20, (second + 10) % 20);
        if age == 0 {
            self.redis(all[1], &format!("SET probe {}", "v".repeat(round)))?;
        }
        for region in all.iter().filter(|_| age == seconds_max) {
            let seen = self.redis(*region, "STRLEN probe")?[0];
            if usize::try_from(seen) != Ok(round) {
                let detail = format!("after {second} s, {region} has write {seen} of {round}");
                return Err(Violation::new(PROGRESS, detail));
            }
        }
        Ok(())
    }

    /// The first region overwrites the second one's string and the only field of its hash, and lets
    /// both expire. The second extends them much later. Returns the hash's key if that was concurrent.
    fn extend_overwritten(
        &mut self,
        all: &[NodeId],
        second: usize,
    ) -> Result<Option<String>, Violation> {
        let key = |age: usize| {
            let created = second.checked_sub(age).filter(|it| (100..200).contains(it));
            created.filter(|it| it % 5 == 0).map(|it| format!("overwritten{it}"))
        };
        if let Some(key) = key(0) {
            self.redis(all[1], &format!("SET {key}s v; HSET {key} f v"))?;
        }
        // A hash that has not arrived would be created again, with an expiry of its own.
        if let Some(key) = key(2)
            && self.redis(all[0], &format!("HLEN {key}"))? == [1]
        {
            self.redis(all[0], &format!("SET {key}s w KEEPTTL; PEXPIRE {key}s 100"))?;
            self.redis(all[0], &format!("HSET {key} f w; PEXPIRE {key} 100"))?;
        }
        let Some(key) = key(22) else {
            return Ok(None);
        };
        let replies = self.redis(all[1], &format!("EXPIRE {key}s 5000; EXPIRE {key} 5000"))?;
        if replies[0] != replies[1] {
            self.redis(all[1], &format!("DEL {key} {key}s"))?;
        }
        Ok((replies == [1, 1]).then_some(key))
    }

    /// The third region gets a key of the first that only the second knows it to have, and extends it.
    fn continue_outage(&mut self, all: &[NodeId], second: usize) -> Result<(), Violation> {
        match second {
            0 => self.world.network_mut().isolate(all[2], all),
            45 => drop(self.redis(all[0], "HSET late f v; EXPIRE late 60")?),
            60 => {
                self.world.network_mut().mend(all[1], all[2]);
                self.expect(&all[2..], "TTL late", &[1..=60])?;
                self.world.network_mut().cut(all[1], all[2]);
                self.redis(all[2], "PERSIST late")?;
            }
            _ => {}
        }
        Ok(())
    }

    /// The most registers and tombstones of Redis keys that any replica holds, and the most bytes.
    fn most_held(&mut self, all: &[NodeId]) -> (usize, usize) {
        let tables = all.iter().filter_map(|it| self.world.act(*it, Node::tables)).flatten();
        tables.fold((0, 0), |(rows_max, bytes_max), table: Table| {
            let rows = || table.all().filter(|row| row.space != Space::Region);
            (rows().count().max(rows_max), bytes_max.max(rows().map(|row| row.bytes()).sum()))
        })
    }
}
