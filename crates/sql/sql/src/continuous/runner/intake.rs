//! Makes rows of a step's records.
//!
//! Contract: a value that does not fit an inferred column widens it, or else the view stops right before its record. Any other record that
//! is left out or not fully decoded is counted, and copied to the dead letters.

use std::collections::BTreeMap;

use datafusion::{
    arrow::{
        array::{BooleanArray, RecordBatch},
        compute::filter_record_batch,
    },
    error::Result,
};
use klamm_client::{Record, TopicPartition};
use klamm_sql_core::quoted;

use super::{Records, Runner, plan};
use crate::{
    Error,
    continuous::{
        checkpoint::{Stop, group_record, layout_record},
        emit::Output,
        pipeline::Pipeline,
        widening,
    },
    topic::{DecodedRecords, place},
};

/// The rows of some records, for each input of the pipeline that reads their topic.
type Decoded = Vec<(usize, DecodedRecords)>;

/// The rows that count.
#[derive(Default)]
pub(super) struct Intake {
    /// For each input of the pipeline.
    pub(super) rows: Vec<Vec<RecordBatch>>,
    /// Those of them that are of tombstones, if the view passes these on.
    pub(super) tombstones: Vec<RecordBatch>,
    /// Why the view ends after this step.
    pub(super) stop: Option<String>,
}

impl Runner {
    pub(super) async fn take_in(&mut self, mut records: Records, output: &mut Output) -> Result<Intake> {
        let mut intake = Intake { rows: vec![Vec::new(); self.pipeline.inputs.len()], ..Intake::default() };
        // Records that have widened a table's columns. If one still does not fit, nothing will help.
        let mut observed = Vec::new();
        let decoded = loop {
            let mut decoded = Vec::new();
            for (of, records) in &records {
                decoded.push(decode(&self.pipeline, of, records).await?);
            }
            let misfit = records.iter_mut().zip(&decoded).find_map(|(records, decoded)| {
                let firsts = decoded.iter().filter_map(|(input, rows)| Some((*input, rows.misfits.first()?)));
                Some((records, firsts.min_by_key(|(_, fault)| fault.row)?))
            });
            let Some(((of, records), (input, fault))) = misfit else { break decoded };
            let record = &records[fault.row];
            let obstacle = match observed.contains(&(input, of.partition, record.offset)) {
                true => Some("no type holds it".to_owned()),
                false => Box::pin(self.widen(input, record, output)).await?,
            };
            observed.push((input, of.partition, record.offset));
            if let Some(obstacle) = obstacle {
                let message = format!(
                    "{}; the view can't widen it, since {obstacle}. Drop the view and create it again, which infers the types anew, \
                     or first declare them: CREATE TABLE {} (…) WITH (format = …)",
                    fault.contradiction(&place(of, record)),
                    quoted(&of.topic),
                );
                let (partition, position) = (self.view.number(of), &mut self.known.position);
                position.offsets.insert(partition, record.offset);
                position.stop = Some(Stop { partition, offset: record.offset, message: message.clone() });
                intake.stop = Some(message);
                records.truncate(fault.row);
            }
        };
        let position = &mut self.known.position;
        position.stop.take_if(|stop| position.offsets[&stop.partition] > stop.offset);
        for ((of, records), decoded) in records.into_iter().zip(decoded) {
            self.admit(&of, records, decoded, &mut intake, output)?;
        }
        Ok(intake)
    }

    /// Goes on with columns that hold the record, or returns why not.
    async fn widen(&mut self, input: usize, record: &Record, output: &mut Output) -> Result<Option<String>> {
        let source = &self.pipeline.inputs[input].source;
        let (table, mut layouts) = (source.table.clone(), self.known.layouts.clone());
        layouts.insert(table.clone(), widening::widened(&source.layout, record.value.as_deref()));
        let wider = match plan(&self.scope, &self.view, &layouts).await {
            Ok(wider) => wider,
            Err(error) => {
                let message = Error::from(error).message;
                return Ok(Some(format!(
                    "its query then fails ({})",
                    message.lines().next().unwrap_or_default()
                )));
            }
        };
        if let Some(obstacle) = widening::obstacle(&self.pipeline, &wider) {
            return Ok(Some(obstacle));
        }
        for (old, new) in self.pipeline.schema.fields().iter().zip(wider.schema.fields()) {
            if old.data_type() != new.data_type() && !self.outbox.is_exact(old.name()).await? {
                return Ok(Some(format!(
                    "its column {} has whole numbers that doubles don't hold",
                    old.name()
                )));
            }
        }
        for (old, new) in self.pipeline.grouped.iter().zip(&wider.grouped) {
            let Some(groups) = new.folding.converted(&old.folding, &self.known.groups)? else {
                return Ok(Some("its state has whole numbers that doubles don't hold".to_owned()));
            };
            for (slot, group) in groups {
                output.state.push(group_record(&slot, Some(&group)));
                self.known.groups.insert(slot, group);
            }
        }
        output.state.push(layout_record(&table, &layouts[&table]));
        self.known.position.encoding = wider.encoding();
        (self.pipeline, self.known.layouts) = (wider, layouts);
        self.backlog.forget_times();
        Ok(None)
    }

