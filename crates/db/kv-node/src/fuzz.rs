//! The body of a fuzz target, which the ordinary tests run too.

use core::pin::pin;
use core::task::{Context, Poll, Waker};

use bytes::{BufMut as _, Bytes, BytesMut};
use kv_core::Reply;
use stdx::{GroupId, LogIndex, NodeId, Term};

use crate::error::ExecuteError;
use crate::reports;
use crate::transport::Book;
use crate::transport::fragments::{Fragments, reassemble};
use crate::transport::frame::{
    FrameBuilder, FrameError, HEADER_BYTES, ItemBuilder, ItemReader, Kind, decode_heartbeat,
    decode_outcome, decode_raft, encode_outcome, seal, take_chunk, take_clocks, take_levels,
    take_replacement, take_report, take_u8, take_u64,
};
use crate::transport::join::{decode_answer, decode_standing};
use crate::transport::link::decode_forward;
use crate::transport::read_leases::decode_read_leases;
use crate::transport::standing::take_cluster_id;
use crate::transport::stream::take_revisions;

/// Fuzzes the decoders of peer frames, twice: with the input as it is, and with its length and
/// checksum corrected, so that the bodies are reached.
///
/// # Panics
///
/// If invalid bytes cause anything but an error, which the fuzzer reports.
pub fn fuzz_frames(data: &[u8]) {
    read(data);
    if data.len() >= HEADER_BYTES {
        let mut sealed = BytesMut::from(data);
        seal(&mut sealed);
        read(&sealed);
    }
}

/// One item of every kind that can be made without a node.
#[must_use]
pub fn fuzz_frames_samples() -> Vec<Vec<u8>> {
    let mut hello = ItemBuilder::new(Kind::Hello);
    for number in [7, 1, 2] {
        hello.body().put_u64_le(number);
    }
    Book::default().encode(hello.body());
    let mut raft = FrameBuilder::default();
    let request = raft::RequestPreVote {
        term: Term::new(3),
        last_index: LogIndex::new(9),
        last_term: Term::new(2),
    };
    let full = raft.push(GroupId::new(1), &request.into());
    let raft = full.or_else(|| raft.finish()).unwrap_or_default();
    let outcome = encode_outcome(5, &Ok(vec![Reply::Ok, Reply::Integer(-7)]));
    let refused = encode_outcome(6, &Err(ExecuteError::Unknown));
    let fragment = Fragments::new(7, &[Reply::Ok]).next().unwrap_or_default();
    [hello.finish(), raft, outcome, refused, fragment].map(|item| item.to_vec()).to_vec()
}

/// Reads items until an error or the end of the input.
fn read(data: &[u8]) {
    let mut reader = ItemReader::new(data);
    loop {
        // In-memory input is always ready, so the future is never pending.
        let next = pin!(reader.next()).poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(item) = next else {
            panic!("reading from memory waited");
        };
        let Ok((kind, body)) = item else {
            return;
        };
        // Most inputs are invalid, so errors are expected.
        let _understood = decode(kind, body);
    }
}

fn decode(kind: Kind, mut body: Bytes) -> Result<(), FrameError> {
    match kind {
        Kind::Hello => {
            for _ in 0..3 {
                take_u64(&mut body)?;
            }
            Book::decode(&mut body)?;
            take_clocks(&mut body)?;
            take_levels(&mut body)?;
            take_cluster_id(&mut body)?;
        }
        Kind::Refusal => drop(String::from_utf8_lossy(&body)),
        Kind::Raft => drop(decode_raft(body)?),
        Kind::NodeHeartbeat => drop(decode_heartbeat(body)?),
        Kind::ReadLeases => drop(decode_read_leases(body)?),
        Kind::Forward => drop(decode_forward(body)?),
        Kind::Outcome => drop(decode_outcome(body)?),
        Kind::Fragment => {
            reassemble(&mut BytesMut::new(), body, 1 << 16)?.map(decode_outcome).transpose()?;
        }
        Kind::Book => {
            Book::decode(&mut body)?;
            take_clocks(&mut body)?;
            take_levels(&mut body)?;
            take_cluster_id(&mut body)?;
            if let Some(mut section) = take_report(&mut body)? {
                take_u8(&mut section)?;
                reports::take_report(section)?;
            }
            while take_replacement(&mut body)?.is_some() {}
        }
        Kind::Ask => take_question(&mut body)?,
        Kind::Answer => {
            decode_answer(body.clone())?;
            decode_standing(body, 0, NodeId::ZERO)?;
        }
        Kind::Fetch => {
            take_u64(&mut body)?;
            take_chunk(&mut body)?;
            decode(Kind::Hello, body)?;
        }
        Kind::Probe | Kind::Archive | Kind::Claim | Kind::Control | Kind::Survey => {
            decode(Kind::Hello, body)?;
        }
        Kind::Relay | Kind::Read => {
            take_u64(&mut body)?;
            decode(Kind::Hello, body)?;
        }
        Kind::Verify => take_u64(&mut body).and_then(|_group| decode(Kind::Relay, body))?,
        Kind::Missed => drop(take_u64(&mut body)?),
        Kind::Push => drop(push_core::wire::Request::decode(&body)),
        Kind::Chunk => {
            drop(kv_core::streamed::Piece::decode(&mut body.clone()));
            drop(push_core::wire::Response::decode(&body));
            drop(crate::transport::probe::decode_answer(body.clone()));
            drop(crate::archive::request::Request::decode(&mut body.clone()));
            drop(engine::Digest::decode(&body));
            drop(take_revisions(body)?);
        }
        Kind::Follow => {
            take_question(&mut body)?;
            decode(Kind::Hello, body)?;
        }
    }
    Ok(())
}

fn take_question(body: &mut Bytes) -> Result<(), FrameError> {
    take_u64(body)?;
    take_u8(body)?;
    take_u64(body)?;
    take_chunk(body)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::fuzz_frames;
    use stdx::Prng;

    #[test]
    fn random_items_never_panic() {
        let mut prng = Prng::from_seed(0x00f0_0d04);
        for _ in 0..100_000 {
            let mut bytes = vec![0; 9 + prng.index(120)];
            prng.fill(&mut bytes);
            bytes[8] = u8::try_from(1 + prng.below(32)).expect("a kind");
            // Small bytes are more often valid lengths and kinds.
            for byte in &mut bytes[9..] {
                if prng.chance(2, 3) {
                    *byte %= 6;
                }
            }
            fuzz_frames(&bytes);
        }
    }
}
