//! Rewrites groups of data files without their deleted rows, and merges delete files. The table's only writer does this, so no
//! concurrent deletion can be lost.

use klamm_env::busy;
use klamm_iceberg_format::{
    Columns, FileWriter, KeyHasher, Mode,
    manifest::{Content, Partition},
};

use crate::{
    error::Result,
    file_name::{FileId, RowId},
    key_index::KeyIndex,
    memory::{Limits, Memory},
    plan::{Group, Policy, plan},
    snapshot::Change,
    table::{LiveFile, Table},
};

impl Table {
    /// Runs and commits the next compaction. Returns false if none is due.
    #[klamm_env::boxed]
    pub(crate) async fn compact(
        &mut self,
        mut index: Option<&mut KeyIndex>,
        memory: &Memory,
        (mode, purge_interval_ms): (Mode, i64),
        offsets: &[i64],
    ) -> Result<bool> {
        // Each partition with a replaced row costs a delete file in every commit.
        let only_partition = (mode == Mode::Upsert && self.metadata.is_unpartitioned())
            .then_some(Partition { spec_id: self.metadata.default_spec_id, value: None });
        let policy =
            Policy { limits: memory.limits, now_ms: self.now_ms(), purge_interval_ms, only_partition };
        let groups = busy(|| plan(&self.files, &policy));
        if groups.is_empty() {
            return Ok(false);
        }
        let (turn, mut change) = (memory.turn().await, Change { is_rewrite: true, ..Change::default() });
        for group in groups {
            match self.files[&group.files[0]].file.content {
                Content::Data => {
                    change.added.extend(self.rewrite_data(&group, index.as_deref_mut(), memory.limits).await?)
                }
                Content::Deletes => change.added.extend(self.merge_deletes(&group.files).await?),
            }
            change.removed.extend(group.files);
        }
        if let Some(index) = index {
            busy(|| index.flush_rows())?;
        }
        let _slot = memory.commit_slot().await;
        drop(turn);
        self.add_snapshot(change, offsets).await?;
        self.commit().await.map(|()| true)
    }

    async fn rewrite_data(
        &self,
        Group { files: group, partition }: &Group,
        mut index: Option<&mut KeyIndex>,
        limits: Limits,
    ) -> Result<Option<LiveFile>> {
        let mapping = self.mapping()?;
        let layout = mapping.layout();
        let hasher =
            KeyHasher::new(&mapping, &layout, index.as_ref().map(|index| index.keys).unwrap_or_default());
        let (name, mut writer, mut buffer) =
            (self.new_name(), FileWriter::new(&layout), Columns::new(&layout));
        let mut write = |columns: Columns| -> Result<()> {
            if let Some(index) = &mut index {
                index.set_rows(RowId { file: name.id, position: writer.rows() as u32 }, &columns, &hasher)?;
            }
            Ok(writer.write(&columns)?)
        };
        let flags = self.deletion_flags(group).await?;
        let mut copy = |first: RowId, columns: &Columns| {
            if buffer.bytes() + columns.bytes() > limits.buffer_bytes {
                write(buffer.take())?;
            }
            buffer.append_except(columns, &flags[&first.file][first.position as usize..][..columns.rows()]);
            Ok(())
        };
        self.scan(group, &layout, &mut copy).await?;
        busy(|| write(buffer))?;
        if writer.rows() == 0 {
            return Ok(None);
        }
        self.put_file(name, Content::Data, partition.clone(), writer.finish()?).await.map(Some)
    }

    async fn merge_deletes(&self, group: &[FileId]) -> Result<Vec<LiveFile>> {
        let (mut rows, time_ms) =
            (Vec::new(), group.iter().map(|id| self.files[id].name.time_ms).fold(i64::MAX, i64::min));
        self.read_deletes(group, &mut |_, row| rows.push(row)).await?;
        self.put_deletes(rows, &[], time_ms).await
    }
}
