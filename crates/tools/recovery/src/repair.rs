//! Replaces the files of a data directory, in such a way that killing the process at any moment loses nothing.
//!
//! 1. Each new file is written as `<name>.tmp`. A broker ignores or removes such files.
//! 2. The marker `<command>.unfinished` is written, with the list of renames. From then on no broker starts, and a second run repeats these
//!    renames instead of planning again.
//! 3. The old files move to the directory `<command>-<number>`, the new files are renamed into place, and the marker is removed.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use klamm_env::{Disk, Env, OpenMode};

use crate::{
    RecoveryError, Report,
    folder::{DataDirectory, RepairKind, list},
    rebuild::RemoteRepair,
    report,
    segment::SalvagedSegment,
};

const REPORT_FILE: &str = "report.txt";

/// A file's location: the index of its data directory, and its path relative to that directory.
pub(crate) type FileLocation = (usize, String);

/// The contents of a new file.
pub(crate) enum FileContents {
    Bytes(Vec<u8>),
    /// A segment that is encoded only when it is written, so that one segment at a time is in memory.
    Segment(Box<SalvagedSegment>),
}

/// The old files that a repair moves aside, and the new files that it installs.
#[derive(Default)]
pub(crate) struct FileReplacementPlan {
    /// Existing files, which are moved to the repair's backup directory.
    pub(crate) move_aside: Vec<FileLocation>,
    pub(crate) install: Vec<(FileLocation, FileContents)>,
}

impl FileReplacementPlan {
    /// Replaces a file that a broker needs in order to start. It is moved aside first and installed last, so that even a broker that does
    /// not know the marker can't start during the repair.
    pub(crate) fn replace_startup_file(&mut self, file: FileLocation, exists: bool, bytes: Vec<u8>) {
        if exists {
            self.move_aside.insert(0, file.clone());
        }
        self.install.push((file, FileContents::Bytes(bytes)));
    }
}

/// The renames of a repair, as stored in its marker file.
struct PlannedRenames {
    /// The name of the directory that the old files are moved to.
    backup_directory: String,
    move_aside: Vec<FileLocation>,
    install: Vec<FileLocation>,
}

impl PlannedRenames {
    fn encode(&self) -> String {
        let move_aside = self.move_aside.iter().map(|(folder, path)| format!("keep {folder} {path}\n"));
        let install = self.install.iter().map(|(folder, path)| format!("install {folder} {path}\n"));
        std::iter::once(format!("{}\n", self.backup_directory)).chain(move_aside).chain(install).collect()
    }

    fn decode(text: &str, folders: usize) -> Option<Self> {
        let mut lines = text.lines();
        let mut steps =
            Self { backup_directory: lines.next()?.to_owned(), move_aside: Vec::new(), install: Vec::new() };
        for line in lines {
            let (step, rest) = line.split_once(' ')?;
            let (folder, path) = rest.split_once(' ')?;
            let location =
                (folder.parse::<usize>().ok().filter(|folder| *folder < folders)?, path.to_owned());
            match step {
                "keep" => steps.move_aside.push(location),
                "install" => steps.install.push(location),
                _ => return None,
            }
        }
        Some(steps)
    }
}

/// A planned repair. It holds the locks of its data directories. Dropping it without applying it changes nothing.
pub struct Repair {
    report: Report,
    target: Target,
}

enum Target {
    Files(FileRepair),
    Remote(RemoteRepair),
}

struct FileRepair {
    disk: Arc<dyn Disk>,
    /// The data directories. The first one gets the marker and the report.
    folders: Vec<DataDirectory>,
    marker: PathBuf,
    steps: PlannedRenames,
    /// The contents of the new files; None if an earlier run has written them and the marker.
    contents: Option<Vec<FileContents>>,
}

