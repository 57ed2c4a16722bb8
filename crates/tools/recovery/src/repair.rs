//! Exchanges the files of a folder, so that a kill at any moment loses nothing.
//!
//! 1. Each new file is written as `<name>.tmp`. A broker ignores or removes those.
//! 2. The marker `<command>.unfinished` is written, with the list of renames. From here on no broker starts, and a second run repeats the
//!    renames and decides nothing anew.
//! 3. The old files move to the folder `<command>-<number>`, the new ones get their names, and the marker is removed.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use klamm_env::{Disk, Env, OpenMode};

use crate::{
    RecoveryError, Report,
    folder::{Folder, Kind, list},
    report,
    segment::Segment,
};

const REPORT: &str = "report.txt";

/// A file: the number of its data folder, and its path there.
pub(crate) type Location = (usize, String);

/// What a new file has.
pub(crate) enum Content {
    Bytes(Vec<u8>),
    /// Encoded when it is written, so that one segment at a time is in memory.
    Segment(Box<Segment>),
}

/// The files that a repair exchanges.
#[derive(Default)]
pub(crate) struct Exchange {
    /// Files that exist, and move away.
    pub(crate) keep: Vec<Location>,
    pub(crate) install: Vec<(Location, Content)>,
}

impl Exchange {
    /// Replaces a file without which no broker starts, not even one that knows no marker: it goes first, and comes last.
    pub(crate) fn guard_with(&mut self, file: Location, exists: bool, bytes: Vec<u8>) {
        if exists {
            self.keep.insert(0, file.clone());
        }
        self.install.push((file, Content::Bytes(bytes)));
    }
}

/// The contents of the marker.
struct Steps {
    /// The name of the folder that the old files move to.
    kept: String,
    keep: Vec<Location>,
    install: Vec<Location>,
}

impl Steps {
    fn encode(&self) -> String {
        let keep = self.keep.iter().map(|(folder, path)| format!("keep {folder} {path}\n"));
        let install = self.install.iter().map(|(folder, path)| format!("install {folder} {path}\n"));
        std::iter::once(format!("{}\n", self.kept)).chain(keep).chain(install).collect()
    }

    fn decode(text: &str, folders: usize) -> Option<Self> {
        let mut lines = text.lines();
        let mut steps = Self { kept: lines.next()?.to_owned(), keep: Vec::new(), install: Vec::new() };
        for line in lines {
            let (step, rest) = line.split_once(' ')?;
            let (folder, path) = rest.split_once(' ')?;
            let location =
                (folder.parse::<usize>().ok().filter(|folder| *folder < folders)?, path.to_owned());
            match step {
                "keep" => steps.keep.push(location),
                "install" => steps.install.push(location),
                _ => return None,
            }
        }
        Some(steps)
    }
}

/// A planned repair. It holds the locks of its folders; dropping it changes nothing.
pub struct Repair {
    disk: Arc<dyn Disk>,
    /// The first one gets the marker and the report.
    folders: Vec<Folder>,
    marker: PathBuf,
    steps: Steps,
    /// The contents of the new files; None if an earlier run has written them and the marker.
    contents: Option<Vec<Content>>,
    report: Report,
}

impl Repair {
    pub(crate) async fn plan(
        env: &Env,
        kind: Kind,
        folders: Vec<Folder>,
        exchange: Exchange,
        mut report: Report,
    ) -> Result<Self, RecoveryError> {
        let kept = free_name(&*env.disk, kind, &folders).await?;
        let places = folders.iter().map(|folder| folder.path.join(&kept).display().to_string());
        report.changes.push(format!("the damaged and the replaced files move to {}", report::list(places)));
        let (install, contents): (Vec<_>, Vec<_>) = exchange.install.into_iter().unzip();
        let (marker, steps) =
            (folders[0].path.join(kind.marker()), Steps { kept, keep: exchange.keep, install });
        Ok(Self { disk: Arc::clone(&env.disk), folders, marker, steps, contents: Some(contents), report })
    }

