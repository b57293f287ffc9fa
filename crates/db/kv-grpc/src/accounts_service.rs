//! The service `Accounts`.

use std::net::{IpAddr, SocketAddr};

use kv_node::api::Handle;
use kv_node::api::accounts::{Applicant, Known, Place, Scope, UserError, users};
use kv_proto::accounts::v1 as pb;
use kv_proto::reason::failed;
use listen::Identity;
use listen::grpc::Peer;
use tonic::{Code, Request, Response, Status};

use super::deadline::{read_within, within};
use super::{guard, status};

/// The reason given when a change would leave no administrator.
const LAST_ADMINISTRATOR: &str = "LAST_ADMINISTRATOR";

/// The `Accounts` service.
#[derive(Debug)]
pub(super) struct AccountsService {
    pub(super) handle: Handle,
}

type Answer<T> = Result<Response<T>, Status>;

#[grpc_macros::service]
impl pb::accounts_server::Accounts for AccountsService {
    async fn set_user(&self, request: Request<pb::SetUserRequest>) -> Answer<pb::SetUserResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            if !self.is_own_password(&body)? {
                guard::allow(&self.handle, "acl|setuser")?;
            }
            let scope = match pb::Scope::try_from(body.scope) {
                Ok(pb::Scope::Unspecified) => Scope::Either,
                Ok(pb::Scope::New) => Scope::New,
                Ok(pb::Scope::Present) => Scope::Present,
                Err(_) => return Err(Status::invalid_argument("unknown scope")),
            };
            let rules = body.rules.iter().map(|rule| rule.to_vec()).collect();
            let changed = users::set(&self.handle, body.name.as_bytes(), rules, scope).await;
            let known = changed.map_err(|error| self.failed(&error))?;
            Ok(pb::SetUserResponse { user: Some(describe(&known)) })
        })
        .await
    }

    async fn remove_users(
        &self,
        request: Request<pb::RemoveUsersRequest>,
    ) -> Answer<pb::RemoveUsersResponse> {
        let (metadata, _, body) = request.into_parts();
        within(&metadata, async {
            guard::allow(&self.handle, "acl|deluser")?;
            let names: Vec<_> = body.names.iter().map(String::as_bytes).collect();
            let removed = users::remove(&self.handle, &names).await;
            let removed = removed.map_err(|error| self.failed(&error))? as u64;
            Ok(pb::RemoveUsersResponse { removed })
        })
        .await
    }

    async fn list_users(
        &self,
        request: Request<pb::ListUsersRequest>,
    ) -> Answer<pb::ListUsersResponse> {
        let (metadata, ..) = request.into_parts();
        within(&metadata, async {
            guard::allow(&self.handle, "acl|list")?;
            let barrier = self.handle.database().read_barrier().await;
            barrier.map_err(|error| self.failed(&error.into()))?;
            let users = self.handle.admission().permissions().users();
            Ok(pb::ListUsersResponse { users: users.iter().map(|known| describe(known)).collect() })
        })
        .await
    }

    async fn admit(&self, request: Request<pb::AdmitRequest>) -> Answer<pb::AdmitResponse> {
        let is_node = request.extensions().get::<Peer>().is_some_and(guard::is_node);
        let (metadata, _, body) = request.into_parts();
        read_within(&metadata, async {
            if !is_node {
                guard::allow(&self.handle, "acl|dryrun")?;
            }
            let identity = Some(Identity::Client((*body.certificate).into()));
            let address = body.address.parse::<IpAddr>().ok();
            let applicant = Applicant {
                place: if body.is_near { Place::Near } else { Place::Far },
                address: address.map(|address| SocketAddr::new(address, 0)),
                identity: identity.as_ref().filter(|_| !body.certificate.is_empty()),
            };
            let credentials = Some(&*body.authorization).filter(|it| !it.is_empty());
            let admitted = guard::admit(&self.handle, applicant, credentials, &body.command).await;
            match admitted {
                Ok(()) => Ok(pb::AdmitResponse::default()),
                Err(status) if is_about_caller(status.code()) => Ok(pb::AdmitResponse {
                    code: status.code().into(),
                    message: status.message().to_owned(),
                }),
                Err(status) => Err(status),
            }
        })
        .await
    }
}

impl AccountsService {
    /// Whether a user only changes its own password, which needs no permission.
    fn is_own_password(&self, body: &pb::SetUserRequest) -> Result<bool, Status> {
        let caller = guard::caller(&self.handle)?;
        let is_own = caller.is_some_and(|known| {
            // A `nopass` user must not be able to take over the account by setting a password.
            *known.name == *body.name.as_bytes() && !known.user.needs_no_password
        });
        let is_password = matches!(&body.rules[..], [reset, password]
            if reset.eq_ignore_ascii_case(b"resetpass") && password.starts_with(b">"));
        Ok(is_own && is_password)
    }

    fn failed(&self, error: &UserError) -> Status {
        let code = match error {
            UserError::Execute(error) => return status::of_execute(*error, &self.handle),
            UserError::Read(error) => return status::of_read(*error, &self.handle),
            UserError::Invalid(_) => Code::InvalidArgument,
            UserError::Exists => Code::AlreadyExists,
            UserError::Missing => Code::NotFound,
            UserError::DefaultUser | UserError::NoAdministrator | UserError::TooEarly => {
                Code::FailedPrecondition
            }
            UserError::Full => Code::ResourceExhausted,
            UserError::Busy(_) | UserError::Contended => Code::Unavailable,
        };
        let reason = match error {
            UserError::NoAdministrator => LAST_ADMINISTRATOR,
            _ => "NOT_CHANGED",
        };
        status::rejected(failed(code, error.to_string(), reason))
    }
}

/// Whether an error concerns the service's caller rather than this node.
const fn is_about_caller(code: Code) -> bool {
    matches!(code, Code::Unauthenticated | Code::PermissionDenied)
}

fn describe(known: &Known) -> pb::User {
    let selectors = known.user.selectors().map(|it| it.to_string());
    pb::User {
        name: String::from_utf8_lossy(&known.name).into_owned(),
        on: known.user.is_on,
        needs_no_password: known.user.needs_no_password,
        passwords: u32::try_from(known.user.passwords.len()).unwrap_or(u32::MAX),
        rights: selectors.collect(),
    }
}
