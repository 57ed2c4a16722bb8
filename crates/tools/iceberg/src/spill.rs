//! A temporary file for the rows of partitions that don't fill a row group yet.

use std::{
    io::{self, BufReader, Read as _, Seek as _, SeekFrom, Write as _},
    ops::Range,
    path::Path,
    sync::Arc,
};

use klamm_env::{Env, scratch_file};
use klamm_iceberg_format::{Columns, Layout};

use crate::{
    disk_space::has_space,
    error::{Error, Result},
    scratch::ScratchFile,
};

/// The parts of a [`Spill`] with the rows of one file.
#[derive(Default)]
pub(crate) struct SpilledRows {
    ranges: Vec<Range<u64>>,
    /// The memory that the rows need.
    pub(crate) bytes: usize,
}

pub(crate) struct Spill<'a> {
    folder: &'a Path,
    /// It is created with the first rows.
    file: Option<Box<dyn ScratchFile>>,
}

impl<'a> Spill<'a> {
    pub(crate) fn new(folder: &'a Path) -> Self {
        Self { folder, file: None }
    }

    pub(crate) async fn check_space(&self, env: &Env, bytes: usize) -> Result<()> {
        match has_space(env, self.folder, bytes as u64).await {
            true => Ok(()),
            false => Err(self.error(io::ErrorKind::StorageFull.into())),
        }
    }

    /// Appends `rows` to `spilled`. This call blocks.
    pub(crate) fn write(&mut self, rows: &Columns, spilled: &mut SpilledRows) -> Result<()> {
        let mut append = || {
            let file = match &mut self.file {
                Some(file) => file,
                None => self.file.insert(Box::new(scratch_file(self.folder)?)),
            };
            let (start, mut bytes) = (file.seek(SeekFrom::End(0))?, Vec::new());
            rows.write_to(&mut bytes)?;
            file.write_all(&bytes).map(|()| start..start + bytes.len() as u64)
        };
        spilled.ranges.push(append().map_err(|error| self.error(error))?);
        spilled.bytes += rows.bytes();
        Ok(())
    }

    /// Returns the rows, if there are any. This call blocks.
    pub(crate) fn read(&mut self, spilled: SpilledRows, layout: &Arc<Layout>) -> Result<Option<Columns>> {
        let Some(file) = self.file.as_mut().filter(|_| !spilled.ranges.is_empty()) else {
            return Ok(None);
        };
        let mut columns = Columns::new(layout);
        let read = |range: Range<u64>| {
            file.seek(SeekFrom::Start(range.start))?;
            columns.append_from(&mut BufReader::new((&mut *file).take(range.end - range.start)))
        };
        spilled.ranges.into_iter().try_for_each(read).map_err(|error| self.error(error))?;
        Ok(Some(columns))
    }

    fn error(&self, error: io::Error) -> Error {
        Error::Scratch(self.folder.to_owned(), error)
    }
}
