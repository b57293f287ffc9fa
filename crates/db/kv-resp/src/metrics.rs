//! The RESP frontend's Prometheus metrics.

use core::sync::atomic::Ordering;

use kv_node::api::exposition::{Collector, Exposition};

use super::session::Frontend;
use super::stats::{BUCKETS, HistogramTotals};

impl Collector for Frontend {
    fn collect(&self, text: &mut Exposition) {
        collect(self, text);
    }
}

fn collect(frontend: &Frontend, text: &mut Exposition) {
    let totals = frontend.totals();
    let (connected, refused) = frontend.connections();
    let name = "kontiki_resp_commands_total";
    text.head(name, "counter", "Commands of Redis clients by class.");
    for (class, calls) in frontend.calls_by_class(&totals) {
        text.sample(name, &format!("class=\"{class}\""), calls);
    }
    for (name, kind, help, value) in [
        ("kontiki_resp_errors_total", "counter", "Commands answered with an error.", totals.errors),
        ("kontiki_resp_connections", "gauge", "Redis clients connected.", connected as u64),
        (
            "kontiki_resp_connections_total",
            "counter",
            "Redis clients that connected.",
            totals.connections,
        ),
        (
            "kontiki_resp_connections_refused_total",
            "counter",
            "Redis clients refused because there were too many.",
            refused,
        ),
        ("kontiki_resp_received_bytes_total", "counter", "Bytes of requests.", totals.bytes_in),
        ("kontiki_resp_sent_bytes_total", "counter", "Bytes of replies.", totals.bytes_out),
        ("kontiki_resp_key_hits_total", "counter", "Keys found.", totals.key_hits),
        ("kontiki_resp_key_misses_total", "counter", "Keys not found.", totals.key_misses),
        (
            "kontiki_resp_lost_pops_total",
            "counter",
            "Blocking pops whose client had disconnected when its elements arrived.",
            frontend.lost_pops.load(Ordering::Relaxed),
        ),
    ] {
        text.one(name, kind, help, value);
    }
    let name = "kontiki_resp_pipeline_seconds";
    text.head(name, "histogram", "Time for the reads or the writes of one pipeline.");
    histogram(name, "reads", &totals.reads, text);
    histogram(name, "writes", &totals.writes, text);
}

fn histogram(name: &str, class: &str, totals: &HistogramTotals, text: &mut Exposition) {
    let label = format!("class=\"{class}\"");
    let (bucket_name, mut below) = (format!("{name}_bucket"), 0);
    for (index, count) in totals.buckets.iter().enumerate() {
        below += count;
        if index == BUCKETS - 1 {
            text.sample(&bucket_name, &format!("{label},le=\"+Inf\""), below);
        } else {
            let bound = (1_u64 << index) as f64 / 1e6;
            text.sample(&bucket_name, &format!("{label},le=\"{bound}\""), below);
        }
    }
    text.sample(&format!("{name}_sum"), &label, totals.sum_nanos as f64 / 1e9);
    text.sample(&format!("{name}_count"), &label, below);
}
