//! The pool's Stratum listener: a miner gets work over TCP, and its block is saved and submitted.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use miner::template::{Template, hex, unhex};
use serde_json::{Value, json};

use crate::cluster::wait_until;
use crate::workdir::Workdir;

fn template(height: u32) -> String {
    let transaction = json!({"data": "abcd", "hash": "11".repeat(32)});
    let fields = json!({
        "version": 0x2000_0000, "previousblockhash": format!("{height:064x}"), "height": height,
        "transactions": [transaction], "coinbasevalue": 50, "curtime": 1_296_688_603, "bits": "207fffff",
    });
    fields.to_string()
}

#[test]
fn a_block_is_saved_and_submitted_and_the_next_template_follows() {
    let work = Workdir::new();
    work.write("template.json", &template(1));
    work.write("next.json", &template(2));
    let server = "miner server 0 --stratum 0 --template template.json --pay-to 51";
    let submit = "--submit-command 'cat >submitted; mv next.json template.json'";
    let mut server = work.start(&format!("{server} {submit}"), "log");
    let line = server.wait_for_line("Stratum listening on ").unwrap();
    let mut stream = TcpStream::connect(line.rsplit(' ').next().unwrap()).unwrap();
    stream.set_read_timeout(Some(testkit::DEADLINE)).unwrap();
    let lines = BufReader::new(stream.try_clone().unwrap()).lines();
    let mut messages = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    let mut send = |method: &str, params: Value| {
        writeln!(
            stream,
            "{}",
            json!({"id": method, "method": method, "params": params})
        )
        .unwrap();
    };
    send("mining.subscribe", json!([]));
    send("mining.authorize", json!(["rig", ""]));
    let extranonce = messages.next().unwrap()["result"][1]
        .as_str()
        .unwrap()
        .to_owned()
        + "0000002a";
    let job = messages.find(|it| it["method"] == "mining.notify").unwrap()["params"].take();
    let coinbase =
        [&job[2], &json!(extranonce), &job[3]].map(|part| part.as_str().unwrap().to_owned());

    let expected = Template::parse(template(1).as_bytes(), &[0x51]).unwrap();
    let extra_nonce = u64::from_le_bytes(unhex(&extranonce).unwrap().try_into().unwrap());
    let mut bytes = *expected.header(extra_nonce).as_bytes();
    let time = u32::from_str_radix(job[7].as_str().unwrap(), 16).unwrap();
    bytes[68..72].copy_from_slice(&time.to_le_bytes());
    let mut headers = (0..).map(|nonce| miner_kernels::Header::new(bytes).with_nonce(nonce));
    let header = headers
        .find(|it| expected.target().is_met_by(it.hash()))
        .unwrap();
    send(
        "mining.submit",
        json!([
            "rig",
            job[0],
            "0000002a",
            job[7],
            format!("{:08x}", header.nonce())
        ]),
    );
    assert_eq!(
        messages.find(|it| it["id"] == "mining.submit").unwrap()["result"],
        true
    );

    let next = messages.find(|it| it["params"][8] == true).unwrap();
    assert!(
        next["params"][1].as_str().unwrap().starts_with("00000002"),
        "{next}"
    );
    let block = format!("{}02{}abcd\n", hex(header.as_bytes()), coinbase.concat());
    wait_until("it is submitted", || work.read("submitted") == block);
    assert_eq!(
        work.read(&format!("kontiki-blocks/1-{}.hex", header.hash())),
        block
    );
}
