//! E-mail, against a real SMTP server: `aiosmtpd`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use market::{Integrations, MailConfig, MailSecurity};
use market_proto::v1::AppointRequest;
use parking_lot::Mutex;
use serde::Deserialize;
use testkit::{Process, free_ports};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::browser::Browser;
use crate::stripe::with_stripe;
use crate::stripe_api::Account;
use crate::web::{order, put, sell};
use crate::world::{LONG, Running};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/smtp_server.py");
const URL: &str = "https://shop.example";

#[derive(Debug, Deserialize)]
pub(crate) struct Received {
    recipients: Vec<String>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) text: String,
    deferred: bool,
}

impl Received {
    /// The path of the link in the text.
    pub(crate) fn link(&self) -> &str {
        self.text.lines().find_map(|line| line.strip_prefix(URL)).unwrap()
    }
}

pub(crate) struct Smtp {
    _process: Process,
    lines: mpsc::Receiver<String>,
}

impl Smtp {
    pub(crate) async fn start(port: u16, security: &str, dir: &Path) -> Option<Self> {
        let mut command = Command::new(testkit::peers::python(&["aiosmtpd"])?);
        command.args([SCRIPT, &port.to_string(), security]).arg(dir);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = Process(child.unwrap());
        let output = BufReader::new(process.0.stdout.take().unwrap());
        let (sender, mut lines) = mpsc::channel(100);
        std::thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.blocking_send(line))
        });
        assert_eq!(lines.recv().await.unwrap(), "ready");
        Some(Self { _process: process, lines })
    }

    pub(crate) async fn next(&mut self) -> Received {
        let line = timeout(LONG, self.lines.recv()).await;
        serde_json::from_str(&line.expect("a message should arrive").unwrap()).unwrap()
    }

    /// The next message, which must have this recipient and a subject with these words.
    pub(crate) async fn expect(&mut self, to: &str, subject: &str) -> Received {
        let mail = self.next().await;
        assert_eq!(mail.recipients, [format!("{to}@example.com")], "{mail:?}");
        assert!(mail.headers["subject"].contains(subject), "{mail:?}");
        mail
    }
}

pub(crate) fn plain(port: u16) -> MailConfig {
    let mut config = MailConfig::new("127.0.0.1", "orders@shop.example");
    (config.port, config.security) = (Some(port), MailSecurity::None);
    config
}

async fn start(dir: &Path, config: MailConfig) -> Running {
    let mut integrations = Integrations::default();
    integrations.public_url = Some(URL.to_owned());
    integrations.mail = Some(config);
    Running::start_integrated(&dir.join("market"), None, integrations).await
}

async fn join(market: &Running, name: &str, mailbox: &str) -> Browser {
    let (mut browser, email) = (Browser::new(&market.web), format!("{mailbox}@example.com"));
    let fields = [("name", name), ("password", "long enough"), ("email", &email)];
    assert_eq!(browser.post("/sign-up", &fields).await.to, "/");
    browser
}

async fn ask_for_link(market: &Running, who: &str) -> (u16, String, String) {
    let answer = Browser::new(&market.web).post("/forgot", &[("who", who)]).await;
    (answer.status, answer.to, answer.text)
}

/// Waits until the administrator's page shows a text.
pub(crate) async fn queues_show(market: &Running, admin: &str, text: &str) -> Browser {
    let mut office = market.office().await;
    let name = admin.to_owned();
    office.appoint(AppointRequest { name }).await.unwrap();
    let mut browser = Browser::join(&market.web, admin).await;
    browser.wait_for("/admin/queues", text).await;
    browser
}

