//! Validates the blocks that `kontiki miner block` mines, with independent implementations.
//!
//! It acts as the node of a new regtest chain: it answers `getblocktemplate` as Bitcoin Core does,
//! with transactions that spend earlier rewards, passes the template to the `kontiki` binary, and
//! checks the resulting block with the crate `bitcoin`. With `--node`, a real Bitcoin Core node
//! answers `getblocktemplate` and must accept every block.
//!
//! ```text
//! cargo build -p kontiki
//! cargo run --manifest-path bench/Cargo.toml -p block-judge -- target/debug/kontiki
//! ```

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use bitcoin::absolute::LockTime;
use bitcoin::block::Header;
use bitcoin::consensus::encode;
use bitcoin::hashes::Hash as _;
use bitcoin::hex::DisplayHex as _;
use bitcoin::opcodes::OP_TRUE;
use bitcoin::script::Builder;
use bitcoin::transaction::Version;
use bitcoin::{
    Amount, Block, BlockHash, CompactTarget, Network, OutPoint, ScriptBuf, Sequence, Target,
    Transaction, TxIn, TxOut, Txid, Witness, WitnessMerkleNode, Wtxid, constants, merkle_tree,
};
use clap::Parser;
use serde_json::{Value, json};

mod node;

use node::Node;

/// The fee of each transaction.
const FEE: Amount = Amount::from_sat(1_000);
/// Blocks after which a reward may be spent.
const MATURITY: usize = 100;
/// Blocks between two halvings on regtest.
const HALVING: u32 = 150;

#[derive(Parser)]
struct Args {
    /// The kontiki binary
    kontiki: PathBuf,
    /// How many blocks to mine; rewards are spent from block 101 on
    #[arg(long, default_value_t = 160, value_parser = clap::value_parser!(u32).range(1..))]
    blocks: u32,
    /// A command that reaches a node of Bitcoin Core whose regtest chain is empty, such as
    /// "bitcoin-cli -regtest": it supplies the templates and also validates the blocks
    #[arg(long, value_name = "COMMAND")]
    node: Option<Node>,
    /// Extra arguments for `kontiki miner block`, such as --endpoint=127.0.0.1:6060
    #[arg(last = true)]
    words: Vec<String>,
}

fn main() -> Result<()> {
    let args = Args::parse();
    let mut chain = Chain::new();
    if let Some(node) = &args.node {
        node.expect_tip(&chain.tip, chain.height)?;
    }
    while chain.height < args.blocks {
        let proposal = chain.propose();
        let template = match &args.node {
            Some(node) => node.template(&proposal.transactions)?,
            None => proposal.template(),
        };
        let block = mine(&args, proposal.height, &template)?;
        if proposal.height == args.blocks {
            // Before the valid block, after which a node would reject some of these as duplicates.
            refuse_spoilt(&args, &proposal, &block)?;
        }
        let refused = || format!("block {} is refused", proposal.height);
        proposal.judge(&block).with_context(refused)?;
        if let Some(node) = &args.node {
            node.submit(&block).with_context(refused)?;
        }
        chain.extend(block);
    }
    println!(
        "{} blocks with {} transactions are accepted by the crate bitcoin, {} invalid ones are not",
        args.blocks,
        chain.transactions,
        SPOILT.len()
    );
    if let Some(node) = &args.node {
        node.expect_tip(&chain.tip, chain.height)?;
        println!(
            "{} has them all too, up to {}, and rejected the invalid ones",
            node.version()?,
            chain.tip.block_hash()
        );
    }
    Ok(())
}

type Spoil = fn(&mut Block);

/// Ways to invalidate a block, each with Bitcoin Core's reject reason.
const SPOILT: [(Spoil, &str); 3] = [
    (spoil_nonce, "high-hash"),
    (spoil_payment, "bad-txnmrklroot"),
    (overpay, "bad-cb-amount"),
];

fn refuse_spoilt(args: &Args, proposal: &Proposal, block: &Block) -> Result<()> {
    for (spoil, reason) in SPOILT {
        let mut block = block.clone();
        spoil(&mut block);
        ensure!(
            proposal.judge(&block).is_err(),
            "an invalid block was accepted: {reason}"
        );
        if let Some(node) = &args.node {
            node.refuse(&block, reason)?;
        }
    }
    Ok(())
}

