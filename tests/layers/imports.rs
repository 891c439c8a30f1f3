//! Builds the import graph of a crate from its source text. Test code is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The path of a module below the crate's root.
pub type Module = Vec<String>;
/// For each file, the files that define what it imports.
pub type Graph = BTreeMap<Module, BTreeSet<Module>>;

/// A path that a file names.
struct Import {
    path: Module,
    /// `pub use` passes a name on, and does not use it.
    is_reexport: bool,
}

pub fn graph(source_dir: &Path) -> Graph {
    let mut files = BTreeMap::new();
    read_modules(source_dir, &[], &mut files);
    let mut imports = BTreeMap::new();
    // The path that each imported name stands for.
    let mut aliases = BTreeMap::new();
    for (module, text) in &files {
        let mut used = Vec::new();
        for import in parse(text) {
            let Some(path) = absolute(module, &import.path, &files) else {
                continue;
            };
            if let Some(name) = path.last() {
                aliases.insert(
                    [&module[..], std::slice::from_ref(name)].concat(),
                    path.clone(),
                );
            }
            if !import.is_reexport {
                used.push(path);
            }
        }
        imports.insert(module.clone(), used);
    }
    let defining_file = |mut path: Module| loop {
        let is_file = |length: &usize| files.contains_key(&path[..*length]);
        let length = (0..=path.len()).rev().find(is_file).unwrap_or(0);
        match path.get(..=length).and_then(|name| aliases.get(name)) {
            Some(target) if !target.starts_with(&path[..=length]) => {
                path = [target, &path[length + 1..]].concat();
            }
            _ => return path[..length].to_vec(),
        }
    };
    let edges = |(module, used): (Module, Vec<Module>)| {
        let others = used.into_iter().map(&defining_file);
        let others = others.filter(|other| *other != module).collect();
        (module, others)
    };
    imports.into_iter().map(edges).collect()
}

fn read_modules(dir: &Path, parent: &[String], files: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(dir).expect("a source directory") {
        let path = entry.expect("a directory entry").path();
        let name = path.file_stem().expect("a name").to_string_lossy();
        let mut module = parent.to_vec();
        if !["mod", "lib"].contains(&&*name) {
            module.push(name.to_string());
        }
        // The model checker is test code too.
        if name == "tests" || module == ["raft", "model"] {
            continue;
        }
        if path.is_dir() {
            read_modules(&path, &module, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.insert(module, fs::read_to_string(&path).expect("a source file"));
        }
    }
}

/// `None` for a path into another crate.
fn absolute(module: &Module, path: &[String], files: &BTreeMap<Module, String>) -> Option<Module> {
    let first = path.first()?;
    let is_child = files.contains_key(&[&module[..], &path[..1]].concat());
    if !is_child && !["crate", "super", "self"].contains(&first.as_str()) {
        return None;
    }
    let mut result = module.clone();
    for segment in path {
        match segment.as_str() {
            "crate" => result.clear(),
            "super" => drop(result.pop()),
            "self" => {}
            _ => result.push(segment.clone()),
        }
    }
    Some(result)
}

/// The paths of `use` declarations, and other paths that begin with `crate` or `super`.
fn parse(text: &str) -> Vec<Import> {
    let lines = text.lines();
    let lines = lines.take_while(|line| !(line.ends_with("mod tests {")));
    let code = lines.map(|line| line.split("//").next().unwrap_or_default());
    let mut spaced = code.collect::<Vec<_>>().join(" ");
    for visibility in ["pub(crate)", "pub(super)", "pub(in "] {
        spaced = spaced.replace(
            visibility,
            if visibility.ends_with(' ') {
                "pub_in_"
            } else {
                "pub"
            },
        );
    }
    for punctuation in [
        "::", "{", "}", ",", ";", "(", ")", "<", ">", "[", "]", "&", "!", ".",
    ] {
        spaced = spaced.replace(punctuation, &format!(" {punctuation} "));
    }
    let tokens: Vec<&str> = spaced.split_whitespace().collect();
    let mut imports = Vec::new();
    let mut at = 0;
    while at + 1 < tokens.len() {
        let before = |distance: usize| at.checked_sub(distance).map(|i| tokens[i]);
        let is_use = before(1) == Some("use");
        if (is_use || ["crate", "super"].contains(&tokens[at])) && tokens[at + 1] == "::" {
            let is_reexport = is_use && before(2) == Some("pub");
            let mut paths = Vec::new();
            at = use_tree(&tokens, at, Vec::new(), &mut paths);
            imports.extend(paths.into_iter().map(|path| Import { path, is_reexport }));
        } else {
            at += 1;
        }
    }
    imports
}

/// Adds the leaves of the tree that starts at token `at`, and returns the token after it.
fn use_tree(tokens: &[&str], mut at: usize, mut path: Module, leaves: &mut Vec<Module>) -> usize {
    while tokens[at] != "{" {
        path.push(tokens[at].to_owned());
        if tokens.get(at + 1) != Some(&"::") {
            leaves.push(path);
            return at
                + if tokens.get(at + 1) == Some(&"as") {
                    3
                } else {
                    1
                };
        }
        at += 2;
    }
    at += 1;
    while tokens[at] != "}" {
        at = use_tree(tokens, at, path.clone(), leaves);
        at += usize::from(tokens[at] == ",");
    }
    at + 1
}
