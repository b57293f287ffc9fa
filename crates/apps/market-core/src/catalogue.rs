//! What is on sale: items, their stock, listings, categories, pictures and wish lists.

pub mod category;
pub mod edit;
pub mod goods;
pub mod listing;
pub mod picture;
pub mod reserved;
pub mod stock;
pub mod wish;