/// Advances to the next nonce that misses the target.
fn spoil_nonce(block: &mut Block) {
    while block.header.validate_pow(block.header.target()).is_ok() {
        block.header.nonce = block.header.nonce.wrapping_add(1);
    }
}

fn spoil_payment(block: &mut Block) {
    block.txdata[0].output[0].value += Amount::from_sat(1);
}

/// Overpays the coinbase, and recomputes the Merkle root and the proof of work.
fn overpay(block: &mut Block) {
    spoil_payment(block);
    block.header.merkle_root = block.compute_merkle_root().expect("there is a coinbase");
    while block.header.validate_pow(block.header.target()).is_err() {
        block.header.nonce = block.header.nonce.wrapping_add(1);
    }
}

/// Runs the binary to mine a block.
fn mine(args: &Args, height: u32, template: &Value) -> Result<Block> {
    let mut command = Command::new(&args.kontiki);
    command.args(["miner", "block", "--template", "-", "--pay-to"]);
    command.arg(pay_script().to_hex_string()).args(&args.words);
    if height % 2 == 1 {
        // Only one nonce per extra nonce, so about half of the extra nonces yield no block.
        command.args(["--from", "7", "--to", "7"]);
    }
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| Path::new(&args.kontiki).display().to_string())?;
    let mut stdin = child.stdin.take().context("it has a standard input")?;
    stdin.write_all(template.to_string().as_bytes())?;
    drop(stdin);
    let output = child.wait_with_output()?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr));
    }
    let text = String::from_utf8(output.stdout)?;
    Ok(encode::deserialize_hex(text.trim())?)
}

/// An anyone-can-spend witness script.
fn anyone_can_spend() -> ScriptBuf {
    Builder::new().push_opcode(OP_TRUE).into_script()
}

fn pay_script() -> ScriptBuf {
    ScriptBuf::new_p2wsh(&anyone_can_spend().wscript_hash())
}

/// The state of a regtest chain that the next block depends on.
struct Chain {
    tip: Header,
    height: u32,
    /// The rewards of all blocks, oldest first.
    rewards: Vec<(OutPoint, Amount)>,
    transactions: usize,
}

impl Chain {
    fn new() -> Self {
        let genesis = constants::genesis_block(Network::Regtest);
        Self {
            tip: genesis.header,
            height: 0,
            rewards: Vec::new(),
            transactions: 0,
        }
    }

    /// Chooses the next block's contents: up to four transactions, each of which spends the
    /// previous one.
    fn propose(&self) -> Proposal {
        let height = self.height + 1;
        let mut transactions = Vec::new();
        // Spendable in the hundredth block after its own.
        if let Some(place) = self.rewards.len().checked_sub(MATURITY) {
            let (mut previous, mut value) = self.rewards[place];
            for _ in 0..=height % 4 {
                value -= FEE;
                let transaction = spend(previous, value);
                previous = OutPoint::new(transaction.compute_txid(), 0);
                transactions.push(transaction);
            }
        }
        let fees = FEE * transactions.len() as u64;
        Proposal {
            height,
            previous: self.tip.block_hash(),
            time: self.tip.time + 1,
            reward: Amount::from_sat(Amount::from_int_btc(50).to_sat() >> (height / HALVING))
                + fees,
            transactions,
        }
    }

    fn extend(&mut self, block: Block) {
        let coinbase = &block.txdata[0];
        let reward = (
            OutPoint::new(coinbase.compute_txid(), 0),
            coinbase.output[0].value,
        );
        self.rewards.push(reward);
        self.transactions += block.txdata.len();
        self.height += 1;
        self.tip = block.header;
    }
}

fn spend(previous: OutPoint, value: Amount) -> Transaction {
    Transaction {
        version: Version::TWO,
        lock_time: LockTime::ZERO,
        input: vec![TxIn {
            previous_output: previous,
            script_sig: ScriptBuf::new(),
            sequence: Sequence::MAX,
            witness: Witness::from_slice(&[anyone_can_spend().to_bytes()]),
        }],
        output: vec![TxOut {
            value,
            script_pubkey: pay_script(),
        }],
    }
}

