//! A market server over real sockets: the seller and buyer RPCs, and client callbacks.
#![expect(clippy::unwrap_used, reason = "tests: helpers are not recognised as such")]

mod admin;
mod admin_secret;
mod audit;
mod browser;
mod checkout;
mod classic;
mod finding;
mod guests;
mod import;
mod import_shops;
mod log;
mod mail;
mod money;
mod notifications;
mod ownership;
mod pages;
mod pictures;
mod released;
mod released_format_5;
mod released_stripe;
mod storefront;
mod stripe;
mod stripe_api;
mod web;
mod world;
