//! A local stand-in for the parts of Stripe's API that the shop uses.
//!
//! It follows Stripe's documentation: it rejects unknown parameters, limits a session's lifetime and
//! a refund's amount, and replays the saved reply to an idempotency key, errors included.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use url::form_urlencoded;

pub(crate) const SECRET_KEY: &str = "sk_test_local";

const SESSION_PARAMETERS: [&str; 13] = [
    "adaptive_pricing[enabled]",
    "cancel_url",
    "client_reference_id",
    "customer_email",
    "expires_at",
    "line_items[0][price_data][currency]",
    "line_items[0][price_data][product_data][description]",
    "line_items[0][price_data][product_data][name]",
    "line_items[0][price_data][unit_amount]",
    "line_items[0][quantity]",
    "mode",
    "payment_intent_data[description]",
    "success_url",
];

type Form = BTreeMap<String, String>;
type Reply = (u16, Value);

/// The state of the account.
#[derive(Debug, Default)]
pub(crate) struct Account {
    pub(crate) sessions: Vec<Value>,
    pub(crate) refunds: Vec<Value>,
    pub(crate) events: Vec<Value>,
    /// The `PaymentIntents` whose delayed payment has failed.
    pub(crate) failed: Vec<Value>,
    /// The next POST is executed, but this is its reply.
    pub(crate) next_error: Option<Reply>,
    /// The next POST is not executed, and this is its reply.
    pub(crate) next_rejection: Option<Reply>,
    /// Answers every POST with status 500, without executing it.
    pub(crate) is_down: bool,
    /// Forgets idempotency keys at once, as Stripe does after a day.
    pub(crate) is_forgetful: bool,
    replies: HashMap<String, (Form, Reply)>,
}

pub(crate) fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

pub(crate) fn error(status: u16, code: &str) -> Reply {
    let message = format!("The stand-in says {code}.");
    (status, json!({"error": {"code": code, "message": message}}))
}