/// The expected contents of the next block.
struct Proposal {
    height: u32,
    previous: BlockHash,
    time: u32,
    reward: Amount,
    transactions: Vec<Transaction>,
}

impl Proposal {
    /// The template, in the format of Bitcoin Core's `getblocktemplate`.
    fn template(&self) -> Value {
        let transactions = self.transactions.iter().map(|transaction| {
            json!({
                "data": encode::serialize_hex(transaction),
                "txid": transaction.compute_txid().to_string(),
                "hash": transaction.compute_wtxid().to_string(),
                "depends": [], "fee": FEE.to_sat(), "sigops": 0, "weight": transaction.weight().to_wu(),
            })
        });
        json!({
            "capabilities": ["proposal"],
            "version": 0x2000_0000,
            "rules": ["csv", "!segwit", "taproot"],
            "vbavailable": {}, "vbrequired": 0,
            "previousblockhash": self.previous.to_string(),
            "transactions": transactions.collect::<Vec<_>>(),
            "coinbaseaux": {},
            "coinbasevalue": self.reward.to_sat(),
            "target": "7fffff0000000000000000000000000000000000000000000000000000000000",
            "mintime": self.time, "mutable": ["time", "transactions", "prevblock"],
            "noncerange": "00000000ffffffff",
            "sigoplimit": 80_000, "sizelimit": 4_000_000, "weightlimit": 4_000_000,
            "curtime": self.time,
            "bits": "207fffff",
            "height": self.height,
            "default_witness_commitment": self.commitment(),
        })
    }

    /// The output script that commits to the witnesses.
    fn commitment(&self) -> String {
        let ids = self.transactions.iter().map(Transaction::compute_wtxid);
        let ids = std::iter::once(Wtxid::all_zeros()).chain(ids);
        let root = merkle_tree::calculate_root(ids.map(|id| id.to_raw_hash()));
        let root = WitnessMerkleNode::from_raw_hash(root.expect("there is a coinbase"));
        let commitment = Block::compute_witness_commitment(&root, &[0; 32]);
        // Compare bytes: a hash's text form is byte-reversed.
        let commitment = commitment.to_byte_array().to_lower_hex_string();
        format!("6a24aa21a9ed{commitment}")
    }

    /// Fails unless the block matches the proposal and the consensus rules.
    fn judge(&self, block: &Block) -> Result<()> {
        let header = &block.header;
        let bits = CompactTarget::from_consensus(0x207f_ffff);
        ensure!(header.bits == bits, "wrong difficulty bits");
        ensure!(header.prev_blockhash == self.previous, "wrong parent");
        header.validate_pow(Target::from_compact(bits))?;
        ensure!(block.check_merkle_root(), "the Merkle root is wrong");
        ensure!(block.check_witness_commitment(), "bad witness commitment");
        let [coinbase, transactions @ ..] = &block.txdata[..] else {
            bail!("no coinbase");
        };
        // BIP 34 compares bytes: the script must start with a push of the height.
        let push = Builder::new().push_int(self.height.into()).into_bytes();
        let script = coinbase.input[0].script_sig.as_bytes();
        ensure!(script.starts_with(&push), "another height");
        // The crate's parser does not handle heights 1 to 16, which are encoded as opcodes.
        let read = block.bip34_block_height();
        ensure!(
            self.height <= 16 || read? == u64::from(self.height),
            "another height"
        );
        ensure!(
            coinbase.is_coinbase(),
            "the first transaction is not a coinbase"
        );
        ensure!(transactions == self.transactions, "other transactions");
        let paid: Amount = coinbase.output.iter().map(|output| output.value).sum();
        ensure!(
            paid == self.reward,
            "{paid} are paid out, not {}",
            self.reward
        );
        ensure!(
            coinbase.output[0].script_pubkey == pay_script(),
            "the coinbase pays the wrong script"
        );
        let ids: std::collections::BTreeSet<Txid> =
            block.txdata.iter().map(Transaction::compute_txid).collect();
        ensure!(
            ids.len() == block.txdata.len(),
            "a transaction is there twice"
        );
        Ok(())
    }
}
