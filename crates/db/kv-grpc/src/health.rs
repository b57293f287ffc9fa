//! The gRPC health service: reports whether this node can serve.

use core::convert::Infallible;
use core::future::pending;
use core::time::Duration;

use kv_node::api::Handle;
use kv_proto::admin::v1::admin_server::AdminServer;
use kv_proto::kv::v1::kv_server::KvServer;
use tokio::time::timeout;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use super::admin::AdminService;
use super::kv_service::KvService;

/// A group on other nodes becomes unavailable without any event here.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Updates the health status. Never returns.
pub(super) async fn report(handle: Handle, reporter: HealthReporter) -> Infallible {
    let mut leadership = handle.monitor().watch_leadership();
    // The `Admin` service works without a leader.
    reporter.set_serving::<AdminServer<AdminService>>().await;
    let mut reported = None;
    loop {
        leadership.borrow_and_update();
        let status = match handle.monitor().check_ready() {
            Ok(()) => ServingStatus::Serving,
            Err(_) => ServingStatus::NotServing,
        };
        // Report only changes: every report is sent to all watching clients.
        if reported.replace(status) != Some(status) {
            reporter.set_service_status("", status).await;
            if status == ServingStatus::Serving {
                reporter.set_serving::<KvServer<KvService>>().await;
            } else {
                reporter.set_not_serving::<KvServer<KvService>>().await;
            }
        }
        if let Ok(Err(_)) = timeout(CHECK_PERIOD, leadership.changed()).await {
            // The node has stopped, and this service stops with it.
            return pending().await;
        }
    }
}
