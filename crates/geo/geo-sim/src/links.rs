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

const BOUNDED: &str = "memory is bounded on every link";

/// The duration of the load, and the part of it whose writes a replica may hold.
const SECONDS: usize = 600;
const RETAINED_SECONDS: usize = 240;

/// Keys per second that a link carries with ease, and more than twice what it can.
const LIGHT_LOAD: usize = 1;
const HEAVY_LOAD: usize = 20;

/// What is wrong between the first two regions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BadLink {
    /// It is down for 8 s in every 20.
    Flapping,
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
        let loads = match link {
            BadLink::Slow => [HEAVY_LOAD, LIGHT_LOAD],
            BadLink::SlowBothWays => [HEAVY_LOAD; 2],
            _ => [LIGHT_LOAD; 2],
        };
        // Each region also deletes one key a second.
        let rows_max = (loads[0] + loads[1] + 2) * RETAINED_SECONDS;
        let mut peaks = Vec::new();
        for second in 0..SECONDS {
            let network = self.world.network_mut();
            match link {
                BadLink::Flapping if second % 20 >= 8 => network.heal(),
                BadLink::Flapping | BadLink::Bridged => network.cut(all[0], all[1]),
                BadLink::OneWay => network.cut_one_way(all[0], all[1]),
                BadLink::Slow | BadLink::SlowBothWays => {}
            }
            if second == 21 {
                self.redis(all[1], "PERSIST extended")?;
            }
            let end = self.world.now().after(SECOND);
            for (region, load) in all.iter().zip(loads) {
                let name = format!("{}.{second}", region.get());
                // A simulated packet has room for one long value.
                let value = "v".repeat(if load == HEAVY_LOAD { 40 } else { 1 });
                let writes = (0..load).map(|it| format!("SET k{name}.{it} {value} PX 900;"));
                self.redis(*region, &format!("{}DEL d{name}", writes.collect::<String>()))?;
            }
            self.step_until(end, false)?;
            peaks.extend((second % 20 == 0).then(|| self.most_rows(&all)));
            if peaks.last() > Some(&rows_max) {
                let detail = format!("{link:?}: more than {rows_max} rows: {peaks:?}");
                return Err(Violation::new(BOUNDED, detail));
            }
        }
        self.world.network_mut().heal();
        self.pass(Duration::from_mins(4))?;
        self.wait_until("only the extended key is left", |run| Ok(run.most_rows(&all) == 0))?;
        self.expect(&all, "HLEN extended; TTL extended", &[1..=1, -1..=-1])
    }

    /// The most strings and tombstones of strings that any replica holds.
    fn most_rows(&mut self, all: &[NodeId]) -> usize {
        let tables = all.iter().filter_map(|it| self.world.act(*it, Node::tables)).flatten();
        tables.map(|it: Table| it.rows(Space::Value, b"", None).count()).max().unwrap_or(0)
    }
}
