//! Bounded waiting.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

/// The limit on every single wait. Only a broken or overloaded system reaches it.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polls a state whose change no command announces. Returns `None` after [`TIMEOUT`].
pub(crate) async fn poll<T>(
    mut attempt: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<Option<T>> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let found = attempt().await?;
        if found.is_some() || Instant::now() >= deadline {
            return Ok(found);
        }
        sleep(POLL_INTERVAL).await;
    }
}
