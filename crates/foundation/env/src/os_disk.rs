//! The operating system's disk. Calls that may wait for the device run on tokio's blocking threads.

use std::{
    collections::BTreeMap,
    fs, io,
    io::{IoSlice, Write as _},
    ops::Range,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::FlockOperation;

use crate::{
    Blocks, Counted, Disk, File, FolderLock, LatencyHistogram, OpenMode, Space, config_file,
    folders::FolderHandles,
    platform::{NATIVE, Platform},
    range_reader::RangeReader,
};

/// Files and folders of the operating system.
#[derive(Debug)]
pub struct OsDisk {
    platform: &'static dyn Platform,
    folders: FolderHandles,
    syncs: Arc<LatencyHistogram>,
    /// The reader of each device.
    readers: Arc<Mutex<BTreeMap<u64, RangeReader>>>,
}

impl Default for OsDisk {
    fn default() -> Self {
        Self::on(NATIVE)
    }
}

/// Returns true if this system's usual file system ignores the case of names, as on macOS.
pub fn file_names_may_ignore_case() -> bool {
    NATIVE.file_names_may_ignore_case()
}

/// The kernel's limit on slices in one call.
const IO_SLICES_MAX: usize = 1024;

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    }
}

fn create_folder(folders: &FolderHandles, path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if !parent(path).is_dir() {
        create_folder(folders, parent(path))?;
    }
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => folders.sync(parent(path)),
    }
}

fn replace(folders: &FolderHandles, path: &Path, bytes: &[u8]) -> io::Result<()> {
    folders.open(parent(path))?;
    let temp = path.with_extension("tmp");
    let mut file = fs::File::create(&temp)?;
    if let Err(error) = file.write_all(bytes).and_then(|()| file.sync_all()) {
        // Remove the partial file, which would otherwise occupy the last free space of a full disk.
        let _ = fs::remove_file(&temp);
        return Err(error);
    }
    fs::rename(&temp, path)?;
    folders.sync(parent(path))
}

#[async_trait]
impl Disk for OsDisk {
    async fn create_folder(&self, path: &Path) -> io::Result<()> {
        let (folders, path) = (self.folders.clone(), path.to_owned());
        run_blocking(move || create_folder(&folders, &path)).await
    }

    async fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let folder = folder.to_owned();
        run_blocking(move || {
            let mut names = Vec::new();
            for item in fs::read_dir(folder)? {
                names.push(item?.file_name().to_string_lossy().into_owned());
            }
            names.sort_unstable();
            Ok(names)
        })
        .await
    }

    async fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = path.to_owned();
        run_blocking(move || fs::read(path)).await
    }

    async fn read_input(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = path.to_owned();
        run_blocking(move || config_file::read_input(&path)).await
    }

    async fn make_private(&self, folder: &Path) -> io::Result<()> {
        let folder = folder.to_owned();
        run_blocking(move || {
            let mode = fs::metadata(&folder)?.permissions().mode();
            fs::set_permissions(folder, fs::Permissions::from_mode(mode & !0o077))
        })
        .await
    }

    async fn is_public(&self, folder: &Path) -> io::Result<bool> {
        let folder = folder.to_owned();
        run_blocking(move || Ok(fs::metadata(folder)?.permissions().mode() & 0o001 != 0)).await
    }

    async fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let (folders, path, bytes) = (self.folders.clone(), path.to_owned(), bytes.to_vec());
        run_blocking(move || replace(&folders, &path, &bytes)).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (folders, from, to) = (self.folders.clone(), from.to_owned(), to.to_owned());
        run_blocking(move || {
            folders.open(parent(&to))?;
            fs::rename(&from, &to)?;
            folders.sync(parent(&to))
        })
        .await
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        let (folders, path) = (self.folders.clone(), path.to_owned());
        run_blocking(move || match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(()) => folders.sync(parent(&path)),
        })
        .await
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let (folders, path): (FolderHandles, PathBuf) = (self.folders.clone(), path.to_owned());
        let (platform, syncs, readers) = (self.platform, Arc::clone(&self.syncs), Arc::clone(&self.readers));
        run_blocking(move || {
            let wrap = |file: fs::File| {
                let device = file.metadata()?.dev();
                let reader =
                    readers.lock().entry(device).or_insert_with(|| RangeReader::new(platform)).clone();
                Ok(Arc::new(OsFile { platform, file: Arc::new(file), syncs, reader }) as Arc<dyn File>)
            };
            if mode == OpenMode::Create {
                // Open the directory first, so that no file is created if there is no descriptor left to sync the directory.
                folders.open(parent(&path))?;
            }
            if mode == OpenMode::Append {
                return wrap(platform.open_for_blocks(&path)?);
            }
            let file = fs::OpenOptions::new()
                .read(true)
                .write(mode != OpenMode::Read)
                .create_new(mode == OpenMode::Create)
                .open(&path)?;
            match mode {
                OpenMode::Create => folders.sync(parent(&path))?,
                // Disable read-ahead. Reads of a writable file want recently written data, and reading ahead over preallocated space would
                // only fill the page cache with zeros, which then look like data (see `data_end`).
                OpenMode::Write => platform.disable_read_ahead(&file)?,
                OpenMode::Read | OpenMode::Append => {}
            }
            wrap(file)
        })
        .await
    }

    async fn lock(&self, folder: &Path) -> io::Result<Box<dyn FolderLock>> {
        let path = folder.join("lock");
        run_blocking(move || {
            let file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
            rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
            Ok(Box::new(OsFolderLock { _file: file }) as Box<dyn FolderLock>)
        })
        .await
    }

    async fn space(&self, folder: &Path) -> io::Result<Space> {
        let folder = folder.to_owned();
        run_blocking(move || {
            let stats = rustix::fs::statvfs(&folder)?;
            let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
            Ok(Space { total: bytes(stats.f_blocks), usable: bytes(stats.f_bavail) })
        })
        .await
    }

    fn syncs(&self) -> Option<Counted> {
        Some(self.syncs.read())
    }
}

