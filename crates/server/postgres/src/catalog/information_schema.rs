//! The views of `information_schema`, with PostgreSQL's columns and values. As there, they omit materialized views.

use klamm_sql::CATALOG;

use super::{
    builtin::BUILTIN,
    cell::Cell,
    snapshot::{Class, ClassKind, Column, OWNER_NAME, Snapshot, TEMPORARY},
    table::{Row, RowSource, SystemTable, row},
};

const CONSTRAINT: &str = "constraint_catalog constraint_schema constraint_name";
const TABLE: &str = "table_catalog table_schema table_name";
const LENGTHS: &str = "character_maximum_length:int character_octet_length:int";
const PRECISIONS: &str = "numeric_precision:int numeric_precision_radix:int numeric_scale:int datetime_precision:int interval_type interval_precision:int";
const COLLATION: &str = "character_set_catalog character_set_schema character_set_name collation_catalog collation_schema collation_name";
const SCOPE: &str = "scope_catalog scope_schema scope_name maximum_cardinality:int dtd_identifier";
const GRANT: &[&str] = &["grantor grantee", TABLE, "privilege_type is_grantable with_hierarchy"];

/// Each view's name, columns and rows.
const VIEWS: [(&str, &[&str], RowSource); 15] = [
    (
        "schemata",
        &[
            "catalog_name schema_name schema_owner default_character_set_catalog default_character_set_schema default_character_set_name sql_path",
        ],
        |snapshot| {
            snapshot
                .namespaces()
                .map(|(_, name)| row![catalog_name = CATALOG, schema_name = name, schema_owner = OWNER_NAME])
                .collect()
        },
    ),
    (
        "tables",
        &[
            TABLE,
            "table_type self_referencing_column_name reference_generation user_defined_type_catalog user_defined_type_schema \
             user_defined_type_name is_insertable_into is_typed commit_action",
        ],
        tables,
    ),
    (
        "columns",
        &[
            TABLE,
            "column_name ordinal_position:int column_default is_nullable data_type",
            LENGTHS,
            PRECISIONS,
            COLLATION,
            "domain_catalog domain_schema domain_name udt_catalog udt_schema udt_name",
            SCOPE,
            "is_self_referencing is_identity identity_generation identity_start identity_increment identity_maximum identity_minimum \
             identity_cycle is_generated generation_expression is_updatable",
        ],
        columns,
    ),
    (
        "views",
        &[
            TABLE,
            "view_definition check_option is_updatable is_insertable_into is_trigger_updatable is_trigger_deletable is_trigger_insertable_into",
        ],
        views,
    ),
    ("view_table_usage", &["view_catalog view_schema view_name", TABLE], view_sources),
    (
        "table_constraints",
        &[CONSTRAINT, TABLE, "constraint_type is_deferrable initially_deferred enforced nulls_distinct"],
        constraints,
    ),
    ("check_constraints", &[CONSTRAINT, "check_clause"], checks),
    (
        "key_column_usage",
        &[CONSTRAINT, TABLE, "column_name ordinal_position:int position_in_unique_constraint:int"],
        |snapshot| key_columns(snapshot, |position| row![ordinal_position = position]),
    ),
    ("constraint_column_usage", &[TABLE, "column_name", CONSTRAINT], |snapshot| {
        key_columns(snapshot, |_| Vec::new())
    }),
    ("table_privileges", GRANT, grants),
    ("role_table_grants", GRANT, grants),
    (
        "referential_constraints",
        &[
            CONSTRAINT,
            "unique_constraint_catalog unique_constraint_schema unique_constraint_name match_option update_rule delete_rule",
        ],
        |_| Vec::new(),
    ),
    (
        "sequences",
        &[
            "sequence_catalog sequence_schema sequence_name data_type numeric_precision:int numeric_precision_radix:int numeric_scale:int \
           start_value minimum_value maximum_value increment cycle_option",
        ],
        |_| Vec::new(),
    ),
    (
        "triggers",
        &[
            "trigger_catalog trigger_schema trigger_name event_manipulation event_object_catalog event_object_schema event_object_table \
           action_order:int action_condition action_statement action_orientation action_timing action_reference_old_table \
           action_reference_new_table action_reference_old_row action_reference_new_row created:time",
        ],
        |_| Vec::new(),
    ),
    ("information_schema_catalog_name", &["catalog_name"], |_| vec![row![catalog_name = CATALOG]]),
];

pub(super) fn all() -> impl Iterator<Item = SystemTable> {
    VIEWS.into_iter().map(|(name, columns, rows)| {
        SystemTable::declared(BUILTIN.information_schema, name, &columns.join(" "), rows)
    })
}

fn yes_or_no(value: bool) -> &'static str {
    if value { "YES" } else { "NO" }
}

fn with_table(table: &Class, row: Row) -> Row {
    [row![table_catalog = CATALOG, table_schema = table.schema(), table_name = &table.name], row].concat()
}

fn with_constraint(table: &Class, name: &str, row: Row) -> Row {
    [row![constraint_catalog = CATALOG, constraint_schema = table.schema(), constraint_name = name], row]
        .concat()
}

fn tables_and_views(snapshot: &Snapshot) -> impl Iterator<Item = &Class> {
    snapshot.classes().filter(|class| matches!(class.letter(), "r" | "v"))
}

fn tables(snapshot: &Snapshot) -> Vec<Row> {
    let rows = tables_and_views(snapshot).map(|table| {
        let table_type = match (table.letter(), table.namespace) {
            ("v", _) => "VIEW",
            (_, TEMPORARY) => "LOCAL TEMPORARY",
            _ => "BASE TABLE",
        };
        let takes_inserts = matches!(table.kind, ClassKind::Table { takes_inserts: true, .. });
        with_table(
            table,
            row![table_type = table_type, is_insertable_into = yes_or_no(takes_inserts), is_typed = "NO"],
        )
    });
    rows.collect()
}

