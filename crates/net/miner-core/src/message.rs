//! The messages between clients, the server and workers: JSON, as in the original course.
//!
//! An original message always has the keys `Type` (0 join, 1 request, 2 result), `Data`, `Lower`,
//! `Upper`, `Hash` and `Nonce`. Kontiki's extension uses one more key, `Ext`, which original peers
//! ignore:
//!
//! * A Kontiki worker joins with `Ext: {Version, Speed, Headers}`. Only such a worker gets requests
//!   with `Ext: {Version, Range, Header}`, and `Type` 4, which cancels a range. Its result echoes
//!   `Range`, and adds the minima of sixteen subranges.
//! * A Kontiki client submits with `Ext: {Version, Key, Progress, Header}`. Only such a client gets
//!   `Type` 3, the progress of its job.
//! * A rejected peer gets `Type` 5, with the reason in `Data`. It is sent only to peers that use
//!   LSP version 2, which no original does.
//! * `Header` marks `Data` as a Bitcoin header in 160 hexadecimal digits, rather than text to hash.
//!   Only workers that announced `Headers` are assigned one.
//!
//! An original server ignores `Ext` in a join or a request and replies without it, after which
//! Kontiki peers omit it too.

use miner_kernels::{Best, Problem};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::limits::{KEY_BYTES_MAX, MESSAGE_BYTES_MAX, PIECES, WIRE_BYTES_MAX};

/// The version of the extension.
const VERSION: u32 = 1;

/// A message.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// Worker to server: join the pool.
    Join {
        /// Nonces per second as the worker measured it; `None` from an original worker.
        speed: Option<f64>,
        /// The problems that it supports.
        takes: Takes,
    },
    /// Client to server, or server to worker: search this range.
    Request {
        /// The data to hash.
        data: String,
        /// The first nonce.
        lower: u64,
        /// The last nonce, included.
        upper: u64,
        /// Kontiki's protocol extension.
        extension: RequestExtension,
    },
    /// Worker to server, or server to client: the smallest hash and its nonce.
    Result {
        /// The smallest hash and its nonce.
        best: Best,
        /// The range's id and the smallest hashes of its subranges; from Kontiki workers only.
        range: Option<(u64, Vec<u64>)>,
    },
    /// Server to a Kontiki client: a progress report.
    Progress {
        /// Nonces that are done.
        done: u64,
        /// Nonces in total.
        total: u64,
    },
    /// Server to a Kontiki worker: this range is no longer needed.
    Cancel {
        /// The range's id.
        range: u64,
    },
    /// Server to a Kontiki client or worker: a refusal, after which the connection ends.
    Refused {
        /// A human-readable reason.
        why: String,
    },
}

/// The fields that Kontiki adds to a request.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum RequestExtension {
    /// No extension: one end is the course's implementation.
    #[default]
    None,
    /// From a client.
    Client {
        /// The key under which the job survives a lost connection.
        key: Option<String>,
        /// Whether the client wants progress reports.
        progress: Progress,
        /// The kind of data.
        problem: Problem,
    },
    /// To a worker.
    Worker {
        /// The range's id.
        range: u64,
        /// The kind of data.
        problem: Problem,
    },
}

impl RequestExtension {
    fn wire(&self, ext: Ext) -> Option<Ext> {
        match self {
            Self::None => None,
            Self::Client { key, progress, problem } => Some(Ext {
                key: key.clone(),
                progress: *progress == Progress::Wanted,
                header: *problem == Problem::Bitcoin,
                ..ext
            }),
            Self::Worker { range, problem } => {
                Some(Ext { range: Some(*range), header: *problem == Problem::Bitcoin, ..ext })
            }
        }
    }
}

/// The problems that a worker supports.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Takes {
    /// Messages, as in the original course.
    #[default]
    Messages,
    /// Bitcoin headers as well.
    Headers,
}

impl Takes {
    /// Whether the problem is supported.
    #[must_use]
    pub const fn includes(self, problem: Problem) -> bool {
        matches!((self, problem), (Self::Headers, _) | (_, Problem::Cmu))
    }
}

/// Whether a client wants progress reports.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Progress {
    /// Only the result is sent.
    #[default]
    Unwanted,
    /// About twice a second.
    Wanted,
}

