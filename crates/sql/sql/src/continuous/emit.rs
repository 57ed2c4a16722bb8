//! What a step puts out: records for the view's topic, rows for its table, and changes of its state.
//!
//! Contract: a group's record has the start of its window and its keys as a JSON key. A result that holds no more gets a tombstone.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{
    arrow::{
        array::{AsArray as _, RecordBatch, UInt32Array},
        datatypes::{DataType, UInt32Type},
    },
    error::Result,
};
use klamm_client::Record;
use klamm_sql_core::{as_text, windows::START};

use super::{
    Emit,
    checkpoint::group_record,
    folding::{Folded, Role, starts},
    grouping::{Group, Groups, Slot},
    pipeline::Grouped,
    results,
    tombstones::take_places,
};
use crate::{
    entry::Format,
    topic::{bytes_of, hidden},
};

#[derive(Default)]
pub(super) struct Output {
    pub(super) records: Vec<Record>,
    pub(super) rows: Vec<RecordBatch>,
    pub(super) state: Vec<Record>,
    pub(super) dead_letters: Vec<Record>,
}

/// The results of some groups.
struct Results {
    rows: RecordBatch,
    /// For each group: its record, and its row unless `HAVING` leaves it out.
    groups: Vec<(Record, Option<u32>)>,
}

impl Output {
    /// The rows of a view without groups. A column `_key` is the record's key.
    pub(super) fn add_rows(&mut self, rows: RecordBatch) -> Result<()> {
        let mut fields = rows.clone();
        let keys = rows
            .schema_ref()
            .index_of(hidden::KEY)
            .ok()
            .map(|index| bytes_of(&fields.remove_column(index)))
            .transpose()?;
        let mut keys = keys.into_iter().flatten();
        self.records.extend(
            Format::Json
                .encode(&fields)?
                .into_iter()
                .map(|record| Record { key: keys.next().flatten(), ..record }),
        );
        self.rows.push(rows);
        Ok(())
    }

    /// The same for rows that end with their places in the topic. The records of `tombstones` become tombstones, and all go out in order.
    pub(super) fn add_in_order(
        &mut self,
        mut rows: RecordBatch,
        tombstones: Option<RecordBatch>,
    ) -> Result<()> {
        let (places, first) = (take_places(&mut rows), self.records.len());
        self.add_rows(rows)?;
        let mut all: Vec<_> = places.into_iter().zip(self.records.drain(first..)).collect();
        if let Some(mut tombstones) = tombstones {
            let places = take_places(&mut tombstones);
            let are_tombstones = BTreeSet::from_iter(&places);
            all.retain(|(place, _)| !are_tombstones.contains(place));
            let records =
                bytes_of(tombstones.column(0))?.into_iter().map(|key| Record { key, ..Record::default() });
            all.extend(places.into_iter().zip(records));
        }
        all.sort_by_key(|(place, _)| *place);
        self.records.extend(all.into_iter().map(|(_, record)| record));
        Ok(())
    }

    /// Keeps the groups that rows have changed.
    pub(super) async fn add_changed(
        &mut self,
        grouped: &Grouped,
        emit: Emit,
        groups: &mut Groups,
        folded: Folded,
    ) -> Result<()> {
        let Folded { changed: mut all, merged } = folded;
        let changed = all.len();
        all.extend(merged);
        if emit == Emit::Changes && !all.is_empty() {
            let (results, mut told) = (grouped.results(&all).await?, Vec::new());
            for (number, ((_, group), (record, row))) in all.iter_mut().zip(results.groups).enumerate() {
                let row = row.filter(|_| number < changed);
                if std::mem::replace(&mut group.is_shown, row.is_some()) || row.is_some() {
                    told.push((Record { value: row.and(record.value), ..record }, row));
                }
            }
            self.rows.push(results::changes(&results.rows, &told, true)?);
            self.records.extend(told.into_iter().map(|(record, _)| record));
        }
        for (slot, _) in all.drain(changed..) {
            self.state.push(group_record(&slot, None));
            groups.remove(&slot);
        }
        for (slot, group) in all {
            self.state.push(group_record(&slot, Some(&group)));
            groups.insert(slot, group);
        }
        Ok(())
    }

    /// Forgets the groups whose windows are complete.
    pub(super) async fn add_closed(
        &mut self,
        grouped: &Grouped,
        emit: Emit,
        closed: Vec<(Slot, Group)>,
    ) -> Result<()> {
        if closed.is_empty() {
            return Ok(());
        }
        self.state.extend(closed.iter().map(|(slot, _)| group_record(slot, None)));
        let Results { rows, mut groups } = grouped.results(&closed).await?;
        groups.retain(|(_, row)| row.is_some());
        match emit {
            Emit::Changes => self.rows.push(results::changes(&rows, &groups, false)?),
            Emit::Final => {
                self.records.extend(groups.into_iter().map(|(record, _)| record));
                self.rows.push(rows);
            }
        }
        Ok(())
    }
}

impl Grouped {
    async fn results(&self, groups: &[(Slot, Group)]) -> Result<Results> {
        let (keys, roles) = (self.folding.keys(groups)?, &self.folding.roles);
        let window = roles.iter().any(|role| *role != Role::Key).then(|| (START, starts(groups)));
        let named = self.names.iter().zip(&keys).zip(roles).filter(|(_, role)| **role == Role::Key);
        let named: Vec<_> =
            window.into_iter().chain(named.map(|((name, key), _)| (&**name, Arc::clone(key)))).collect();
        let names = if named.is_empty() {
            vec![Record::new("{}")]
        } else {
            // JSON would write null for all numbers that are not finite.
            Format::Json.encode(&as_text(&RecordBatch::try_from_iter(named)?, DataType::is_floating)?)?
        };
        let mut found: Vec<_> =
            names.into_iter().map(|name| (Record { key: name.value, ..Record::default() }, None)).collect();

        let numbers = Arc::new(UInt32Array::from_iter_values(0..groups.len() as u32));
        let input = RecordBatch::try_new(
            Arc::clone(&self.schema),
            [keys, self.folding.values(groups)?, vec![numbers]].concat(),
        )?;
        let mut rows = self.per_group.run(vec![input]).await?;
        let numbers = rows.remove_column(rows.num_columns() - 1);
        for ((row, number), encoded) in
            (0..).zip(numbers.as_primitive::<UInt32Type>().values()).zip(Format::Json.encode(&rows)?)
        {
            let (record, place) = &mut found[*number as usize];
            (record.value, *place) = (encoded.value, Some(row));
        }
        Ok(Results { rows, groups: found })
    }
}
