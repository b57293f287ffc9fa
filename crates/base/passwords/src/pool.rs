//! Password hashing and verification, on dedicated threads.
//!
//! A verification takes about 20 ms of CPU time, so verified passwords are cached (`proofs`). Every
//! attempt, cached or not, passes the rate limiter ([`Throttle`]) first. There are two queues:
//! senders without a recent failure are served before the others.

use core::time::Duration;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Instant;

use accounts::password::{self, Digest, Memory, SALT_BYTES};
use accounts::throttle::{Guess, Tag, Throttle, Verdict};
use listen::client_of;
use parking_lot::{Condvar, Mutex};
use ring::digest::{SHA256, digest};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::proofs::Proofs;

/// Hashing threads. Each runs at a low priority and holds 19 MiB.
const THREADS_MAX: usize = 8;

/// Waiting verifications per queue.
const WAITING_MAX: usize = 8_192;

/// An attempt that the rate limiter would delay for longer is refused.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// The queue is full or the client is throttled; the password was not verified.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("too many password attempts: try again in a moment")]
pub struct Busy;

/// One login attempt.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    /// The client's address.
    pub source: &'a str,
    /// The account name, with its namespace if there are several.
    pub name: &'a [u8],
    /// The SHA-256 of the password.
    pub digest: Digest,
}

/// The process's password hashing threads and rate limiter.
#[derive(Debug)]
pub struct Passwords {
    key: hmac::Key,
    random: SystemRandom,
    lanes: Mutex<[VecDeque<Job>; 2]>,
    has_job: Condvar,
    throttle: Mutex<Throttle>,
    /// The origin of the throttle's time.
    started: Instant,
    proofs: &'static Proofs,
}

#[derive(Debug)]
enum Job {
    Hash(Digest, oneshot::Sender<String>),
    /// Finds the matching hash. With no hashes, it takes as long as with one.
    Check(Check),
}

#[derive(Debug)]
struct Check {
    digest: Digest,
    hashes: Vec<Arc<str>>,
    answer: oneshot::Sender<Option<usize>>,
}

static SHARED: LazyLock<Arc<Passwords>> = LazyLock::new(Passwords::start);

/// An unguessable string of hexadecimal digits.
#[must_use]
pub fn random_hex(digits: usize) -> String {
    let mut text = String::new();
    while text.len() < digits {
        let bytes = Passwords::shared().random::<16>();
        text += &format!("{:032x}", u128::from_le_bytes(bytes));
    }
    text.truncate(digits);
    text
}

