//! Converts Kafka records to rows. The converter does no I/O: it interrupts itself when it needs the registry.

use std::{cmp::Ordering, mem, sync::Arc};

use foldhash::HashMap;
use klamm_debezium::SourcePosition;
use klamm_schema::{Datum, Mismatch, SchemaId, Side};

use crate::{
    change::Change,
    columns::{Cell, Columns},
    decoder::Decoder,
    keys::{self, KeyHasher, KeySettings, RowKey},
    layout::Layout,
    mapping::{Incompatible, Mapping, OnIncompatible, Writer},
    rejection::{Rejection, SchemaName},
    schemaless,
    schemas::{Lookup, Schemas, Undecoded},
    shred::Plan,
    system_columns::KafkaRecord,
    truncation::{self, Truncation},
    unchanged::Unchanged,
    warning::Warning,
};

const CACHED_PLANS_MAX: usize = 256;

/// The values of `klamm.iceberg.mode` for an exported topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Each record is a row.
    Append,
    /// The latest record of each key is a row.
    Upsert,
}

impl Mode {
    /// Parses the configuration's value. Returns None for `off`.
    pub fn parse(value: &str) -> Option<Self> {
        [Self::Append, Self::Upsert].into_iter().find(|mode| mode.name() == value)
    }

    /// Returns the configuration's value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Upsert => "upsert",
        }
    }
}

/// What a converter must know of its topic.
#[derive(Clone)]
pub struct Settings {
    /// `klamm.iceberg.mode`
    pub mode: Mode,
    /// `klamm.iceberg.incompatible.schema`
    pub policy: OnIncompatible,
    /// How keys are compared.
    pub keys: KeySettings,
    /// True if change events need their positions, because offsets don't order them all.
    pub has_several_partitions: bool,
    /// False if the table may have rows of source tables that its mapping does not name.
    pub knows_source_tables: bool,
    /// The last truncation in each partition that had one.
    pub truncations: Vec<Truncation>,
}

/// The effect of a record on the table.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A row was appended.
    Row,
    /// A row was appended, which replaces that of its key. It needs that row's values in the [`Unchanged`] columns.
    Upsert(RowKey, Unchanged),
    /// The row of the key must be deleted.
    Delete(RowKey),
    /// All earlier rows must be deleted.
    Truncate(Truncation),
    /// The record precedes a truncation, so it changes nothing.
    Truncated,
    /// The record belongs in the error table, for this reason.
    Rejected(Rejection),
}

/// The reason why a record was not converted. The caller resolves it, and passes the record again.
#[derive(Debug, PartialEq, Eq)]
pub enum Interruption {
    /// [`Converter::schemas`] needs an answer of the registry.
    Lookup(Lookup),
    /// The table's schema has changed. From now on, the columns must have the new [`Converter::layout`].
    LayoutChanged,
    /// The record's schema does not fit the table.
    Incompatible(SchemaName, Incompatible),
}

/// An early end of a record's conversion.
enum Stop {
    Interrupted(Interruption),
    Done(Outcome),
    /// A schema has turned out not to fit the table, so the record may take another.
    Retry,
}

impl From<Lookup> for Stop {
    fn from(lookup: Lookup) -> Self {
        Self::Interrupted(Interruption::Lookup(lookup))
    }
}

impl From<Rejection> for Stop {
    fn from(rejection: Rejection) -> Self {
        Self::Done(Outcome::Rejected(rejection))
    }
}

/// The record that is being converted, and its row so far.
struct Conversion<'a> {
    record: &'a KafkaRecord<'a>,
    columns: &'a mut Columns,
    is_deletion: bool,
    /// The position of a change event in its database.
    position: Option<SourcePosition>,
    source_table: Option<u32>,
    unchanged: Unchanged,
    warnings: Vec<Warning>,
}

/// Converts the records of one topic.
pub struct Converter {
    /// The converter's knowledge of the registry.
    pub schemas: Schemas,
    settings: Settings,
    mapping: Mapping,
    layout: Arc<Layout>,
    hasher: KeyHasher,
    /// The plans for the current layout, by the serial number of their decoder.
    plans: HashMap<usize, Result<Plan, Incompatible>>,
    warnings: Vec<Warning>,
}

impl Converter {
    /// Creates a converter for a table with this mapping.
    pub fn new(mapping: Mapping, settings: Settings) -> Self {
        let has_subject = [Side::Key, Side::Value]
            .map(|side| mapping.has_decoded(side) && mapping.origins.embedded_types[side as usize].is_none());
        let (schemas, layout) = (Schemas::new(settings.mode == Mode::Upsert, has_subject), mapping.layout());
        let hasher = KeyHasher::new(&mapping, &layout, settings.keys);
        Self { schemas, settings, mapping, layout, hasher, plans: HashMap::default(), warnings: Vec::new() }
    }

