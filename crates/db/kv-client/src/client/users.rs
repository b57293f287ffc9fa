//! The client's calls that manage users and their permissions.

use bytes::Bytes;
use kv_proto::accounts::v1 as pb;
use kv_proto::accounts::v1::accounts_client::AccountsClient;
pub use kv_proto::accounts::v1::{Scope as UserScope, User};

use super::{Client, Failed, Outcome, Repeat};

impl Client {
    /// Creates or changes a user, with rules in the syntax of `ACL SETUSER`.
    pub async fn set_user(&self, name: &str, rules: Vec<Bytes>, scope: UserScope) -> Outcome<User> {
        let request = pb::SetUserRequest { name: name.to_owned(), rules, scope: scope.into() };
        let call =
            |channel, request| async move { AccountsClient::new(channel).set_user(request).await };
        let done = self.attempt_write(request, Repeat::IfNotExecuted, call);
        done.await.map(|response| response.user.unwrap_or_default())
    }

    /// Removes users; returns how many existed.
    pub async fn remove_users(&self, names: Vec<String>) -> Outcome<u64> {
        let request = pb::RemoveUsersRequest { names };
        let call = |channel, request| async move {
            AccountsClient::new(channel).remove_users(request).await
        };
        let done = self.attempt_write(request, Repeat::IfNotExecuted, call);
        done.await.map(|response| response.removed)
    }

    /// Checks that a user may use a service. A password that the cluster has not seen is sent only
    /// `once`, because every attempt counts toward throttling.
    pub(crate) async fn admit(
        &self,
        request: pb::AdmitRequest,
        once: bool,
    ) -> Result<pb::AdmitResponse, Failed> {
        let call =
            |channel, request| async move { AccountsClient::new(channel).admit(request).await };
        let repeat = if once { Repeat::IfNotExecuted } else { Repeat::Always };
        match self.attempt_write(request, repeat, call).await {
            Outcome::Committed(response) => Ok(response),
            Outcome::Rejected(failed) | Outcome::Unknown(failed) => Err(failed),
        }
    }

    /// All users, in the order of their names.
    pub async fn users(&self) -> Outcome<Vec<User>> {
        let request = pb::ListUsersRequest {};
        let call = |channel, request| async move {
            AccountsClient::new(channel).list_users(request).await
        };
        let done = self.attempt_write(request, Repeat::Always, call);
        done.await.map(|response| response.users)
    }
}
