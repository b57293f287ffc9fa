//! Block templates: builds a header to mine from a `getblocktemplate` reply (BIP 22 and 23), and a
//! block to submit from a solved header.
//!
//! A template lists the transactions and the reward, but lacks the coinbase, the transaction that
//! pays it. The coinbase's input may hold anything after the block's height (BIP 34): an extra
//! nonce there changes the Merkle root, which gives the header another 2^32 nonces.

use std::collections::BTreeMap;

use miner_core::stratum::Work;
use miner_kernels::{BadTarget, Header, Target, double_sha256};
use serde::Deserialize;
use serde_json::Value;
use thiserror::Error;

/// The consensus limit on the coinbase's input script.
const COINBASE_SCRIPT_BYTES_MAX: usize = 100;
/// The longest script with a one-byte length prefix; common scripts are far shorter.
const PAY_SCRIPT_BYTES_MAX: usize = 252;
/// The witness reserved value: the coinbase's witness, which the commitment includes (BIP 141).
const WITNESS_RESERVED: [u8; 32] = [0; 32];
/// The mandatory template rules (BIP 9) that this client supports.
const RULES: [&str; 1] = ["segwit"];
/// The prefix of the witness commitment's output script: `OP_RETURN`, a 36-byte push, and the
/// header of BIP 141.
const COMMITMENT: [u8; 6] = [0x6a, 0x24, 0xaa, 0x21, 0xa9, 0xed];

