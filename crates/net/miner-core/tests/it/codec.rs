//! The messages, byte for byte.

use miner_core::{JobRecord, Message, Nonces, Progress, RecordError, RequestExtension, Takes};
use miner_kernels::{Best, Problem};

#[test]
fn originals_are_read_and_written_as_they_are() {
    let join = br#"{"Type":0,"Data":"","Lower":0,"Upper":0,"Hash":0,"Nonce":0}"#;
    let message = Message::decode(join).unwrap();
    let original = Message::Join { speed: None, takes: Takes::Messages };
    assert_eq!(message, original);
    assert_eq!(message.encode(), join);

    let request = br#"{"Type":1,"Data":"msg","Lower":0,"Upper":9999,"Hash":0,"Nonce":0}"#;
    let message = Message::decode(request).unwrap();
    let expected = Message::Request {
        data: "msg".to_owned(),
        lower: 0,
        upper: 9_999,
        extension: RequestExtension::None,
    };
    assert_eq!(message, expected);
    assert_eq!(message.encode(), request);

    let result =
        br#"{"Type":2,"Data":"","Lower":0,"Upper":0,"Hash":18446744073709551615,"Nonce":7}"#;
    let message = Message::decode(result).unwrap();
    let best = Best { hash: u64::MAX, nonce: 7 };
    assert_eq!(message, Message::Result { best, range: None });
    assert_eq!(message.encode(), result);
}

#[test]
fn ours_survive_the_way() {
    let best = Best { hash: 5, nonce: u64::MAX };
    let request = |extension| Message::Request {
        data: "a \"message\" with \u{fc}".to_owned(),
        lower: 3,
        upper: u64::MAX,
        extension,
    };
    let messages = [
        Message::Join { speed: Some(6.25e7), takes: Takes::Messages },
        Message::Join { speed: Some(6.25e7), takes: Takes::Headers },
        request(RequestExtension::Worker { range: 1 << 63, problem: Problem::Cmu }),
        request(RequestExtension::Worker { range: 5, problem: Problem::Bitcoin }),
        request(RequestExtension::Client {
            key: None,
            progress: Progress::Wanted,
            problem: Problem::Bitcoin,
        }),
        request(RequestExtension::Client {
            key: Some("k".to_owned()),
            progress: Progress::Unwanted,
            problem: Problem::Cmu,
        }),
        Message::Result { best, range: Some((9, vec![5; 16])) },
        Message::Progress { done: 1, total: 2 },
        Message::Cancel { range: 77 },
        Message::Refused { why: "too many".to_owned() },
    ];
    for message in messages {
        assert_eq!(Message::decode(&message.encode()).unwrap(), message);
    }
}

#[test]
fn a_record_that_contradicts_itself_is_an_error() {
    type Change = fn(&mut JobRecord);
    let nonces = |first, last| Nonces::new(first, last).unwrap();
    let good = JobRecord {
        key: "k".to_owned(),
        problem: Problem::Cmu,
        message: "m".to_owned(),
        nonces: nonces(10, 19),
        todo: vec![nonces(12, 13), nonces(15, 19)],
        best: Some(Best { hash: 1, nonce: 10 }),
    };
    let changes: [(Change, bool); 17] = [
        (|_| {}, true),
        (|it| it.best = None, false),
        (|it| it.todo = vec![it.nonces], false),
        (|it| (it.todo, it.best) = (vec![it.nonces], None), true),
        (|it| it.todo.clear(), true),
        (|it| it.todo.reverse(), false),
        (|it| it.todo[0] = Nonces::new(11, 14).unwrap(), true),
        (|it| it.todo[0] = Nonces::new(11, 15).unwrap(), false),
        (|it| it.todo[0] = Nonces::new(9, 13).unwrap(), false),
        (|it| it.todo[1] = Nonces::new(15, 20).unwrap(), false),
        (|it| it.best = Some(Best { hash: 1, nonce: 19 }), true),
        (|it| it.best = Some(Best { hash: 1, nonce: 20 }), false),
        (|it| it.key.clear(), false),
        (|it| it.key = "x".repeat(64), true),
        (|it| it.key = "x".repeat(65), false),
        (|it| it.message = "x".repeat(1_001), false),
        (|it| it.problem = Problem::Bitcoin, false),
    ];
    for (change, is_fine) in changes {
        let mut record = good.clone();
        change(&mut record);
        let expected = is_fine.then(|| record.clone());
        assert_eq!(JobRecord::decode(&record.encode()).ok(), expected);
    }
    let text = String::from_utf8(good.encode()).unwrap();
    let newer = text.replace("\"version\":1", "\"version\":3");
    let error = JobRecord::decode(newer.as_bytes());
    assert!(matches!(error, Err(RecordError::Version(3))), "{error:?}");
    for (length, is_fine) in [(1 << 20, true), ((1 << 20) + 1, false)] {
        let text = text.clone() + &" ".repeat(length - text.len());
        assert_eq!(JobRecord::decode(text.as_bytes()).is_ok(), is_fine);
    }
}

#[test]
fn what_is_no_message_is_an_error() {
    let long = format!(r#"{{"Type":1,"Data":"{}","Lower":0,"Upper":9}}"#, "x".repeat(1_001));
    let key = format!(r#"{{"Type":1,"Ext":{{"Version":1,"Key":"{}"}}}}"#, "x".repeat(65));
    let bad = [
        "",
        "{",
        "[]",
        r#"{"Type":9}"#,
        r#"{"Type":-1}"#,
        r#"{"Type":1,"Lower":1.5}"#,
        &long,
        &key,
        r#"{"Type":4}"#,
        r#"{"Type":1,"Ext":{"Version":1,"Key":""}}"#,
    ];
    for text in bad {
        assert!(Message::decode(text.as_bytes()).is_err(), "{text}");
    }
    // One byte shorter, each is valid.
    for text in [&long, &key] {
        Message::decode(text.replacen("xx", "x", 1).as_bytes()).unwrap();
    }
    for (pieces, is_fine) in [(16, true), (17, false)] {
        let minima = vec!["1"; pieces].join(",");
        let text = format!(r#"{{"Type":2,"Ext":{{"Version":1,"Range":1,"Minima":[{minima}]}}}}"#);
        assert_eq!(Message::decode(text.as_bytes()).is_ok(), is_fine, "{text}");
    }
    for (length, is_fine) in [(8 * 1_024, true), (8 * 1_024 + 1, false)] {
        let text = format!("{:length$}", r#"{"Type":0}"#);
        assert_eq!(Message::decode(text.as_bytes()).is_ok(), is_fine);
    }
    // An unknown extension version is treated as no extension.
    let join = Message::decode(br#"{"Type":0,"Ext":{"Version":2,"Speed":1.0}}"#).unwrap();
    let original = Message::Join { speed: None, takes: Takes::Messages };
    assert_eq!(join, original);
    // A worker that doesn't support range IDs gets no headers.
    let join = Message::decode(br#"{"Type":0,"Ext":{"Version":1,"Headers":true}}"#).unwrap();
    assert_eq!(join, original);
}
