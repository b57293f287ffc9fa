//! Slow, memory-hard password hashes.
//!
//! The input of argon2id is the password's SHA-256 rather than the password, so that users can be
//! imported from Redis, which stores only that digest. A hash is stored as text:
//!
//! ```text
//! $argon2id-sha256$v=19$m=19456,t=2,p=1$salt$hash        the last two in base64 without padding
//! ```

use argon2::{Algorithm, Argon2, Block, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use thiserror::Error;

/// The SHA-256 of a password.
pub type Digest = [u8; 32];

/// The salt length in bytes.
pub const SALT_BYTES: usize = 16;

const NAME: &str = "argon2id-sha256";
const HASH_BYTES: usize = 32;

/// The cost of new hashes: 19 MiB and two passes, the minimum that OWASP recommends.
const MEMORY_KIB: u32 = 19_456;
const PASSES: u32 = 2;

/// The maximum cost of an imported hash.
const MEMORY_KIB_MAX: u32 = 64 << 10;
const PASSES_MAX: u32 = 16;

/// The text is not a valid password hash.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("invalid password hash, or its cost parameters are too high")]
pub struct HashError;

/// Reusable working memory for hashing.
#[derive(Debug, Default)]
pub struct Memory(Vec<Block>);

#[derive(Debug)]
struct Parsed {
    params: Params,
    salt: Vec<u8>,
    hash: Vec<u8>,
}

/// Hashes a password. It takes about 20 ms, so do not call it on a thread that serves requests.
///
/// # Panics
///
/// Never: the types guarantee valid parameters.
#[must_use]
pub fn hash(digest: &Digest, salt: &[u8; SALT_BYTES], memory: &mut Memory) -> String {
    let params = Params::new(MEMORY_KIB, PASSES, 1, Some(HASH_BYTES)).expect("they are valid");
    let hash = compute(params, digest, salt, memory).expect("nothing is too long");
    let (salt, hash) = (STANDARD_NO_PAD.encode(salt), STANDARD_NO_PAD.encode(hash));
    format!("${NAME}$v=19$m={MEMORY_KIB},t={PASSES},p=1${salt}${hash}")
}

/// Verifies a password against a hash. Takes as long as [`hash`].
///
/// # Errors
///
/// If the text is not a hash.
pub fn fits(digest: &Digest, text: &str, memory: &mut Memory) -> Result<bool, HashError> {
    let Parsed { params, salt, hash } = parse(text)?;
    let found = compute(params, digest, &salt, memory).ok_or(HashError)?;
    // Constant-time comparison.
    let differences = found.iter().zip(&hash).fold(0, |sum, (a, b)| sum | (a ^ b));
    Ok(hash.len() == found.len() && differences == 0)
}

/// Validates the text of a hash.
///
/// # Errors
///
/// If it is malformed, or its cost parameters are too high.
pub fn check(text: &str) -> Result<(), HashError> {
    parse(text).map(drop)
}

fn compute(
    params: Params,
    digest: &Digest,
    salt: &[u8],
    Memory(blocks): &mut Memory,
) -> Option<[u8; HASH_BYTES]> {
    blocks.resize(params.block_count().max(blocks.len()), Block::default());
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    let mut hash = [0; HASH_BYTES];
    argon2.hash_password_into_with_memory(digest, salt, &mut hash, blocks).ok()?;
    Some(hash)
}

fn parse(text: &str) -> Result<Parsed, HashError> {
    let parts: Vec<&str> = text.split('$').collect();
    let ["", NAME, "v=19", costs, salt, hash] = parts[..] else {
        return Err(HashError);
    };
    let mut costs = costs.split(',');
    let mut cost = |name: &str, most: u32| {
        let text = costs.next()?.strip_prefix(name)?;
        text.parse().ok().filter(|&cost| cost <= most)
    };
    let (memory, passes, lanes) = (
        cost("m=", MEMORY_KIB_MAX).ok_or(HashError)?,
        cost("t=", PASSES_MAX).ok_or(HashError)?,
        cost("p=", 4).ok_or(HashError)?,
    );
    let bytes = |text: &str| STANDARD_NO_PAD.decode(text).map_err(|_| HashError);
    let (salt, hash) = (bytes(salt)?, bytes(hash)?);
    let params = Params::new(memory, passes, lanes, Some(HASH_BYTES)).map_err(|_| HashError)?;
    if costs.next().is_some() || !(8..=64).contains(&salt.len()) || hash.len() != HASH_BYTES {
        return Err(HashError);
    }
    Ok(Parsed { params, salt, hash })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_fits_its_password_only() {
        let mut memory = Memory::default();
        let (salt, digest) = ([7; SALT_BYTES], [1; 32]);
        let hashed = hash(&digest, &salt, &mut memory);
        assert_eq!(check(&hashed), Ok(()));
        assert_eq!(fits(&digest, &hashed, &mut memory), Ok(true));
        assert_eq!(fits(&[2; 32], &hashed, &mut memory), Ok(false));
        assert_ne!(hash(&digest, &[8; SALT_BYTES], &mut memory), hashed);
        // Flip the same bit in two bytes, so that the differences would cancel under XOR.
        let (text, bytes) = hashed.rsplit_once('$').unwrap();
        let mut bytes = STANDARD_NO_PAD.decode(bytes).unwrap();
        (bytes[0], bytes[1]) = (bytes[0] ^ 1, bytes[1] ^ 1);
        let other = format!("{text}${}", STANDARD_NO_PAD.encode(bytes));
        assert_eq!(fits(&digest, &other, &mut memory), Ok(false));
        // The hash must never change. The C library argon2 gives the same 32 bytes.
        assert_eq!(
            hashed,
            "$argon2id-sha256$v=19$m=19456,t=2,p=1$BwcHBwcHBwcHBwcHBwcHBw$\
             BGlW+7LMUT2IyO6IeVGQLtmyAwucA+3X/fn7WxuBNHo"
        );
    }

    #[test]
    fn what_costs_too_much_is_no_hash() {
        let (salt, hash) = ("A".repeat(22), "A".repeat(43));
        let text = |costs: &str| format!("$argon2id-sha256$v=19${costs}${salt}${hash}");
        assert_eq!(check(&text("m=65536,t=3,p=4")), Ok(()));
        for wrong in [
            text("m=65537,t=3,p=4"),
            text("m=64,t=17,p=1"),
            text("m=64,t=1,p=0"),
            text("m=64,t=1"),
            text("m=64,t=1,p=1,x=1"),
            text("m=64,t=1,p=1").replace("-sha256", ""),
            text("m=64,t=1,p=1") + "$",
            text("m=64,t=1,p=1").replace(&format!("${salt}$"), "$AAAA$"),
            String::new(),
        ] {
            assert_eq!(check(&wrong), Err(HashError), "{wrong}");
        }
    }
}