    /// Returns the table's mapping after the records so far.
    pub fn mapping(&self) -> &Mapping {
        &self.mapping
    }

    /// Returns the layout of the next row.
    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    /// Returns the hasher for rows of that layout.
    pub fn hasher(&self) -> &KeyHasher {
        &self.hasher
    }

    /// Returns the warnings since the last call.
    pub fn take_warnings(&mut self) -> Vec<Warning> {
        mem::take(&mut self.warnings)
    }

    /// Converts a record. `columns` change only if the outcome has a row.
    pub fn convert(
        &mut self,
        record: &KafkaRecord<'_>,
        columns: &mut Columns,
    ) -> Result<Outcome, Interruption> {
        let (unchanged, warnings) = Default::default();
        let mut row = Conversion {
            record,
            columns,
            is_deletion: false,
            position: None,
            source_table: None,
            unchanged,
            warnings,
        };
        let result = self.write_row(&mut row);
        if matches!(result, Ok(Outcome::Row | Outcome::Upsert(..))) {
            row.columns.finish_row();
            self.warnings.append(&mut row.warnings);
        } else {
            row.columns.discard_row();
        }
        result.or_else(|stop| match stop {
            Stop::Interrupted(interruption) => Err(interruption),
            Stop::Done(outcome) => Ok(outcome),
            Stop::Retry => self.convert(record, columns),
        })
    }

    fn is_upsert(&self) -> bool {
        self.settings.mode == Mode::Upsert
    }

    fn write_row(&mut self, row: &mut Conversion<'_>) -> Result<Outcome, Stop> {
        let record = row.record;
        record.start_row(row.columns);
        match record.value {
            None => drop(self.accept(Change::<()>::Delete, row)?),
            Some(value) => match self.write_decoded(Side::Value, value, row)? {
                Ok(()) => {}
                Err(Undecoded::Plain(mismatch)) => self.write_raw(value, mismatch, row)?,
                Err(Undecoded::NoSchema(mismatch) | Undecoded::Invalid(mismatch)) => {
                    Err(Rejection::Undecodable(Side::Value, mismatch))?
                }
            },
        }
        let Some(key) = record.key else { return Ok(Outcome::Row) };
        match self.write_decoded(Side::Key, key, row)? {
            // An earlier row may have the same key in its decoded form.
            Err(Undecoded::NoSchema(mismatch)) if self.is_upsert() && self.hasher.compares_fields() => {
                Err(Rejection::Undecodable(Side::Key, mismatch))?;
            }
            Err(_) if self.is_upsert() && self.hasher.has_converted_fields => {
                self.accept_key_form(keys::judge_form(true, self.settings.policy))?
            }
            Err(_) if self.is_upsert() && row.position.is_some() => {
                let checked = self.mapping.check_json_key(key, self.settings.policy);
                self.accept_key_form(checked)?
            }
            // The row has the bytes of a key that can't be decoded.
            _ => {}
        }
        if !self.is_upsert() {
            return Ok(Outcome::Row);
        }
        let key = self.hasher.of_open_row(row.columns, key);
        Ok(if row.is_deletion {
            Outcome::Delete(key)
        } else {
            Outcome::Upsert(key, mem::take(&mut row.unchanged))
        })
    }

    fn accept_key_form(&mut self, checked: Result<Option<Warning>, Incompatible>) -> Result<(), Stop> {
        match checked {
            Ok(warning) => self.warnings.extend(warning),
            Err(reason) if self.settings.policy == OnIncompatible::Reject => {
                Err(Rejection::Incompatible(SchemaName::PlainKey, reason.into()))?
            }
            Err(reason) => Err(Stop::Interrupted(Interruption::Incompatible(SchemaName::PlainKey, reason)))?,
        }
        Ok(())
    }

