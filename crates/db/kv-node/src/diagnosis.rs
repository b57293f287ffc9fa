//! The causes of an incident, for the console and `kontiki top`.
//!
//! Each node keeps a little in memory all the time ([`state`]): a sample of the keys that its clients
//! use, its error replies, and the changes of the cluster that it has seen. The node that an operator
//! asks collects these from its peers, and searches for large keys.

pub(crate) mod executions;
pub(crate) mod hot_keys;
pub(crate) mod observer;
pub(crate) mod report;
pub(crate) mod state;
mod timeline;