#[tokio::test(flavor = "multi_thread")]
async fn buyers_and_sellers_get_mail_about_their_orders() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1));
    let Some(mut smtp) = Smtp::start(port, "none", dir.path()).await else {
        return;
    };
    let market = start(dir.path(), plain(port)).await;
    let mut shop = join(&market, "Oak", "oak").await;
    shop.post("/desk", &[]).await;
    sell(&mut shop, "Caf\u{e9} table", "12.50", "9").await;
    let mut anna = join(&market, "Anna", "anna").await;
    put(&mut anna, "1", "2").await;
    let page = order(&mut anna, "first", "", "").await.to;
    // A repeated click sends nothing.
    order(&mut anna, "first", "", "").await;
    let confirmation = smtp.expect("anna", "is confirmed").await;
    assert_eq!(confirmation.link(), page);
    assert_eq!(confirmation.headers["from"], "Kontiki Market <orders@shop.example>");
    let sale = smtp.expect("oak", "New order").await;
    for text in ["2 x Caf\u{e9} table: $25", "1 Quay", "directly"] {
        assert!(confirmation.text.contains(text), "{confirmation:?}");
        assert!(sale.text.contains(text), "{sale:?}");
    }
    let number = page.rsplit('/').next().unwrap();
    let sent = [("buyer", "u:Anna"), ("order", number), ("do", "sent")];
    shop.post("/desk/orders", &sent).await;
    assert!(smtp.expect("anna", number).await.text.contains("Oak has sent it"));

    // An unpaid order is confirmed when it is paid.
    put(&mut anna, "1", "1").await;
    let page = order(&mut anna, "second", "demo", "").await.to;
    let link = anna.get(&format!("{page}/pay")).await.to;
    let link = link.split_once('?').unwrap().1;
    anna.post("/demo-pay", &[("link", link), ("way", "twice")]).await;
    assert!(smtp.expect("anna", "is confirmed").await.text.contains("Payment: $12.50 paid."));
    smtp.expect("oak", "New order").await;
    anna.post(&format!("{page}/cancel"), &[]).await;
    assert!(smtp.expect("anna", "Update").await.text.contains("$12.50 back"));
    smtp.expect("oak", "is cancelled").await;
    queues_show(&market, "Oak", "The outbox is empty").await;
    assert_eq!(anna.get("/admin/queues").await.status, 403);
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_link_works_once_and_requests_reveal_no_accounts() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1));
    let Some(mut smtp) = Smtp::start(port, "none", dir.path()).await else {
        return;
    };
    let market = start(dir.path(), plain(port)).await;
    let mut old_session = join(&market, "Anna & Co", "old").await;
    let wrong = [("email", "thief@example.com"), ("password", "a guess")];
    assert_eq!(old_session.post("/me/email", &wrong).await.status, 401);
    let right = [("email", "anna@example.com"), ("password", "long enough")];
    assert_eq!(old_session.post("/me/email", &right).await.to, "/me");
    let unknown = ask_for_link(&market, "old@example.com").await;
    assert_eq!(ask_for_link(&market, "").await, unknown);
    assert_eq!(ask_for_link(&market, "ANNA@example.com").await, unknown);
    let first = smtp.expect("anna", "Reset your password").await;
    assert_eq!(ask_for_link(&market, "anna & co").await, unknown);
    let second = smtp.expect("anna", "Reset your password").await;

    let mut anna = Browser::new(&market.web);
    // A mail scanner opens the link first.
    anna.get(first.link()).await;
    let form = anna.get(first.link()).await;
    let (account, token) = (form.field("account"), form.field("token"));
    let with = |password| [("account", &*account), ("token", &*token), ("password", password)];
    assert_eq!(anna.post("/reset", &with("short")).await.status, 422);
    assert_eq!(anna.post("/reset", &with("a new password")).await.to, "/me");
    assert!(anna.get("/me").await.text.contains("anna@example.com"));
    smtp.expect("anna", "password was changed").await;
    assert_eq!(anna.post("/reset", &with("yet another one")).await.status, 403);
    assert_eq!(anna.get(second.link()).await.status, 403);
    old_session.wait_for("/", "Sign in").await;
    let fields = [("name", "Anna & Co"), ("password", "a new password")];
    assert_eq!(old_session.post("/sign-in", &fields).await.to, "/");
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outbox_survives_an_outage_a_restart_and_bad_recipients() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1));
    let market = start(dir.path(), plain(port)).await;
    for name in ["unknown", "busy"] {
        join(&market, name, name).await;
        ask_for_link(&market, name).await;
        queues_show(&market, name, &format!("To {name}@")).await;
    }
    queues_show(&market, "busy", "Failed attempts").await;
    market.stop().await;

    let Some(mut smtp) = Smtp::start(port, "none", dir.path()).await else {
        return;
    };
    let market = start(dir.path(), plain(port)).await;
    let (first, second) = (smtp.next().await, smtp.expect("busy", "Reset").await);
    assert!(first.deferred && !second.deferred);
    assert_eq!(first.headers["message-id"], second.headers["message-id"]);
    queues_show(&market, "busy", "The outbox is empty").await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_verifies_the_server_and_the_password_is_checked() {
    let dir = tempfile::tempdir().unwrap();
    for (certificate, key) in [("tls.crt", "tls.key"), ("other.crt", "other.key")] {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(dir.path().join(certificate), made.cert.pem()).unwrap();
        std::fs::write(dir.path().join(key), made.signing_key.serialize_pem()).unwrap();
    }
    for (name, security, ca, password, error) in [
        ("starttls", MailSecurity::Starttls, "other.crt", "secret", "certificate"),
        ("tls", MailSecurity::Tls, "tls.crt", "wrong", "(535)"),
    ] {
        let (port, home) = (free_ports(1), dir.path().join(name));
        let Some(mut smtp) = Smtp::start(port, name, dir.path()).await else {
            return;
        };
        let config = |ca: &str, password: &str| {
            let mut config = plain(port);
            (config.security, config.ca_file) = (security, Some(dir.path().join(ca)));
            (config.username, config.password) = (Some("shop".into()), Some(password.into()));
            config
        };
        let market = start(&home, config(ca, password)).await;
        join(&market, "Anna", "anna").await;
        ask_for_link(&market, "Anna").await;
        queues_show(&market, "Anna", error).await;
        market.stop().await;
        let market = start(&home, config("tls.crt", "secret")).await;
        smtp.expect("anna", "Reset your password").await;
        market.stop().await;
    }
}

