//! The modules of the database node form layers.

use syn::{Item, Type};

use crate::modules::{Definition, Workspace};
use crate::tidy::{Report, cycles};

const SOURCES: &str = "crates/db/kv-node/src/";

/// The top-level modules from the bottom up. A module may use only those before it.
/// `ARCHITECTURE.md` lists the main ones.
const ORDER: &str = "
    clock ids levels process supervision condition error config disk features bootstrap
    log_entry log_text log_lines trace accounts activity health visitors
    transport reports
    replica survivor
    membership
    shards streamed verify
    eviction push diagnosis archive
    api
    evictor fuzz node lib";

pub(crate) fn check(workspace: &Workspace, report: &mut Report) {
    let rank = |module| ORDER.split_whitespace().position(|it| it == module);
    for (file, used) in cycles::imports(workspace) {
        let Some(own) = module_of(file) else { continue };
        if rank(own).is_none() {
            report.add(file, 0, format!("`{own}` has no layer: add it to tidy's `folders.rs`"));
            continue;
        }
        for higher in used.into_iter().filter_map(module_of).filter(|it| rank(it) > rank(own)) {
            report.add(file, 0, format!("uses `{higher}`, which is in a higher layer"));
        }
    }
    check_methods(workspace, report);
}

/// A method needs no import, so a lower layer could call one that a higher layer adds to its type.
fn check_methods(workspace: &Workspace, report: &mut Report) {
    for (id, module) in workspace.modules.iter().enumerate() {
        let Some(own) = module_of(&module.file) else { continue };
        for item in &module.items {
            let Item::Impl(block) = item else { continue };
            let (None, Type::Path(named)) = (&block.trait_, &*block.self_ty) else { continue };
            for definition in workspace.resolve(id, &named.path) {
                if let Definition::Item(home, _) = definition
                    && let Some(home) = module_of(&workspace.modules[home].file)
                    && home != own
                {
                    let text = format!("adds methods to a type of `{home}`: move them there");
                    report.add(&module.file, 0, text);
                }
            }
        }
    }
}

/// The top-level module that a file of the node belongs to.
fn module_of(file: &str) -> Option<&str> {
    file.strip_prefix(SOURCES)?.split(['/', '.']).next()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn findings(replica: &str, shards: &str) -> Vec<String> {
        let modules =
            [("lib", "mod replica; mod shards;"), ("replica", replica), ("shards", shards)];
        let modules = modules.map(|(name, text)| (format!("{SOURCES}{name}.rs"), text));
        let files: BTreeMap<_, _> = modules.iter().map(|(path, text)| (&**path, *text)).collect();
        let mut report = Report::default();
        check(&Workspace::parse(&files).unwrap(), &mut report);
        report.lines()
    }

    #[test]
    fn a_module_uses_only_lower_layers() {
        let downward = findings("pub struct Replica;", "use crate::replica::Replica;");
        assert_eq!(downward, [""; 0]);
        let upward = findings("fn f() { crate::shards::route() }", "pub fn route() {}");
        assert!(matches!(&upward[..], [it] if it.contains("uses `shards`")), "{upward:?}");
    }

    #[test]
    fn methods_stay_in_the_layer_of_their_type() {
        let added = findings("pub struct Replica;", "impl crate::replica::Replica {}");
        assert!(matches!(&added[..], [it] if it.contains("type of `replica`")), "{added:?}");
    }
}