/// An unusable block template.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TemplateError {
    /// It is not a reply to `getblocktemplate`.
    #[error("not a getblocktemplate reply")]
    Json(#[from] serde_json::Error),
    /// The node returned an error.
    #[error("the node returned an error: {0}")]
    Node(Value),
    /// A field is invalid.
    #[error("{0} is not {1} in hexadecimal digits")]
    Field(&'static str, &'static str),
    /// The `bits` field is not a valid target.
    #[error(transparent)]
    Target(#[from] BadTarget),
    /// The coinbase's input would be too long.
    #[error("coinbaseaux leaves no room in the coinbase: {0} bytes of {COINBASE_SCRIPT_BYTES_MAX}")]
    CoinbaseScript(usize),
    /// The witness commitment differs from the node's.
    #[error("the transactions do not match default_witness_commitment")]
    Commitment,
    /// A transaction is truncated or altered.
    #[error("the data of transaction {0} does not match its hash")]
    Transaction(String),
    /// The template requires a rule that this miner does not support.
    #[error("the template requires the rule {0}, which this miner does not support")]
    Rule(String),
    /// The template has a coinbase of its own.
    #[error("the template has its own coinbase, but this miner builds one")]
    Coinbase,
    /// A block of this network needs a signature.
    #[error("signet blocks must be signed, which this miner does not support")]
    Signet,
    /// The output script is empty or too long.
    #[error("an output script must have 1 to {PAY_SCRIPT_BYTES_MAX} bytes, not {0}")]
    PayScript(usize),
    /// It is in UTF-16, as Windows PowerShell redirects output.
    #[error("the template is in UTF-16: save it as UTF-8")]
    Utf16,
}

/// The fields that a block needs. A node sends more.
#[derive(Debug, Deserialize)]
struct Fields {
    version: i32,
    previousblockhash: String,
    transactions: Vec<Transaction>,
    #[serde(default)]
    coinbaseaux: BTreeMap<String, String>,
    coinbasevalue: Option<u64>,
    curtime: u32,
    bits: String,
    height: u32,
    default_witness_commitment: Option<String>,
    signet_challenge: Option<String>,
    /// The active consensus rules.
    #[serde(default)]
    rules: Vec<String>,
    /// The pending soft forks, with their version bits.
    #[serde(default)]
    vbavailable: BTreeMap<String, Value>,
    workid: Option<String>,
}

impl Fields {
    /// A mandatory rule (marked with `!`) that this client does not support, if any.
    fn unknown_rule(&self) -> Option<&str> {
        let rules = self.rules.iter().chain(self.vbavailable.keys());
        let mut needed = rules.filter_map(|rule| rule.strip_prefix('!'));
        needed.find(|rule| !RULES.contains(rule))
    }
}

#[derive(Debug, Deserialize)]
struct Transaction {
    data: String,
    /// Absent if it equals the hash, that is, without witnesses.
    txid: Option<String>,
    /// The hash with the witnesses.
    hash: String,
}

/// A block template, with the output script that its coinbase pays.
#[derive(Clone, Debug)]
pub struct Template {
    /// The header's fields before the Merkle root, and those after it except the nonce.
    version: [u8; 4],
    previous: [u8; 32],
    time: u32,
    bits: u32,
    target: Target,
    height: u32,
    /// The coinbase's script after the height and the extra nonce.
    aux: Vec<u8>,
    /// Value and script of each output.
    outputs: Vec<(u64, Vec<u8>)>,
    has_witnesses: bool,
    /// The coinbase's Merkle branch.
    branch: Vec<[u8; 32]>,
    /// The transactions as they are in the block, after the coinbase.
    transactions: Vec<Vec<u8>>,
    work_id: Option<String>,
}

impl Template {
    /// Parses a reply to `getblocktemplate`: the output of `bitcoin-cli`, or a whole JSON-RPC
    /// response. `pay_to` is the output script (`scriptPubKey`) that gets the reward.
    ///
    /// # Errors
    ///
    /// [`TemplateError`] if the template is malformed or unsupported.
    pub fn parse(json: &[u8], pay_to: &[u8]) -> Result<Self, TemplateError> {
        if json.starts_with(b"\xff\xfe") || json.starts_with(b"\xfe\xff") {
            return Err(TemplateError::Utf16);
        }
        let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
        let mut value: Value = serde_json::from_slice(json)?;
        if let Some(error) = value.get("error").filter(|error| !error.is_null()) {
            return Err(TemplateError::Node(error.clone()));
        }
        if let Some(result) = value.get_mut("result") {
            value = result.take();
        }
        let fields: Fields = serde_json::from_value(value)?;
        if fields.signet_challenge.is_some() {
            return Err(TemplateError::Signet);
        }
        if let Some(rule) = fields.unknown_rule() {
            return Err(TemplateError::Rule(rule.to_owned()));
        }
        if pay_to.is_empty() || pay_to.len() > PAY_SCRIPT_BYTES_MAX {
            return Err(TemplateError::PayScript(pay_to.len()));
        }
        Self::new(&fields, pay_to)
    }

    fn new(fields: &Fields, pay_to: &[u8]) -> Result<Self, TemplateError> {
        let bits = u32::from_str_radix(&fields.bits, 16)
            .map_err(|_| TemplateError::Field("bits", "4 bytes"))?;
        let mut aux = Vec::new();
        for value in fields.coinbaseaux.values() {
            aux.extend(unhex(value).ok_or(TemplateError::Field("coinbaseaux", "bytes"))?);
        }
        let (mut ids, mut witnesses, mut transactions) = (Vec::new(), Vec::new(), Vec::new());
        for transaction in &fields.transactions {
            let id = transaction.txid.as_ref().unwrap_or(&transaction.hash);
            ids.push(hash(id).ok_or(TemplateError::Field("txid", "32 bytes"))?);
            let witness =
                hash(&transaction.hash).ok_or(TemplateError::Field("hash", "32 bytes"))?;
            let data = unhex(&transaction.data).ok_or(TemplateError::Field("data", "bytes"))?;
            if double_sha256(&data) != witness {
                return Err(TemplateError::Transaction(id.clone()));
            }
            witnesses.push(witness);
            transactions.push(data);
        }
        let value = fields.coinbasevalue.ok_or(TemplateError::Coinbase)?;
        let mut outputs = vec![(value, pay_to.to_vec())];
        let expected = fields.default_witness_commitment.as_deref();
        // A block with witnesses needs a commitment (BIP 141), whether or not the node offers one.
        let has_witnesses = expected.is_some() || ids != witnesses;
        if has_witnesses {
            let script = commitment(&witnesses);
            if expected.is_some_and(|it| unhex(it).as_ref() != Some(&script)) {
                return Err(TemplateError::Commitment);
            }
            outputs.push((0, script));
        }
        let previous = hash(&fields.previousblockhash);
        let template = Self {
            version: fields.version.to_le_bytes(),
            previous: previous.ok_or(TemplateError::Field("previousblockhash", "32 bytes"))?,
            time: fields.curtime,
            bits,
            target: Target::from_bits(bits)?,
            height: fields.height,
            aux,
            outputs,
            has_witnesses,
            branch: branch(ids),
            transactions,
            work_id: fields.workid.clone(),
        };
        match template.coinbase_script(0).len() {
            length if length > COINBASE_SCRIPT_BYTES_MAX => {
                Err(TemplateError::CoinbaseScript(length))
            }
            _ => Ok(template),
        }
    }

    /// The largest hash that the block may have.
    #[must_use]
    pub const fn target(&self) -> Target {
        self.target
    }

    /// The block's height.
    #[must_use]
    pub const fn height(&self) -> u32 {
        self.height
    }

    /// Whether both have the same parent and target, so that work on either stays valid.
    #[must_use]
    pub fn competes_with(&self, other: &Self) -> bool {
        (self.previous, self.bits) == (other.previous, other.bits)
    }

    /// The second argument of `submitblock` (BIP 22), if the node requires one.
    #[must_use]
    pub fn submission(&self) -> Option<String> {
        let id = self.work_id.as_ref()?;
        Some(serde_json::json!({ "workid": id }).to_string())
    }

    /// The header to mine for an extra nonce.
    #[must_use]
    pub fn header(&self, extra_nonce: u64) -> Header {
        let coinbase = double_sha256(&self.coinbase(extra_nonce, Form::Bare));
        let join = |root, beside: &[u8; 32]| parent(&root, beside);
        let root = self.branch.iter().fold(coinbase, join);
        let mut bytes = [0; 80];
        bytes[..4].copy_from_slice(&self.version);
        bytes[4..36].copy_from_slice(&self.previous);
        bytes[36..68].copy_from_slice(&root);
        bytes[68..72].copy_from_slice(&self.time.to_le_bytes());
        bytes[72..76].copy_from_slice(&self.bits.to_le_bytes());
        Header::new(bytes)
    }

    /// The template for Stratum miners, who fill in the extra nonce.
    pub(crate) fn work(&self, id: u64) -> Work {
        let [zeros, ones] = [0, u64::MAX].map(|extra| self.coinbase(extra, Form::Bare));
        let at = zeros.iter().zip(&ones).take_while(|(a, b)| a == b).count();
        Work {
            id,
            version: u32::from_le_bytes(self.version),
            previous: self.previous,
            time: self.time,
            bits: self.bits,
            coinbase: [zeros[..at].to_vec(), zeros[at + size_of::<u64>()..].to_vec()],
            branch: self.branch.clone(),
        }
    }

    /// Serializes the block of a solved header. `submitblock` takes it in hexadecimal.
    #[must_use]
    pub fn block(&self, header: Header, extra_nonce: u64) -> Vec<u8> {
        let form = if self.has_witnesses { Form::WithWitness } else { Form::Bare };
        let mut block = header.as_bytes().to_vec();
        push_count(&mut block, self.transactions.len() as u64 + 1);
        block.extend(self.coinbase(extra_nonce, form));
        for transaction in &self.transactions {
            block.extend(transaction);
        }
        block
    }

    /// The coinbase: one input that spends nothing, and the outputs.
    fn coinbase(&self, extra_nonce: u64, form: Form) -> Vec<u8> {
        let mut bytes = 2_i32.to_le_bytes().to_vec();
        if form == Form::WithWitness {
            bytes.extend([0, 1]);
        }
        bytes.push(1);
        bytes.extend([0; 32]);
        bytes.extend(u32::MAX.to_le_bytes());
        let script = self.coinbase_script(extra_nonce);
        push_count(&mut bytes, script.len() as u64);
        bytes.extend(script);
        bytes.extend(u32::MAX.to_le_bytes());
        push_count(&mut bytes, self.outputs.len() as u64);
        for (value, script) in &self.outputs {
            bytes.extend(value.to_le_bytes());
            push_count(&mut bytes, script.len() as u64);
            bytes.extend(script);
        }
        if form == Form::WithWitness {
            bytes.extend([1, 32]);
            bytes.extend(WITNESS_RESERVED);
        }
        bytes.extend(0_u32.to_le_bytes());
        bytes
    }

    /// The coinbase's input script: the block height (BIP 34), the extra nonce, and the node's
    /// auxiliary data.
    fn coinbase_script(&self, extra_nonce: u64) -> Vec<u8> {
        // The minimal encoding, with the sign in the highest bit.
        let mut number = self.height.to_le_bytes().to_vec();
        while number.last() == Some(&0) {
            number.pop();
        }
        if number.last().is_some_and(|highest| highest & 0x80 != 0) {
            number.push(0);
        }
        let mut script = match number[..] {
            // OP_1 to OP_16.
            [small @ 1..=16] => vec![0x50 + small],
            _ => vec![u8::try_from(number.len()).expect("five bytes at most")],
        };
        if script[0] < 0x50 {
            script.extend(number);
        }
        script.push(8);
        script.extend(extra_nonce.to_le_bytes());
        script.extend(&self.aux);
        script
    }
}

/// A transaction's serialization. Transaction ids are hashes of the form without witnesses.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Form {
    Bare,
    WithWitness,
}

