//! The secrets of version 2: the server's key, the pre-shared key, and the random seed.
//!
//! None of them is ever printed: `Debug` shows a public key and hides the rest. None is derived
//! from a clock or generated here: the program that owns the socket passes them in.

use core::fmt;

use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher};

/// The length of every key, in bytes.
pub const KEY_BYTES: usize = 32;

/// A server's identity: an X25519 private key.
///
/// Any 32 random bytes are a valid key. Keep it in a file that only the server's user can read.
/// Clients that pin its [`public`](Self::public) key reject every other server.
#[derive(Clone, Eq, PartialEq)]
pub struct SecretKey([u8; KEY_BYTES]);

/// The public key of a [`SecretKey`], which clients pin.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub struct PublicKey([u8; KEY_BYTES]);

/// A pre-shared key, mixed into the handshake: without it no client connects.
///
/// It must be random, not a password: a recorded handshake lets an attacker try guesses.
#[derive(Clone, Eq, PartialEq)]
pub struct SharedKey([u8; KEY_BYTES]);

/// The secret 32-byte seed of an endpoint's random generator.
///
/// In production it comes from the operating system, fresh for each endpoint; two endpoints with
/// the same seed have the same keys, and knowing it reveals their traffic. In a simulation it
/// comes from the run's seed.
#[derive(Clone)]
pub struct Seed([u8; KEY_BYTES]);

impl SecretKey {
    /// Wraps a private key.
    #[must_use]
    pub const fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// The raw key, for storage.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// The key that clients pin.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(crate::v2::noise::public_key(&self.0))
    }
}

impl PublicKey {
    /// Wraps a public key.
    #[must_use]
    pub const fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// The bytes, for printing and comparing.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }
}

impl SharedKey {
    /// Wraps a pre-shared key.
    #[must_use]
    pub const fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// The bytes.
    pub(crate) const fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }
}

impl Seed {
    /// Wraps 32 bytes of the operating system's randomness, or a simulation's.
    #[must_use]
    pub const fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// A seed of a simulation: not secret.
    #[must_use]
    pub fn insecure(prng: &mut stdx::Prng) -> Self {
        let mut bytes = [0; KEY_BYTES];
        prng.fill(&mut bytes);
        Self(bytes)
    }
}

/// A CSPRNG: the `ChaCha20` key stream, keyed with the seed.
///
/// Each draw replaces the key with further output (fast key erasure), so a later memory dump does
/// not reveal earlier output.
pub(crate) struct Random {
    key: [u8; KEY_BYTES],
}

impl Random {
    pub(crate) const fn new(seed: &Seed) -> Self {
        Self { key: seed.0 }
    }

    /// Fills a buffer.
    pub(crate) fn fill(&mut self, bytes: &mut [u8]) {
        let mut stream = ChaCha20::new(&self.key.into(), &[0; 12].into());
        self.key.fill(0);
        stream.apply_keystream(&mut self.key);
        bytes.fill(0);
        stream.apply_keystream(bytes);
    }

    /// Draws a 32-byte key.
    pub(crate) fn key(&mut self) -> [u8; KEY_BYTES] {
        let mut bytes = [0; KEY_BYTES];
        self.fill(&mut bytes);
        bytes
    }

    /// Draws a 64-bit number.
    pub(crate) fn word(&mut self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }
}

impl fmt::Debug for Random {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Random")
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey")
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedKey")
    }
}

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed")
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in self.0 {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_what_is_drawn_and_no_draw_repeats() {
        let mut one = Random::new(&Seed::new([7; 32]));
        let mut two = Random::new(&Seed::new([7; 32]));
        let mut other = Random::new(&Seed::new([8; 32]));
        let first = one.key();
        assert_eq!(first, two.key());
        assert_ne!(first, other.key());
        assert_ne!(first, one.key());
        assert_ne!(one.word(), one.word());
    }

    #[test]
    fn secrets_are_not_printed() {
        let text = format!(
            "{:?} {:?} {:?} {:?}",
            SecretKey::new([0x41; 32]),
            SharedKey::new([0x41; 32]),
            Seed::new([0x41; 32]),
            Random::new(&Seed::new([0x41; 32])),
        );
        assert_eq!(text, "SecretKey SharedKey Seed Random");
    }

    #[test]
    fn a_public_key_is_that_of_rfc_7748() {
        // RFC 7748, section 6.1: Alice's keys.
        let secret = SecretKey::new([
            0x77, 0x07, 0x6d, 0x0a, 0x73, 0x18, 0xa5, 0x7d, 0x3c, 0x16, 0xc1, 0x72, 0x51, 0xb2,
            0x66, 0x45, 0xdf, 0x4c, 0x2f, 0x87, 0xeb, 0xc0, 0x99, 0x2a, 0xb1, 0x77, 0xfb, 0xa5,
            0x1d, 0xb9, 0x2c, 0x2a,
        ]);
        let text = "8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a";
        assert_eq!(secret.public().to_string(), text);
        assert_eq!(format!("{:?}", secret.public()), format!("PublicKey({text})"));
    }
}
