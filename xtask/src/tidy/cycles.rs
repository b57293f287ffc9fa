//! Import cycles between the files of a crate stay small.

use std::collections::{BTreeMap, BTreeSet};

use syn::Visibility;
use syn::visit::{self, Visit};

use crate::modules::{Definition, Workspace};
use crate::tidy::Report;

/// The files of one cycle can only be understood together.
const CYCLE_FILES_MAX: usize = 10;

pub(super) type Graph<'w> = BTreeMap<&'w str, BTreeSet<&'w str>>;

pub(crate) fn check(workspace: &Workspace, report: &mut Report) {
    let graph = imports(workspace);
    let reach: Graph<'_> = graph.keys().map(|it| (*it, reachable(&graph, it))).collect();
    for (file, reached) in &reach {
        let cycle: Vec<_> = reached.iter().filter(|it| reach[*it].contains(file)).collect();
        if cycle.len() > CYCLE_FILES_MAX && cycle[0] == file {
            let names = cycle.iter().filter_map(|it| it.split("/src/").nth(1));
            let text = format!(
                "is in an import cycle of {} files; the limit is {CYCLE_FILES_MAX}: {}",
                cycle.len(),
                names.collect::<Vec<_>>().join(" ")
            );
            report.add(file, 0, text);
        }
    }
}

/// For each file, the files that define what it uses. A re-export is not a use.
pub(super) fn imports(workspace: &Workspace) -> Graph<'_> {
    let mut graph = Graph::new();
    for (id, module) in workspace.modules.iter().enumerate() {
        let mut paths = Paths { workspace, module: id, used: Vec::new() };
        module.items.iter().for_each(|item| paths.visit_item(item));
        let private = module.bindings.iter();
        let private = private.filter(|it| matches!(it.visibility, Visibility::Inherited));
        let used = private.flat_map(|it| workspace.follow(id, it));
        let files = used.chain(paths.used).filter_map(|it| match it {
            Definition::Item(module, _) => Some(workspace.modules[module].file.as_str()),
            Definition::Module(_) => None,
        });
        graph.entry(&module.file).or_default().extend(files);
    }
    graph
}

struct Paths<'w> {
    workspace: &'w Workspace,
    module: usize,
    used: Vec<Definition>,
}

impl Visit<'_> for Paths<'_> {
    fn visit_path(&mut self, path: &syn::Path) {
        self.used.extend(self.workspace.resolve(self.module, path));
        visit::visit_path(self, path);
    }
}

fn reachable<'w>(graph: &Graph<'w>, from: &'w str) -> BTreeSet<&'w str> {
    let (mut reached, mut pending) = (BTreeSet::from([from]), vec![from]);
    while let Some(file) = pending.pop() {
        pending.extend(graph[file].iter().filter(|next| reached.insert(**next)));
    }
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files that form a dependency cycle through the root's re-exports.
    fn findings_in_ring(count: usize) -> Vec<String> {
        let root = (0..count).map(|n| format!("mod m{n}; pub use m{n}::f{n};"));
        let mut files = vec![("crates/kv/src/lib.rs".to_owned(), String::from_iter(root))];
        files.extend((0..count).map(|n| {
            let text = format!("pub fn f{n}() {{ crate::f{}() }}", (n + 1) % count);
            (format!("crates/kv/src/m{n}.rs"), text)
        }));
        let files: BTreeMap<_, _> = files.iter().map(|(path, text)| (&**path, &**text)).collect();
        let mut report = Report::default();
        check(&Workspace::parse(&files).unwrap(), &mut report);
        report.lines()
    }

    #[test]
    fn a_cycle_over_the_limit_is_reported_once() {
        assert_eq!(findings_in_ring(CYCLE_FILES_MAX), [""; 0]);
        let findings = findings_in_ring(CYCLE_FILES_MAX + 1);
        assert_eq!(findings.len(), 1);
        assert!(findings[0].contains("cycle of 11 files"), "{findings:?}");
    }
}
