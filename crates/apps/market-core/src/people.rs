//! Accounts, guests and sellers, and the notifications and e-mail that they get.

pub(crate) mod adopted;
pub mod guest;
pub mod mail;
pub mod member;
pub mod notice;
pub mod seller;
