//! `/console/charts?seconds=..`, and the task that samples this node and its peers' reports.

use core::time::Duration;
use std::collections::BTreeMap;

use kv_node::api::health::Facts;
use kv_node::api::{Handle, NodeReport};
use monitor::{Refusal, Request};
use parking_lot::Mutex;
use serde_json::Value;
use stdx::NodeId;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::history::{History, LATENCY, Series};

/// Peers report once a second, and only while their reports are read.
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Charts(Mutex<History>);

/// The counters of this node.
struct Reading {
    at: Instant,
    /// Of Redis clients, and of all others.
    requests: [u64; 2],
    /// Of reads, and of writes.
    latencies: [Vec<u64>; 2],
}

impl Charts {
    pub(super) fn get(&self, request: &Request) -> Result<Value, Refusal> {
        let seconds = request.parameter("seconds").parse().ok();
        let charts = seconds.and_then(|seconds| self.0.lock().charts(seconds));
        charts.ok_or_else(|| Refusal::bad_request("a chart has 600, 3600 or 86400 seconds"))
    }

    /// Never returns.
    pub(crate) async fn sample(&self, handle: &Handle) {
        let mut ticks = interval(SAMPLE_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let start = ticks.tick().await;
        let mut before = Reading::take(handle);
        loop {
            ticks.tick().await;
            let (now, mut samples) = (Reading::take(handle), Vec::new());
            let seconds = (now.at - before.at).max(SAMPLE_PERIOD).as_secs_f64();
            for line in 0..2 {
                let requests = now.requests[line].saturating_sub(before.requests[line]);
                samples.push((("throughput", line as u64), requests as f64 / seconds));
                let latency = p99_micros(&now.latencies[line], &before.latencies[line]);
                samples.extend(latency.map(|it| ((LATENCY, line as u64), it)));
            }
            let monitor = handle.monitor();
            let is_large = monitor.status().members.len() > Facts::DETAILED_NODES_MAX;
            samples.extend(node_samples(&monitor.reports_at_hand(), monitor.node_id(), is_large));
            self.0.lock().record(now.at - start, samples);
            before = now;
        }
    }
}

impl Reading {
    fn take(handle: &Handle) -> Self {
        let traffic = handle.admission().activity().traffic();
        let others = traffic.grpc_operations + handle.monitor().status().line.requests;
        Self {
            at: Instant::now(),
            requests: [traffic.resp_commands, others],
            latencies: [traffic.read_latency, traffic.write_latency],
        }
    }
}

/// A line for each node. A large cluster has one for this node, and the mean and the highest of
/// all.
fn node_samples(
    reports: &BTreeMap<NodeId, NodeReport>,
    own: NodeId,
    is_large: bool,
) -> Vec<(Series, f64)> {
    type Figure = fn(&NodeReport) -> u64;
    let charts: [(_, _, Figure); 3] = [
        ("requests", "all requests", |it| it.requests_per_second),
        ("memory", "all memory", |it| it.memory_bytes),
        ("disk", "all disk", |it| it.disk_bytes),
    ];
    let mut samples = Vec::new();
    for (chart, summary, figure) in charts {
        let drawn = reports.iter().filter(|(node, _)| !is_large || **node == own);
        samples.extend(drawn.map(|(node, it)| ((chart, node.get()), figure(it) as f64)));
        if is_large && reports.len() > 1 {
            let values = reports.values().map(|it| figure(it) as f64);
            let mean = values.clone().sum::<f64>() / reports.len() as f64;
            samples.extend([((summary, 0), mean), ((summary, 1), values.fold(0.0, f64::max))]);
        }
    }
    samples
}

/// The p99 of what a histogram has gained. Bucket `i` counts what took less than 2^i microseconds.
fn p99_micros(buckets: &[u64], before: &[u64]) -> Option<f64> {
    let before = before.iter().chain(core::iter::repeat(&0));
    let growth = buckets.iter().zip(before).map(|(now, before)| now.saturating_sub(*before));
    let (total, mut below) = (growth.clone().sum::<u64>(), 0);
    growth.zip(0..).find_map(|(count, bucket)| {
        below += count;
        (total > 0 && below * 100 >= total * 99).then(|| 2_f64.powi(bucket))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_counts_only_new_requests() {
        assert_eq!(p99_micros(&[0, 99, 0, 51], &[0, 0, 0, 50]), Some(2.0));
        assert_eq!(p99_micros(&[0, 98, 0, 2], &[]), Some(8.0));
        assert_eq!(p99_micros(&[5], &[5]), None);
    }
}
