//! The `cjson` library: its settings and its encoder.

mod decode;

use std::rc::Rc;

use mlua::{Error, Result, Table, Value};

use crate::api::Session;
use crate::budget::{Budget, DEPTH_MAX};
use crate::native::{Args, Module, as_number, type_name};
use crate::number::general;

/// The settings that scripts can change. Each script begins with the defaults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    encode_depth_max: usize,
    decode_depth_max: usize,
    precision: usize,
    /// Excessively sparse arrays become objects: 0 or 1.
    converts_sparse: usize,
    sparse_ratio: usize,
    sparse_safe: usize,
    /// NaN and infinity are refused (0), written (1) or written as `null` (2).
    encodes_invalid: usize,
    decodes_invalid: usize,
    /// Has no effect.
    keeps_buffer: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            precision: 14,
            converts_sparse: 0,
            sparse_ratio: 2,
            sparse_safe: 10,
            encodes_invalid: 0,
            decodes_invalid: 1,
            keeps_buffer: 1,
        }
    }
}

/// One argument of a function that changes settings.
#[derive(Clone, Copy)]
enum Setting {
    /// An integer within a range.
    Integer(fn(&mut Settings) -> &mut usize, usize, usize),
    /// A boolean, or one of the first N of `off`, `on` and `null`.
    Switch(fn(&mut Settings) -> &mut usize, usize),
}

const INT_MAX: usize = i32::MAX as usize;

const SETTINGS: [(&str, &[Setting]); 7] = {
    use Setting::{Integer, Switch};
    [
        ("encode_max_depth", &[Integer(|it| &mut it.encode_depth_max, 1, INT_MAX)]),
        ("decode_max_depth", &[Integer(|it| &mut it.decode_depth_max, 1, INT_MAX)]),
        ("encode_number_precision", &[Integer(|it| &mut it.precision, 1, 14)]),
        (
            "encode_sparse_array",
            &[
                Switch(|it| &mut it.converts_sparse, 2),
                Integer(|it| &mut it.sparse_ratio, 0, INT_MAX),
                Integer(|it| &mut it.sparse_safe, 0, INT_MAX),
            ],
        ),
        ("encode_invalid_numbers", &[Switch(|it| &mut it.encodes_invalid, 3)]),
        ("decode_invalid_numbers", &[Switch(|it| &mut it.decodes_invalid, 2)]),
        ("encode_keep_buffer", &[Switch(|it| &mut it.keeps_buffer, 2)]),
    ]
};

pub(crate) fn register(module: &Module<'_>, session: &Rc<Session>) -> Result<()> {
    module.table.raw_set("null", Value::NULL)?;
    for (name, parameters) in SETTINGS {
        let session = Rc::clone(session);
        module.add(name, move |args| {
            let mut settings = session.json.get();
            let values = parameters.iter().zip(1..);
            let values = values.map(|(it, nth)| configure(args, nth, *it, &mut settings));
            let values: Result<mlua::MultiValue> = values.collect();
            session.json.set(settings);
            values
        })?;
    }
    let shared = Rc::clone(session);
    module.add("encode", move |args| {
        if args.len() != 1 {
            return Err(args.bad(1, "expected 1 argument"));
        }
        let mut writer =
            Writer { settings: shared.json.get(), budget: args.budget, out: Vec::new() };
        writer.value(&args.get(1), 0)?;
        args.lua.create_string(writer.out)
    })?;
    let shared = Rc::clone(session);
    module.add("decode", move |args| {
        if args.len() != 1 {
            return Err(args.bad(1, "expected 1 argument"));
        }
        decode::decode(args, &args.string(1)?.as_bytes(), shared.json.get())
    })
}

/// Changes a setting if its argument is given, and returns its value.
fn configure(args: &Args<'_>, nth: usize, setting: Setting, all: &mut Settings) -> Result<Value> {
    let names = ["off", "on", "null"];
    match (setting, args.get(nth)) {
        (_, Value::Nil) => {}
        (Setting::Integer(field, min, max), _) => {
            let value = usize::try_from(args.integer(nth)?).ok();
            let value = value.filter(|it| (min..=max).contains(it));
            let why = format!("expected integer between {min} and {max}");
            *field(all) = value.ok_or_else(|| args.bad(1, &why))?;
        }
        (Setting::Switch(field, _), Value::Boolean(is_on)) => *field(all) = is_on.into(),
        (Setting::Switch(field, count), _) => {
            let name = args.string(nth)?.to_string_lossy();
            let value = names[..count].iter().position(|it| *it == name);
            *field(all) =
                value.ok_or_else(|| args.bad(nth, &format!("invalid option '{name}'")))?;
        }
    }
    Ok(match setting {
        Setting::Integer(field, ..) => Value::Number(*field(all) as f64),
        Setting::Switch(field, _) if *field(all) < 2 => Value::Boolean(*field(all) == 1),
        Setting::Switch(..) => Value::String(args.lua.create_string("null")?),
    })
}