impl Repair {
    pub(crate) async fn plan(
        env: &Env,
        kind: RepairKind,
        folders: Vec<DataDirectory>,
        exchange: FileReplacementPlan,
        mut report: Report,
    ) -> Result<Self, RecoveryError> {
        let backup_directory = unused_backup_name(&*env.disk, kind, &folders).await?;
        let paths = folders.iter().map(|folder| folder.path.join(&backup_directory).display().to_string());
        report
            .changes
            .push(format!("the damaged and the replaced files move to {}", report::join_with_commas(paths)));
        let (install, contents): (Vec<_>, Vec<_>) = exchange.install.into_iter().unzip();
        let (marker, steps) = (
            folders[0].path.join(kind.marker_file_name()),
            PlannedRenames { backup_directory, move_aside: exchange.move_aside, install },
        );
        let files =
            FileRepair { disk: Arc::clone(&env.disk), folders, marker, steps, contents: Some(contents) };
        Ok(Self { report, target: Target::Files(files) })
    }

    /// Loads an interrupted repair from its marker file, so that it can be finished.
    pub(crate) async fn resume(
        env: &Env,
        kind: RepairKind,
        folders: Vec<DataDirectory>,
    ) -> Result<Self, RecoveryError> {
        let marker = folders[0].path.join(kind.marker_file_name());
        let bytes = env.disk.read(&marker).await.map_err(RecoveryError::io("read", &marker))?;
        let steps = PlannedRenames::decode(&String::from_utf8_lossy(&bytes), folders.len());
        let steps = steps.ok_or_else(|| RecoveryError::Steps(marker.clone()))?;
        let earlier = folders[0].path.join(&steps.backup_directory).join(REPORT_FILE);
        let report = Report {
            found: vec![format!("an earlier run was interrupted; {} says what is lost", earlier.display())],
            changes: vec!["that run is finished".to_owned()],
            ..Report::default()
        };
        let files = FileRepair { disk: Arc::clone(&env.disk), folders, marker, steps, contents: None };
        Ok(Self { report, target: Target::Files(files) })
    }

    pub(crate) fn remote(repair: RemoteRepair, report: Report) -> Self {
        Self { report, target: Target::Remote(repair) }
    }

    /// Returns the report: the damage that was found, the data that is lost, and the changes that [`Self::apply`] makes.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Applies the repair. Returns the directory that holds the report and the old files, or the location of the report in a remote store.
    ///
    /// # Errors
    /// If a disk or a store fails. A repair of the same kind can then be planned and applied again.
    pub async fn apply(self) -> Result<PathBuf, RecoveryError> {
        match self.target {
            Target::Files(files) => files.apply(&self.report).await,
            Target::Remote(remote) => remote.apply(&self.report).await,
        }
    }
}

impl FileRepair {
    async fn apply(mut self, report: &Report) -> Result<PathBuf, RecoveryError> {
        let backup_path = self.folders[0].path.join(&self.steps.backup_directory);
        if let Some(contents) = self.contents.take() {
            for (location, content) in self.steps.install.iter().zip(contents) {
                let bytes = match content {
                    FileContents::Bytes(bytes) => bytes,
                    FileContents::Segment(segment) => segment.encode(&*self.disk).await?,
                };
                self.write(&self.staged_path(location), &bytes).await?;
            }
            self.write(&backup_path.join(REPORT_FILE), report.to_string().as_bytes()).await?;
            self.write(&self.marker, self.steps.encode().as_bytes()).await?;
        }
        for location in &self.steps.move_aside {
            let target = self.folders[location.0].path.join(&self.steps.backup_directory).join(&location.1);
            // Skip a file that an earlier run already moved: its old path may now hold the new file.
            if !self.exists(&target).await? {
                self.rename(&self.path(location), &target).await?;
            }
        }
        for location in &self.steps.install {
            let (staged, target) = (self.staged_path(location), self.path(location));
            if !self.exists(&target).await? {
                self.rename(&staged, &target).await?;
            }
        }
        self.disk.remove(&self.marker).await.map_err(RecoveryError::io("remove", &self.marker))?;
        Ok(backup_path)
    }

    fn path(&self, (folder, path): &FileLocation) -> PathBuf {
        self.folders[*folder].path.join(path)
    }

    fn staged_path(&self, (folder, path): &FileLocation) -> PathBuf {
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

/// Returns the first name `<command>-<number>` whose directory has no files from an earlier repair. A run that stopped before writing its
/// marker left only a report there, so its name is reused.
async fn unused_backup_name(
    disk: &dyn Disk,
    kind: RepairKind,
    folders: &[DataDirectory],
) -> Result<String, RecoveryError> {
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