    /// The rest of a repair whose marker exists.
    pub(crate) async fn resume(env: &Env, kind: Kind, folders: Vec<Folder>) -> Result<Self, RecoveryError> {
        let marker = folders[0].path.join(kind.marker());
        let bytes = env.disk.read(&marker).await.map_err(RecoveryError::io("read", &marker))?;
        let steps = Steps::decode(&String::from_utf8_lossy(&bytes), folders.len());
        let steps = steps.ok_or_else(|| RecoveryError::Steps(marker.clone()))?;
        let earlier = folders[0].path.join(&steps.kept).join(REPORT);
        let report = Report {
            found: vec![format!("an earlier run was interrupted; {} says what is lost", earlier.display())],
            changes: vec!["that run is finished".to_owned()],
            ..Report::default()
        };
        Ok(Self { disk: Arc::clone(&env.disk), folders, marker, steps, contents: None, report })
    }

    /// What was found, what is lost, and what [`Self::apply`] does.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Changes the folders. Returns the folder with the report and the old files.
    ///
    /// # Errors
    /// If the disk refuses. A repair of the same kind can be planned and applied again.
    pub async fn apply(mut self) -> Result<PathBuf, RecoveryError> {
        let kept = self.folders[0].path.join(&self.steps.kept);
        if let Some(contents) = self.contents.take() {
            for (location, content) in self.steps.install.iter().zip(contents) {
                let bytes = match content {
                    Content::Bytes(bytes) => bytes,
                    Content::Segment(segment) => segment.encode(&*self.disk).await?,
                };
                self.write(&self.staged(location), &bytes).await?;
            }
            self.write(&kept.join(REPORT), self.report.to_string().as_bytes()).await?;
            self.write(&self.marker, self.steps.encode().as_bytes()).await?;
        }
        for location in &self.steps.keep {
            let target = self.folders[location.0].path.join(&self.steps.kept).join(&location.1);
            // If it was moved, its name may be the new file's by now.
            if !self.exists(&target).await? {
                self.rename(&self.path(location), &target).await?;
            }
        }
        for location in &self.steps.install {
            let (staged, target) = (self.staged(location), self.path(location));
            if !self.exists(&target).await? {
                self.rename(&staged, &target).await?;
            }
        }
        self.disk.remove(&self.marker).await.map_err(RecoveryError::io("remove", &self.marker))?;
        Ok(kept)
    }

    fn path(&self, (folder, path): &Location) -> PathBuf {
        self.folders[*folder].path.join(path)
    }

    fn staged(&self, (folder, path): &Location) -> PathBuf {
        self.folders[*folder].path.join(format!("{path}.tmp"))
    }

    async fn exists(&self, path: &Path) -> Result<bool, RecoveryError> {
        match self.disk.open(path, OpenMode::Read).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(RecoveryError::io("open", path)(error)),
        }
    }

    async fn create_parent(&self, path: &Path) -> Result<(), RecoveryError> {
        let parent = path.parent().expect("it is in a data folder");
        self.disk.create_folder(parent).await.map_err(RecoveryError::io("create", parent))
    }

    async fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), RecoveryError> {
        self.create_parent(path).await?;
        self.disk.replace(path, bytes).await.map_err(RecoveryError::io("write", path))
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<(), RecoveryError> {
        self.create_parent(to).await?;
        self.disk.rename(from, to).await.map_err(RecoveryError::io("rename", from))
    }
}

/// The first name that has no files of an earlier repair. A run that ended before its marker left only a report.
async fn free_name(disk: &dyn Disk, kind: Kind, folders: &[Folder]) -> Result<String, RecoveryError> {
    let mut number = 1_u64;
    loop {
        let (name, mut is_free) = (format!("{}-{number}", kind.name()), true);
        for folder in folders {
            is_free &=
                list(disk, &folder.path.join(&name)).await?.iter().all(|file| file.starts_with("report."));
        }
        if is_free {
            return Ok(name);
        }
        number += 1;
    }
}
