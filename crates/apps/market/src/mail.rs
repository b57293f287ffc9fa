//! Delivers the outbox to an SMTP server, one message at a time.
//!
//! A message leaves the outbox only after the server has accepted it. If the market stops in
//! between, the message is sent again with the same `Message-ID`.

use core::fmt;
use core::net::IpAddr;
use core::time::Duration;
use std::sync::Arc;
use std::thread;
use std::time::UNIX_EPOCH;

use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Message, SmtpTransport, Transport as _};
use market_core::mail::{self, Contact, Mail, OUTBOX};
use market_core::{Refusal, Transaction};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

use crate::counter::now;
use crate::integrations::IntegrationError;
use crate::site::Site;

/// The timeout of connecting, and of each read and write.
const IO_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of one message.
const SEND_TIMEOUT: Duration = Duration::from_mins(2);

/// How long other servers leave a claimed message alone.
const LEASE: Duration = SEND_TIMEOUT.saturating_add(IO_TIMEOUT);

/// How often the outbox is checked for messages that another server left behind.
const POLL: Duration = Duration::from_secs(20);

/// Messages that are read at a time.
const BATCH_MAX: usize = 100;

/// Enhanced status codes (RFC 3463, RFC 7505) that say that a recipient does not exist. Other
/// permanent errors, such as a wrong password, are retried: the operator can correct them.
const NO_RECIPIENT: [&str; 5] = ["5.1.1", "5.1.2", "5.1.3", "5.1.6", "5.1.10"];

/// How a market sends e-mail. It can be deserialized from the file that `--mail` names.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MailConfig {
    /// The SMTP server's host name or IP address.
    pub host: String,
    /// Its port; by default 587, 465 or 25, depending on `security`.
    pub port: Option<u16>,
    /// How the connection is encrypted.
    #[serde(default)]
    pub security: MailSecurity,
    /// The user name, if the server requires authentication.
    pub username: Option<String>,
    /// The password that belongs to `username`.
    pub password: Option<String>,
    /// The sender: `shop@example.com` or `Name <shop@example.com>`.
    pub from: String,
    /// A PEM file with the CA certificates to trust instead of the system's.
    pub ca_file: Option<std::path::PathBuf>,
}

/// The encryption of an SMTP connection.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum MailSecurity {
    /// `STARTTLS` is required.
    #[default]
    Starttls,
    /// TLS from the first byte.
    Tls,
    /// Plaintext, for a relay on this host or on a trusted network.
    None,
}

impl MailConfig {
    /// Returns a configuration with `STARTTLS` and no authentication.
    #[must_use]
    pub fn new(host: &str, from: &str) -> Self {
        Self {
            host: host.to_owned(),
            port: None,
            security: MailSecurity::default(),
            username: None,
            password: None,
            from: from.to_owned(),
            ca_file: None,
        }
    }

    fn tls(&self) -> Result<TlsParameters, IntegrationError> {
        let mut tls = TlsParameters::builder(self.host.clone());
        if let Some(path) = &self.ca_file {
            let failed =
                |error: &dyn fmt::Display| invalid(&format!("{}: {error}", path.display()));
            let pem = std::fs::read(path).map_err(|error| failed(&error))?;
            if !String::from_utf8_lossy(&pem).contains("-----BEGIN CERTIFICATE-----") {
                return Err(failed(&"it contains no PEM certificate"));
            }
            let certificates = Certificate::from_pem(&pem).map_err(|error| failed(&error))?;
            tls = tls.certificate_store(CertificateStore::None);
            tls = tls.add_root_certificate(certificates);
        }
        tls.build().map_err(|error| invalid(&error.to_string()))
    }

    fn credentials(&self) -> Result<Option<Credentials>, IntegrationError> {
        let ip = self.host.parse::<IpAddr>();
        let is_local = self.host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());
        match (&self.username, &self.password) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) if self.security == MailSecurity::None && !is_local => Err(invalid(
                "a password is not sent to another host without encryption: change `security`",
            )),
            (Some(name), Some(secret)) => Ok(Some(Credentials::new(name.clone(), secret.clone()))),
            _ => Err(invalid("`username` and `password` must be given together")),
        }
    }
}

/// Leaves out the password.
impl fmt::Debug for MailConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("MailConfig");
        shown.field("host", &self.host).field("from", &self.from);
        shown.finish_non_exhaustive()
    }
}

/// An SMTP client.
pub(crate) struct Mailer {
    transport: Arc<SmtpTransport>,
    from: Mailbox,
}

/// Why a message was not delivered.
struct Undelivered {
    reason: String,
    is_final: bool,
}

