//! Decodes Bitcoin addresses into output scripts.
//!
//! Witness addresses use Bech32 (BIP 173) or, from witness version 1 on, Bech32m (BIP 350). Older
//! ones use `Base58Check`.

use miner_kernels::double_sha256;
use thiserror::Error;

/// The human-readable parts of witness addresses: mainnet, test networks, regtest.
const NETWORKS: [&str; 3] = ["bc", "tb", "bcrt"];
const BASE_32: &[u8; 32] = b"qpzry9x8gf2tvdw0s3jn54khce6mua7l";
const BASE_58: &[u8; 58] = b"123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";
/// The longest witness address.
const WITNESS_LENGTH_MAX: usize = 90;
/// The checksum constants for witness version 0, and for later versions.
const BECH32: u32 = 1;
const BECH32M: u32 = 0x2bc8_30a3;
/// Digits of the checksum.
const CHECK_DIGITS: usize = 6;

/// An invalid Bitcoin address.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum AddressError {
    /// It is neither `Base58Check` nor Bech32.
    #[error("not a Bitcoin address")]
    Form,
    /// The checksum does not match.
    #[error("the address has a typo: its checksum is wrong")]
    Checksum,
    /// It encodes no known kind of script.
    #[error("unknown address type")]
    Kind,
}

/// The output script (`scriptPubKey`) of an address of any network.
///
/// # Errors
///
/// [`AddressError`] if the address is invalid.
pub fn script(address: &str) -> Result<Vec<u8>, AddressError> {
    let lower = address.to_ascii_lowercase();
    let network = lower.rsplit_once('1').map(|(network, _)| network);
    if network.is_some_and(|network| NETWORKS.contains(&network)) {
        let is_mixed = lower != address && address.to_ascii_uppercase() != address;
        if is_mixed || address.len() > WITNESS_LENGTH_MAX {
            return Err(AddressError::Form);
        }
        return witness_script(&lower);
    }
    hash_script(address)
}

/// The kind of an output script.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ScriptKind {
    /// P2PK, P2PKH, P2SH or a witness program.
    Standard,
    /// 20 or 32 bytes without opcodes: a hash, or an x-only public key.
    BareHash,
    /// A compressed or uncompressed public key without opcodes.
    BareKey,
    /// Anything else.
    Other,
}

impl ScriptKind {
    /// Classifies a script.
    #[must_use]
    pub fn of(script: &[u8]) -> Self {
        match (script, script.len()) {
            ([0x76, 0xa9, 20, .., 0x88, 0xac], 25)
            | ([0xa9, 20, .., 0x87], 23)
            | ([33, 2 | 3, .., 0xac], 35)
            | ([65, 4, .., 0xac], 67)
            | ([0, 20, ..], 22)
            | ([0 | 0x51, 32, ..], 34) => Self::Standard,
            (_, 20 | 32) => Self::BareHash,
            ([2 | 3, ..], 33) | ([4, ..], 65) => Self::BareKey,
            _ => Self::Other,
        }
    }
}

/// The script of a witness address: its version and program.
fn witness_script(address: &str) -> Result<Vec<u8>, AddressError> {
    let (network, digits) = address.rsplit_once('1').ok_or(AddressError::Form)?;
    let value = |digit: u8| BASE_32.iter().position(|known| *known == digit);
    let values: Option<Vec<u8>> =
        digits.bytes().map(|digit| u8::try_from(value(digit)?).ok()).collect();
    let values = values.ok_or(AddressError::Form)?;
    let data = values.len().checked_sub(CHECK_DIGITS);
    let sum = checksum(network, &values);
    let (version, program) =
        values[..data.ok_or(AddressError::Form)?].split_first().ok_or(AddressError::Form)?;
    let expected = if *version == 0 { BECH32 } else { BECH32M };
    if sum != expected {
        return Err(AddressError::Checksum);
    }
    let program = bytes(program).ok_or(AddressError::Form)?;
    let is_known = match version {
        0 => matches!(program.len(), 20 | 32),
        1..=16 => (2..=40).contains(&program.len()),
        _ => false,
    };
    if !is_known {
        return Err(AddressError::Kind);
    }
    // OP_0, or OP_1 to OP_16.
    let operation = if *version == 0 { 0 } else { 0x50 + version };
    let length = u8::try_from(program.len()).expect("at most 40");
    Ok([&[operation, length], &program[..]].concat())
}

