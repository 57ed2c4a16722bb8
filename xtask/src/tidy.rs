//! Tidy rules: what no compiler checks. Pure functions of a file's path and text; `xtask/tests/checks/tidy.rs` runs them.
#![allow(clippy::disallowed_methods, reason = "a tool beside the broker: it reads the source files")]

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// A file with more lines fails.
pub const LINES_MAX: usize = 700;
/// A file with more lines is listed.
pub const LINES_MANY: usize = 400;

/// The only crate whose lints let a module allow unsafe code. That module is `src/ffi.rs` (`docs/adr/0077`).
pub const FFI_CRATE: &str = "crates/foundation/kerberos";

/// The macros that mark unfinished code.
const UNFINISHED: &[&str] = &["todo!", "unimplemented!", "dbg!"];
/// The items of `std::net` that are plain values, and do no I/O.
const ADDRESSES: &[&str] = &["SocketAddr", "IpAddr", "Ipv4Addr", "Ipv6Addr", "AddrParseError"];
/// The signs of code that works on one system or processor only. Such code belongs in `klamm-env`.
const PLATFORM_CODE: &[&str] = &[
    "target_os",
    "target_arch",
    "target_vendor",
    "rustix::",
    "libc::",
    "os::linux",
    "raw_os_error()",
    "\"/proc/",
    "\"/proc\"",
    "\"/sys/",
];
/// The one exception: the Redis client opens its own sockets, and has `set_user_timeout` only on Linux.
const PLATFORM_CODE_EXCEPTION: (&str, &str) = ("crates/storage/store-redis/src/address.rs", "target_os");
/// The system calls that do not flush the drive's cache on macOS.
const WEAK_SYNCS: &[&str] = &["fs::fsync", "fs::fdatasync", "OFlags::SYNC", "OFlags::DSYNC"];

/// The .rs files below `folder` (generated ones and build folders left out), sorted.
pub fn sources(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for item in fs::read_dir(folder)? {
            let path = item?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if path.is_dir() {
                if !["generated", "target"].contains(&name) && !name.starts_with('.') {
                    folders.push(path);
                }
            } else if name.ends_with(".rs") {
                found.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Returns the problems of a source file; `path` is relative to the workspace.
pub fn check(path: &str, text: &str) -> Vec<String> {
    let mut wrong = unfinished(path, text);
    if !text.starts_with("//!") {
        wrong.push(format!("{path}: no //! header; say what the file is for and what always holds"));
    }
    let lines = text.lines().count();
    if lines > LINES_MAX {
        wrong.push(format!("{path}: {lines} lines; split it ({LINES_MAX} at most)"));
    }
    if path.strip_prefix(FFI_CRATE).is_some_and(|file| file != "/src/ffi.rs") && text.contains("unsafe") {
        wrong.push(format!("{path}: only src/ffi.rs may have unsafe code"));
    }
    let is_build_script = path.ends_with("/build.rs") && !path.contains("/src/");
    if path.starts_with("crates/")
        && !is_test(path)
        && !is_build_script
        && !path.starts_with("crates/foundation/env/")
    {
        let doors = doors(before_tests(text));
        wrong.extend(doors.iter().map(|door| format!("{path}: {door}; go through klamm-env")));
        wrong.extend(
            occurring(PLATFORM_CODE, text)
                .filter(|sign| (path, *sign) != PLATFORM_CODE_EXCEPTION)
                .map(|sign| format!("{path}: {sign}; move platform code to klamm-env")),
        );
    }
    if path.starts_with("crates/foundation/env/") {
        wrong.extend(
            occurring(WEAK_SYNCS, text)
                .map(|call| format!("{path}: {call} is not durable on macOS; use File::sync_data")),
        );
    }
    wrong
}

/// Returns the patterns that occur in the code before a file's tests.
fn occurring(patterns: &'static [&'static str], text: &str) -> impl Iterator<Item = &'static str> {
    let code = code(before_tests(text));
    patterns.iter().copied().filter(move |pattern| code.contains(pattern))
}

/// Macros that were left behind.
fn unfinished(path: &str, text: &str) -> Vec<String> {
    let code = code(text);
    let left = UNFINISHED.iter().filter(|name| code.contains(&format!("{name}(")));
    left.map(|name| format!("{path}: {name} was left; finish it")).collect()
}

/// Whether a manifest takes over the workspace's lints.
pub fn inherits_lints(manifest: &str) -> bool {
    let mut lines = manifest.lines().map(str::trim).skip_while(|line| *line != "[lints]").skip(1);
    lines.find(|line| !line.is_empty() && !line.starts_with('#')) == Some("workspace = true")
}

/// Tests, and the examples that are servers for them.
pub(crate) fn is_test(path: &str) -> bool {
    path.contains("/examples/")
        || path.contains("/tests/")
        || path.ends_with("/tests.rs")
        || path.contains("/suite")
}

/// The text up to an inline module of tests.
fn before_tests(text: &str) -> &str {
    text.find("#[cfg(test)]\nmod tests {").map_or(text, |at| &text[..at])
}

/// The text without line comments and white space.
fn code(text: &str) -> String {
    let lines = text.lines().map(|line| line.split("//").next().unwrap_or_default());
    lines.flat_map(str::chars).filter(|c| !c.is_whitespace()).collect()
}

/// Ways around klamm-env.
fn doors(text: &str) -> Vec<&'static str> {
    let code = code(text);
    let mut found = Vec::new();
    let net = |rest: &str| {
        let names = rest.strip_prefix('{').and_then(|rest| rest.split('}').next()).unwrap_or(rest);
        names.split(',').any(|name| {
            let word: String = name.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
            !ADDRESSES.contains(&word.as_str()) && !word.is_empty()
        })
    };
    let first_of = |rest: &str| rest.split([',', ';', ')']).next().unwrap_or_default().to_owned();
    for (at, _) in code.match_indices("std::") {
        let rest = &code[at + 5..];
        let group = rest.strip_prefix('{').and_then(|rest| rest.split(";").next());
        if rest.starts_with("fs") || group.is_some_and(|g| members(g).iter().any(|m| m.starts_with("fs"))) {
            found.push("std::fs");
        }
        let mut nets: Vec<String> = Vec::new();
        if let Some(rest) = rest.strip_prefix("net::") {
            nets.push(if rest.starts_with('{') { rest.to_owned() } else { first_of(rest) });
        }
        nets.extend(
            group.into_iter().flat_map(members).filter_map(|m| Some(m.strip_prefix("net::")?.to_owned())),
        );
        if nets.iter().any(|rest| net(rest)) {
            found.push("std::net");
        }
    }
    if code.contains("Instant::now") || code.contains("SystemTime::now") {
        found.push("the time of day");
    }
    found.dedup();
    found
}

/// The members of an import group, whose opening brace is cut off; groups inside stay whole.
pub(crate) fn members(group: &str) -> Vec<String> {
    let (mut depth, mut out) = (0, vec![String::new()]);
    for c in group.chars() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                out.push(String::new());
                continue;
            }
            _ => {}
        }
        out.last_mut().expect("never empty").push(c);
    }
    out
}