/// Serves until the test's runtime ends. Returns the base URL.
pub(crate) async fn serve(account: Arc<Mutex<Account>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().fallback(handle).with_state(account);
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

async fn handle(
    State(account): State<Arc<Mutex<Account>>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, String) {
    let form = uri.query().unwrap_or(&body).as_bytes();
    let form: Form = form_urlencoded::parse(form).into_owned().collect();
    let path: Vec<&str> = uri.path().split('/').skip(1).collect();
    assert_eq!(headers["authorization"], format!("Bearer {SECRET_KEY}"));
    assert!(headers.contains_key("stripe-version"));
    let (status, reply) = if method == Method::GET {
        account.lock().get(&path, &form)
    } else {
        assert_eq!(headers["content-type"], "application/x-www-form-urlencoded");
        let key = headers["idempotency-key"].to_str().unwrap();
        account.lock().post(key, &path, form)
    };
    (StatusCode::from_u16(status).unwrap(), reply.to_string())
}

/// Returns the metadata of a form whose other parameters are all known.
fn metadata(form: &Form, known: &[&str]) -> Result<Value, Reply> {
    let mut metadata = json!({});
    for (name, value) in form {
        match name.strip_prefix("metadata[") {
            Some(key) => metadata[key.trim_end_matches(']')] = json!(value),
            None if known.contains(&name.as_str()) && !value.is_empty() => {}
            None => return Err(error(400, "parameter_unknown")),
        }
    }
    Ok(metadata)
}

impl Account {
    fn get(&self, path: &[&str], query: &Form) -> Reply {
        match path {
            ["v1", "checkout", "sessions", id] => {
                let found = self.sessions.iter().find(|session| session["id"] == *id);
                found.map_or_else(|| error(404, "resource_missing"), |it| (200, it.clone()))
            }
            ["v1", "checkout", "sessions"] => {
                let all = self.sessions.iter();
                let data: Vec<_> =
                    all.filter(|it| it["payment_intent"] == query["payment_intent"]).collect();
                (200, json!({"data": data, "has_more": false}))
            }
            ["v1", "payment_intents", id] => {
                let has_failed = self.failed.contains(&json!(id));
                (
                    200,
                    json!({"status": if has_failed { "requires_payment_method" } else { "processing" }}),
                )
            }
            ["v1", "events"] => {
                let mut all = self.events.iter().rev();
                if let Some(after) = query.get("starting_after") {
                    all.find(|event| event["id"] == *after).unwrap();
                }
                let data = Vec::from_iter(all.by_ref().take(query["limit"].parse().unwrap()));
                (200, json!({"data": data, "has_more": all.next().is_some()}))
            }
            // One refund per page, so that the client has to follow the cursor.
            ["v1", "refunds"] => {
                let all = self.refunds.iter().rev();
                let mut all = all.filter(|it| it["payment_intent"] == query["payment_intent"]);
                if let Some(after) = query.get("starting_after") {
                    all.find(|refund| refund["id"] == *after).unwrap();
                }
                let data = Vec::from_iter(all.next());
                (200, json!({"data": data, "has_more": all.next().is_some()}))
            }
            _ => error(404, "url_invalid"),
        }
    }

    fn post(&mut self, key: &str, path: &[&str], form: Form) -> Reply {
        if self.is_down {
            return error(500, "api_error");
        }
        if let Some((first, reply)) = self.replies.get(key).filter(|_| !self.is_forgetful) {
            assert_eq!(*first, form, "an idempotency key with other parameters");
            return reply.clone();
        }
        let outcome = match (self.next_rejection.take(), path) {
            (Some(rejection), _) => Err(rejection),
            (None, ["v1", "checkout", "sessions"]) => self.create_session(&form),
            (None, ["v1", "checkout", "sessions", id, "expire"]) => self.expire(id),
            (None, ["v1", "refunds"]) => self.refund(&form),
            (None, _) => Err(error(404, "url_invalid")),
        };
        let reply = outcome.map_or_else(|error| error, |object| (200, object));
        let reply = self.next_error.take().unwrap_or(reply);
        self.replies.insert(key.to_owned(), (form, reply.clone()));
        reply
    }

    fn create_session(&mut self, form: &Form) -> Result<Value, Reply> {
        let metadata = metadata(form, &SESSION_PARAMETERS)?;
        let ttl = form["expires_at"].parse::<u64>().unwrap() - unix_seconds();
        assert!((30 * 60..=24 * 3_600).contains(&ttl), "{ttl}");
        let amount = &form["line_items[0][price_data][unit_amount]"];
        let amount: i64 = amount.parse().unwrap();
        if amount < 50 {
            return Err(error(400, "amount_too_small"));
        }
        let id = format!("cs_test_{}", self.sessions.len());
        let session = json!({
            "id": id, "object": "checkout.session", "mode": form["mode"], "status": "open",
            "payment_status": "unpaid", "payment_intent": null, "amount_total": amount,
            "currency": form["line_items[0][price_data][currency]"], "metadata": metadata,
            "url": format!("https://pay.example/{id}"), "success_url": form["success_url"],
        });
        self.sessions.push(session.clone());
        Ok(session)
    }

    pub(crate) fn expire(&mut self, id: &str) -> Result<Value, Reply> {
        let mut sessions = self.sessions.iter_mut();
        let open = sessions.find(|session| session["id"] == id && session["status"] == "open");
        let session = open.ok_or_else(|| error(400, "not_open"))?;
        (session["status"], session["url"]) = (json!("expired"), Value::Null);
        Ok(session.clone())
    }

    /// Completes the newest session, as its buyer would.
    pub(crate) fn complete(&mut self, payment_status: &str) -> Value {
        let payment = format!("pi_{}", self.sessions.len());
        let session = self.sessions.last_mut().unwrap();
        (session["status"], session["url"]) = (json!("complete"), Value::Null);
        session["payment_status"] = json!(payment_status);
        session["payment_intent"] = json!(payment);
        session.clone()
    }

    /// Refunds a part of the newest session's payment, as the Dashboard would.
    pub(crate) fn refund_in_dashboard(&mut self, amount: i64) -> Value {
        let payment = self.sessions.last().unwrap()["payment_intent"].clone();
        self.refund_payment(payment.as_str().unwrap(), amount)
    }

    /// As [`Self::refund_in_dashboard`], for any payment.
    pub(crate) fn refund_payment(&mut self, payment: &str, amount: i64) -> Value {
        let form = [("payment_intent", payment.to_owned()), ("amount", amount.to_string())];
        self.refund(&form.map(|(name, value)| (name.to_owned(), value)).into()).unwrap()
    }

    fn refund(&mut self, form: &Form) -> Result<Value, Reply> {
        let metadata = metadata(form, &["amount", "payment_intent"])?;
        let is_of_payment = |object: &&Value| object["payment_intent"] == form["payment_intent"];
        let session = self.sessions.iter().find(is_of_payment).unwrap();
        let earlier =
            self.refunds.iter().filter(is_of_payment).filter(|it| it["status"] != "failed");
        let refunded: i64 = earlier.map(|it| it["amount"].as_i64().unwrap()).sum();
        let amount: i64 = form["amount"].parse().unwrap();
        if refunded + amount > session["amount_total"].as_i64().unwrap() {
            return Err(error(400, "amount_too_large"));
        }
        let refund = json!({
            "id": format!("re_{}", self.refunds.len()), "object": "refund", "amount": amount,
            "currency": session["currency"], "payment_intent": form["payment_intent"],
            "status": "succeeded", "metadata": metadata,
        });
        self.refunds.push(refund.clone());
        Ok(refund)
    }
}
