//! The CPU budget per operation at each throughput target, and the measured CPU time.

use std::num::NonZeroUsize;
use std::thread;

use crate::BenchArgs;
use crate::kv::table::PIPELINE_AIM;
use crate::kv::{Load, Results, resp};
use crate::measure::Sample;
use crate::report::{Row, Table};
use crate::rows::Rows;
use crate::systems::System::{self, Etcd3, Kontiki3};

/// A load on Kontiki, the peer's load, and the least ratio of their rates.
#[derive(Debug)]
pub(super) struct Aim {
    pub(super) what: String,
    pub(super) ours: (System, Load),
    pub(super) peer: (System, Load),
    pub(super) ratio: f64,
}

impl Aim {
    fn row(&self, results: &Results, cores: f64) -> Row {
        let both = |of: &dyn Fn(&Sample) -> f64| {
            let median = |key| results.median(key, |sample| Some(of(sample)));
            (median(self.ours), median(self.peer))
        };
        let spent = both(&|it| it.split.total()).0;
        let budget = both(&|it| cores * 1e6 / (self.ratio * it.per_second)).1;
        let idle = |it: &Sample| 100.0 * (1.0 - it.split.total() * it.per_second / (cores * 1e6));
        Row::at_most(&self.what, (spent, budget), "budget", "us/op")
            .reported()
            .with_column("client", both(&|it| it.split.client))
            .with_column("servers, kernel", both(&|it| it.split.kernel))
            .with_column("servers, user", both(&|it| it.split.user))
            .with_column("idle, %", both(&idle))
    }
}

pub(super) fn table(args: &BenchArgs, results: &Results) -> Table {
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let pipelines = [("client", Load::GrpcPipeline), ("connection", Load::GrpcSharedPipeline)];
    let pipelines = pipelines.map(|(per, load)| Aim {
        what: format!("gRPC put, a `Pipeline` stream per {per}"),
        ours: (Kontiki3, load),
        peer: (Etcd3, Load::GrpcPut),
        ratio: PIPELINE_AIM,
    });
    let aims = resp::throughput_aims().into_iter().chain(pipelines);
    let rows = aims.map(|aim| aim.row(results, cores as f64));
    Table {
        name: "kv-budget",
        title: "CPU budget",
        method: format!(
            "The runs of the two sections above, in which the client and the servers share {cores} cores. The\n\
             *budget* is the CPU time of those cores per operation, at the rate that the target asks for. Beside it is\n\
             the time that the client and the three nodes spend while the client runs. With a ratio above 1,\n\
             the target would be missed even if no core were ever idle. The last four columns show\n\
             Kontiki / Valkey, or Kontiki / etcd for gRPC, in microseconds per operation unless noted.\n\
             [Database performance](../internals/performance.md) explains them."
        ),
        rows: rows.filter(|row| row.kontiki.is_some()).collect(),
        command: args.command(&[Rows::Resp, Rows::Puts]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::CpuSplit;

    #[test]
    fn the_budget_is_the_time_of_all_cores_at_the_rate_of_the_aim() {
        let aim = Aim {
            what: String::new(),
            ours: (Kontiki3, Load::GrpcPut),
            peer: (Etcd3, Load::GrpcPut),
            ratio: 2.0,
        };
        let sample = |per_second| Sample {
            per_second,
            split: CpuSplit { client: 2.0, kernel: 3.0, user: 10.0 },
            ..Sample::default()
        };
        let mut results = Results::default();
        results.samples.insert(aim.ours, vec![sample(100_000.0)]);
        results.samples.insert(aim.peer, vec![sample(125_000.0)]);
        let row = aim.row(&results, 2.0);
        assert_eq!((row.kontiki, row.peer), (Some(15.0), Some(8.0)));
        assert_eq!(row.columns[3].1, "25 / 6.2");
    }
}
