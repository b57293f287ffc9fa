//! [`AccountStore`]: the accounts of a service, kept in its store.
//!
//! The database's own users are in [`kv_node::api::accounts`].

mod people;

pub use kv_node::api::accounts::Busy;
pub use kv_node::api::accounts::users::stored as stored_users;
pub use people::{
    ACCESS_LIFE, AccountStore, PASSWORD_BYTES_MAX, PeopleError, Person, ROLE_BYTES_MAX, ROLES_MAX,
    SESSION_LIFE, Session,
};
