//! The fuzz targets for histories and saved runs.

use crate::exercises::EXERCISES;
use crate::history::parse;
use crate::page;
use crate::script::Script;

/// Small enough that every input is checked quickly.
const STATES_MAX: u64 = 500;

/// Parses, checks and draws any bytes.
///
/// # Panics
///
/// When an error names no line of the file, or the input's control characters reach the output.
pub fn history(bytes: &[u8]) {
    let text = match parse(bytes) {
        Ok(history) => {
            let verdict = history.check(STATES_MAX);
            assert!(!page::verdict(&verdict).contains("<script"));
            verdict.text()
        }
        Err(error) => {
            let breaks = bytes.iter().filter(|it| b"\r\n".contains(it)).count();
            assert!((1..=breaks + 1).contains(&error.line), "{error}");
            error.to_string()
        }
    };
    assert!(!text.contains(|it: char| it.is_control() && it != '\n'));
}

/// A history of operations with a stale read, and Jepsen's events in each format.
#[must_use]
pub fn history_samples() -> Vec<Vec<u8>> {
    let operations = r#"{"process":"a","op":"put","key":"x","value":"1","start_ns":0,"end_ns":5,"outcome":"ok"}
{"process":"b","op":"append","key":"x","value":"<script>","start_ns":6,"outcome":"unknown"}
{"process":"a","op":"compare-and-set","key":"x","expected":"1","value":2,"start_ns":6,"end_ns":9,"outcome":"ok"}
{"process":"c\u001b","op":"get","key":"x","value":"1","start_ns":10,"end_ns":10,"outcome":"ok"}
{"process":"a","op":"delete","key":"y","start_ns":11,"end_ns":12,"outcome":"failed"}
"#;
    let events = r#"{"process":0,"type":"invoke","f":"write","value":1}
{"process":1,"type":"invoke","f":"cas","value":[1,2]}
{"process":0,"type":"ok","f":"write","value":1}
{"process":1,"type":"info","f":"cas","value":[1,2]}
{"process":0,"type":"invoke","f":"read","value":null}
{"process":0,"type":"ok","f":"read","value":2}
"#;
    let edn = r#"; A comment
[#jepsen.history.Op{:process 0, :type :invoke, :f :cas, :value [:x [1N "a\"b"]]} #_ {}
 {:process 0, :type :info, :f :cas, :value :timed-out, :error #{(\] ##Inf 1.5M)}}]"#;
    let log = "INFO jepsen.util - 0\t:invoke\t:read\tnil\nINFO jepsen.util - 0\t:ok\t:read\t3\n";
    [operations, events, edn, log].map(Vec::from).into()
}

/// Parses any bytes as a saved run.
///
/// # Panics
///
/// When saving and opening changes a run.
pub fn script(bytes: &[u8]) {
    // Saving adds the default settings, which must fit too.
    if let Ok(script) = Script::parse(&bytes[..bytes.len().min(4_096)]) {
        let saved = script.to_string();
        assert_eq!(Script::parse(saved.as_bytes()).map(|it| it.to_string()), Ok(saved));
    }
}

/// The solutions of the exercises.
#[must_use]
pub fn script_samples() -> Vec<Vec<u8>> {
    let settings = "seed 0x7\nnodes 4\nuntil 20s";
    let scripts =
        EXERCISES.iter().map(|it| format!("system {}\n{settings}\n{}", it.system, it.solution));
    scripts.map(Vec::from).collect()
}
