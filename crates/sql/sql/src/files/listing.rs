//! Lists the files that a path, a directory or a glob refers to.
//!
//! Contract: `*` matches within one directory and `**` across directories. A glob need not match partition directories (`year=2026/`).
//! Below a directory, names that start with `.` are skipped, and so are the `_SUCCESS` and `_temporary/` that other engines write.

use std::sync::Arc;

use datafusion::{
    common::{plan_datafusion_err, plan_err},
    datasource::listing::ListingTableUrl,
    error::Result,
    object_store::{self, ObjectMeta, ObjectStore, ObjectStoreExt as _, path::Path},
};
use futures_util::TryStreamExt as _;
use glob::{MatchOptions, Pattern};

use super::{file::ListedFile, format::DataFileFormat};
use crate::{Access, scope::Scope};

/// Returns the files of a location, sorted by name. Unless `is_recursive`, only those subdirectories are listed that are Hive partitions.
pub(super) async fn list(scope: &Scope, location: &str, is_recursive: bool) -> Result<Vec<ListedFile>> {
    let (folder, glob) = match location.find(['*', '?', '[']) {
        Some(at) => location.split_at(location[..at].rfind('/').map_or(0, |slash| slash + 1)),
        None => (location, ""),
    };
    let url = scope.shared.authorize_file_access(
        &scope.caller,
        Access::Read,
        if folder.is_empty() { "./" } else { folder },
    )?;
    let store = scope.shared.files.runtime.object_store(&url)?;
    let file = |name, relative_path, meta| ListedFile {
        name,
        relative_path,
        meta,
        store: Arc::clone(&store),
        store_url: url.object_store(),
    };
    if !url.is_collection() {
        match store.head(url.prefix()).await {
            Err(object_store::Error::NotFound { .. }) => {}
            meta => return Ok(vec![file(location.to_owned(), String::new(), meta?)]),
        }
    }
    let wanted = if !glob.is_empty() {
        glob
    } else if is_recursive {
        "**/*"
    } else {
        "*"
    };
    let pattern = Pattern::new(wanted)
        .map_err(|error| plan_datafusion_err!("{location} is not a valid glob: {}", error.msg))?;
    let matches = |path: &str| {
        let options = MatchOptions {
            require_literal_separator: true,
            require_literal_leading_dot: true,
            case_sensitive: true,
        };
        // Also compare literally, because a file name may contain brackets.
        path == glob || pattern.matches_with(path, options)
    };
    let mut files = Vec::new();
    for meta in list_objects(&*store, url.prefix(), wanted.contains('/') || wanted == "**").await? {
        let parts = relative_path_parts(&url, &meta.location);
        if glob.is_empty() && parts.first() == Some(&"_delta_log") {
            return plan_err!(
                "{location} is a Delta table, which also keeps replaced files; query it by its name, or name files with a glob"
            );
        }
        let Some((last, folders)) = parts.split_last() else { continue };
        let is_named = |part: &str| glob.split('/').any(|own| own == part);
        let is_hidden =
            folders.iter().any(|part| part.starts_with('_') && !part.contains('=') && !is_named(part))
                || last.starts_with('_') && DataFileFormat::of_name(last).is_none();
        let plain: Vec<_> =
            folders.iter().filter(|part| !part.contains('=')).chain([last]).copied().collect();
        let relative_path = parts.join("/");
        if !is_hidden && (matches(&relative_path) || matches(&plain.join("/"))) {
            let slash = if folder.is_empty() || folder.ends_with('/') { "" } else { "/" };
            files.push(file(format!("{folder}{slash}{relative_path}"), relative_path, meta));
        }
    }
    files.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(files)
}

fn relative_path_parts<'a>(url: &'a ListingTableUrl, path: &'a Path) -> Vec<&'a str> {
    url.strip_prefix(path).into_iter().flatten().collect()
}

async fn list_objects(store: &dyn ObjectStore, folder: &Path, is_recursive: bool) -> Result<Vec<ObjectMeta>> {
    if is_recursive {
        return Ok(store.list(Some(folder)).try_collect().await?);
    }
    let mut listed = store.list_with_delimiter(Some(folder)).await?;
    for partition in
        listed.common_prefixes.iter().filter(|path| path.filename().is_some_and(|name| name.contains('=')))
    {
        listed.objects.extend(store.list(Some(partition)).try_collect::<Vec<_>>().await?);
    }
    Ok(listed.objects)
}
