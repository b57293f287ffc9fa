//! Deadlines for asynchronous tests, and virtual time for tests with real loopback sockets.
//!
//! tokio's paused clock jumps to the next timer whenever no task is runnable, even if bytes are
//! waiting in a socket, so on its own it fires every timeout at once. [`go_virtual`] adds a task
//! that advances it one millisecond at a time and polls the sockets in between. Virtual time then
//! counts timers and simulated latency, but neither computation nor time spent descheduled, so a
//! limit holds or fails alike on an idle and on an overloaded machine.
//!
//! The code under test must run on the test's own thread: the clock waits for no other.

use std::cell::Cell;
use std::thread;
use std::time::{Duration, SystemTime};

use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use crate::{DEADLINE, POLL_INTERVAL};

/// The resolution of tokio's timers.
const STEP: Duration = Duration::from_millis(1);
/// Socket polls per step, which is how many network hops fit in one virtual millisecond.
const POLLS_PER_STEP: u32 = 16;
/// Real time per step, for packets whose delivery the kernel has deferred to another thread.
const PAUSE_PER_STEP: Duration = Duration::from_micros(50);

thread_local! {
    /// The moment at which this thread's test switched to virtual time, on both clocks.
    static ORIGIN: Cell<Option<(Instant, SystemTime)>> = const { Cell::new(None) };
}

/// Switches the rest of a single-threaded `#[tokio::test]` to virtual time.
pub fn go_virtual() {
    tokio::time::pause();
    let origin = Origin::set();
    tokio::spawn(async move {
        let _until_the_runtime_ends = origin;
        loop {
            thread::sleep(PAUSE_PER_STEP);
            for _ in 0..POLLS_PER_STEP {
                yield_now().await;
            }
            sleep(STEP).await;
        }
    });
}

/// The wall-clock time, which follows virtual time after [`go_virtual`].
#[must_use]
pub fn system_time() -> SystemTime {
    let origin = ORIGIN.get();
    origin.map_or_else(SystemTime::now, |(at, wall)| wall + at.elapsed())
}

/// Awaits something that must happen, for at most [`DEADLINE`].
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match timeout(DEADLINE, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what}: not within {DEADLINE:?}"),
    }
}

/// Polls a condition until it holds. In virtual time it must hold within `limit`. In real time a
/// limit would measure the machine, so the test waits for at least [`DEADLINE`].
pub async fn eventually(limit: Duration, what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let limit = match ORIGIN.get() {
        Some(_) => limit,
        None => limit.max(DEADLINE),
    };
    let start = Instant::now();
    while !holds().await {
        assert!(start.elapsed() < limit, "{what}: not within {limit:?}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Keeps [`ORIGIN`] set. A thread may run another test afterwards.
struct Origin;

impl Origin {
    fn set() -> Self {
        ORIGIN.set(Some((Instant::now(), SystemTime::now())));
        Self
    }
}

impl Drop for Origin {
    fn drop(&mut self) {
        ORIGIN.set(None);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn virtual_time_counts_timers_but_neither_sockets_nor_stalls() {
        const DELAY: Duration = Duration::from_millis(200);
        go_virtual();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let byte = stream.read_u8().await.unwrap();
            thread::sleep(DELAY);
            sleep(DELAY).await;
            stream.write_u8(byte).await.unwrap();
        });
        let start = system_time();
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_u8(7).await.unwrap();
        assert_eq!(within("the echo", stream.read_u8()).await.unwrap(), 7);
        let took = system_time().duration_since(start).unwrap();
        assert!((DELAY..DELAY * 2).contains(&took), "{took:?}");
    }

    #[tokio::test]
    #[should_panic(expected = "too late: not within 100ms")]
    async fn a_limit_is_enforced_in_virtual_time() {
        go_virtual();
        let (start, limit) = (Instant::now(), Duration::from_millis(100));
        eventually(limit, "too late", async || start.elapsed() > limit * 2).await;
    }
}