    /// Checks a value's change before it may alter the table's schema. Returns its row, if it has one.
    fn accept<R>(&mut self, change: Change<R>, row: &mut Conversion<'_>) -> Result<Option<R>, Stop> {
        let Conversion {
            record: &KafkaRecord { partition, offset, timestamp_ms, key, .. }, position, ..
        } = *row;
        let mut is_of_first_table = true;
        if let Some(table) = row.source_table {
            let (first, has_others) = self.mapping.origins.source_table.get_or_insert((table, false));
            is_of_first_table = *first == table;
            *has_others |= !is_of_first_table;
        }
        let truncations = self.settings.truncations.iter().filter(|_| is_of_first_table);
        let order = truncations.map(|truncation| truncation.order_of(partition, offset, position)).min();
        match (change, position) {
            _ if order == Some(Ordering::Less) => Err(Stop::Done(Outcome::Truncated)),
            (Change::Truncate, _) if matches!(self.mapping.origins.source_table, Some((_, true))) => {
                Err(Rejection::SharedTruncation.into())
            }
            (Change::Truncate, _) if !self.settings.knows_source_tables => {
                Err(Rejection::OldTruncation.into())
            }
            (Change::Truncate, Some(position)) => {
                Err(Stop::Done(Outcome::Truncate(Truncation { partition, offset, timestamp_ms, position })))
            }
            _ if self.is_upsert() && key.is_none() => Err(Rejection::MissingKey.into()),
            (Change::Delete, _) if self.is_upsert() => {
                row.is_deletion = true;
                Ok(None)
            }
            _ if timestamp_ms != -1 && row.record.valid_timestamp_ms().is_none() => {
                Err(Rejection::Timestamp(timestamp_ms).into())
            }
            (Change::Row(fields), _) => {
                row.warnings.extend((order == Some(Ordering::Equal)).then_some(Warning::TruncationTie));
                if let Some(position) = position.filter(|_| self.settings.has_several_partitions) {
                    let Some(id) = self.mapping.origins.position else {
                        self.mapping.add_position_column();
                        return Err(self.change_layout());
                    };
                    truncation::write_position(position, self.layout.fields[&id].leaves.start, row.columns);
                }
                Ok(Some(fields))
            }
            _ => Ok(None),
        }
    }

    fn change_layout(&mut self) -> Stop {
        self.layout = self.mapping.layout();
        self.hasher = KeyHasher::new(&self.mapping, &self.layout, self.settings.keys);
        self.plans.clear();
        Stop::Interrupted(Interruption::LayoutChanged)
    }

    /// Writes a value without a schema to the column `value`. It must not replace a row that has more.
    fn write_raw(&mut self, value: &[u8], mismatch: Mismatch, row: &mut Conversion<'_>) -> Result<(), Stop> {
        let (column, has_columns) = (self.mapping.origins.raw_value, self.mapping.has_decoded(Side::Value));
        if column.is_none() && (has_columns || self.schemas.has_subject(Side::Value)?)
            || has_columns && self.is_upsert()
        {
            return Err(Rejection::Undecodable(Side::Value, mismatch).into());
        }
        let event =
            if self.is_upsert() { schemaless::event(value, row.record.timestamp_ns())? } else { None };
        if event.is_none() && self.mapping.origins.has_raw_events {
            return Err(Rejection::NoEvent.into());
        }
        let (change, source) = event.unzip();
        let (position, source_table) = source.unzip();
        (row.position, row.source_table) = (position, source_table.flatten());
        let Some(value) = self.accept(change.unwrap_or(Change::Row(value)), row)? else { return Ok(()) };
        let Some(id) = column else {
            self.mapping.add_raw_columns();
            return Err(self.change_layout());
        };
        self.mapping.origins.has_raw_events |= position.is_some();
        let leaf = self.layout.fields[&id].leaves.start;
        row.unchanged.json_leaf = (self.is_upsert() && schemaless::has_placeholders(value)).then_some(leaf);
        row.columns.push(leaf, 0, Cell::Bytes(value));
        Ok(())
    }

    /// Writes the columns of a key or value. After the inner error, nothing was written.
    fn write_decoded(
        &mut self,
        side: Side,
        payload: &[u8],
        row: &mut Conversion<'_>,
    ) -> Result<Result<(), Undecoded>, Stop> {
        let header = row.record.headers.iter().rfind(|(name, _)| name == side.header());
        let origins = &self.mapping.origins;
        let takes_embedded =
            origins.embedded_types[side as usize].as_ref().map(|_| true).or(origins.raw_value.map(|_| false));
        let found = match self.schemas.find(
            side,
            (payload, header.and_then(|(_, id)| id.as_deref())),
            takes_embedded,
        )? {
            Ok(found) => found,
            Err(undecoded) => return Ok(Err(undecoded)),
        };
        let (mut first_mismatch, mut chosen) = (None, None);
        for decoder in found.decoders.iter() {
            // Only a record that matches its schema may change the table, and only its latest candidate may pause the export.
            match decoder.decode(&found.body) {
                Ok(decoded) if matches!(self.plans.get(&decoder.serial), Some(Err(_))) => {
                    chosen.get_or_insert((decoder, decoded, first_mismatch.is_none(), found.more));
                }
                Ok(decoded) => {
                    chosen = Some((decoder, decoded, false, None));
                    break;
                }
                Err(mismatch) => _ = first_mismatch.get_or_insert(mismatch),
            }
        }
        match (chosen, found.more) {
            (Some((decoder, (datums, unknown), may_pause, None)), _) => {
                row.warnings.extend(unknown.map(Warning::UnknownField));
                self.write_fields(decoder, &datums, may_pause, row).map(Ok)
            }
            (_, Some(lookup)) => Err(lookup.into()),
            (_, None) => Ok(Err(Undecoded::Invalid(first_mismatch.expect("there is a decoder")))),
        }
    }

