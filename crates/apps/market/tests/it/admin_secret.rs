//! The admin service accepts only the system user who runs the server.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use market::client::{channel, office};
use market_proto::v1 as pb;
use pb::office_client::OfficeClient;
use tonic::{Code, Request};

use crate::browser::Browser;
use crate::world::Running;

#[tokio::test(flavor = "multi_thread")]
async fn a_local_client_that_cannot_read_the_secret_can_neither_read_nor_change_the_shop() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    Browser::join(&market.web, "Ann").await;
    let channel = channel(&market.address, None).unwrap();
    let mut other = OfficeClient::new(channel.clone());
    let password = pb::SetPasswordRequest { name: "Ann".into(), password: "another one".into() };
    let mut guessed = Request::new(password.clone());
    guessed.metadata_mut().insert("kontiki-secret", "0".repeat(64).parse().unwrap());
    let pieces = tokio_stream::iter([pb::PicturePiece::default()]);
    let refusals = [
        other.set_password(password).await.err(),
        other.set_password(guessed).await.err(),
        other.appoint(pb::AppointRequest { name: "Ann".into() }).await.err(),
        other.orders(pb::OrdersRequest::default()).await.err(),
        other.ledger(pb::LedgerRequest::default()).await.err(),
        other.backup(pb::BackupRequest {}).await.err(),
        other.audit(pb::AuditRequest {}).await.err(),
        other.items(pb::ItemsRequest {}).await.err(),
        other.categories(pb::CategoriesRequest {}).await.err(),
        other.put(pb::PutRequest::default()).await.err(),
        other.import(pb::ImportRequest::default()).await.err(),
        other.add_picture(pieces).await.err(),
        other.go_live(pb::GoLiveRequest {}).await.err(),
    ];
    assert_eq!(refusals.map(|it| it.map(|it| it.code())), [Some(Code::PermissionDenied); 13]);
    Browser::join(&market.web, "Ann").await;

    let file = other.locate_secret(pb::LocateSecretRequest {}).await.unwrap().into_inner().file;
    let file = PathBuf::from(String::from_utf8(file).unwrap());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    // A client sends a secret only to the port that it belongs to.
    let refused = office(channel, "127.0.0.1:1").await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);

    std::fs::remove_file(&file).unwrap();
    market.assert_sound().await;
    market.stop().await;
    let mut names = dir.path().read_dir().unwrap().map(|it| it.unwrap().file_name());
    assert!(names.all(|name| !name.to_string_lossy().ends_with(".secret")));
}