/// The output script that commits to the witnesses of all transactions but the coinbase.
fn commitment(witnesses: &[[u8; 32]]) -> Vec<u8> {
    // The coinbase's witness hash is defined as zero.
    let join = |root, beside: &[u8; 32]| parent(&root, beside);
    let root = branch(witnesses.to_vec()).iter().fold([0; 32], join);
    let mut script = COMMITMENT.to_vec();
    script.extend(parent(&root, &WITNESS_RESERVED));
    script
}

/// The Merkle branch of the first leaf; `leaves` are the others. On a level with an odd number of
/// nodes, the last is paired with itself.
fn branch(mut leaves: Vec<[u8; 32]>) -> Vec<[u8; 32]> {
    let mut branch = Vec::new();
    while !leaves.is_empty() {
        branch.push(leaves.remove(0));
        let pairs = leaves.chunks(2);
        leaves = pairs.map(|pair| parent(&pair[0], pair.last().unwrap_or(&pair[0]))).collect();
    }
    branch
}

fn parent(left: &[u8; 32], right: &[u8; 32]) -> [u8; 32] {
    let mut both = [0; 64];
    both[..32].copy_from_slice(left);
    both[32..].copy_from_slice(right);
    double_sha256(&both)
}

/// Appends a `CompactSize` count: one byte, or a marker followed by two, four or eight.
fn push_count(bytes: &mut Vec<u8>, count: u64) {
    let all = count.to_le_bytes();
    let (mark, length) = match count {
        0..=0xfc => (None, 1),
        0xfd..=0xffff => (Some(0xfd), 2),
        0x1_0000..=0xffff_ffff => (Some(0xfe), 4),
        _ => (Some(0xff), 8),
    };
    bytes.extend(mark);
    bytes.extend(&all[..length]);
}

