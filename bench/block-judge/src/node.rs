//! A Bitcoin Core node, driven through `bitcoin-cli`.

use std::convert::Infallible;
use std::process::Command;
use std::str::FromStr;

use anyhow::{Context as _, Result, bail, ensure};
use bitcoin::block::Header;
use bitcoin::consensus::encode;
use bitcoin::{Block, Transaction};
use serde_json::Value;

/// The command line, up to the RPC method and its parameters.
#[derive(Clone, Debug)]
pub struct Node(Vec<String>);

impl FromStr for Node {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.split_whitespace().map(String::from).collect()))
    }
}

impl Node {
    /// Calls a method. A string result is returned without quotes, and null as an empty string.
    fn call(&self, words: &[&str]) -> Result<String> {
        let (program, first) = self.0.split_first().context("--node is empty")?;
        let output = Command::new(program)
            .args(first)
            .args(words)
            .output()
            .with_context(|| program.clone())?;
        if !output.status.success() {
            bail!("{}: {}", words[0], String::from_utf8_lossy(&output.stderr));
        }
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    /// The version that the node reports.
    pub fn version(&self) -> Result<String> {
        let info: Value = serde_json::from_str(&self.call(&["getnetworkinfo"])?)?;
        let name = info["subversion"].as_str().context("it has no version")?;
        Ok(name.trim_matches('/').to_owned())
    }

    /// Fails unless the node's best chain ends with this header.
    pub fn expect_tip(&self, tip: &Header, height: u32) -> Result<()> {
        let (count, hash) = (
            self.call(&["getblockcount"])?,
            self.call(&["getbestblockhash"])?,
        );
        ensure!(
            count == height.to_string() && hash == tip.block_hash().to_string(),
            "the node's chain ends with block {count}, {hash}, not with {height}, {}",
            tip.block_hash()
        );
        Ok(())
    }

    /// Sends these transactions to the node, and returns its next block template.
    pub fn template(&self, transactions: &[Transaction]) -> Result<Value> {
        for transaction in transactions {
            self.call(&["sendrawtransaction", &encode::serialize_hex(transaction)])?;
        }
        let template = self.call(&["getblocktemplate", r#"{"rules":["segwit"]}"#])?;
        Ok(serde_json::from_str(&template)?)
    }

    fn answer(&self, block: &Block) -> Result<String> {
        self.call(&["submitblock", &encode::serialize_hex(block)])
    }

    /// Fails unless the node accepts the block as its new tip.
    pub fn submit(&self, block: &Block) -> Result<()> {
        let answer = self.answer(block)?;
        ensure!(answer.is_empty(), "the node answers {answer}");
        let best = self.call(&["getbestblockhash"])?;
        ensure!(
            best == block.block_hash().to_string(),
            "the node prefers {best}"
        );
        Ok(())
    }

    /// Fails unless the node refuses the block for this reason.
    pub fn refuse(&self, block: &Block, reason: &str) -> Result<()> {
        let answer = self.answer(block)?;
        ensure!(
            answer == reason,
            "an invalid block should be rejected as {reason}, but the node answers {answer:?}"
        );
        Ok(())
    }
}
