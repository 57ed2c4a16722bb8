//! Value files: write-once files that hold large, long-lived values outside the shared log.

use std::{
    collections::BTreeSet,
    io::{self, IoSlice},
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use klamm_env::{Env, File, OpenMode, busy};

/// A single run of up to this size is less than a consumer usually fetches, so another partition's bytes probably follow it.
const ISOLATED_READ_BYTES_MAX: u64 = 768 << 10;

/// The directory of value files. Each file is identified by a random number.
pub(crate) struct ValueFiles {
    env: Env,
    folder: PathBuf,
}

/// A value file that is being written.
pub(crate) struct ValueWriter<'a> {
    files: &'a ValueFiles,
    file: Arc<dyn File>,
    number: u64,
    position: u64,
}

impl ValueWriter<'_> {
    /// Appends bytes. After an error the file is deleted, because the disk may need its space.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let written = busy(|| self.file.write_at(self.position, &mut [IoSlice::new(bytes)]));
        if written.is_err() {
            self.files.env.disk.remove(&self.files.folder.join(name(self.number))).await?;
        }
        self.position += bytes.len() as u64;
        written
    }

    /// Syncs the file, and returns its number.
    pub(crate) async fn finish(self) -> io::Result<u64> {
        self.file.sync_data().await.map(|()| self.number)
    }
}

fn name(number: u64) -> String {
    format!("{number:016x}.value")
}

fn number(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(".value")?, 16).ok()
}

impl ValueFiles {
    pub(crate) async fn open(env: &Env, folder: &Path) -> io::Result<Arc<Self>> {
        env.disk.create_folder(folder).await?;
        // Earlier releases leave `.tmp` files after a crash. Files with other unknown names are kept, because they may belong to a later
        // release.
        for file in env.disk.list(folder).await?.into_iter().filter(|file| file.ends_with(".tmp")) {
            env.disk.remove(&folder.join(file)).await?;
        }
        Ok(Arc::new(Self { env: env.clone(), folder: folder.to_owned() }))
    }

    /// Opens the directory for reading, without creating it or cleaning it up.
    pub(crate) fn open_read_only(env: &Env, folder: &Path) -> Self {
        Self { env: env.clone(), folder: folder.to_owned() }
    }

    /// Writes and syncs a new value file, and returns its number.
    pub(crate) async fn put(&self, value: &[u8]) -> io::Result<u64> {
        let mut writer = self.create().await?;
        writer.write(value).await?;
        writer.finish().await
    }

    /// Creates a new value file. Nothing refers to an unfinished one, so [`Self::keep_only`] deletes it.
    pub(crate) async fn create(&self) -> io::Result<ValueWriter<'_>> {
        let number = self.env.entropy.u64();
        let file = self.env.disk.open(&self.folder.join(name(number)), OpenMode::Create).await?;
        Ok(ValueWriter { files: self, file, number, position: 0 })
    }

    pub(crate) async fn read(&self, number: u64, range: Range<u64>) -> io::Result<Bytes> {
        let file = self.env.disk.open(&self.folder.join(name(number)), OpenMode::Read).await?;
        file.read_at(range.start, (range.end - range.start) as usize).await
    }

    /// Reads ranges of a value file, and fails if any is incomplete. Adjacent ranges share one read.
    pub(crate) async fn read_ranges(&self, number: u64, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let runs: Vec<&[Range<u64>]> = ranges.chunk_by(|one, next| one.end == next.start).collect();
        let is_isolated =
            runs.len() == 1 && ranges[ranges.len() - 1].end - ranges[0].start <= ISOLATED_READ_BYTES_MAX;
        let file = self.env.disk.open(&self.folder.join(name(number)), OpenMode::Read).await?;
        if is_isolated {
            file.disable_read_ahead();
        }
        let mut all = Vec::with_capacity(ranges.len());
        for run in runs {
            let (start, end) = (run[0].start, run[run.len() - 1].end);
            let mut bytes = file.read_at(start, (end - start) as usize).await?;
            if bytes.len() as u64 != end - start {
                return Err(io::Error::other(format!("{} ends before byte {end}", name(number))));
            }
            for range in run {
                all.push(bytes.split_to((range.end - range.start) as usize));
            }
        }
        Ok(all)
    }

    pub(crate) async fn size(&self, number: u64) -> io::Result<u64> {
        self.env.disk.open(&self.folder.join(name(number)), OpenMode::Read).await?.size().await
    }

    /// Returns the numbers of all value files.
    pub(crate) async fn list(&self) -> io::Result<BTreeSet<u64>> {
        Ok(self.env.disk.list(&self.folder).await?.iter().filter_map(|file| number(file)).collect())
    }

    /// Deletes all value files whose numbers are not in `used`.
    pub(crate) async fn keep_only(&self, used: &BTreeSet<u64>) -> io::Result<()> {
        for &number in self.list().await?.difference(used) {
            self.env.disk.remove(&self.folder.join(name(number))).await?;
        }
        Ok(())
    }
}