impl Undelivered {
    fn new(reason: impl fmt::Display, is_final: bool) -> Self {
        let reason = reason.to_string();
        Self { reason, is_final }
    }
}

impl Mailer {
    pub(crate) fn new(config: MailConfig) -> Result<Self, IntegrationError> {
        let from: Mailbox = config.from.parse().map_err(|_| {
            invalid("`from` must look like shop@example.com or Name <shop@example.com>")
        })?;
        let is_ip = config.host.parse::<IpAddr>().is_ok();
        if config.host.is_empty() || (config.host.contains([':', '/', ' ']) && !is_ip) {
            return Err(invalid("`host` must be a host name, without a scheme or a port"));
        }
        let (port, tls) = match config.security {
            MailSecurity::Starttls => (587, Tls::Required(config.tls()?)),
            MailSecurity::Tls => (465, Tls::Wrapper(config.tls()?)),
            MailSecurity::None => (25, Tls::None),
        };
        let credentials = config.credentials()?;
        // The constructor's name refers to its default of no TLS.
        let mut transport = SmtpTransport::builder_dangerous(config.host)
            .port(config.port.unwrap_or(port))
            .tls(tls)
            .timeout(Some(IO_TIMEOUT))
            .hello_name(ClientId::Domain(from.email.domain().to_owned()));
        if let Some(credentials) = credentials {
            transport = transport.credentials(credentials);
        }
        let transport = Arc::new(transport.build());
        Ok(Self { transport, from })
    }

    fn message(&self, mail: &Mail, shop: &str, url: &str) -> Result<Message, Undelivered> {
        let to = mail.to.parse().map_err(|it| Undelivered::new(it, true))?;
        let name = self.from.name.as_deref().unwrap_or(shop);
        let at = mail.at.as_millis();
        let id = Sha256::digest(format!("{}/{}/{at}", mail.party.id(), mail.number));
        let domain = self.from.email.domain();
        // RFC 3834: no automatic replies to this message.
        let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
        Message::builder()
            .from(Mailbox::new(Some(name.to_owned()), self.from.email.clone()))
            .to(Mailbox::new(None, to))
            .subject(format!("{shop}: {}", mail.subject))
            .date(UNIX_EPOCH + Duration::from_millis(at))
            .message_id(Some(format!("<{}@{domain}>", &format!("{id:x}")[..32])))
            .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()))
            .header(lettre::message::header::MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN)
            .body(format!("{}\n{url}{}\n\n{shop}\n", mail.text, mail.page))
            .map_err(|error| Undelivered::new(error, true))
    }

    /// Whether a reply says that the recipient does not exist. Some servers use the same codes for
    /// an unknown sender, and the client does not tell which command was refused.
    fn blames_recipient(&self, reply: &str, to: &str) -> bool {
        let reply = reply.to_lowercase().replace(&to.to_lowercase(), "");
        let from = self.from.email.to_string().to_lowercase();
        let mut words = reply.split_whitespace();
        words.any(|word| NO_RECIPIENT.contains(&word))
            && !reply.contains("sender")
            && !reply.contains(&from)
    }

    async fn send(&self, mail: &Mail, shop: &str, url: &str) -> Result<(), Undelivered> {
        let (message, transport) = (self.message(mail, shop, url)?, Arc::clone(&self.transport));
        let (sender, outcome) = oneshot::channel();
        // The runtime would wait for a blocking task at shutdown, but not for a thread.
        let thread = thread::Builder::new().name("smtp".to_owned());
        let spawned = thread.spawn(move || drop(sender.send(transport.send(&message))));
        spawned.map_err(|error| Undelivered::new(error, false))?;
        match timeout(SEND_TIMEOUT, outcome).await {
            Ok(Ok(Ok(_))) => Ok(()),
            Ok(Ok(Err(error))) => {
                let mut reason = error.to_string();
                if reason.contains("CaUsedAsEndEntity") {
                    reason = CA_AS_SERVER.to_owned();
                }
                let is_final = error.is_permanent() && self.blames_recipient(&reason, &mail.to);
                Err(Undelivered::new(reason, is_final))
            }
            Ok(Err(_)) => Err(Undelivered::new("the SMTP client panicked", false)),
            Err(_) => Err(Undelivered::new("the SMTP server timed out", false)),
        }
    }
}

const CA_AS_SERVER: &str = "the SMTP server's certificate is marked as a CA: issue one from a CA, \
                            or create it with CA:FALSE";

impl fmt::Debug for Mailer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Mailer");
        shown.field("from", &self.from).finish_non_exhaustive()
    }
}

