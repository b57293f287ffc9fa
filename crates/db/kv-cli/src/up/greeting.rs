//! The banner of `kontiki up`: the nodes' addresses, and how to connect.

use std::fmt::Write as _;
use std::path::Path;

use crate::up::plan::NodePlan;

/// The default port of client commands.
const GRPC_PORT: u16 = 7379;

/// A table of the nodes and their processes, and commands to try. Narrow, for small terminals.
/// `tls` is the directory with the CA certificate, if TLS is enabled.
pub(crate) fn greeting(nodes: &[(NodePlan, u32)], tls: Option<&Path>) -> String {
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    let mut text = format!("Kontiki, {} {noun} on 127.0.0.1\n\n", nodes.len());
    text.push_str("node  Redis   gRPC   HTTP  process  data\n");
    for (node, process) in nodes {
        let written = writeln!(
            text,
            "{:>4}  {:>5}  {:>5}  {:>5}  {process:>7}  {}",
            node.at + 1,
            node.resp.port(),
            node.grpc.port(),
            node.http.port(),
            node.data_dir.display()
        );
        debug_assert!(written.is_ok(), "writing to a string can't fail");
    }
    if let Some((first, _)) = nodes.first() {
        let endpoint = if first.grpc.port() == GRPC_PORT {
            String::new()
        } else {
            format!(" --endpoint {}", first.grpc)
        };
        let (resp, http) = (first.resp.port(), first.http);
        text.push_str("\nTry, in another terminal:\n");
        text.push_str(&match tls {
            None => format!(
                "  redis-cli -p {resp}\n  kontiki status{endpoint}\n  curl http://{http}/metrics\n"
            ),
            Some(dir) => {
                let dir = dir.display();
                format!(
                    "  export KONTIKI_TLS_DIR={dir}\n  \
                     redis-cli --tls --cacert {dir}/ca.crt -p {resp}\n  \
                     kontiki status{endpoint}\n  \
                     curl --cacert {dir}/ca.crt https://{http}/metrics\n"
                )
            }
        });
        if let Some(line) = first.line {
            text.push_str(&match tls {
                None => format!("  nc {} {}\n", line.ip(), line.port()),
                Some(dir) => {
                    format!("  openssl s_client -quiet -CAfile {}/ca.crt {line}\n", dir.display())
                }
            });
        }
        let scheme = if tls.is_some() { "https" } else { "http" };
        text.push_str(&format!("\nThe console is at {scheme}://{http}/\n\n"));
    }
    text + "Any node takes any request. Ctrl-C stops the cluster;\nthe data stays."
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn everything_is_named_and_fits_a_small_terminal() {
        let local = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let node = |at: u16| NodePlan {
            at,
            data_dir: format!("./kontiki-data/node-{}", at + 1).into(),
            resp: local(6379 + at),
            grpc: local(17_379 + at),
            http: local(8379 + at),
            line: Some(local(5555 + at)),
        };
        let text = greeting(&[(node(0), 4_000_001), (node(1), 77)], None);
        for expected in [
            "   1   6379  17379   8379  4000001  ./kontiki-data/node-1\n",
            "   2   6380  17380   8380       77  ./kontiki-data/node-2\n",
            "redis-cli -p 6379\n",
            "kontiki status --endpoint 127.0.0.1:17379\n",
            "curl http://127.0.0.1:8379/metrics\n",
            "nc 127.0.0.1 5555\n\n",
            "The console is at http://127.0.0.1:8379/\n",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert!(text.lines().all(|line| line.len() <= 60), "{text}");
    }
}