/// The Bech32 checksum (`polymod`) of the human-readable part and the data.
fn checksum(network: &str, values: &[u8]) -> u32 {
    const GENERATOR: [u32; 5] = [0x3b6a_57b2, 0x2650_8e6d, 0x1ea1_19fa, 0x3d42_33dd, 0x2a14_62b3];
    let high = network.bytes().map(|byte| byte >> 5);
    let low = network.bytes().map(|byte| byte & 31);
    let all = high.chain([0]).chain(low).chain(values.iter().copied());
    all.fold(1, |sum, value| {
        let shifted = ((sum & 0x1ff_ffff) << 5) ^ u32::from(value);
        let top = sum >> 25;
        let set = GENERATOR.iter().enumerate();
        set.filter(|(bit, _)| top >> bit & 1 == 1).fold(shifted, |sum, (_, term)| sum ^ term)
    })
}

/// Converts 5-bit groups to bytes. The padding must be shorter than a group, and zero.
fn bytes(groups: &[u8]) -> Option<Vec<u8>> {
    let (mut held, mut bits, mut bytes) = (0_u32, 0, Vec::new());
    for group in groups {
        held = (held << 5) | u32::from(*group);
        bits += 5;
        if bits >= 8 {
            bits -= 8;
            bytes.push(u8::try_from(held >> bits).ok()?);
            held &= (1 << bits) - 1;
        }
    }
    (bits < 5 && held == 0).then_some(bytes)
}