/// Bytes that are not a message.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// Not JSON, or not with these keys.
    #[error("not a message of the miner protocol")]
    Json(#[source] serde_json::Error),
    /// Not a JSON object.
    #[error("not a JSON object")]
    NotAnObject,
    /// Longer than any message.
    #[error("a message of {0} bytes exceeds the limit of {WIRE_BYTES_MAX}")]
    TooLong(usize),
    /// An unknown type.
    #[error("unknown message type {0}")]
    Type(u64),
    /// The data to hash is too long.
    #[error("{0} bytes of data exceed the limit of {MESSAGE_BYTES_MAX}")]
    Data(usize),
    /// A part of the extension is missing, or too long.
    #[error("the message's extension is malformed")]
    Extension,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Wire {
    r#type: u64,
    data: String,
    lower: u64,
    upper: u64,
    hash: u64,
    nonce: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    ext: Option<Ext>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Ext {
    version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    speed: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    range: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    minima: Vec<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    progress: bool,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    headers: bool,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    header: bool,
}

impl Ext {
    const fn problem(&self) -> Problem {
        if self.header { Problem::Bitcoin } else { Problem::Cmu }
    }
}

impl Message {
    /// Decodes a message.
    ///
    /// # Errors
    ///
    /// [`DecodeError`] if the bytes are not a valid message.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > WIRE_BYTES_MAX {
            return Err(DecodeError::TooLong(bytes.len()));
        }
        // Serde would also accept an array of field values.
        if bytes.trim_ascii_start().first() != Some(&b'{') {
            return Err(DecodeError::NotAnObject);
        }
        let wire: Wire = serde_json::from_slice(bytes).map_err(DecodeError::Json)?;
        // An unknown extension version is treated as no extension.
        let ext = wire.ext.filter(|ext| ext.version == VERSION);
        match wire.r#type {
            0 => {
                let (speed, headers) = ext.map_or((None, false), |ext| (ext.speed, ext.headers));
                // Only workers that support range IDs get headers.
                let takes = match speed {
                    Some(_) if headers => Takes::Headers,
                    _ => Takes::Messages,
                };
                Ok(Self::Join { speed, takes })
            }
            1 if wire.data.len() > MESSAGE_BYTES_MAX => Err(DecodeError::Data(wire.data.len())),
            1 => Ok(Self::Request {
                data: wire.data,
                lower: wire.lower,
                upper: wire.upper,
                extension: ext.map_or(Ok(RequestExtension::None), request_extension)?,
            }),
            2 => Ok(Self::Result {
                best: Best { hash: wire.hash, nonce: wire.nonce },
                range: ext.map(result_range).transpose()?.flatten(),
            }),
            3 => Ok(Self::Progress { done: wire.lower, total: wire.upper }),
            4 => Ok(Self::Cancel {
                range: ext.and_then(|ext| ext.range).ok_or(DecodeError::Extension)?,
            }),
            5 => Ok(Self::Refused { why: wire.data }),
            other => Err(DecodeError::Type(other)),
        }
    }

    /// Encodes a message.
    ///
    /// # Panics
    ///
    /// Never: every message is representable in JSON.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&self.wire()).expect("numbers and text are always JSON")
    }

    fn wire(&self) -> Wire {
        let ext = Ext { version: VERSION, ..Ext::default() };
        match self {
            Self::Join { speed, takes } => Wire {
                ext: speed.filter(|speed| speed.is_finite()).map(|speed| Ext {
                    speed: Some(speed),
                    headers: *takes == Takes::Headers,
                    ..ext
                }),
                ..Wire::default()
            },
            Self::Request { data, lower, upper, extension } => Wire {
                r#type: 1,
                data: data.clone(),
                lower: *lower,
                upper: *upper,
                ext: extension.wire(ext),
                ..Wire::default()
            },
            Self::Result { best, range } => Wire {
                r#type: 2,
                hash: best.hash,
                nonce: best.nonce,
                ext: range.as_ref().map(|(range, minima)| Ext {
                    range: Some(*range),
                    minima: minima.clone(),
                    ..ext
                }),
                ..Wire::default()
            },
            Self::Progress { done, total } => {
                Wire { r#type: 3, lower: *done, upper: *total, ..Wire::default() }
            }
            Self::Refused { why } => Wire { r#type: 5, data: why.clone(), ..Wire::default() },
            Self::Cancel { range } => {
                Wire { r#type: 4, ext: Some(Ext { range: Some(*range), ..ext }), ..Wire::default() }
            }
        }
    }
}

fn request_extension(ext: Ext) -> Result<RequestExtension, DecodeError> {
    let problem = ext.problem();
    if let Some(range) = ext.range {
        return Ok(RequestExtension::Worker { range, problem });
    }
    if ext.key.as_ref().is_some_and(|key| key.is_empty() || key.len() > KEY_BYTES_MAX) {
        return Err(DecodeError::Extension);
    }
    let progress = if ext.progress { Progress::Wanted } else { Progress::Unwanted };
    Ok(RequestExtension::Client { key: ext.key, progress, problem })
}

fn result_range(ext: Ext) -> Result<Option<(u64, Vec<u64>)>, DecodeError> {
    let Some(range) = ext.range else {
        return Ok(None);
    };
    if ext.minima.len() > PIECES {
        return Err(DecodeError::Extension);
    }
    Ok(Some((range, ext.minima)))
}
