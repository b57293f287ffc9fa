//! From the cart to delivery: orders, coupons, addresses, shipping and the order export.

pub mod address;
pub mod cart;
pub mod checkout;
pub mod classic;
pub mod coupon;
pub mod delivery;
pub mod order;
pub mod report;
pub mod sale;
pub mod shipping;
pub mod words;