#[test]
fn the_smtp_script_passes_the_linter_and_the_type_checker() {
    let Some(python) = testkit::peers::python(&["aiosmtpd", "mypy", "ruff"]) else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    for tool in [["ruff", "check"], ["mypy", "--strict"]] {
        let mut command = Command::new(&python);
        command.arg("-m").args(tool).arg(SCRIPT).current_dir(&dir);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_from_the_checkout_gets_the_orders_mail_but_cannot_reset_a_password() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1));
    let Some(mut smtp) = Smtp::start(port, "none", dir.path()).await else {
        return;
    };
    let market = start(dir.path(), plain(port)).await;
    let mut shop = crate::web::seller(&market, "Oak").await;
    sell(&mut shop, "Table", "12.50", "9").await;
    let mut guest = Browser::new(&market.web);
    put(&mut guest, "1", "1").await;
    let page = crate::guests::order_as(&mut guest, "gil@example.com", "").await.to;
    assert!(smtp.expect("gil", "is confirmed").await.link().starts_with(&format!("{page}?key=")));

    let mut anna = join(&market, "Anna", "anna").await;
    put(&mut anna, "1", "1").await;
    crate::guests::order_as(&mut anna, "office@example.com", "").await;
    smtp.expect("office", "is confirmed").await;
    ask_for_link(&market, "Anna").await;
    smtp.expect("anna", "Reset your password").await;
    market.stop().await;
}

/// Starts a shop that sends e-mail and takes Stripe's payments as well as direct ones.
pub(crate) async fn with_mail_and_stripe(
    dir: &Path,
    stripe: &Arc<Mutex<Account>>,
) -> Option<(Running, Smtp)> {
    let port = free_ports(1);
    let smtp = Smtp::start(port, "none", dir).await?;
    let mut integrations = with_stripe(stripe).await;
    (integrations.mail, integrations.requires_provider) = (Some(plain(port)), false);
    Some((Running::start_integrated(&dir.join("market"), None, integrations).await, smtp))
}
