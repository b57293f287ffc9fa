//! A minimal HTTP client with one connection, cookies and redirects.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use cli_base::error::Hint;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// The longest page that is read.
const PAGE_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct Browser {
    host: String,
    stream: BufReader<TcpStream>,
    cookies: BTreeMap<String, String>,
    /// The latency of each page.
    pub(super) took: Vec<Duration>,
}

#[derive(Debug)]
pub(super) struct Page {
    pub(super) status: u16,
    pub(super) text: String,
    to: String,
}

impl Page {
    /// The text between two delimiters.
    pub(super) fn between(&self, begin: &str, end: &str) -> Option<String> {
        let (_, rest) = self.text.split_once(begin)?;
        Some(rest.split_once(end)?.0.replace("&amp;", "&"))
    }
}

impl Browser {
    pub(super) async fn open(host: &str) -> Result<Self> {
        let stream = TcpStream::connect(host).await.with_context(|| {
            let hint = "`kontiki market serve` prints the shop's address; pass it as --web";
            Hint::new(format!("cannot connect to the shop at {host}"), hint)
        })?;
        stream.set_nodelay(true)?;
        Ok(Self {
            host: host.to_owned(),
            stream: BufReader::new(stream),
            cookies: BTreeMap::new(),
            took: Vec::new(),
        })
    }

    pub(super) async fn get(&mut self, path: &str) -> Result<Page> {
        let mut page = self.send("GET", path, "").await?;
        while !page.to.is_empty() {
            page = self.send("GET", &page.to, "").await?;
        }
        Ok(page)
    }

    /// Posts a form and follows the redirect.
    pub(super) async fn post(&mut self, path: &str, fields: &str) -> Result<Page> {
        let page = self.send("POST", path, fields).await?;
        if page.to.is_empty() {
            return Ok(page);
        }
        self.get(&page.to).await
    }

    async fn send(&mut self, method: &str, path: &str, body: &str) -> Result<Page> {
        let begin = Instant::now();
        let cookies = self.cookies.iter();
        let cookies: Vec<String> = cookies.map(|(name, it)| format!("{name}={it}")).collect();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: {}\r\ncookie: {}\r\ncontent-length: {}\r\n\r\n{body}",
            self.host,
            cookies.join("; "),
            body.len()
        );
        self.stream.write_all(request.as_bytes()).await?;
        let mut page = Page { status: 0, text: String::new(), to: String::new() };
        let mut length = 0;
        loop {
            let mut line = String::new();
            ensure!(self.stream.read_line(&mut line).await? > 0, "the shop closed the connection");
            let line = line.trim_end();
            match line.split_once(": ") {
                Some(("content-length", text)) => length = text.parse()?,
                Some(("location", text)) => text.clone_into(&mut page.to),
                Some(("set-cookie", text)) => {
                    let cookie = text.split(';').next().and_then(|it| it.split_once('='));
                    let (name, value) = cookie.context("malformed Set-Cookie header")?;
                    self.cookies.insert(name.to_owned(), value.to_owned());
                }
                None if line.is_empty() => break,
                None => {
                    let status = line.split(' ').nth(1).context("malformed HTTP status line")?;
                    page.status = status.parse()?;
                }
                Some(_) => {}
            }
        }
        ensure!(length <= PAGE_BYTES_MAX, "page too large: {length} bytes");
        let mut text = vec![0; length];
        self.stream.read_exact(&mut text).await?;
        page.text = String::from_utf8(text)?;
        self.took.push(begin.elapsed());
        Ok(page)
    }
}
