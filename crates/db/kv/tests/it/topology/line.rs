//! The model and the generator of the line protocol, after `docs/database/line.md`.

use bytes::Bytes;

use super::generator::Generator;
use super::model::{KEY_BYTES_MAX, MIB, Model, VALUE_BYTES_MAX};

pub(super) const LINE_BYTES_MAX: usize = KEY_BYTES_MAX + MIB;

impl Generator {
    pub(super) fn lines(&mut self) -> Vec<Bytes> {
        let lines = (0..=self.prng.below(12)).map(|_| {
            let key = self.key();
            let [old, new] =
                [(); 2].map(|()| self.prng.choose(&["", "1", "word"]).unwrap().as_bytes());
            let fields: &[&[u8]] = match self.prng.below(12) {
                0..4 => &[b"Put", &key, new],
                4..8 => &[b"Get", &key],
                8 => &[b"Delete", &key],
                9 | 10 => &[b"Update", &key, old, new],
                _ => &[b"Put", &key],
            };
            fields.join(&b':').into()
        });
        lines.collect()
    }
}

impl Model {
    /// Runs a request and returns the lines of its reply, or `None` if it fails.
    pub(super) fn run_line(&mut self, line: &Bytes) -> Option<Vec<Bytes>> {
        let fields: Vec<_> = line.split(|byte| *byte == b':').collect();
        let key = line.slice_ref(fields.get(1)?);
        if line.len() > LINE_BYTES_MAX || !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return None;
        }
        match (fields[0], &fields[2..]) {
            (b"Get", []) => {
                let values = self.values(&key).into_iter();
                return Some(values.map(|it| [&key, &b":"[..], &it].concat().into()).collect());
            }
            (b"Put", [value]) => {
                self.append(&key, &[value, &b"\n"[..]].concat())?;
            }
            (b"Delete", []) => {
                self.delete(&key);
            }
            (b"Update", [old, new]) => {
                let mut values = self.values(&key);
                if let Some(at) = values.iter().position(|it| it == old) {
                    values.remove(at);
                }
                values.extend([line.slice_ref(new), Bytes::new()]);
                let text = Some(values.join(&b'\n')).filter(|it| it.len() <= VALUE_BYTES_MAX)?;
                self.update(&key, text);
            }
            _ => return None,
        }
        Some(Vec::new())
    }

    fn values(&self, key: &[u8]) -> Vec<Bytes> {
        let text = self.value(key).unwrap_or_default();
        let lines = text.split_inclusive(|byte| *byte == b'\n');
        let values = lines.map(|it| text.slice_ref(it.strip_suffix(b"\n").unwrap_or(it)));
        values.collect()
    }
}
