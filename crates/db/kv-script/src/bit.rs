//! The `bit` library: operations on 32-bit integers.

use mlua::Result;

use crate::native::{Args, Module};

type Binary = fn(i32, i32) -> i32;

pub(crate) fn register(module: &Module<'_>) -> Result<()> {
    module.add("tobit", |args| bits(args, 1))?;
    module.add("bnot", |args| Ok(!bits(args, 1)?))?;
    module.add("bswap", |args| Ok(bits(args, 1)?.swap_bytes()))?;
    let folds: [(_, Binary); 3] =
        [("band", |a, b| a & b), ("bor", |a, b| a | b), ("bxor", |a, b| a ^ b)];
    for (name, operation) in folds {
        module.add(name, move |args| {
            let mut rest = (2..=args.len()).map(|nth| bits(args, nth));
            rest.try_fold(bits(args, 1)?, |a, b| Ok(operation(a, b?)))
        })?;
    }
    let shifts: [(_, Binary); 5] = [
        ("lshift", |a, by| a << by),
        ("rshift", |a, by| (a.cast_unsigned() >> by).cast_signed()),
        ("arshift", |a, by| a >> by),
        ("rol", |a, by| a.rotate_left(by.cast_unsigned())),
        ("ror", |a, by| a.rotate_right(by.cast_unsigned())),
    ];
    for (name, operation) in shifts {
        module.add(name, move |args| Ok(operation(bits(args, 1)?, bits(args, 2)? & 31)))?;
    }
    module.add("tohex", |args| {
        let digits = if args.len() < 2 { 8 } else { bits(args, 2)? };
        let mut hex = format!("{:08x}", bits(args, 1)?);
        if digits < 0 {
            hex.make_ascii_uppercase();
        }
        Ok(hex.split_off(8 - digits.unsigned_abs().min(8) as usize))
    })
}

/// An argument modulo 2^32. Adding 2^52 + 2^51 rounds it into the low bits of the mantissa.
#[expect(clippy::cast_possible_truncation, reason = "only the low bits count")]
fn bits(args: &Args<'_>, nth: usize) -> Result<i32> {
    Ok((args.number(nth)? + 6_755_399_441_055_744.0).to_bits() as i32)
}
