//! Memory stays bounded on links that are neither up nor down.
//!
//! Every region creates keys that expire or are deleted within a second, for ten minutes. No
//! replica may ever hold more than a fixed part of them, and a key that one region extends must
//! survive.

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

/// Runs the load over a bad link, in the store of a scenario.
///
/// # Errors
///
/// Returns the violated property.
pub fn run_bad_link(scenario: &Scenario, link: BadLink) -> Result<(), Violation> {
    let mut run = Run::new(scenario);
    catch(|| {
        run.add_regions();
        end_trouble(&mut run.world, scenario.disk);
        run.pass(15 * SECOND)?;
        run.check_bad_link(link)
    })
}

impl Run<'_> {
    fn check_bad_link(&mut self, link: BadLink) -> Result<(), Violation> {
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
        // Two regions each create and delete one key a second.
        let rows_max = 4 * RETAINED_SECONDS;
        let mut peaks = Vec::new();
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
            for region in &all[..2] {
                let name = format!("{}.{second}", region.get());
                let value = "v".repeat(if heavy.contains(region) { HEAVY_VALUE_BYTES } else { 1 });
                self.redis(*region, &format!("SET k{name} {value} PX 900; DEL d{name}"))?;
            }
            self.step_until(end, false)?;
            peaks.extend((second % 20 == 0).then(|| self.most_rows(&all)));
            if peaks.last() > Some(&rows_max) {
                let detail = format!("{link:?}: more than {rows_max} rows: {peaks:?}");
                return Err(Violation::new(BOUNDED, detail));
            }
        }
        self.world.network_mut().heal();
        for region in heavy {
            self.world.act(*region, |it, _| it.throttle = None);
        }
        self.pass(Duration::from_mins(4))?;
        self.wait_until("only the extended key is left", |run| Ok(run.most_rows(&all) == 0))?;
        if link == BadLink::FlappingInOutage {
            self.expect(&all, "HLEN late; TTL late", &[1..=1, -1..=-1])?;
        }
        self.expect(&all, "HLEN extended; TTL extended", &[1..=1, -1..=-1])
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

    /// The most strings and tombstones of strings that any replica holds.
    fn most_rows(&mut self, all: &[NodeId]) -> usize {
        let tables = all.iter().filter_map(|it| self.world.act(*it, Node::tables)).flatten();
        tables.map(|it: Table| it.rows(Space::Value, b"", None).count()).max().unwrap_or(0)
    }
}
