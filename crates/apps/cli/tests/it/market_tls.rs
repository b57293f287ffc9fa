//! TLS on a market's gRPC port, web shop and callbacks.

use listen::{Demand, Tls};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::cluster::Cluster;
use crate::market::{Lines, Process, free_address, kontiki};
use crate::tls::{Certificates, flag, said};

const JOIN: &str = "POST /sign-up HTTP/1.1\r\nhost: shop\r\nconnection: close\r\ncontent-length: 30\r\n\r\n\
                    name=Anna&password=long+enough";

#[tokio::test]
async fn calls_pages_and_callbacks_are_encrypted() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::new(dir.path(), "ours");
    let (own, authority) = (flag(&certificates.node("market")), certificates.authority());
    let (market, web, shop) = (free_address(), free_address(), free_address());
    let words = ["serve", "--listen", &market, "--web", &web, &own];
    let mut server = Process(kontiki(dir.path(), &words).spawn().unwrap());
    let mut lines = Lines::of(&mut server);
    lines.until(&format!("the shop is at https://{web}/"));
    lines.until("ready");

    let run = |words: &[&str]| {
        let output = kontiki(dir.path(), words).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        (said, String::from_utf8(output.stderr).unwrap())
    };
    let trust = flag(&authority);
    let seller = ["seller", "--market", &market, "--listen", &shop];
    let plain = run(&[&seller[..], &["register"]].concat());
    assert!(plain.0.is_empty() && plain.1.contains("--tls-dir"), "{plain:?}");
    let seller = [&seller[..], &[&trust]].concat();
    assert_eq!(run(&[&seller[..], &["register"]].concat()).0, "SUCCESS\n");
    let sell = ["sell", "--name", "Lamp", "--quantity", "5", "--price", "5"];
    assert_eq!(run(&[&seller[..], &sell].concat()).0, "SUCCESS\nItem ID: 1\n");
    // A seller with a certificate listens with TLS, but accepts plaintext from the local market.
    let words = ["seller", "--market", &market, "--listen", &shop, &own, "listen"];
    let mut listening = Process(kontiki(dir.path(), &words).spawn().unwrap());
    let buy = ["buyer", "--market", &market, &trust, "buy", "1"];
    assert_eq!(run(&buy).0, "SUCCESS\n");
    assert_eq!(Lines::of(&mut listening).until("Quantity"), "Quantity Remaining: 4");
    let audit = run(&["audit", "--market", &market, &trust]);
    assert!(audit.0.ends_with("no inconsistency found\n"), "{audit:?}");

    let tls = Tls::open(&authority, Demand::Always).unwrap();
    let mut page = String::new();
    let mut stream = tls.connect(&web).await.unwrap();
    stream.write_all(JOIN.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    stream.read_to_string(&mut page).await.unwrap();
    assert!(page.starts_with("HTTP/1.1 303"), "{page}");
    assert!(page.contains("; Secure"), "{page}");
    // A client that uses http instead of https gets an explanation.
    let page = testkit::http::exchange(&web, "GET / HTTP/1.1\r\nhost: shop\r\n\r\n").unwrap();
    assert!(page.contains("use https"), "{page}");
}

#[test]
fn a_missing_ca_is_explained_with_the_setting_that_applies() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::new(dir.path(), "ours");
    let own = flag(&certificates.node("node"));
    let cluster = Cluster::start_with(dir.path(), 1, &[&own]);
    let (market, store) = (free_address(), format!("--store={}", cluster.grpc(0)));
    let words = ["serve", "--listen", &market, "--web=off", &store, &own];
    let refusal = said(&kontiki(dir.path(), &words).output().unwrap());
    assert!(refusal.contains("hint: set KONTIKI_TLS_DIR"), "{refusal}");
    assert!(!refusal.contains("--tls-dir"), "{refusal}");

    let mut command = kontiki(dir.path(), &words);
    command.env("KONTIKI_TLS_DIR", certificates.authority());
    let mut server = Process(command.spawn().unwrap());
    Lines::of(&mut server).until("ready");
    let words = ["admin", "--market", &market, "ann"];
    let refusal = said(&kontiki(dir.path(), &words).output().unwrap());
    assert!(refusal.contains("--tls-dir"), "{refusal}");
}
