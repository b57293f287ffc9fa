//! The database's `Accounts` service, so that `kontiki user` manages a geo store's users too.

use geo_redis::{Account, UserError};
use kv_proto::accounts::v1 as pb;
use passwords::EditError;
use tonic::{Code, Request, Response, Status};

use crate::actors::Refusal;
use crate::grpc::guard::{caller, rejected};
use crate::grpc::status_of;
use crate::users::{Authenticator, ChangeError, Scope};

#[derive(Debug)]
pub(crate) struct UserService(pub(crate) Authenticator);

type Answer<T> = Result<Response<T>, Status>;

#[grpc_macros::service]
impl pb::accounts_server::Accounts for UserService {
    async fn set_user(&self, request: Request<pb::SetUserRequest>) -> Answer<pb::SetUserResponse> {
        let (caller, body) = (caller(&request)?, request.get_ref());
        if !is_own_password(&*caller.account()?, body) {
            caller.allow("acl|setuser", &[])?;
        }
        let scope = match pb::Scope::try_from(body.scope) {
            Ok(pb::Scope::Unspecified) => Scope::Either,
            Ok(pb::Scope::New) => Scope::New,
            Ok(pb::Scope::Present) => Scope::Present,
            Err(_) => return Err(Status::invalid_argument("unknown scope")),
        };
        let rules = body.rules.iter().map(|rule| rule.to_vec()).collect();
        let account = self.0.set_user(body.name.as_bytes(), rules, scope).await?;
        let user = Some(describe(&account));
        Ok(Response::new(pb::SetUserResponse { user }))
    }

    async fn remove_users(
        &self,
        request: Request<pb::RemoveUsersRequest>,
    ) -> Answer<pb::RemoveUsersResponse> {
        caller(&request)?.allow("acl|deluser", &[])?;
        let names = request.into_inner().names.into_iter().map(Into::into);
        let removed = self.0.remove_users(names.collect()).await? as u64;
        Ok(Response::new(pb::RemoveUsersResponse { removed }))
    }

    async fn list_users(
        &self,
        request: Request<pb::ListUsersRequest>,
    ) -> Answer<pb::ListUsersResponse> {
        caller(&request)?.allow("acl|list", &[])?;
        let users = self.0.users().iter().map(|it| describe(it)).collect();
        Ok(Response::new(pb::ListUsersResponse { users }))
    }

    async fn admit(&self, _: Request<pb::AdmitRequest>) -> Answer<pb::AdmitResponse> {
        let text = "other services can use the users of the database only, not of a geo store";
        Err(Status::failed_precondition(text))
    }
}

impl From<ChangeError> for Status {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Store(unknown @ (Refusal::Disk(_) | Refusal::Unknown)) => {
                return status_of(unknown);
            }
            ChangeError::Store(_) | ChangeError::Edit(EditError::Busy(_)) => Code::Unavailable,
            ChangeError::Exists => Code::AlreadyExists,
            ChangeError::Missing => Code::NotFound,
            ChangeError::Edit(_) => Code::InvalidArgument,
            ChangeError::User(UserError::Full) => Code::ResourceExhausted,
            ChangeError::User(_) => Code::FailedPrecondition,
        };
        rejected(Self::new(code, error.to_string()))
    }
}

/// Replacing one's own password needs no permission. A user without a password is shared, so no
/// client may claim it that way.
fn is_own_password(account: &Account, body: &pb::SetUserRequest) -> bool {
    let is_password = matches!(&body.rules[..], [reset, password]
        if reset.eq_ignore_ascii_case(b"resetpass") && password.starts_with(b">"));
    is_password && *account.name == *body.name.as_bytes() && !account.user.needs_no_password
}

fn describe(account: &Account) -> pb::User {
    let selectors = account.user.selectors().map(|it| it.to_string());
    pb::User {
        name: String::from_utf8_lossy(&account.name).into_owned(),
        on: account.user.is_on,
        needs_no_password: account.user.needs_no_password,
        passwords: u32::try_from(account.user.passwords.len()).unwrap_or(u32::MAX),
        rights: selectors.collect(),
    }
}