struct Writer<'a> {
    settings: Settings,
    budget: &'a Budget,
    out: Vec<u8>,
}

fn refusal(kind: &str, why: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {why}"))
}

impl Writer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.budget.hold(self.out.len())?;
        match (value, as_number(value)) {
            (_, Some(number)) => self.number(number)?,
            (Value::String(text), _) => self.string(&text.as_bytes())?,
            (Value::Boolean(true), _) => self.out.extend(b"true"),
            (Value::Boolean(false), _) => self.out.extend(b"false"),
            (Value::Table(table), _) => self.table(table, depth + 1)?,
            _ if value.is_nil() || value.is_null() => self.out.extend(b"null"),
            _ => return Err(refusal(type_name(value), "type not supported")),
        }
        Ok(())
    }

    fn number(&mut self, number: f64) -> Result<()> {
        match (number.is_finite(), self.settings.encodes_invalid) {
            (false, 0) => return Err(refusal("number", "must not be NaN or Inf")),
            (false, 2) => self.out.extend(b"null"),
            _ if number.is_nan() => self.out.extend(b"nan"),
            _ => self.out.extend(general(number, self.settings.precision).bytes()),
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        self.out.push(b'"');
        for chunk in text.chunks(4_096) {
            self.budget.hold(self.out.len())?;
            for &byte in chunk {
                match byte {
                    b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                    8 => self.out.extend(b"\\b"),
                    9 => self.out.extend(b"\\t"),
                    10 => self.out.extend(b"\\n"),
                    12 => self.out.extend(b"\\f"),
                    13 => self.out.extend(b"\\r"),
                    0..32 | 127 => self.out.extend(format!("\\u{byte:04x}").bytes()),
                    _ => self.out.push(byte),
                }
            }
        }
        self.out.push(b'"');
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth_max.min(DEPTH_MAX) {
            let why = format!("Cannot serialise, excessive nesting ({depth})");
            return Err(Error::runtime(why));
        }
        if let Some(length) = self.array_length(table)? {
            for nth in 1..=length {
                self.out.push(if nth == 1 { b'[' } else { b',' });
                self.value(&table.raw_get(nth)?, depth)?;
            }
            self.out.push(b']');
            return Ok(());
        }
        self.out.push(b'{');
        let start = self.out.len();
        // `for_each` would nest C calls, of which Lua allows only 200.
        for pair in table.pairs::<Value, Value>() {
            let (key, value) = pair?;
            if self.out.len() > start {
                self.out.push(b',');
            }
            match (&key, as_number(&key)) {
                (Value::String(text), _) => self.string(&text.as_bytes())?,
                (_, Some(number)) => {
                    self.out.push(b'"');
                    self.number(number)?;
                    self.out.push(b'"');
                }
                _ => {
                    let why = "table key must be a number or string";
                    return Err(refusal(type_name(&key), why));
                }
            }
            self.out.push(b':');
            self.value(&value, depth)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    /// The highest index, if the table is written as an array.
    fn array_length(&self, table: &Table) -> Result<Option<usize>> {
        let (mut count, mut length) = (0usize, 0);
        for pair in table.pairs::<Value, Value>() {
            let Some(index) = pair?.0.as_usize().filter(|it| (1..=INT_MAX).contains(it)) else {
                return Ok(None);
            };
            self.budget.spend(1)?;
            (count, length) = (count + 1, length.max(index));
        }
        let Settings { sparse_ratio: ratio, sparse_safe: safe, .. } = self.settings;
        let is_sparse = ratio > 0 && length > count.saturating_mul(ratio).max(safe);
        if is_sparse && self.settings.converts_sparse == 0 {
            return Err(refusal("table", "excessively sparse array"));
        }
        Ok((length > 0 && !is_sparse).then_some(length))
    }
}
