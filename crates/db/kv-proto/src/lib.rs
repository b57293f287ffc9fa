//! The protobuf messages and gRPC stubs of the database, generated from `proto/`.
//!
//! A separate crate, because the generated code is large and rarely changes: editing the node does
//! not recompile it. `bytes` fields are `Bytes`, so a value is sliced out of its frame rather than
//! copied.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use kv_proto::kv::v1::{GetRequest, kv_client::KvClient};
//!
//! let channel = tonic::transport::Channel::from_static("http://127.0.0.1:7379").connect().await?;
//! let request = GetRequest { key: "greeting".into(), ..GetRequest::default() };
//! println!("{:?}", KvClient::new(channel).get(request).await?.into_inner().value);
//! # Ok(())
//! # }
//! ```

#![expect(
    unused_qualifications,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::clone_on_ref_ptr,
    clippy::doc_markdown,
    clippy::missing_errors_doc,
    clippy::must_use_candidate,
    clippy::too_many_lines,
    reason = "generated code"
)]

pub mod reason;

/// Package `kontiki.kv.v1`: keys and values.
pub mod kv {
    /// The first version of the package.
    pub mod v1 {
        tonic::include_proto!("kontiki.kv.v1");
    }
}

/// Package `kontiki.classic.v1`: textual `SET` and `GET` commands.
pub mod classic {
    /// The first version of the package.
    pub mod v1 {
        tonic::include_proto!("kontiki.classic.v1");
    }
}

/// Package `kontiki.accounts.v1`: users.
pub mod accounts {
    /// The first version of the package.
    pub mod v1 {
        tonic::include_proto!("kontiki.accounts.v1");
    }
}

/// Package `kontiki.admin.v1`: status and membership.
pub mod admin {
    /// The first version of the package.
    pub mod v1 {
        tonic::include_proto!("kontiki.admin.v1");
    }
}

/// Package `kontiki.lock.v1`: locks and their fencing tokens.
pub mod lock {
    /// The first version of the package.
    pub mod v1 {
        tonic::include_proto!("kontiki.lock.v1");
    }
}

/// Package `kontiki.shard.v1`: the assignment of slots to groups.
pub mod shard {
    /// The first version of the package.
    pub mod v1 {
        tonic::include_proto!("kontiki.shard.v1");
    }
}

/// All files as an encoded `FileDescriptorSet`, for the reflection service.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
