//! Finds the files of a path, a folder or a glob.
//!
//! Contract: `*` stays within a folder and `**` crosses folders; partitions (`year=2026/`) need not be matched. Below a folder, names that
//! begin with `.`, and the `_SUCCESS` and `_temporary/` of other engines, are no data.

use std::sync::Arc;

use datafusion::{
    common::{plan_datafusion_err, plan_err},
    datasource::listing::ListingTableUrl,
    error::Result,
    object_store::{self, ObjectMeta, ObjectStore, ObjectStoreExt as _, path::Path},
};
use futures_util::TryStreamExt as _;
use glob::{MatchOptions, Pattern};

use super::{file::File, format::Format};
use crate::{Access, scope::Scope};

/// The files of a location, sorted. Unless `is_deep`, a folder has only its own and those of its partitions.
pub(super) async fn list(scope: &Scope, location: &str, is_deep: bool) -> Result<Vec<File>> {
    let (folder, glob) = match location.find(['*', '?', '[']) {
        Some(at) => location.split_at(location[..at].rfind('/').map_or(0, |slash| slash + 1)),
        None => (location, ""),
    };
    let url = scope.shared.admit_file(
        &scope.caller,
        Access::Read,
        if folder.is_empty() { "./" } else { folder },
    )?;
    let store = scope.shared.files.runtime.object_store(&url)?;
    let file = |name, below, meta| File {
        name,
        below,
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
    } else if is_deep {
        "**/*"
    } else {
        "*"
    };
    let pattern =
        Pattern::new(wanted).map_err(|why| plan_datafusion_err!("{location} is no glob: {}", why.msg))?;
    let matches = |path: &str| {
        let how = MatchOptions {
            require_literal_separator: true,
            require_literal_leading_dot: true,
            case_sensitive: true,
        };
        // A name may have brackets.
        path == glob || pattern.matches_with(path, how)
    };
    let mut files = Vec::new();
    for meta in objects(&*store, url.prefix(), wanted.contains('/') || wanted == "**").await? {
        let parts = parts(&url, &meta.location);
        if glob.is_empty() && parts.first() == Some(&"_delta_log") {
            return plan_err!(
                "{location} is a Delta table, which also keeps replaced files; query it by its name, or name files with a glob"
            );
        }
        let Some((last, folders)) = parts.split_last() else { continue };
        let is_named = |part: &str| glob.split('/').any(|own| own == part);
        let is_private =
            folders.iter().any(|part| part.starts_with('_') && !part.contains('=') && !is_named(part))
                || last.starts_with('_') && Format::of_name(last).is_none();
        let plain: Vec<_> =
            folders.iter().filter(|part| !part.contains('=')).chain([last]).copied().collect();
        let below = parts.join("/");
        if !is_private && (matches(&below) || matches(&plain.join("/"))) {
            let slash = if folder.is_empty() || folder.ends_with('/') { "" } else { "/" };
            files.push(file(format!("{folder}{slash}{below}"), below, meta));
        }
    }
    files.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(files)
}

fn parts<'a>(url: &'a ListingTableUrl, path: &'a Path) -> Vec<&'a str> {
    url.strip_prefix(path).into_iter().flatten().collect()
}

async fn objects(store: &dyn ObjectStore, folder: &Path, is_deep: bool) -> Result<Vec<ObjectMeta>> {
    if is_deep {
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