/// The SHA-256 of some bytes.
#[must_use]
#[expect(clippy::missing_panics_doc, reason = "the length is fixed")]
pub fn sha256(bytes: &[u8]) -> Digest {
    let digest = digest(&SHA256, bytes);
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

impl Passwords {
    /// The instance of this process. The first call starts the threads.
    #[must_use]
    pub fn shared() -> &'static Self {
        &SHARED
    }

    fn start() -> Arc<Self> {
        let random = SystemRandom::new();
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &random);
        let passwords = Arc::new(Self {
            key: key.expect("the operating system gives random bytes"),
            random,
            lanes: Mutex::default(),
            has_job: Condvar::new(),
            throttle: Mutex::default(),
            started: Instant::now(),
            proofs: Proofs::shared(),
        });
        let processors = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        for index in 0..processors.min(THREADS_MAX) {
            let worker = Arc::clone(&passwords);
            thread::Builder::new()
                .name(format!("password-{index}"))
                .spawn(move || worker.work())
                .expect("a thread can be started");
        }
        passwords
    }

    /// Cryptographically secure random bytes.
    ///
    /// # Panics
    ///
    /// If the operating system provides none.
    pub fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        let filled = self.random.fill(&mut bytes);
        filled.expect("the operating system gives random bytes");
        bytes
    }

    /// Hashes a password for storage.
    ///
    /// # Errors
    ///
    /// If too many attempts are waiting.
    pub async fn hash(&self, digest: Digest) -> Result<String, Busy> {
        let (answer, answered) = oneshot::channel();
        self.submit(0, Job::Hash(digest, answer))?;
        answered.await.map_err(|_| Busy)
    }

    /// The index of the hash that a password matches, if any. Subject to rate limiting.
    ///
    /// # Errors
    ///
    /// If too many attempts are waiting.
    pub async fn check(
        &self,
        attempt: Attempt<'_>,
        hashes: Vec<Arc<str>>,
    ) -> Result<Option<usize>, Busy> {
        let guess = self.guess(attempt, &hashes);
        let deadline = self.started.elapsed() + DELAY_MAX;
        let found = loop {
            let cached = self.proofs.find(&attempt.digest, &hashes);
            let now = self.started.elapsed();
            let verdict = self.throttle.lock().admit(now, guess, cached.is_some());
            match verdict {
                Verdict::Accept => break cached,
                Verdict::Reject(delay) => {
                    sleep(delay).await;
                    break None;
                }
                Verdict::Wait(delay) if now + delay > deadline => return Err(Busy),
                Verdict::Wait(delay) => sleep(delay).await,
                Verdict::Verify { has_failed } => {
                    let lane = usize::from(has_failed || hashes.is_empty());
                    let found = self.verify(lane, attempt.digest, hashes).await?;
                    let now = self.started.elapsed();
                    self.throttle.lock().settle(now, guess, found.is_some());
                    break found;
                }
            }
        };
        if found.is_none() {
            metrics::counter!("kontiki_wrong_passwords_total").increment(1);
        }
        Ok(found)
    }

    /// Like [`Self::check`] without rate limiting, for a caller that is already authenticated.
    ///
    /// # Errors
    ///
    /// If too many attempts are waiting.
    pub async fn find(&self, digest: Digest, hashes: Vec<Arc<str>>) -> Result<Option<usize>, Busy> {
        self.verify(0, digest, hashes).await
    }

    async fn verify(
        &self,
        lane: usize,
        digest: Digest,
        hashes: Vec<Arc<str>>,
    ) -> Result<Option<usize>, Busy> {
        let (answer, answered) = oneshot::channel();
        let check = Check { digest, hashes, answer };
        self.submit(lane, Job::Check(check))?;
        answered.await.map_err(|_| Busy)
    }

    fn guess(&self, attempt: Attempt<'_>, hashes: &[Arc<str>]) -> Guess {
        let client = attempt.source.parse::<IpAddr>();
        let client = client.map(|address| client_of(address).to_string());
        let source = client.as_deref().unwrap_or(attempt.source);
        // Include the hashes, so that a wrong password counts as a new guess once the user's
        // passwords change.
        let hashes = hashes.iter().map(|hash| hash.as_bytes());
        Guess {
            sender: self.tag([source.as_bytes(), attempt.name]),
            password: self.tag(hashes.chain([&attempt.digest[..]])),
        }
    }

    fn tag<'p>(&self, parts: impl IntoIterator<Item = &'p [u8]>) -> Tag {
        let mut context = hmac::Context::with_key(&self.key);
        for part in parts {
            context.update(&part.len().to_le_bytes());
            context.update(part);
        }
        let tag = context.sign();
        *tag.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
    }

    fn submit(&self, lane: usize, job: Job) -> Result<(), Busy> {
        let mut lanes = self.lanes.lock();
        if lanes[lane].len() >= WAITING_MAX {
            return Err(Busy);
        }
        lanes[lane].push_back(job);
        self.has_job.notify_one();
        Ok(())
    }

    fn next(&self) -> Job {
        let mut lanes = self.lanes.lock();
        loop {
            if let Some(job) = lanes.iter_mut().find_map(VecDeque::pop_front) {
                return job;
            }
            self.has_job.wait(&mut lanes);
        }
    }

    fn work(&self) {
        // On Linux this lowers the priority of this thread only, so authenticated clients are
        // served first. Failure is harmless.
        if let Err(error) = rustix::process::setpriority_process(None, 10) {
            tracing::debug!("cannot lower the priority of password hashing: {error}");
        }
        let mut memory = Memory::default();
        loop {
            match self.next() {
                Job::Hash(digest, answer) => {
                    let hashed = password::hash(&digest, &self.random(), &mut memory);
                    self.proofs.add(&digest, &hashed);
                    drop(answer.send(hashed));
                }
                // The client has disconnected.
                Job::Check(check) if check.answer.is_closed() => {}
                Job::Check(check) => {
                    let Check { digest, hashes, .. } = &check;
                    let found = self.search(digest, hashes, &mut memory);
                    // The client may have disconnected.
                    let _left = check.answer.send(found);
                }
            }
        }
    }

    /// Finds the hash that a password matches. Slow unless the result is cached.
    fn search(&self, digest: &Digest, hashes: &[Arc<str>], memory: &mut Memory) -> Option<usize> {
        // Another client may have sent the same password while this one waited.
        if let Some(known) = self.proofs.find(digest, hashes) {
            return Some(known);
        }
        metrics::counter!("kontiki_passwords_checked_total").increment(1);
        if hashes.is_empty() {
            drop(password::hash(digest, &[0; SALT_BYTES], memory));
            return None;
        }
        // An unparsable hash matches no password.
        let fits = |hash: &Arc<str>| password::fits(digest, hash, memory) == Ok(true);
        let found = hashes.iter().position(fits)?;
        self.proofs.add(digest, &hashes[found]);
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(source: &'static str, password: &str) -> Attempt<'static> {
        let digest = sha256(password.as_bytes());
        Attempt { source, name: b"ann", digest }
    }

    #[tokio::test]
    async fn a_password_is_checked_once_and_then_known() {
        let passwords = Passwords::start();
        let digest = sha256(b"right");
        let hashed = password::hash(&digest, &[1; SALT_BYTES], &mut Memory::default());
        let hashes = vec![Arc::from("damaged"), Arc::from(hashed)];
        assert_eq!(passwords.proofs.find(&digest, &hashes), None);
        let found = passwords.check(attempt("a", "right"), hashes.clone()).await;
        assert_eq!(found, Ok(Some(1)));
        assert_eq!(passwords.proofs.find(&digest, &hashes), Some(1));
        assert_eq!(passwords.proofs.find(&digest, &hashes[..1]), None);
        let wrong = passwords.check(attempt("a", "wrong"), hashes).await;
        assert_eq!(wrong, Ok(None));
    }

    #[tokio::test]
    async fn only_who_sends_wrong_passwords_waits_even_with_a_cached_one() {
        let passwords = Passwords::start();
        let hashes = vec![Arc::from(passwords.hash(sha256(b"right")).await.unwrap())];
        // Charged as if in an hour, so that the backoff outlasts this test on any machine.
        let guess = passwords.guess(attempt("2001:db8::1", "wrong"), &hashes);
        let later = Duration::from_secs(3_600);
        passwords.throttle.lock().admit(later, guess, false);
        for (source, password, expected) in [
            ("2001:db8::1", "also wrong", Err(Busy)),
            ("2001:db8::1", "right", Err(Busy)),
            ("2001:db8::2", "right", Err(Busy)),
            ("2001:db8:1::1", "right", Ok(Some(0))),
        ] {
            let found = passwords.check(attempt(source, password), hashes.clone());
            assert_eq!(found.await, expected, "{source} {password}");
        }
    }
}
