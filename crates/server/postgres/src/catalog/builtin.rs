//! The fixed data of every PostgreSQL: its types, its keywords and the columns of its catalog. `datafusion-pg-catalog` has this data,
//! as an export of an empty database.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
};

use datafusion::catalog::TableFunctionImpl;
use datafusion_pg_catalog::pg_catalog::{ArrowTable, PgCatalogStaticTables};
use klamm_sql::quoted;

use super::cell::Cell;

pub(super) type Oid = i64;

pub(super) const PG_CATALOG: Oid = 11;
pub(super) const PUBLIC: Oid = 2200;
/// The role that owns all objects, including the built-in ones.
pub(super) const OWNER: Oid = 10;

/// The types whose name in SQL is not their name in `pg_type`.
const SQL_TYPE_NAMES: [(&str, &str); 14] = [
    ("bool", "boolean"),
    ("int2", "smallint"),
    ("int4", "integer"),
    ("int8", "bigint"),
    ("float4", "real"),
    ("float8", "double precision"),
    ("bpchar", "character"),
    ("varchar", "character varying"),
    ("varbit", "bit varying"),
    ("char", "\"char\""),
    ("time", "time without time zone"),
    ("timetz", "time with time zone"),
    ("timestamp", "timestamp without time zone"),
    ("timestamptz", "timestamp with time zone"),
];

pub(super) static BUILTIN: LazyLock<Builtin> = LazyLock::new(Builtin::load);

/// A row of an exported table, by column name.
pub(super) type ExportedRow = BTreeMap<&'static str, Cell>;

pub(super) struct Builtin {
    pub(super) tables: &'static PgCatalogStaticTables,
    /// The rows of `pg_type`.
    pub(super) types: BTreeMap<Oid, ExportedRow>,
    /// The rows of `pg_proc` whose arguments are plain inputs without names.
    pub(super) functions: BTreeMap<Oid, ExportedRow>,
    /// The OID of the default B-tree operator class, by the OID of its type.
    pub(super) operator_classes: BTreeMap<Oid, Oid>,
    /// The OID of the schema `information_schema`.
    pub(super) information_schema: Oid,
    /// The keywords that are identifiers only in quotes.
    reserved_words: BTreeSet<String>,
}

impl Builtin {
    pub(super) const BTREE: Oid = 403;

    fn load() -> Self {
        static TABLES: LazyLock<PgCatalogStaticTables> =
            LazyLock::new(|| PgCatalogStaticTables::try_new().expect("the library's own files are valid"));
        let tables = &*TABLES;
        let oid = |row: &ExportedRow, column| row[column].int().unwrap_or_default();
        let types: BTreeMap<_, _> = rows(&tables.pg_type).map(|row| (oid(&row, "oid"), row)).collect();
        let is_plain =
            |row: &ExportedRow| row["proargnames"] == Cell::Null && row["proargmodes"] == Cell::Null;
        let classes = rows(&tables.pg_opclass)
            .filter(|row| row["opcdefault"] == Cell::Bool(true) && oid(row, "opcmethod") == Self::BTREE);
        let reserved = rows(&tables.pg_get_keywords).filter(|row| row["catcode"].text() != "U");
        Self {
            tables,
            functions: rows(&tables.pg_proc).filter(is_plain).map(|row| (oid(&row, "oid"), row)).collect(),
            operator_classes: classes.map(|row| (oid(&row, "opcintype"), oid(&row, "oid"))).collect(),
            information_schema: types.values().map(|row| oid(row, "typnamespace")).max().unwrap_or_default(),
            reserved_words: reserved.map(|row| row["word"].text().to_owned()).collect(),
            types,
        }
    }

    pub(super) fn keywords_function(&self) -> Arc<dyn TableFunctionImpl> {
        Arc::clone(&self.tables.pg_get_keywords) as _
    }

    /// Returns the OID of a system table, which its row type records.
    pub(super) fn table_oid(&self, namespace: Oid, name: &str) -> Option<Oid> {
        let is_row_type =
            |row: &&ExportedRow| row["typname"].text() == name && row["typnamespace"] == Cell::Int(namespace);
        self.types.values().find(is_row_type)?["typrelid"].int()
    }

    /// Returns a name as SQL text, in quotes only if it needs them.
    pub(super) fn quote(&self, name: &str) -> String {
        let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if is_plain && !self.reserved_words.contains(name) { name.to_owned() } else { quoted(name) }
    }

    /// Returns a type's name in SQL, with the length or precision that `modifier` holds. Returns `None` if there is no such type.
    pub(super) fn format_type(&self, oid: Oid, modifier: i64) -> Option<String> {
        let row = self.types.get(&oid)?;
        let name = row["typname"].text();
        if name.starts_with('_')
            && let Some(item @ 1..) = row["typelem"].int()
        {
            return Some(format!("{}[]", self.format_type(item, modifier)?));
        }
        let sql_name = SQL_TYPE_NAMES.iter().find(|(known, _)| *known == name).map_or(name, |(_, sql)| sql);
        Some(match (name, modifier) {
            _ if row["typnamespace"] != Cell::Int(PG_CATALOG) => format!("information_schema.{name}"),
            ("numeric", 4..) => format!("numeric({},{})", (modifier - 4) >> 16, (modifier - 4) & 0xffff),
            ("bpchar" | "varchar", 4..) => format!("{sql_name}({})", modifier - 4),
            ("bit" | "varbit", 0..) => format!("{sql_name}({modifier})"),
            ("time" | "timetz" | "timestamp" | "timestamptz", 0..) => {
                sql_name.replacen(' ', &format!("({modifier}) "), 1)
            }
            _ => sql_name.to_owned(),
        })
    }

    /// Returns the OID of the type with this name in SQL or in `pg_type`.
    pub(super) fn type_oid(&self, name: &str) -> Option<Oid> {
        let name = name.trim().to_lowercase();
        if let Some(item) = name.strip_suffix("[]") {
            return self.types[&self.type_oid(item)?]["typarray"].int().filter(|oid| *oid != 0);
        }
        let name = name.trim_start_matches("pg_catalog.").split('(').next()?.trim_end();
        let aliases = [("int4", "int"), ("numeric", "decimal"), ("float8", "float"), ("bpchar", "char")];
        let name = SQL_TYPE_NAMES
            .iter()
            .chain(&aliases)
            .find(|(_, sql)| *sql == name)
            .map_or(name, |(known, _)| known);
        let is_named =
            |row: &ExportedRow| row["typname"].text() == name && row["typnamespace"] == Cell::Int(PG_CATALOG);
        self.types.iter().find(|(_, row)| is_named(row)).map(|(oid, _)| *oid)
    }
}

/// Returns the OIDs of a function's argument types.
pub(super) fn argument_types(function: &ExportedRow) -> impl Iterator<Item = Oid> {
    function["proargtypes"].text().split(' ').filter_map(|oid| oid.parse().ok())
}

pub(super) fn rows(table: &'static ArrowTable) -> impl Iterator<Item = ExportedRow> {
    table.data().iter().flat_map(|batch| {
        let mut rows = vec![ExportedRow::new(); batch.num_rows()];
        for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let cells = Cell::from_array(column).expect("each exported value has a text");
            rows.iter_mut().zip(cells).for_each(|(row, cell)| _ = row.insert(field.name(), cell));
        }
        rows
    })
}
