//! Applies a truncation of the source table, in a commit of its own.

use std::cmp::Ordering;

use klamm_iceberg_format::{Columns, Truncation, Warning, manifest::Content};

use crate::{
    error::Result, export::Export, file_name::RowId, host::ExportedTopic, memory::Memory, snapshot::Change,
};

impl Export {
    /// Deletes the rows before a truncation, and commits that with the current progress.
    #[klamm_env::boxed]
    pub(crate) async fn truncate(
        &mut self,
        truncation: Truncation,
        memory: &Memory,
        topic: &ExportedTopic,
    ) -> Result<()> {
        let (table, mapping) = (&self.table, self.table.mapping()?);
        let (layout, mut change, mut has_ties) = (mapping.key_layout(), Change::default(), false);
        let is_last = self.progress.offsets == [truncation.offset + 1];
        for id in Vec::from_iter(table.files_with(Content::Data).map(|live| live.name.id)) {
            if is_last {
                change.removed.insert(id);
                continue;
            }
            let (_turn, is_deleted) =
                (memory.turn().await, table.deletion_flags(&[id]).await?.remove(&id).unwrap_or_default());
            let (mut earlier, mut has_later) = (Vec::new(), false);
            let mut compare = |first: RowId, columns: &Columns| {
                let rows = (first.position..).zip(truncation.order_of_rows(columns, &mapping));
                for (position, order) in rows.filter(|(position, _)| !is_deleted[*position as usize]) {
                    earlier.extend(order.is_lt().then_some(RowId { file: id, position }));
                    (has_later, has_ties) =
                        (has_later || order.is_ge(), has_ties || order == Ordering::Equal);
                }
                Ok(())
            };
            table.scan(&[id], &layout, &mut compare).await?;
            match has_later {
                true => change.added.extend(table.put_deletes(earlier, &[], table.now_ms()).await?),
                false => _ = change.removed.insert(id),
            }
        }
        if has_ties {
            self.progress.warn(
                &topic.name,
                &Warning::TruncationTie.to_string(),
                truncation.partition,
                truncation.offset,
            );
        } else if table.files_with(Content::Data).all(|live| change.removed.contains(&live.name.id)) {
            self.progress.warnings.clear();
        }
        self.progress.truncations.retain(|known| known.partition != truncation.partition);
        self.progress.truncations.push(truncation);
        self.index = None;
        let _slot = memory.commit_slot().await;
        self.commit(change, Change::default()).await
    }
}
