//! Finds and reads the YAML files of `klamm apply` and `klamm diff`, and the schemas that they name.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
};

use klamm_apply::{Problem, Resources};
use klamm_node::Env;

use crate::cli::{CliError, schema::file::SchemaFile};

const FILE_BYTES_MAX: u64 = 64 << 20;
/// This depth ends a loop of symbolic links.
const FOLDER_DEPTH_MAX: usize = 32;
const STANDARD_INPUT: &str = "standard input";

fn unreadable(path: &Path, error: impl std::fmt::Display) -> CliError {
    CliError::failed(format!("can't read {}: {error}", path.display()))
}

/// Returns the given files, and the YAML files in and below the given folders. Hidden entries, such as `.git`, are left out.
async fn find(env: &Env, paths: &[PathBuf]) -> Result<Vec<PathBuf>, CliError> {
    let (mut files, mut pending) = (Vec::new(), Vec::from_iter(paths.iter().map(|path| (path.clone(), 0))));
    while let Some((path, depth)) = pending.pop() {
        let is_yaml = path
            .extension()
            .is_some_and(|extension| ["yaml", "yml"].iter().any(|yaml| extension.eq_ignore_ascii_case(yaml)));
        // A broken link may stand for a folder whose resources would otherwise be pruned.
        if path != Path::new("-") {
            path.metadata().map_err(|error| unreadable(&path, error))?;
        }
        if !path.is_dir() {
            files.extend((depth == 0 || is_yaml).then_some(path));
        } else if depth == FOLDER_DEPTH_MAX {
            return Err(unreadable(&path, format_args!("it is more than {FOLDER_DEPTH_MAX} folders deep")));
        } else {
            let names = env.disk.list(&path).await.map_err(|error| unreadable(&path, error))?;
            pending.extend(
                names.iter().filter(|name| !name.starts_with('.')).map(|name| (path.join(name), depth + 1)),
            );
        }
    }
    files.sort();
    files.dedup();
    if files.is_empty() {
        return Err(CliError::failed(format!("{} has no .yaml or .yml file", paths[0].display())));
    }
    Ok(files)
}

async fn read_text(env: &Env, path: &Path) -> Result<(String, String), CliError> {
    let (mut bytes, is_stdin) = (Vec::new(), path == Path::new("-"));
    let is_too_large = |bytes: u64| bytes > FILE_BYTES_MAX;
    let too_large = || unreadable(path, format_args!("it has more than {FILE_BYTES_MAX} bytes"));
    if is_stdin {
        std::io::stdin()
            .take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut bytes)
            .map_err(|error| unreadable(path, error))?;
    } else if path.metadata().is_ok_and(|metadata| is_too_large(metadata.len())) {
        return Err(too_large());
    } else {
        bytes = env.disk.read_input(path).await.map_err(|error| unreadable(path, error))?;
    }
    if is_too_large(bytes.len() as u64) {
        return Err(too_large());
    }
    let name = if is_stdin { STANDARD_INPUT.to_owned() } else { path.display().to_string() };
    let text =
        klamm_text_files::decode(&bytes).map_err(|cause| CliError::failed(format!("{name} {cause}")))?;
    Ok((name, text))
}

pub(super) async fn read(paths: &[PathBuf]) -> Result<Resources, CliError> {
    let (env, mut texts) = (Env::os(), Vec::new());
    for path in find(&env, paths).await? {
        texts.push(read_text(&env, &path).await?);
    }
    let mut resources = Resources::parse(&texts)?;
    for file in resources.schema_files() {
        let failed = |message: String| CliError::failed(Problem { message, ..file.at.clone() });
        let kind = file
            .schema_type
            .as_deref()
            .map(str::parse)
            .transpose()
            .map_err(|error| failed(format!("{error}")))?;
        let path = Path::new(&file.at.file)
            .parent()
            .filter(|folder| *folder != Path::new(""))
            .unwrap_or(Path::new("."))
            .join(&file.path);
        let definition = SchemaFile::read_path(path, kind).await.map_err(|error| match error {
            CliError::Failed(message) => failed(message),
            other => other,
        })?;
        resources.set_schema(&file.subject, definition);
    }
    Ok(resources)
}
