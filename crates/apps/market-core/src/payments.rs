//! Payments and everything that reverses them: credits, refunds, disputes, and the rules for Stripe.

pub mod balance;
pub mod payment;
pub mod refund;
pub mod reversal;
pub mod stripe;
