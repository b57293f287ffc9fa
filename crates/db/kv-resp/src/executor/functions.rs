//! `FUNCTION`: the cluster's libraries, and this node's index of their functions.

mod payload;

use core::cmp::Reverse;
use std::collections::BTreeSet;

use kv_commands::LibraryAction::{Delete, Dump, Flush, List, Load, Restore};
use kv_commands::arguments::{from, is, text};
use kv_commands::{Command, LibraryAction, Role};
use kv_core::{SystemChange, glob_match};
use kv_script::{FunctionInfo, Interpreter, Library, LibraryHeader, Script};
use resp::{Encoder, Request};

use super::cache::version;
use super::host::Node;
use super::registry::{LIBRARIES, LIBRARY, check_size};
use super::scripts::is_flush_mode;
use crate::error::CommandError;

/// The bytes of all libraries, and their number.
const LIBRARIES_BYTES_MAX: usize = 2 << 20;
const LIBRARIES_MAX: usize = 1_024;

/// Attempts at a change while other nodes change the libraries, too.
const ATTEMPTS_MAX: usize = 16;

type Done = Result<(), CommandError>;

/// Returns true if the command changes the libraries.
pub(super) fn changes(command: Command) -> bool {
    matches!(command.spec.role, Role::Library(Load | Delete | Flush | Restore))
}

#[derive(Default)]
pub(super) struct Libraries {
    all: Vec<(Script, Library)>,
    /// The version of [`LIBRARIES`] that `all` belongs to.
    version: u64,
}

impl Libraries {
    /// Catches up with the stored libraries. A restore can add one that has a function of an older
    /// library, which is then hidden.
    pub(super) fn refresh(&mut self, node: &Node, lua: &mut Interpreter) -> Done {
        let system = node.system();
        if version(&system, LIBRARIES) == self.version {
            return Ok(());
        }
        let mut records: Vec<_> = system.list(LIBRARY).map(|(_, record)| record).collect();
        records.sort_by_key(|record| Reverse(record.version));
        let all = records.into_iter().map(|record| {
            if let Some(known) = self.all.iter().find(|it| it.0.source() == record.value) {
                return Ok(known.clone());
            }
            let script = Script::new(&record.value);
            let library = lua.load(&script).map_err(CommandError::new)?;
            Ok((script, library))
        });
        self.all = all.collect::<Result<_, CommandError>>()?;
        let mut taken = BTreeSet::new();
        self.all.retain(|(_, library)| {
            let names = library.functions.iter().map(|it| it.name.to_ascii_lowercase());
            let is_hidden = names.clone().any(|name| taken.contains(&name));
            taken.extend(names.filter(|_| !is_hidden));
            !is_hidden
        });
        self.all.sort_by(|a, b| a.1.name.cmp(&b.1.name));
        self.version = version(&system, LIBRARIES);
        Ok(())
    }

    fn functions(&self) -> impl Iterator<Item = (&(Script, Library), &FunctionInfo)> {
        let all = self.all.iter();
        all.flat_map(|it| it.1.functions.iter().map(move |function| (it, function)))
    }

    pub(super) fn find(&self, name: &[u8]) -> Result<(&Script, &FunctionInfo), CommandError> {
        let mut functions = self.functions();
        let found = functions.find(|it| it.1.name.as_bytes().eq_ignore_ascii_case(name));
        let found = found.map(|((script, _), function)| (script, function));
        found.ok_or(CommandError::fixed("ERR Function not found"))
    }

    pub(super) fn manage(
        &mut self,
        (node, lua): (&Node, &mut Interpreter),
        action: LibraryAction,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
    ) -> Done {
        // These two must work even if a stored library no longer loads.
        match action {
            Flush if request.len() > 3 => return Err(too_many_arguments(request)),
            Flush if !is_flush_mode(request) => {
                let text = "ERR FUNCTION FLUSH only supports SYNC|ASYNC option";
                return Err(CommandError::fixed(text));
            }
            Flush => return node.flush(LIBRARY, LIBRARIES).map(|()| out.ok()),
            Delete => return delete(node, &request[2]).map(|()| out.ok()),
            _ => self.refresh(node, lua)?,
        }
        match action {
            Load => self.load((node, lua), request, out),
            Restore => self.restore((node, lua), request).map(|()| out.ok()),
            Dump => {
                self.dump(out);
                Ok(())
            }
            List => self.list(request, out),
            _ => {
                self.write_stats(out);
                Ok(())
            }
        }
    }

