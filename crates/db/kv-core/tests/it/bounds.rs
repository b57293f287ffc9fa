//! Limits never shrink: what one version stored, the next must accept.

use kv_core::limits::{
    BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, COMMAND_KEYS_MAX, FLOAT_TEXT_BYTES_MAX, KEY_BYTES_MAX,
    VALUE_BYTES_MAX,
};
use kv_core::number::{format_i64, parse_i64};

#[test]
fn no_limit_shrinks() {
    assert_eq!(KEY_BYTES_MAX, 65_472);
    assert_eq!(VALUE_BYTES_MAX, 16_710_720);
    assert_eq!(BATCH_BYTES_MAX, 16_777_216);
    assert_eq!(BATCH_COMMANDS_MAX, 65_536);
    assert_eq!(COMMAND_KEYS_MAX, 1_048_576);
    assert_eq!(FLOAT_TEXT_BYTES_MAX, 5_119);
}

#[test]
fn whole_numbers_are_read_as_they_print() {
    for number in [i64::MIN, i64::MIN + 1, -10, -1, 0, 1, 9, 10, i64::MAX] {
        assert_eq!(parse_i64(format_i64(number).as_bytes()), Some(number));
    }
    for text in [
        "",
        "-",
        "-0",
        "00",
        "+1",
        "1a",
        " 1",
        "9223372036854775808",
        "-9223372036854775809",
        "99999999999999999999",
    ] {
        assert_eq!(parse_i64(text.as_bytes()), None, "{text:?}");
    }
}
