//! The gRPC frontend's counters.

use core::sync::atomic::{AtomicU64, Ordering};

use kv_node::api::activity::{Reporter, Traffic};
use kv_node::api::exposition::Exposition;

/// The calls that are counted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Method {
    Put,
    Get,
    Append,
    Delete,
    CompareAndSet,
    List,
    Batch,
    Pipeline,
    Txn,
    Watch,
}

impl Method {
    pub(crate) const ALL: [Self; 10] = [
        Self::Put,
        Self::Get,
        Self::Append,
        Self::Delete,
        Self::CompareAndSet,
        Self::List,
        Self::Batch,
        Self::Pipeline,
        Self::Txn,
        Self::Watch,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Append => "append",
            Self::Delete => "delete",
            Self::CompareAndSet => "compare_and_set",
            Self::List => "list",
            Self::Batch => "batch",
            Self::Pipeline => "pipeline",
            Self::Txn => "txn",
            Self::Watch => "watch",
        }
    }
}

/// Counters of calls.
#[derive(Debug, Default)]
pub(crate) struct GrpcStats {
    calls: [AtomicU64; Method::ALL.len()],
    errors: AtomicU64,
    operations: AtomicU64,
}

impl Reporter for GrpcStats {
    fn add_traffic(&self, traffic: &mut Traffic) {
        traffic.grpc_operations += self.operations.load(Ordering::Relaxed);
    }
}

impl GrpcStats {
    /// Counts a call, its operations, and whether it failed.
    pub(crate) fn record(&self, method: Method, operations: u64, failed: bool) {
        self.calls[method as usize].fetch_add(1, Ordering::Relaxed);
        self.operations.fetch_add(operations, Ordering::Relaxed);
        if failed {
            self.errors.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts operations of a call that was counted when it began.
    pub(crate) fn add_operations(&self, operations: u64) {
        self.operations.fetch_add(operations, Ordering::Relaxed);
    }

    pub(crate) fn collect(&self, text: &mut Exposition) {
        let name = "kontiki_grpc_calls_total";
        text.head(name, "counter", "gRPC calls by method.");
        for method in Method::ALL {
            text.sample(
                name,
                &format!("method=\"{}\"", method.name()),
                self.calls[method as usize].load(Ordering::Relaxed),
            );
        }
        text.one(
            "kontiki_grpc_operations_total",
            "counter",
            "Operations in gRPC calls; a batch counts each of its own.",
            self.operations.load(Ordering::Relaxed),
        );
        text.one(
            "kontiki_grpc_errors_total",
            "counter",
            "gRPC calls that failed.",
            self.errors.load(Ordering::Relaxed),
        );
    }
}
