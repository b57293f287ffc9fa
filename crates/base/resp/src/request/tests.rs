//! Tests of the decoder's internal state.

use super::*;

#[test]
fn an_idle_connection_keeps_little_memory() {
    let mut decoder = Decoder::new(Limits::default());
    let line = format!("{}\n", "word ".repeat(5_000));
    let request = decoder.decode(line.as_bytes()).unwrap().unwrap();
    assert_eq!(request.len(), 5_000);
    assert!(decoder.spans.capacity() >= 5_000);
    assert!(decoder.scratch.capacity() >= 20_000);
    decoder.shrink();
    assert!(decoder.spans.capacity() < 5_000);
    assert!(decoder.scratch.capacity() < 20_000);
}
