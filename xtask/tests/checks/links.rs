//! Links in Markdown files, and the pages and crates that other files name, lead to something that exists.
#![allow(clippy::disallowed_methods, reason = "the test reads the repository's files")]

use std::{fs, path::Path, process::Command};

use xtask::root;

/// The paths and texts of the tracked text files. What a release recorded is left out, because it never changes.
fn tracked_files() -> Vec<(String, String)> {
    let arguments = ["ls-files", "-z", ":!testing/releases/fixtures"];
    let listed = Command::new("git").current_dir(root()).args(arguments).output().unwrap();
    let paths = String::from_utf8(listed.stdout).unwrap();
    let read = |path: &str| Some((path.to_owned(), fs::read_to_string(root().join(path)).ok()?));
    let files: Vec<_> = paths.split('\0').filter_map(read).collect();
    assert!(files.len() > 1000, "git lists only {} files", files.len());
    files
}

/// The lines outside fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase();
    title.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "").replace(' ', "-")
}

/// The relative links of a page that lead to no file or heading.
fn broken_links(path: &Path, page: &str) -> Vec<String> {
    let text: String = prose(page).flat_map(|line| line.split('`').step_by(2)).collect();
    let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let is_broken = |link: &&str| {
        let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { path.to_owned() } else { path.with_file_name(file) };
        if fragment.is_empty() {
            return !target.exists();
        }
        let target = fs::read_to_string(target).unwrap_or_default();
        !prose(&target).any(|line| line.starts_with('#') && anchor(line) == fragment)
    };
    links.filter(|link| !link.contains(':')).filter(is_broken).map(str::to_owned).collect()
}

/// The paths in `text` that start with `prefix`, unless they are part of a URL or a longer word.
fn named_paths<'a>(text: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-:*".contains(c));
    words.map(|word| word.trim_end_matches(['.', ':'])).filter(move |word| word.starts_with(prefix))
}

#[test]
fn links_in_markdown_lead_to_a_file_and_heading() {
    let mut broken = Vec::new();
    for (path, page) in tracked_files().iter().filter(|(path, _)| path.ends_with(".md")) {
        broken.extend(broken_links(&root().join(path), page).iter().map(|link| format!("{path}: {link}")));
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn pages_and_crates_that_files_name_exist() {
    let mut missing = Vec::new();
    for (path, text) in tracked_files() {
        let pages = named_paths(&text, "docs/").filter(|name| name.ends_with(".md"));
        // A decision record may name files that have since been replaced.
        let is_manual = path.ends_with(".md") && !path.starts_with("docs/adr/");
        let sources = named_paths(&text, "crates/").filter(|_| is_manual);
        let absent = pages.chain(sources).filter(|name| !name.contains('*') && !root().join(name).exists());
        missing.extend(absent.map(|name| format!("{path}: {name}")));
    }
    assert!(missing.is_empty(), "\n{}", missing.join("\n"));
}

#[test]
fn broken_links_are_found() {
    let page = "[a](README.md) [b](README.md#limits) [c](absent.md) [d](README.md#absent) `[e](code)` [f](https://example.com)";
    assert_eq!(broken_links(&root().join("page.md"), page), ["absent.md", "README.md#absent"]);
}