    /// Adds the rows of the records that are in time.
    fn admit(
        &mut self,
        of: &TopicPartition,
        records: Vec<Record>,
        decoded: Decoded,
        intake: &mut Intake,
        output: &mut Output,
    ) -> Result<()> {
        let Self { view, pipeline, known, scope, .. } = self;
        let position = &mut known.position;
        let watermark_ms = position.watermark.ms().unwrap_or(i64::MIN);
        // By row: why it is left out, and what was not decoded.
        let mut losses = BTreeMap::<usize, (Option<&str>, Option<String>)>::new();
        // A topic that is joined to itself may have two times for a record.
        let mut least_ms = vec![None; records.len()];
        for (input, DecodedRecords { mut rows, errors, new_fields, .. }) in decoded {
            let lacking = new_fields.into_iter().filter(|_| pipeline.takes_all_fields);
            let lacking =
                lacking.map(|fault| (fault.row, format!("the view lacks the new field {}", fault.column)));
            for (row, why) in errors.into_iter().chain(lacking) {
                losses.entry(row).or_default().1.get_or_insert(why);
            }
            if pipeline.tombstones.is_some() && records.iter().any(|record| record.value.is_none()) {
                let is_tombstone = Vec::from_iter(records.iter().map(|record| record.value.is_none()));
                intake.tombstones.push(filter_record_batch(&rows, &is_tombstone.into())?);
            }
            if let Some(time) = &pipeline.inputs[input].time {
                let needs_time = pipeline.join.as_ref().is_none_or(|join| join.sides[input].is_kept);
                let mut is_in_time = Vec::with_capacity(records.len());
                for (row, ms) in time.millis(&rows)?.into_iter().enumerate() {
                    let reason =
                        ms.map_or(Some("no time"), |ms| time.is_late(ms, watermark_ms).then_some("late"));
                    is_in_time.push(reason.is_none());
                    least_ms[row] = least_ms[row].into_iter().chain(ms).min();
                    if reason.is_some() && (ms.is_some() || needs_time) {
                        losses.entry(row).or_default().0 = reason;
                    }
                }
                rows = filter_record_batch(&rows, &BooleanArray::from(is_in_time))?;
            }
            intake.rows[input].push(rows);
        }
        // A record that has a time for the other side of a join is not left out.
        for row in (0..records.len()).filter(|row| pipeline.join.is_some() && least_ms[*row].is_none()) {
            losses.entry(row).or_default().0 = Some("no time");
        }
        position.read += records.len();
        position.watermark.saw(
            view.number(of),
            least_ms.into_iter().flatten(),
            scope.shared.env.clock.wall_ms(),
        );
        for (row, (reason, error)) in losses {
            let record = &records[row];
            position.late += usize::from(reason.is_some());
            if let Some(error) = &error {
                position.note_undecoded(1, format!("{}: {error}", place(of, record)));
            }
            if view.dead_letter_topic.is_some() {
                output.dead_letters.push(dead_letter(of, record, reason.unwrap_or("undecoded"), error));
            }
        }
        Ok(())
    }
}

async fn decode(pipeline: &Pipeline, of: &TopicPartition, records: &[Record]) -> Result<Decoded> {
    let mut decoded = Vec::new();
    for (number, input) in pipeline.inputs.iter().enumerate() {
        if input.source.topic == of.topic {
            decoded.push((number, input.decoder.decode(of, records).await?));
        }
    }
    Ok(decoded)
}

fn dead_letter(of: &TopicPartition, record: &Record, reason: &'static str, error: Option<String>) -> Record {
    // With its old timestamp, retention might delete it at once.
    let letter = Record { timestamp_ms: -1, ..record.clone() }
        .header("klamm.reason", reason)
        .header("klamm.source", format!("{of}@{}", record.offset))
        .header("klamm.timestamp", record.timestamp_ms.to_string());
    error.into_iter().fold(letter, |letter, error| letter.header("klamm.error", error))
}