    fn load(
        &mut self,
        (node, lua): (&Node, &mut Interpreter),
        request: &Request<'_>,
        out: &mut Encoder<'_>,
    ) -> Done {
        let mut options = from(request, 2).take(request.len() - 3);
        if let Some(option) = options.find(|it| !is(it, "replace")) {
            let option = text(option);
            return Err(CommandError::generic(format!("Unknown option given: {option}")));
        }
        let (source, replaces) = (&request[request.len() - 1], request.len() > 3);
        check_size(source)?;
        let name = LibraryHeader::parse(source).map_err(CommandError::new)?.name;
        let record = [LIBRARY, name.as_bytes()].concat();
        if record.len() > kv_core::limits::SYSTEM_NAME_BYTES_MAX {
            return Err(CommandError::fixed("ERR the library's name is too long"));
        }
        for _ in 0..ATTEMPTS_MAX {
            if !replaces && self.all.iter().any(|it| it.1.name == name) {
                return Err(CommandError::generic(format!("Library '{name}' already exists")));
            }
            let library = lua.load(&Script::new(source)).map_err(CommandError::new)?;
            self.check_fit(&library, source.len())?;
            // Applications load their libraries at every start.
            let is_stored = self.all.iter().any(|it| it.0.source() == source);
            if is_stored
                || node.change(SystemChange {
                    expected: vec![(LIBRARIES, self.version)],
                    writes: vec![(&record, Some(source)), (LIBRARIES, Some(&[]))],
                })?
            {
                out.bulk(name.as_bytes());
                return Ok(());
            }
            self.refresh(node, lua)?;
        }
        let text = "TRYAGAIN other clients are changing the libraries";
        Err(CommandError::fixed(text))
    }

    /// Checks a new library against the others.
    fn check_fit(&self, library: &Library, bytes: usize) -> Done {
        for (_, other) in self.functions().filter(|it| it.0.1.name != library.name) {
            let mut names = library.functions.iter().map(|it| &it.name);
            if let Some(name) = names.find(|it| it.eq_ignore_ascii_case(&other.name)) {
                return Err(CommandError::generic(format!("Function {name} already exists")));
            }
        }
        let others = self.all.iter().filter(|it| it.1.name != library.name);
        let stored: usize = others.clone().map(|it| it.0.source().len()).sum();
        if stored + bytes > LIBRARIES_BYTES_MAX || others.count() >= LIBRARIES_MAX {
            let text = "ERR function libraries are limited to 1,024, and to 2 MiB together";
            return Err(CommandError::fixed(text));
        }
        Ok(())
    }

    fn list(&self, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
        let (mut words, mut pattern, mut with_code) = (from(request, 2), None, false);
        while let Some(word) = words.next() {
            if is(word, "withcode") && !with_code {
                with_code = true;
            } else if is(word, "libraryname") && pattern.is_none() {
                let missing = CommandError::fixed("ERR library name argument was not given");
                pattern = Some(words.next().ok_or(missing)?.to_ascii_lowercase());
            } else {
                return Err(CommandError::generic(format!("Unknown argument {}", text(word))));
            }
        }
        let listed = self.all.iter().filter(|(_, library)| {
            let name = library.name.to_ascii_lowercase();
            pattern.as_ref().is_none_or(|pattern| glob_match(pattern, name.as_bytes()))
        });
        out.array(listed.clone().count());
        for (script, library) in listed {
            out.map(3 + usize::from(with_code));
            let fields = ["library_name", &library.name, "engine", "LUA", "functions"];
            fields.iter().for_each(|it| out.bulk(it.as_bytes()));
            out.array(library.functions.len());
            for function in &library.functions {
                out.map(3);
                let fields = ["name", &function.name, "description"];
                fields.iter().for_each(|it| out.bulk(it.as_bytes()));
                out.optional_bulk(function.description.as_deref().map(str::as_bytes));
                out.bulk(b"flags");
                out.set(function.flags.names().count());
                function.flags.names().for_each(|flag| out.simple(flag));
            }
            if with_code {
                out.bulk(b"library_code");
                out.bulk(script.source());
            }
        }
        Ok(())
    }

    /// It does not show the scripts of other threads.
    fn write_stats(&self, out: &mut Encoder<'_>) {
        out.map(2);
        out.bulk(b"running_script");
        out.null();
        out.bulk(b"engines");
        out.map(1);
        out.bulk(b"LUA");
        out.map(2);
        out.bulk(b"libraries_count");
        out.count(self.all.len());
        out.bulk(b"functions_count");
        out.count(self.functions().count());
    }
}

fn delete(node: &Node, name: &[u8]) -> Done {
    let record = [LIBRARY, name].concat();
    for _ in 0..ATTEMPTS_MAX {
        let version = version(&node.system(), &record);
        if version == 0 {
            return Err(CommandError::fixed("ERR Library not found"));
        }
        if node.change(SystemChange {
            expected: vec![(&record, version)],
            writes: vec![(&record, None), (LIBRARIES, Some(&[]))],
        })? {
            return Ok(());
        }
    }
    let text = "TRYAGAIN other clients are changing the libraries";
    Err(CommandError::fixed(text))
}

fn too_many_arguments(request: &Request<'_>) -> CommandError {
    CommandError::generic(format!(
        "unknown subcommand or wrong number of arguments for '{}'. Try FUNCTION HELP.",
        text(&request[1])
    ))
}
