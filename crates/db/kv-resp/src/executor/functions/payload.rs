//! `FUNCTION DUMP` and `FUNCTION RESTORE`.

use kv_commands::arguments::is;
use kv_core::SystemChange;
use kv_core::limits::SYSTEM_NAME_BYTES_MAX;
use kv_script::{Interpreter, Library, Script};
use resp::{Encoder, Request};

use super::{ATTEMPTS_MAX, Done, LIBRARIES_BYTES_MAX, LIBRARIES_MAX, Libraries};
use crate::error::CommandError;
use crate::executor::host::Node;
use crate::executor::registry::{LIBRARIES, LIBRARY, check_size};

/// The treatment of existing libraries.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Policy {
    Append,
    Replace,
    Flush,
}

impl Policy {
    fn parse(request: &Request<'_>) -> Result<Self, CommandError> {
        match request.get(3) {
            _ if request.len() > 4 => Err(super::too_many_arguments(request)),
            None => Ok(Self::Append),
            Some(word) if is(word, "append") => Ok(Self::Append),
            Some(word) if is(word, "replace") => Ok(Self::Replace),
            Some(word) if is(word, "flush") => Ok(Self::Flush),
            Some(_) => Err(CommandError::fixed(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            )),
        }
    }
}

impl Libraries {
    pub(super) fn dump(&self, out: &mut Encoder<'_>) {
        let sources = self.all.iter().map(|it| it.0.source());
        out.bulk(&rdb::write_functions(sources));
    }

    /// Stores all libraries of a payload, or none.
    pub(super) fn restore(
        &mut self,
        (node, lua): (&Node, &mut Interpreter),
        request: &Request<'_>,
    ) -> Done {
        let (policy, mut new) = (Policy::parse(request)?, Self::default());
        for source in sources(&request[2])? {
            check_size(&source)?;
            let script = Script::new(&source);
            let library = lua.load(&script).map_err(CommandError::new)?;
            new.add(script, library)?;
        }
        let record = |it: &(Script, Library)| [LIBRARY, it.1.name.as_bytes()].concat();
        let records: Vec<_> = new.all.iter().map(record).collect();
        if records.iter().any(|it| it.len() > SYSTEM_NAME_BYTES_MAX) {
            return Err(CommandError::fixed("ERR the library's name is too long"));
        }
        for _ in 0..ATTEMPTS_MAX {
            let mut result = Self::default();
            for old in &self.all {
                match (policy, new.has(&old.1.name)) {
                    (Policy::Append, _) | (Policy::Replace, false) => result.all.push(old.clone()),
                    (Policy::Replace, true) | (Policy::Flush, _) => {}
                }
            }
            for (script, library) in &new.all {
                result.add(script.clone(), library.clone())?;
            }
            // The records include hidden libraries.
            let system = node.system();
            let flushed = system.list(LIBRARY).map(|(name, _)| &name[..]).filter(|name| {
                matches!(policy, Policy::Flush) && !records.iter().any(|it| it == name)
            });
            let mut writes: Vec<_> = flushed.map(|name| (name, None)).collect();
            let stored = records.iter().zip(&new.all);
            writes.extend(stored.map(|(name, it)| (&name[..], Some(it.0.source()))));
            writes.push((LIBRARIES, Some(&[])));
            let expected = vec![(LIBRARIES, self.version)];
            if node.change(SystemChange { expected, writes })? {
                return Ok(());
            }
            self.refresh(node, lua)?;
        }
        let text = "TRYAGAIN other clients are changing the libraries";
        Err(CommandError::fixed(text))
    }

    fn has(&self, name: &str) -> bool {
        self.all.iter().any(|it| it.1.name == name)
    }

    fn add(&mut self, script: Script, library: Library) -> Done {
        if self.has(&library.name) {
            let text = format!("Library {} already exists", library.name);
            return Err(CommandError::generic(text));
        }
        self.check_fit(&library, script.source().len())?;
        self.all.push((script, library));
        Ok(())
    }
}

/// The source code of the libraries in a payload.
fn sources(payload: &[u8]) -> Result<Vec<Vec<u8>>, CommandError> {
    let (mut sources, mut bytes) = (Vec::new(), 0);
    let read = rdb::read_functions(payload, LIBRARIES_BYTES_MAX, &mut |event| {
        let rdb::Event::Library(source) = event else {
            return false;
        };
        bytes += source.len();
        sources.push(source.to_vec());
        bytes <= LIBRARIES_BYTES_MAX && sources.len() <= LIBRARIES_MAX
    });
    Err(CommandError::fixed(match read {
        Ok(()) => return Ok(sources),
        Err(rdb::Error::Checksum | rdb::Error::Version(_)) => {
            "ERR DUMP payload version or checksum are wrong"
        }
        Err(rdb::Error::UnknownType(_)) => "ERR given type is not a function",
        Err(rdb::Error::Stopped) => {
            "ERR function libraries are limited to 1,024, and to 2 MiB together"
        }
        Err(_) => "ERR failed loading the given functions payload",
    }))
}