impl OsDisk {
    fn on(platform: &'static dyn Platform) -> Self {
        Self { platform, folders: FolderHandles::default(), syncs: Arc::default(), readers: Arc::default() }
    }

    /// Creates a directory and its parents with the permissions that the umask leaves, for the output of tools.
    pub async fn create_shared_folder(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        run_blocking(move || fs::create_dir_all(path)).await
    }

    /// Removes a directory recursively, and succeeds if it does not exist. This is for the temporary directories of tools. It is not part
    /// of [`Disk`], because a broker removes files one by one.
    pub async fn remove_folder(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        run_blocking(move || match fs::remove_dir_all(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        })
        .await
    }
}

struct OsFolderLock {
    _file: fs::File,
}

impl FolderLock for OsFolderLock {}

struct OsFile {
    platform: &'static dyn Platform,
    file: Arc<fs::File>,
    syncs: Arc<LatencyHistogram>,
    reader: RangeReader,
}

fn sync_data(file: &fs::File, syncs: &LatencyHistogram) -> io::Result<()> {
    let started = Instant::now();
    let result = file.sync_data();
    syncs.count(started.elapsed());
    result
}

#[async_trait]
impl File for OsFile {
    fn write_at(&self, mut position: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        let mut rest = slices;
        while rest.iter().any(|slice| !slice.is_empty()) {
            let take = rest.len().min(IO_SLICES_MAX);
            match rustix::io::pwritev(&*self.file, &rest[..take], position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    position += written as u64;
                    IoSlice::advance_slices(&mut rest, written);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn append(&self, mut blocks: Blocks, pieces: Vec<Bytes>, durable: bool) -> io::Result<Blocks> {
        let (platform, file, syncs) = (self.platform, Arc::clone(&self.file), Arc::clone(&self.syncs));
        run_blocking(move || {
            blocks.append(&pieces, |position, bytes| platform.write_blocks(&file, position, bytes))?;
            if durable {
                sync_data(&file, &syncs)?;
            }
            Ok(blocks)
        })
        .await
    }

    async fn read_at(&self, position: u64, bytes: usize) -> io::Result<Bytes> {
        let file = Arc::clone(&self.file);
        run_blocking(move || {
            let mut buffer = Vec::with_capacity(bytes); // not zeroed: the kernel fills it
            while buffer.len() < bytes {
                let rest = position + buffer.len() as u64;
                match rustix::io::pread(&*file, rustix::buffer::spare_capacity(&mut buffer), rest) {
                    Ok(0) => break,
                    Ok(_) | Err(rustix::io::Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            buffer.truncate(bytes); // the capacity may exceed `bytes`
            Ok(Bytes::from(buffer))
        })
        .await
    }

    async fn read_ranges(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        self.reader.read(&self.file, ranges).await
    }

    async fn read_ranges_once(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        self.reader.read_once(&self.file, ranges).await
    }

    fn disable_read_ahead(&self) {
        // This is only a hint.
        let _ = self.platform.disable_read_ahead(&self.file);
    }

    async fn sync_data(&self) -> io::Result<()> {
        let (file, syncs) = (Arc::clone(&self.file), Arc::clone(&self.syncs));
        run_blocking(move || sync_data(&file, &syncs)).await
    }

    async fn size(&self) -> io::Result<u64> {
        let file = Arc::clone(&self.file);
        run_blocking(move || Ok(file.metadata()?.len())).await
    }

    async fn data_end(&self) -> io::Result<u64> {
        let (platform, file) = (self.platform, Arc::clone(&self.file));
        run_blocking(move || platform.data_end(&file)).await
    }

    async fn allocate(&self, bytes: u64) -> io::Result<()> {
        let (platform, file) = (self.platform, Arc::clone(&self.file));
        run_blocking(move || {
            let before = file.metadata()?.len();
            if let Err(error) = platform.allocate(&file, bytes) {
                // ext4 keeps the blocks that it allocated before the disk filled up. Free them, or no other file has any space.
                file.set_len(before)?;
                return Err(error);
            }
            file.sync_all()
        })
        .await
    }

    async fn truncate(&self, bytes: u64) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        run_blocking(move || {
            file.set_len(bytes)?;
            file.sync_all()
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Gate, platform::ALL};

    #[tokio::test]
    async fn syncs_are_counted() {
        let (folder, disk) = (klamm_testing::TempDir::new(), OsDisk::default());
        let file = disk.open(&folder.file("file"), OpenMode::Create).await.unwrap();
        file.sync_data().await.unwrap();
        assert_eq!(disk.syncs().unwrap().count(), 1);
    }

    #[tokio::test]
    async fn file_reads_as_zeros_after_data_end() {
        for platform in ALL {
            let folder = klamm_testing::TempDir::new();
            let file = OsDisk::on(platform).open(&folder.file("file"), OpenMode::Create).await.unwrap();
            file.allocate(8 << 20).await.unwrap();
            file.write_at(0, &mut [IoSlice::new(&[7; 5000])]).unwrap();
            let end = file.data_end().await.unwrap();
            assert!((5000..=8 << 20).contains(&end), "{end}");
            let rest = file.read_at(end, 8 << 20).await.unwrap();
            assert!(rest.iter().all(|byte| *byte == 0) && rest.len() as u64 == (8 << 20) - end);
        }
    }

    #[tokio::test]
    async fn appends_survive_allocation_which_never_shrinks() {
        for platform in ALL {
            let (folder, disk) = (klamm_testing::TempDir::new(), OsDisk::on(platform));
            let path = folder.file("file");
            disk.open(&path, OpenMode::Create).await.unwrap().allocate(1 << 20).await.unwrap();
            let appender = disk.open(&path, OpenMode::Append).await.unwrap();
            let (mut blocks, mut expected) = (Blocks::new(Gate::default(), 0, &[]), Vec::new());
            for piece in [vec![1; 10], vec![2; 70_000], vec![3; 1]] {
                expected.extend_from_slice(&piece);
                blocks = appender.append(blocks, vec![piece.into()], true).await.unwrap();
            }
            let file = disk.open(&path, OpenMode::Write).await.unwrap();
            file.allocate(2 << 20).await.unwrap();
            file.allocate(100).await.unwrap();
            expected.resize(2 << 20, 0);
            assert!(file.read_at(0, 3 << 20).await.unwrap() == expected, "{platform:?}");
            assert_eq!(disk.syncs().unwrap().count(), 3);
        }
    }
}
