//! Import cycles between the modules of a crate. It reads formatted source text, without unit tests and comments.
//!
//! A module depends on its submodules, and on each module that it names by a path from `crate` or `super`. What a module takes from its own
//! ancestors does not count, also if they re-export it: that is the crate's shared vocabulary.
#![allow(clippy::disallowed_methods, reason = "a tool beside the broker: it reads the source files")]

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs, io,
    path::{Path, PathBuf},
};

use crate::tidy::{is_test, members, sources};

/// A module's path within its crate; empty for the root.
type Module = Vec<String>;

/// Checks all crates in `crates/`, the operator, and the test suites.
pub fn run(root: &Path) -> Result<String, String> {
    let crates = crate_folders(&root.join("crates")).map_err(|error| format!("crates: {error}"))?;
    let suites = suite_folders(root).map_err(|error| format!("test suites: {error}"))?;
    let (mut found, mut modules) = (Vec::new(), 0);
    for folder in
        crates.into_iter().chain([root.join("operator")]).map(|folder| folder.join("src")).chain(suites)
    {
        let files = read(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        modules += files.len();
        let name = folder.strip_prefix(root).unwrap_or(&folder).display();
        found.extend(find(&files).into_iter().map(|cycle| format!("{name}: {cycle}")));
    }
    if found.is_empty() {
        return Ok(format!("no import cycles: {modules} modules"));
    }
    found.sort();
    Err(format!("{}\nMove what these modules share into one that imports none of them.", found.join("\n")))
}

/// The folders at or below `folder` that have a manifest.
fn crate_folders(folder: &Path) -> io::Result<Vec<PathBuf>> {
    if folder.join("Cargo.toml").exists() {
        return Ok(vec![folder.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(crate_folders(&path)?);
        }
    }
    Ok(found)
}

/// The folders with the root module of a test tool or of a test binary.
fn suite_folders(root: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let files = [sources(&root.join("testing"))?, sources(&root.join("crates/klamm/tests"))?].concat();
    let roots = files.iter().filter(|file| file.ends_with("lib.rs") || file.ends_with("main.rs"));
    Ok(roots.filter_map(|file| file.parent()).map(Path::to_owned).collect())
}

/// The sources below `folder` by their relative paths.
fn read(folder: &Path) -> io::Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for source in sources(folder)? {
        let path = source.strip_prefix(folder).unwrap_or(&source).display().to_string();
        if !is_test(&format!("/{path}")) {
            files.insert(path, fs::read_to_string(&source)?);
        }
    }
    Ok(files)
}

/// The shortest cycle through each module that lies on one, as `a -> b -> a`. `files` has texts by their paths below `src`.
pub fn find(files: &BTreeMap<String, String>) -> BTreeSet<String> {
    let texts: BTreeMap<Module, &String> = files.iter().map(|(path, text)| (module(path), text)).collect();
    let mut imports: BTreeMap<&Module, BTreeSet<&Module>> = BTreeMap::new();
    for (from, text) in &texts {
        let file_of = |path: Module| texts.keys().filter(|file| path.starts_with(file)).max();
        let named = paths(from, text).into_iter().filter_map(file_of);
        let children = texts.keys().filter(|other| other.len() == from.len() + 1 && other.starts_with(from));
        imports.insert(from, named.filter(|to| !from.starts_with(to)).chain(children).collect());
    }
    let describe = |mut cycle: Vec<&Module>| {
        let first = (0..cycle.len()).min_by_key(|at| cycle[*at]).unwrap_or_default();
        cycle.rotate_left(first);
        cycle.iter().chain(cycle.first()).map(|module| module.join("::")).collect::<Vec<_>>().join(" -> ")
    };
    texts.keys().filter_map(|start| shortest_cycle(&imports, start)).map(describe).collect()
}

fn shortest_cycle<'a>(
    imports: &BTreeMap<&'a Module, BTreeSet<&'a Module>>,
    start: &'a Module,
) -> Option<Vec<&'a Module>> {
    let (mut seen, mut chains) = (BTreeSet::new(), VecDeque::from([vec![start]]));
    while let Some(chain) = chains.pop_front() {
        for &next in &imports[chain.last()?] {
            if next == start {
                return Some(chain);
            }
            if seen.insert(next) {
                chains.push_back([&chain[..], &[next]].concat());
            }
        }
    }
    None
}

/// `handlers/00_produce.rs` is `handlers::produce`.
fn module(path: &str) -> Module {
    let names = path.trim_end_matches(".rs").split('/');
    let names = names.map(|name| name.trim_start_matches(|c: char| c.is_ascii_digit() || c == '_'));
    let names: Module = names.filter(|name| *name != "mod").map(str::to_owned).collect();
    if names == ["lib"] || names == ["main"] { Vec::new() } else { names }
}

/// The paths from `crate` or `super` in the text of `module`, made absolute.
fn paths(module: &Module, text: &str) -> Vec<Module> {
    let code = product_code(text);
    let mut found = Vec::new();
    for (at, word) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == ':') {
            let base = if word == "crate::" { &[] } else { &module[..module.len().saturating_sub(1)] };
            expand(base.to_vec(), &code[at + word.len()..], &mut found);
        }
    }
    found
}

/// Appends to `path` what `rest` begins with: `a::b`, or each member of `a::{b, c::d}`.
fn expand(mut path: Module, rest: &str, found: &mut Vec<Module>) {
    let rest = rest.trim_start();
    if let Some(group) = rest.strip_prefix('{') {
        let members = members(group).into_iter().filter(|member| !member.trim().is_empty());
        return members.for_each(|member| expand(path.clone(), &member, found));
    }
    let (name, rest) =
        rest.split_at(rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len()));
    match name {
        "super" => drop(path.pop()),
        name => path.push(name.to_owned()),
    }
    match rest.strip_prefix("::") {
        Some(rest) => expand(path, rest, found),
        None => found.push(path),
    }
}

/// The text without comments, and without the top-level items that only tests have.
fn product_code(text: &str) -> String {
    let (mut code, mut in_test) = (String::new(), false);
    for line in text.lines() {
        if in_test || line == "#[cfg(test)]" {
            in_test = line.starts_with(' ') || !line.ends_with([';', '}']);
        } else {
            code.extend([line.split("//").next().unwrap_or_default(), "\n"]);
        }
    }
    code
}
