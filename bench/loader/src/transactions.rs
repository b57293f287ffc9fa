//! Transactions that write three keys if their versions are unchanged.

use bytes::Bytes;
use kontiki::compare::With;
use kontiki::operation::Operation as Kind;
use kv_proto::kv::v1 as kontiki;
use tonic::Status;

use crate::calls::{Client, etcd};
use crate::session::unique;
use crate::value;

/// The number of triples per client.
const TRIPLES: usize = 100;

/// The keys of one client, in triples.
#[derive(Debug)]
pub struct Triples {
    prefix: String,
    triples: Vec<Triple>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Triple {
    /// Part of the keys' names. Incremented to switch to new keys when their version is unknown.
    age: u32,
    /// How often the keys were written, which is their version.
    version: u64,
}

impl Triples {
    pub fn new(client: u64) -> Self {
        Self {
            prefix: unique(client),
            triples: vec![Triple::default(); TRIPLES],
        }
    }

    /// Compares the keys of a triple with their versions, and puts them.
    pub async fn change(
        &mut self,
        client: &mut Client,
        number: u64,
        value_bytes: usize,
    ) -> Result<(), Status> {
        let at = number as usize % TRIPLES;
        let triple = &mut self.triples[at];
        let name = |i| Bytes::from(format!("{}:{at}:{}:{i}", self.prefix, triple.age));
        let keys = [0, 1, 2].map(name);
        let value = value(value_bytes, number).into();
        match client.transact(&keys, triple.version, value).await {
            Ok(true) => {
                triple.version += 1;
                Ok(())
            }
            failed => {
                triple.age += 1;
                triple.version = 0;
                let differs =
                    || Status::failed_precondition("a key changed that only this client writes");
                failed.and_then(|_| Err(differs()))
            }
        }
    }
}

impl Client {
    /// Puts all keys if all have this version, and returns whether they did.
    async fn transact(
        &mut self,
        keys: &[Bytes],
        version: u64,
        value: Bytes,
    ) -> Result<bool, Status> {
        match self {
            Self::Kontiki(client) => {
                let answer = client.txn(request(keys, version, &value)).await?;
                Ok(answer.into_inner().succeeded)
            }
            Self::KontikiPipeline(_, pipe) => {
                let pipe = pipe.as_mut().expect("a client has a pipe");
                let answer = pipe.ask(Kind::Txn(request(keys, version, &value))).await?;
                let result = answer.results.into_iter().next();
                match result.and_then(|result| result.result) {
                    Some(kontiki::operation_result::Result::Txn(done)) => Ok(done.succeeded),
                    other => Err(Status::internal(format!("an unexpected answer: {other:?}"))),
                }
            }
            Self::Etcd(client) => {
                let compare = keys.iter().map(|key| etcd::Compare {
                    key: key.clone(),
                    target_union: Some(etcd::compare::TargetUnion::Version(version as i64)),
                });
                let put = |key: &Bytes| etcd::PutRequest {
                    key: key.clone(),
                    value: value.clone(),
                };
                let success = keys.iter().map(|key| etcd::RequestOp {
                    request: Some(etcd::request_op::Request::RequestPut(put(key))),
                });
                let request = etcd::TxnRequest {
                    compare: compare.collect(),
                    success: success.collect(),
                };
                Ok(client.txn(request).await?.into_inner().succeeded)
            }
            Self::KontikiBatch(_) => Err(Status::unimplemented(
                "transactions run one by one or in a pipeline",
            )),
        }
    }
}

fn request(keys: &[Bytes], version: u64, value: &Bytes) -> kontiki::TxnRequest {
    let compare = keys.iter().map(|key| kontiki::Compare {
        key: key.clone(),
        relation: 0,
        with: Some(With::Version(version)),
    });
    let put = |key: &Bytes| kontiki::PutRequest {
        key: key.clone(),
        value: value.clone(),
        ..kontiki::PutRequest::default()
    };
    let success = keys.iter().map(|key| kontiki::Operation {
        operation: Some(Kind::Put(put(key))),
    });
    kontiki::TxnRequest {
        compare: compare.collect(),
        success: success.collect(),
        ..kontiki::TxnRequest::default()
    }
}