    fn write_fields(
        &mut self,
        decoder: &Decoder,
        datums: &[Datum<'_>],
        may_pause: bool,
        row: &mut Conversion<'_>,
    ) -> Result<(), Stop> {
        let side = decoder.side;
        let fields = match side {
            Side::Key => datums,
            Side::Value => {
                let known = self.mapping.origins.embedded_types[side as usize].as_deref();
                let name = decoder.type_name.as_deref().unwrap_or_default();
                if let Some(known) =
                    known.filter(|known| decoder.name == SchemaName::Embedded && *known != name)
                {
                    return Err(
                        Rejection::OtherType { found: name.to_owned(), expected: known.to_owned() }.into()
                    );
                }
                row.position = decoder.position(datums, row.record.timestamp_ns());
                row.source_table = row.position.and_then(|_| decoder.source_table(datums));
                let Some(fields) = self.accept(decoder.change(datums)?, row)? else { return Ok(()) };
                fields
            }
        };
        let placeholders = if self.is_upsert() { decoder.placeholders(fields) } else { Vec::new() };
        let plan = match self.plans.get(&decoder.serial) {
            Some(plan) => plan,
            None => self.bind(decoder, row.position).map(|()| &self.plans[&decoder.serial])?,
        };
        match plan {
            Ok(plan) => {
                row.unchanged
                    .leaves
                    .extend(placeholders.iter().flat_map(|(position, _)| plan.all_leaves(*position)));
                if let Some((position, _)) =
                    decoder.document(datums).filter(|(_, json)| schemaless::has_placeholders(json))
                {
                    row.unchanged.json_leaf = plan.all_leaves(position).next();
                }
                let raw_value = self.mapping.origins.raw_value.filter(|_| !row.unchanged.is_empty());
                row.unchanged.raw_leaf = raw_value.map(|id| self.layout.fields[&id].leaves.start);
                let appended = plan.append(fields, &placeholders, row.columns, &mut row.warnings);
                appended.map_err(|mismatch| Rejection::Unfit { side, mismatch }.into())
            }
            Err(reason) if self.settings.policy == OnIncompatible::Reject || !may_pause => {
                Err(Rejection::Incompatible(decoder.name, reason.clone().into()).into())
            }
            Err(reason) => Err(Stop::Interrupted(Interruption::Incompatible(decoder.name, reason.clone()))),
        }
    }

    fn bind(&mut self, decoder: &Decoder, position: Option<SourcePosition>) -> Result<(), Stop> {
        let Decoder { side, ref fields, .. } = *decoder;
        // Only an id says something about a schema's age. Among the others, the last new name wins.
        let id = if let SchemaName::Registered(SchemaId::Id(id)) = decoder.name { id } else { i32::MAX };
        let (mut mapping, policy) = (self.mapping.clone(), self.settings.policy);
        let bound = mapping.bind(Writer { side, id, message: decoder.message() }, fields, policy).and_then(
            |bindings| {
                match (side, position) {
                    (Side::Key, _) if self.is_upsert() => {
                        self.warnings.extend(keys::check_form(
                            &self.mapping,
                            &mut mapping,
                            decoder,
                            &bindings,
                            &self.settings.keys,
                            policy,
                        )?);
                    }
                    (Side::Value, Some(position)) => {
                        self.warnings.extend(mapping.follow_source_columns(
                            &self.mapping,
                            fields,
                            &bindings,
                            position.handled_ns,
                            policy,
                        )?);
                    }
                    _ => {}
                }
                Ok(bindings)
            },
        );
        if bound.is_ok() {
            if decoder.name == SchemaName::Embedded {
                mapping.origins.embedded_types[side as usize]
                    .get_or_insert(decoder.type_name.clone().unwrap_or_default());
            }
            if mem::replace(&mut self.mapping, mapping).fields != self.mapping.fields {
                return Err(self.change_layout());
            }
        }
        if self.plans.len() >= CACHED_PLANS_MAX {
            self.plans.clear();
        }
        let result = if bound.is_ok() { Ok(()) } else { Err(Stop::Retry) };
        self.plans.insert(decoder.serial, bound.map(|bindings| Plan::new(fields, &bindings, &self.layout)));
        result
    }
}