/// The script of a legacy address: P2PKH or P2SH.
fn hash_script(address: &str) -> Result<Vec<u8>, AddressError> {
    // A version byte, a 20-byte hash and a 4-byte checksum: a 25-byte number.
    let mut number = [0_u8; 25];
    for digit in address.bytes() {
        let value = BASE_58.iter().position(|known| *known == digit);
        let mut carry = value.ok_or(AddressError::Form)?;
        for byte in number.iter_mut().rev() {
            carry += usize::from(*byte) * 58;
            *byte = u8::try_from(carry & 0xff).expect("one byte");
            carry >>= 8;
        }
        if carry > 0 {
            return Err(AddressError::Form);
        }
    }
    // Each leading zero byte is encoded as its own digit.
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    let ones = address.bytes().take_while(|digit| *digit == b'1').count();
    if zeros != ones {
        return Err(AddressError::Form);
    }
    let (content, check) = number.split_at(21);
    if double_sha256(content)[..4] != *check {
        return Err(AddressError::Checksum);
    }
    let (version, hash) = (content[0], &content[1..]);
    match version {
        // OP_DUP OP_HASH160 .. OP_EQUALVERIFY OP_CHECKSIG
        0x00 | 0x6f => Ok([&[0x76, 0xa9, 20], hash, &[0x88, 0xac]].concat()),
        // OP_HASH160 .. OP_EQUAL
        0x05 | 0xc4 => Ok([&[0xa9, 20], hash, &[0x87]].concat()),
        _ => Err(AddressError::Kind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::hex;

    #[test]
    fn bare_hashes_and_keys_are_told_from_scripts() {
        for address in [
            "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080",
            "tb1qrp33g0q5c5txsp9arysrx4k6zdkfs4nce4xj0gdcccefvpysxf3q0sl5k7",
            "1A1zP1eP5QGefi2DMPTfTL5SLmv7DivfNa",
        ] {
            assert_eq!(ScriptKind::of(&script(address).unwrap()), ScriptKind::Standard);
        }
        for (bytes, kind) in [
            (&[7; 20][..], ScriptKind::BareHash),
            (&[7; 32], ScriptKind::BareHash),
            (&[2; 33], ScriptKind::BareKey),
            (&[4; 65], ScriptKind::BareKey),
            (&[0x51], ScriptKind::Other),
            (&[], ScriptKind::Other),
        ] {
            assert_eq!(ScriptKind::of(bytes), kind, "{bytes:?}");
        }
    }

    /// The list of valid addresses in BIP 350, and one of regtest.
    #[test]
    fn witness_addresses_are_those_of_the_bips() {
        for (address, expected) in [
            (
                "BC1QW508D6QEJXTDG4Y5R3ZARVARY0C5XW7KV8F3T4",
                "0014751e76e8199196d454941c45d1b3a323f1433bd6",
            ),
            (
                "tb1qrp33g0q5c5txsp9arysrx4k6zdkfs4nce4xj0gdcccefvpysxf3q0sl5k7",
                "00201863143c14c5166804bd19203356da136c985678cd4d27a1b8c6329604903262",
            ),
            (
                "bc1pw508d6qejxtdg4y5r3zarvary0c5xw7kw508d6qejxtdg4y5r3zarvary0c5xw7kt5nd6y",
                "5128751e76e8199196d454941c45d1b3a323f1433bd6751e76e8199196d454941c45d1b3a323f1433bd6",
            ),
            (
                "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080",
                "0014751e76e8199196d454941c45d1b3a323f1433bd6",
            ),
            ("BC1SW50QGDZ25J", "6002751e"),
            ("bc1zw508d6qejxtdg4y5r3zarvaryvaxxpcs", "5210751e76e8199196d454941c45d1b3a323"),
            (
                "tb1qqqqqp399et2xygdj5xreqhjjvcmzhxw4aywxecjdzew6hylgvsesrxh6hy",
                "0020000000c4a5cad46221b2a187905e5266362b99d5e91c6ce24d165dab93e86433",
            ),
            (
                "tb1pqqqqp399et2xygdj5xreqhjjvcmzhxw4aywxecjdzew6hylgvsesf3hn0c",
                "5120000000c4a5cad46221b2a187905e5266362b99d5e91c6ce24d165dab93e86433",
            ),
            (
                "bc1p0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vqzk5jj0",
                "512079be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798",
            ),
        ] {
            assert_eq!(script(address).map(|script| hex(&script)).as_deref(), Ok(expected));
        }
    }

    /// The lists of invalid addresses in BIP 350 and BIP 173.
    #[test]
    fn what_the_bips_refuse_is_refused() {
        for address in [
            "tc1p0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vq5zuyut",
            "bc1p0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vqh2y7hd",
            "tb1z0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vqglt7rf",
            "BC1S0XLXVLHEMJA6C4DQV22UAPCTQUPFHLXM9H8Z3K2E72Q4K9HCZ7VQ54WELL",
            "bc1qw508d6qejxtdg4y5r3zarvary0c5xw7kemeawh",
            "tb1q0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vq24jc47",
            "bc1p38j9r5y49hruaue7wxjce0updqjuyyx0kh56v8s25huc6995vvpql3jow4",
            "BC130XLXVLHEMJA6C4DQV22UAPCTQUPFHLXM9H8Z3K2E72Q4K9HCZ7VQ7ZWS8R",
            "bc1pw5dgrnzv",
            "bc1p0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7v8n0nx0muaewav253zgeav",
            "BC1QR508D6QEJXTDG4Y5R3ZARVARYV98GJ9P",
            "tb1p0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vq47Zagq",
            "bc1p0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7v07qwwzcrf",
            "tb1p0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vpggkg4j",
            "bc1gmk9yu",
            "tc1qw508d6qejxtdg4y5r3zarvary0c5xw7kg3g4ty",
            "bc1qw508d6qejxtdg4y5r3zarvary0c5xw7kv8f3t5",
            "BC13W508D6QEJXTDG4Y5R3ZARVARY0C5XW7KN40WF2",
            "bc1rw5uspcuh",
            "bc1",
            "1",
            "",
        ] {
            script(address).unwrap_err();
        }
    }

    /// The key of the genesis block, the hash of zeros, and a script's hash.
    #[test]
    fn addresses_in_base_58_stand_for_hashes() {
        let genesis = script("1A1zP1eP5QGefi2DMPTfTL5SLmv7DivfNa").unwrap();
        let known = "76a91462e907b15cbf27d5425399ebf6f0fb50ebb88f1888ac";
        assert_eq!(hex(&genesis), known);
        let zeros = script("1111111111111111111114oLvT2").unwrap();
        assert_eq!(hex(&zeros), format!("76a914{}88ac", "00".repeat(20)));
        let script_hash = script("3P14159f73E4gFr7JterCCQh9QjiTjiZrG").unwrap();
        let known = "a914e9c3dd0c07aac76179ebc76a6c78d4d67c6c160a87";
        assert_eq!(hex(&script_hash), known);
        let error = |address| script(address).unwrap_err();
        assert_eq!(error("1A1zP1eP5QGefi2DMPTfTL5SLmv7DivfNb"), AddressError::Checksum);
        assert_eq!(error("11A1zP1eP5QGefi2DMPTfTL5SLmv7DivfNa"), AddressError::Form);
        assert_eq!(error("hello"), AddressError::Form);
    }
}
