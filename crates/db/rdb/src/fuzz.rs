//! The body of the fuzz target `rdb`.

use crate::writer::encoding::seal;
use crate::{Event, Writer, read_file, read_functions, read_payload};

const STRING_BYTES_MAX: usize = 1 << 16;

/// Events after which reading stops, since compression can make a short input very long.
const EVENTS_MAX: usize = 1 << 14;

/// Reads any bytes as a file, and as the body of a payload with a valid checksum. Every value that
/// is accepted must be written as a payload that reads back to the same elements.
///
/// # Panics
///
/// When that round trip fails.
pub fn dump(bytes: &[u8]) {
    let (mut writer, mut elements, mut events) = (Writer::default(), Vec::new(), 0);
    let mut visit = |event: Event<'_>| {
        match event {
            Event::Element(element) => {
                writer.push(element);
                elements.push(format!("{element:?}"));
            }
            Event::End(outcome) => {
                let payload = core::mem::take(&mut writer).take();
                if let Some(payload) = payload.filter(|_| outcome.is_ok()) {
                    assert_eq!(elements_of(&payload), elements);
                }
                elements.clear();
            }
            _ => {}
        }
        events += 1;
        events < EVENTS_MAX
    };
    // Errors are expected; only a panic is a finding.
    match bytes {
        [b'R' | b'V', ..] | [] => drop(read_file(&mut &*bytes, STRING_BYTES_MAX, &mut visit)),
        [version, body @ ..] => {
            let payload = seal(body.to_vec(), (*version).into());
            drop(read_functions(&payload, STRING_BYTES_MAX, &mut visit));
            drop(read_payload(&payload, STRING_BYTES_MAX, &mut visit));
        }
    }
}

fn elements_of(payload: &[u8]) -> Vec<String> {
    let mut elements = Vec::new();
    let read = read_payload(payload, usize::MAX, &mut |event| {
        if let Event::Element(element) = event {
            elements.push(format!("{element:?}"));
        }
        true
    });
    read.expect("the writer's payload is valid");
    elements
}
