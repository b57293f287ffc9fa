//! A minimal HTTP client for forms: it keeps cookies and follows no redirects.

use std::collections::BTreeMap;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use url::form_urlencoded::Serializer;

#[derive(Clone, Debug)]
pub(crate) struct Browser {
    address: String,
    cookies: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// The redirect target.
    pub(crate) to: String,
    pub(crate) head: String,
    pub(crate) text: String,
}

impl Answer {
    /// The fields that a browser would send for the page's inputs, as they are shown.
    pub(crate) fn form(&self) -> Vec<(String, String)> {
        let main = self.text.split_once("<main").unwrap().1;
        let inputs = main.split("<input ").skip(1).map(|it| it.split('>').next().unwrap());
        let sent = inputs.filter(|it| !it.contains("type=\"radio\"") || it.contains(" checked"));
        let attribute = |input: &str, name: &str| {
            let value = input.split_once(&format!("{name}=\"")).map_or("", |it| it.1);
            value.split('"').next().unwrap().replace("&amp;", "&")
        };
        sent.map(|input| (attribute(input, "name"), attribute(input, "value"))).collect()
    }

    /// The value of a hidden field of the page.
    pub(crate) fn field(&self, name: &str) -> String {
        let begin = format!("name=\"{name}\" value=\"");
        let (_, rest) = self.text.split_once(&begin).expect("the page has this field");
        let value = rest.split('"').next().unwrap();
        value.replace("&amp;", "&")
    }
}

impl Browser {
    pub(crate) fn new(address: &str) -> Self {
        Self { address: address.to_owned(), cookies: BTreeMap::new() }
    }

    /// A browser that has signed up.
    pub(crate) async fn join(address: &str, name: &str) -> Self {
        let mut browser = Self::new(address);
        let answer = browser.post("/sign-up", &[("name", name), ("password", "long enough")]).await;
        assert_eq!((answer.status, answer.to.as_str()), (303, "/"), "{}", answer.text);
        browser
    }

    pub(crate) async fn get(&mut self, path: &str) -> Answer {
        self.send("GET", path, "", "").await
    }

    /// Opens the link of an order's e-mail, and returns the page to which it leads.
    pub(crate) async fn open_link(&mut self, link: &str) -> Answer {
        let page = self.get(link).await.to;
        assert_eq!(Some(&*page), link.split('?').next());
        self.get(&page).await
    }

    /// Reloads a page until it shows a text: for the results of background tasks.
    pub(crate) async fn wait_for(&mut self, path: &str, text: &str) {
        let deadline = tokio::time::Instant::now() + testkit::DEADLINE;
        loop {
            let page = self.get(path).await.text;
            if page.contains(text) {
                return;
            }
            assert!(tokio::time::Instant::now() < deadline, "no {text:?} in {page}");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }

    pub(crate) async fn post(&mut self, path: &str, fields: &[(&str, &str)]) -> Answer {
        self.post_from("", path, fields).await
    }

    /// Submits the form of a page, with some fields typed over.
    pub(crate) async fn submit(
        &mut self,
        page: &Answer,
        path: &str,
        typed: &[(&str, &str)],
    ) -> Answer {
        let shown = page.form();
        let shown = shown.iter().map(|(name, value)| (&**name, &**value));
        self.post(path, &Vec::from_iter(shown.chain(typed.iter().copied()))).await
    }

    /// Submits a form with extra headers.
    pub(crate) async fn post_from(
        &mut self,
        headers: &str,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Answer {
        let body = Serializer::new(String::new()).extend_pairs(fields).finish();
        self.send("POST", path, headers, &body).await
    }

    /// Connects, and returns the start of a request: its first line and the common headers.
    pub(crate) async fn connect(&self, method: &str, path: &str) -> (TcpStream, String) {
        let cookies = self.cookies.iter();
        let cookies: Vec<String> = cookies.map(|(name, it)| format!("{name}={it}")).collect();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\ncookie: {}\r\n",
            self.address,
            cookies.join("; "),
        );
        (TcpStream::connect(&self.address).await.unwrap(), head)
    }

    pub(crate) async fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Answer {
        let (mut stream, head) = self.connect(method, path).await;
        let length = body.len();
        let request = format!("{head}content-length: {length}\r\n{headers}\r\n{body}");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        let answer = String::from_utf8(answer).unwrap();
        let (head, text) = answer.split_once("\r\n\r\n").unwrap();
        let mut to = String::new();
        for (name, value) in head.lines().filter_map(|line| line.split_once(": ")) {
            match name {
                "location" => value.clone_into(&mut to),
                "set-cookie" => {
                    let (name, value) = value.split(';').next().unwrap().split_once('=').unwrap();
                    self.cookies.insert(name.to_owned(), value.to_owned());
                }
                _ => {}
            }
        }
        Answer {
            status: head[9..12].parse().unwrap(),
            to,
            head: head.to_owned(),
            text: text.to_owned(),
        }
    }
}