/// Parses a hash in display order: the last byte first.
fn hash(text: &str) -> Option<[u8; 32]> {
    let mut bytes: [u8; 32] = unhex(text)?.try_into().ok()?;
    bytes.reverse();
    Some(bytes)
}

/// Bytes as hexadecimal digits.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Decodes hexadecimal digits; `None` if they are invalid.
#[must_use]
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(height: u32, more: &str) -> Template {
        let json = format!(
            r#"{{"version": 536870912, "previousblockhash": "{}", "transactions": [],
            "coinbasevalue": 5000000000, "curtime": 1296688602, "bits": "207fffff",
            "height": {height}{more}}}"#,
            "12".repeat(32)
        );
        Template::parse(json.as_bytes(), &[0x51]).unwrap()
    }

    /// Block 100,000 of the main chain: four transactions.
    #[test]
    fn the_merkle_root_is_that_of_a_historical_block() {
        let ids = [
            "8c14f0db3df150123e6f3dbbf30f8b955a8249b62ac1d1ff16284aefa3d06d87",
            "fff2525b8931402dd09222c50775608f75787bd2b87e56995a7bdd30f79702c4",
            "6359f0868171b1d194cbee1af2f16ea598ae8fad666d9b012c8ed2b79a236ec4",
            "e9a66845e05d5abc0ad04ec80f774a7e585c6e8db975962d069a522137b80c1d",
        ];
        let [coinbase, others @ ..] = ids.map(|id| hash(id).unwrap());
        let branch = branch(others.to_vec());
        let root = branch.iter().fold(coinbase, |root, beside| parent(&root, beside));
        let known = "f3e94742aca4b5ef85488dc37c06c3282295ffec960994b2c0d5ac2a25a95766";
        assert_eq!(root, hash(known).unwrap());
    }

    /// The examples of BIP 34, and the boundary cases of script numbers.
    #[test]
    fn heights_are_pushed_as_scripts_push_numbers() {
        for (height, push) in [
            (0, &[0][..]),
            (1, &[0x51]),
            (16, &[0x60]),
            (17, &[1, 17]),
            (127, &[1, 127]),
            (128, &[2, 128, 0]),
            (32_767, &[2, 0xff, 0x7f]),
            (32_768, &[3, 0, 0x80, 0]),
            (227_931, &[3, 0x5b, 0x7a, 3]),
            (8_388_608, &[4, 0, 0, 0x80, 0]),
        ] {
            let script = template(height, "").coinbase_script(7);
            assert!(script.starts_with(push), "{height}: {script:?}");
            assert_eq!(script[push.len()..], [8, 7, 0, 0, 0, 0, 0, 0, 0]);
        }
    }

    /// The commitment of a block without transactions is known from every empty block.
    #[test]
    fn an_empty_block_commits_to_no_witnesses() {
        let known = "6a24aa21a9ede2f61c3f71d1defd3fa999dfa36953755c690689799962b48bebd836974e8cf9";
        let more = format!(r#", "default_witness_commitment": "{known}""#);
        let template = template(1, &more);
        assert_eq!(template.outputs[1], (0, unhex(known).unwrap()));
        let block = template.block(template.header(0), 0);
        assert_eq!(block[80..87], [1, 2, 0, 0, 0, 0, 1], "one transaction, with a witness");
    }

    #[test]
    fn a_witness_gets_a_commitment_also_if_the_node_offers_none() {
        let template = with_transaction("abcd").unwrap();
        let witness = double_sha256(&[0xab, 0xcd]);
        assert_eq!(template.outputs[1], (0, commitment(&[witness])));
    }

    #[test]
    fn a_truncated_transaction_is_refused() {
        let refused = with_transaction("ab");
        assert!(matches!(refused, Err(TemplateError::Transaction(_))));
    }

    /// A template whose transaction has this data, and the hash of `abcd`.
    fn with_transaction(data: &str) -> Result<Template, TemplateError> {
        let (txid, mut hash) = ("11".repeat(32), double_sha256(&[0xab, 0xcd]));
        hash.reverse();
        let json = serde_json::json!({
            "version": 1, "previousblockhash": txid, "height": 1, "coinbasevalue": 50, "curtime": 1,
            "bits": "207fffff", "transactions": [{"data": data, "txid": txid, "hash": hex(&hash)}],
        });
        Template::parse(json.to_string().as_bytes(), &[0x51])
    }

    /// BIP 9: a rule marked with `!` changes the block's structure.
    #[test]
    fn a_rule_that_must_be_known_and_is_not_is_refused() {
        let parse = |more: &str| {
            let json = format!(
                r#"{{"version": 536870912, "previousblockhash": "{}", "transactions": [],
                "coinbasevalue": 5000000000, "curtime": 1296688602, "bits": "207fffff",
                "height": 1, {more}}}"#,
                "12".repeat(32)
            );
            Template::parse(json.as_bytes(), &[0x51])
        };
        parse(r#""rules": ["csv", "!segwit", "taproot", "later"]"#).unwrap();
        parse(r#""vbavailable": {"testdummy": 28}"#).unwrap();
        for more in [
            r#""rules": ["csv", "!segwit", "!later"]"#,
            r#""rules": [], "vbavailable": {"!later": 3}"#,
        ] {
            let error = parse(more).unwrap_err();
            assert!(matches!(&error, TemplateError::Rule(rule) if rule == "later"));
        }
        assert_eq!(parse(r#""rules": []"#).unwrap().submission(), None);
        let submission = parse(r#""workid": "a\"b""#).unwrap().submission();
        assert_eq!(submission.as_deref(), Some(r#"{"workid":"a\"b"}"#));
    }

    #[test]
    fn what_is_no_template_is_refused_with_a_reason() {
        let reason = |json: &str| {
            let error = Template::parse(json.as_bytes(), &[0x51]).unwrap_err();
            error.to_string()
        };
        assert_eq!(reason("{}"), "not a getblocktemplate reply");
        assert!(reason("\u{feff}{\"error\": \"down\"}").contains("down"));
        let wide = Template::parse(b"\xff\xfe{\0}\0", &[0x51]);
        assert!(matches!(wide, Err(TemplateError::Utf16)));
        let refused = r#"{"result": null, "error": {"code": -10, "message": "not connected"}}"#;
        assert!(reason(refused).contains("not connected"));
        let bare = r#"{"version": 1, "previousblockhash": "", "transactions": [], "curtime": 1,
            "bits": "207fffff", "height": 1"#;
        assert!(reason(&format!("{bare}}}")).contains("its own coinbase"));
        assert_eq!(unhex("abc"), None);
        assert_eq!(unhex("zz"), None);
        assert_eq!(unhex("\u{e4}\u{e4}"), None);
    }
}