/// Delivers the outbox until the task is aborted. Returns at once if e-mail is not configured.
pub(crate) async fn deliver(site: Arc<Site>) {
    let (Some(mailer), Some(queued)) = (&site.services.mailer, &site.services.tasks.mail) else {
        return;
    };
    loop {
        let pause = deliver_due(&site, mailer).await.unwrap_or_else(|refusal| {
            warn!(%refusal, "cannot process the outbox");
            POLL
        });
        let _timed_out = timeout(pause, queued.notified()).await;
    }
}

/// Attempts the messages that are due. Returns the time until the outbox needs another pass.
async fn deliver_due(site: &Site, mailer: &Mailer) -> Result<Duration, Refusal> {
    if !site.is_live().await? {
        return Ok(POLL);
    }
    let page = site.shop.records.page::<Mail>(OUTBOX, "", BATCH_MAX);
    let mut pause = POLL;
    for (_, mail) in page.await?.records {
        let wait = mail.due.as_millis().saturating_sub(now().as_millis());
        if wait > 0 {
            return Ok(pause.min(Duration::from_millis(wait)));
        }
        attempt(site, mailer, mail).await?;
        pause = Duration::ZERO;
    }
    Ok(pause)
}

async fn attempt(site: &Site, mailer: &Mailer, mut mail: Mail) -> Result<(), Refusal> {
    let shop = &site.shop;
    if shop.records.cluster.is_some() {
        let rule = move |txn: &mut Transaction<'_>| mail::claim(txn, &mail, LEASE);
        let Some(claimed) = shop.counter.run(rule).await? else {
            return Ok(());
        };
        mail = claimed;
    }
    let contact = shop.records.get::<Contact>(&mail.party).await?;
    let outcome = if contact.is_none_or(|contact| contact.address != mail.to) {
        Err(Undelivered::new("the account's address has changed", true))
    } else if mail.until <= now() {
        Err(Undelivered::new(format!("expired: {}", mail.error), true))
    } else {
        let name = shop.catalogue.settings().name.clone();
        mailer.send(&mail, &name, &site.services.public_url).await
    };
    if let Err(Undelivered { reason, is_final }) = outcome {
        let (account, subject) = (mail.party.name(), &*mail.subject);
        if !is_final {
            warn!(account, subject, reason, "cannot send an e-mail; retrying");
            let rule = move |txn: &mut Transaction<'_>| mail::defer(txn, &mail, &reason);
            return shop.counter.run(rule).await;
        }
        warn!(account, subject, reason, "giving up on an e-mail");
    }
    let rule = move |txn: &mut Transaction<'_>| mail::finish(txn, &mail);
    shop.counter.run(rule).await
}

fn invalid(why: &str) -> IntegrationError {
    IntegrationError(format!("e-mail: {why}"))
}

#[cfg(test)]
mod tests {
    use market_core::{Moment, Party};

    use super::*;

    #[test]
    fn a_refused_sender_is_not_taken_for_an_unknown_recipient() {
        let mut config = MailConfig::new("127.0.0.1", "orders@shop.example");
        config.security = MailSecurity::None;
        let mailer = Mailer::new(config).unwrap();
        for (reply, is_final) in [
            ("5.1.1 No such user", true),
            ("5.1.1 <sender@example.com>: User unknown", true),
            ("5.1.1 Sender address rejected", false),
            ("5.1.1 <Orders@shop.example>: User unknown", false),
            ("5.7.1 Relaying denied", false),
        ] {
            let blames = mailer.blames_recipient(reply, "sender@example.com");
            assert_eq!(blames, is_final, "{reply}");
        }
    }

    #[test]
    fn any_shop_name_stays_one_sender_and_one_subject() {
        let mut config = MailConfig::new("127.0.0.1", "orders@shop.example");
        config.security = MailSecurity::None;
        let (mailer, at) = (Mailer::new(config).unwrap(), Moment::from_millis(0));
        let mail = Mail {
            party: Party::account("anna"),
            number: 1,
            to: "o'a+b@example.com".into(),
            subject: "News".into(),
            text: "Text".into(),
            page: "/".into(),
            at,
            until: at,
            due: at,
            failures: 0,
            error: "".into(),
        };
        for name in ["Ann's \"Caf\u{e9}\", Ltd.", "a <b@c.example>", "\\ (\u{5e97}) \u{1f6d2}"] {
            let message = mailer.message(&mail, name, "").map_err(|it| it.reason).unwrap();
            assert_eq!(message.envelope().from(), Some(&mailer.from.email));
            assert_eq!(message.envelope().to().len(), 1);
        }
    }
}