fn columns(snapshot: &Snapshot) -> Vec<Row> {
    let mut rows = Vec::new();
    for table in tables_and_views(snapshot) {
        for (number, column) in table.numbered_columns() {
            let row = row![
                column_name = &column.name,
                ordinal_position = number,
                column_default = column.default.as_ref().map(|(_, sql)| sql),
                is_nullable = yes_or_no(!column.is_required),
                dtd_identifier = number.to_string(),
                is_self_referencing = "NO",
                is_identity = "NO",
                identity_cycle = "NO",
                is_generated = "NEVER",
                is_updatable = yes_or_no(matches!(table.kind, ClassKind::Table { takes_updates: true, .. })),
            ];
            rows.push(with_table(table, [row, type_properties(column)].concat()));
        }
    }
    rows
}

fn type_properties(column: &Column) -> Row {
    let pg_type = &BUILTIN.types[&column.type_oid];
    let (name, digits) = (pg_type["typname"].text(), (column.modifier >= 4).then_some(column.modifier - 4));
    let sizes = match name {
        "int2" | "int4" | "int8" => {
            row![
                numeric_precision = pg_type["typlen"].int().map(|bytes| bytes * 8),
                numeric_precision_radix = 2,
                numeric_scale = 0
            ]
        }
        "float4" => row![numeric_precision = 24, numeric_precision_radix = 2],
        "float8" => row![numeric_precision = 53, numeric_precision_radix = 2],
        "numeric" => row![
            numeric_precision = digits.map(|digits| digits >> 16),
            numeric_precision_radix = 10,
            numeric_scale = digits.map(|digits| digits & 0xffff),
        ],
        "text" => row![character_octet_length = 1 << 30],
        "date" => row![datetime_precision = 0],
        "time" | "timestamp" | "timestamptz" | "interval" => row![datetime_precision = 6],
        _ => Vec::new(),
    };
    let data_type = match pg_type["typcategory"].text() {
        "A" => Cell::from("ARRAY"),
        _ => BUILTIN.format_type(column.type_oid, -1).into(),
    };
    [row![data_type = data_type, udt_catalog = CATALOG, udt_schema = "pg_catalog", udt_name = name], sizes]
        .concat()
}

fn views(snapshot: &Snapshot) -> Vec<Row> {
    let rows = snapshot.classes().filter(|class| class.letter() == "v").map(|view| {
        let row = row![
            view_definition = view.definition(),
            check_option = "NONE",
            is_updatable = "NO",
            is_insertable_into = "NO",
            is_trigger_updatable = "NO",
            is_trigger_deletable = "NO",
            is_trigger_insertable_into = "NO",
        ];
        with_table(view, row)
    });
    rows.collect()
}

fn view_sources(snapshot: &Snapshot) -> Vec<Row> {
    let rows = snapshot.classes().filter(|class| class.letter() == "v").flat_map(|view| {
        let sources = snapshot.sources(view).filter(|source| source.letter() != "m");
        sources.map(|source| {
            with_table(
                source,
                row![view_catalog = CATALOG, view_schema = view.schema(), view_name = &view.name],
            )
        })
    });
    rows.collect()
}

/// Returns each `NOT NULL` column with its table, and with the name of the `CHECK` constraint that PostgreSQL shows for it.
fn required_columns(snapshot: &Snapshot) -> impl Iterator<Item = (&Class, &Column, String)> {
    snapshot.classes().flat_map(|table| {
        let required = table.numbered_columns().filter(|(_, column)| column.is_required);
        required.map(move |(number, column)| {
            (table, column, format!("{}_{}_{number}_not_null", table.namespace, table.oid))
        })
    })
}

fn constraints(snapshot: &Snapshot) -> Vec<Row> {
    let keys = snapshot.primary_keys().map(|(key, _, table)| (table, key.name.clone(), "PRIMARY KEY"));
    let checks = required_columns(snapshot).map(|(table, _, name)| (table, name, "CHECK"));
    let rows = keys.chain(checks).map(|(table, name, kind)| {
        let row =
            row![constraint_type = kind, is_deferrable = "NO", initially_deferred = "NO", enforced = "YES"];
        with_constraint(table, &name, with_table(table, row))
    });
    rows.collect()
}

fn checks(snapshot: &Snapshot) -> Vec<Row> {
    let rows = required_columns(snapshot).map(|(table, column, name)| {
        with_constraint(table, &name, row![check_clause = format!("{} IS NOT NULL", column.name)])
    });
    rows.collect()
}

/// Lists the columns of the primary keys. `more` returns further values from a column's position in its key.
fn key_columns(snapshot: &Snapshot, more: fn(i64) -> Row) -> Vec<Row> {
    let rows = snapshot.primary_keys().flat_map(|(key, _, table)| {
        key.numbered_columns().map(move |(position, column)| {
            with_constraint(
                table,
                &key.name,
                with_table(table, [row![column_name = &column.name], more(position)].concat()),
            )
        })
    });
    rows.collect()
}

fn grants(snapshot: &Snapshot) -> Vec<Row> {
    let rows = tables_and_views(snapshot).flat_map(|table| {
        table.privileges.iter().map(move |privilege| {
            let row = row![
                grantor = OWNER_NAME,
                grantee = &snapshot.login.user,
                privilege_type = *privilege,
                is_grantable = "NO",
                with_hierarchy = yes_or_no(*privilege == "SELECT"),
            ];
            with_table(table, row)
        })
    });
    rows.collect()
}
