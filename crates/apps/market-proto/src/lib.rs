//! The protobuf messages and gRPC stubs of the marketplace, generated from `proto/`.
//!
//! A separate crate, because the generated code rarely changes: editing the market does not
//! recompile it.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use market_proto::classic::v1::{SearchItemRequest, market_client::MarketClient};
//!
//! let channel = tonic::transport::Channel::from_static("http://127.0.0.1:50051").connect().await?;
//! let request = SearchItemRequest { item_name: "lamp".into(), ..SearchItemRequest::default() };
//! println!("{:?}", MarketClient::new(channel).search_item(request).await?.into_inner().items);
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

/// Package `kontiki.market.classic.v1`: the original's market.
pub mod classic {
    /// The first version of the package.
    pub mod v1 {
        tonic::include_proto!("kontiki.market.classic.v1");
    }
}

/// Package `kontiki.market.v1`: the market's back office.
pub mod v1 {
    tonic::include_proto!("kontiki.market.v1");
}

/// All files as an encoded `FileDescriptorSet`, for the reflection service.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
