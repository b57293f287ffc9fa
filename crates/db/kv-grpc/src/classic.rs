//! The service `Classic`: textual `SET` and `GET` commands, at the leader only.

use bytes::Bytes;
use kv_proto::classic::v1 as pb;
use kv_proto::kv::v1 as kv;
use kv_proto::kv::v1::kv_server::Kv as _;
use stdx::NodeId;
use tonic::{Request, Response, Status};

use super::kv_service::KvService;

/// Translates into calls of the service `Kv`.
#[derive(Debug)]
pub(super) struct ClassicService {
    pub(super) kv: KvService,
}

/// A parsed request.
#[derive(Debug, Eq, PartialEq)]
enum ParsedRequest {
    Set { key: Bytes, value: Bytes },
    Get { key: Bytes },
}

#[grpc_macros::service]
impl pb::classic_server::Classic for ClassicService {
    async fn serve_client(
        &self,
        request: Request<pb::ServeClientArgs>,
    ) -> Result<Response<pb::ServeClientReply>, Status> {
        let (metadata, extensions, body) = request.into_parts();
        let asked = parse(&body.request).ok_or_else(|| {
            Status::invalid_argument("invalid request; write SET key value or GET key")
        })?;
        if !self.kv.handle.monitor().is_leading() {
            return Ok(Response::new(self.reply(None)));
        }
        let data = match asked {
            ParsedRequest::Set { key, value } => {
                let put = kv::PutRequest { key, value, ..Default::default() };
                let put = Request::from_parts(metadata, extensions, put);
                self.kv.put(put).await.map(|_| "SUCCESS".to_owned())
            }
            ParsedRequest::Get { key } => {
                self.kv.handle.database().trace_read(&key);
                let get = kv::GetRequest { key, ..Default::default() };
                let get = Request::from_parts(metadata, extensions, get);
                self.kv.get(get).await.map(|found| {
                    let value = found.into_inner().value.unwrap_or_default();
                    String::from_utf8_lossy(&value.value).into_owned()
                })
            }
        };
        match data {
            Err(error) if error.code() == tonic::Code::InvalidArgument => Err(error),
            data => Ok(Response::new(self.reply(data.ok()))),
        }
    }
}

impl ClassicService {
    /// An answer; without data it is a failure.
    fn reply(&self, data: Option<String>) -> pb::ServeClientReply {
        let leader = self.kv.handle.monitor().leader();
        let name = |(leader, _): (NodeId, _)| leader.get().to_string();
        pb::ServeClientReply {
            success: data.is_some(),
            data: data.unwrap_or_else(|| "FAIL".to_owned()),
            leader_id: leader.map_or_else(|| "NULL".to_owned(), name),
        }
    }
}

fn parse(request: &str) -> Option<ParsedRequest> {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    match request.split_once(' ')? {
        ("SET", rest) => {
            let (key, value) = rest.split_once(' ')?;
            Some(ParsedRequest::Set { key: bytes(key), value: bytes(value) })
        }
        ("GET", key) if !key.contains(' ') => Some(ParsedRequest::Get { key: bytes(key) }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_words_and_a_value_is_all_the_rest() {
        let set = |key: &'static str, value: &'static str| {
            Some(ParsedRequest::Set { key: key.into(), value: value.into() })
        };
        assert_eq!(parse("SET name1 Jaggu"), set("name1", "Jaggu"));
        assert_eq!(parse("SET a two words "), set("a", "two words "));
        assert_eq!(parse("GET a"), Some(ParsedRequest::Get { key: "a".into() }));
        for wrong in ["", "GET", "SET a", "GET a b", "set a b", "DEL a"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
