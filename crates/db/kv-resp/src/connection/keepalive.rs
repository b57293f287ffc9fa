//! Keeps a client's read timeout from expiring during a long command. redis-py would send the
//! command again, up to ten times.
//!
//! A client that is known to ignore them gets RESP3 pushes as heartbeats.
//!
//! RESP2 has no heartbeat, but a pipelining client sends a large `EXEC` before it reads the last
//! `+QUEUED` replies, so those are paced. If `EXEC` arrives after the input has run dry, none are
//! left: until then, the client was indistinguishable from one that waits for them.

use core::time::Duration;
use std::io;

use listen::Stream;
use tokio::io::AsyncWriteExt as _;

/// Replies are paced for a transaction with more commands, or more bytes, than this.
pub(super) const UNPACED_COMMANDS_MAX: usize = 4_096;
pub(super) const UNPACED_BYTES_MAX: usize = 1 << 20;

/// The output that is held back. It lasts ten minutes.
pub(super) const RESERVE_BYTES: usize = 300 * b"+QUEUED\r\n".len() + SCARCE_BYTES;

/// How long the reserve waits for the rest of a request that has begun to arrive.
pub(super) const INPUT_WAIT_MAX: Duration = Duration::from_millis(250);

/// Whole replies are sent at first, because `redis.asyncio` times each reply. The last few are sent
/// byte by byte, which suffices for a socket timeout. Both default to 5 s.
const REPLY_PERIOD: Duration = Duration::from_secs(2);
const BYTE_PERIOD: Duration = Duration::from_secs(3);
const SCARCE_BYTES: usize = 45;

const HEARTBEAT: &[u8] = b">1\r\n$17\r\nkontiki-heartbeat\r\n";

/// Sends `unsent` slowly, and advances it. Cancel safe, if the stream is flushed later.
pub(super) async fn trickle(stream: &mut Stream, unsent: &mut &[u8]) -> io::Result<()> {
    while let Some((pause, bytes)) = next_piece(unsent) {
        tokio::time::sleep(pause).await;
        let sent = stream.write(&unsent[..bytes]).await?;
        *unsent = &unsent[sent..];
        stream.flush().await?;
    }
    Ok(())
}

/// Sends a heartbeat in each period at whose end `is_alive` holds. If this is cancelled, `unsent` is
/// the rest of one, which must precede the next reply.
pub(super) async fn send_heartbeats(
    stream: &mut Stream,
    unsent: &mut &[u8],
    is_alive: impl Fn() -> bool,
) -> io::Result<()> {
    loop {
        tokio::time::sleep(BYTE_PERIOD).await;
        if is_alive() {
            *unsent = HEARTBEAT;
            stream.write_all_buf(unsent).await?;
            stream.flush().await?;
        }
    }
}

/// The pause before the next write, and its length.
fn next_piece(unsent: &[u8]) -> Option<(Duration, usize)> {
    if unsent.len() <= SCARCE_BYTES {
        return (!unsent.is_empty()).then_some((BYTE_PERIOD, 1));
    }
    let surplus = unsent.len().saturating_sub(RESERVE_BYTES);
    let line = unsent[surplus..].split_inclusive(|byte| *byte == b'\n').next()?;
    Some((REPLY_PERIOD, surplus + line.len()))
}

#[cfg(test)]
mod tests {
    use super::next_piece;

    /// The second at which a 5 s timeout expires: that of each socket read, and that of each reply.
    fn timeouts(replies: usize) -> (u64, u64) {
        let output = b"+QUEUED\r\n".repeat(replies);
        let (mut unsent, mut now, mut read, mut reply) = (&output[..], 0, 5, 5);
        while let Some((pause, bytes)) = next_piece(unsent) {
            assert!(bytes > 0);
            now += pause.as_secs();
            if now < read {
                read = now + 5;
            }
            if now < reply && unsent[..bytes].contains(&b'\n') {
                reply = now + 5;
            }
            unsent = &unsent[bytes..];
        }
        assert!(unsent.is_empty());
        (read, reply)
    }

    #[test]
    fn a_full_reserve_defers_both_kinds_of_timeout_for_ten_minutes() {
        for replies in [305, 306, 30_000] {
            assert_eq!(timeouts(replies), (740, 605));
        }
    }

    #[test]
    fn a_few_replies_still_defer_a_socket_timeout() {
        assert_eq!([0, 1, 5, 6].map(|replies| timeouts(replies).0), [5, 32, 140, 142]);
    }
}
