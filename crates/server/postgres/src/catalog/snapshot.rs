//! The relations that one statement may describe, as PostgreSQL's catalog sees them: each table, view and index is a class with an OID.
//!
//! Contract: an OID is a hash of the object's name, so it is the same in every statement, connection and broker. Only the later of two
//! names with the same hash gets another one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use datafusion::arrow::datatypes::{DataType, Field};
use klamm_sql::{Access, Relation};

use super::builtin::{BUILTIN, OWNER, Oid, PG_CATALOG, PUBLIC};
use crate::types;

/// The name of the role that owns all objects. Klamm's tables have ACLs, and no owners.
pub(super) const OWNER_NAME: &str = "klamm";
pub(super) const DATABASE: Oid = 16_384;
const USER: Oid = 16_385;
/// The schema of the session's temporary tables.
pub(super) const TEMPORARY: Oid = 16_386;
/// The OIDs of users' objects. They fit the 32-bit integers of the system tables.
const OBJECT_OIDS: std::ops::Range<Oid> = 20_000..i32::MAX as Oid;

/// The privileges that a user can have, each with its letter in an ACL, in the order in which PostgreSQL lists them.
pub(super) const PRIVILEGES: [(&str, char); 4] =
    [("INSERT", 'a'), ("SELECT", 'r'), ("UPDATE", 'w'), ("DELETE", 'd')];

/// The facts that hold for a whole connection.
#[derive(Debug)]
pub(super) struct Login {
    pub(super) user: String,
    /// The names of the session's functions.
    pub(super) functions: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) login: Arc<Login>,
    pub(super) classes: BTreeMap<Oid, Arc<Class>>,
}

/// A row of `pg_class`.
#[derive(Debug)]
pub(super) struct Class {
    pub(super) oid: Oid,
    /// The OID of the object that comes with the class: a view's rule, or a primary key's constraint.
    pub(super) companion: Oid,
    pub(super) namespace: Oid,
    pub(super) name: String,
    pub(super) kind: ClassKind,
    pub(super) columns: Vec<Column>,
    /// The names of the caller's [`PRIVILEGES`].
    pub(super) privileges: Vec<&'static str>,
}

#[derive(Debug)]
pub(super) enum ClassKind {
    Table { takes_inserts: bool, takes_updates: bool, has_index: bool },
    View { is_materialized: bool, query: Option<String>, sources: Vec<String> },
    Index(Index),
}

#[derive(Debug)]
pub(super) struct Index {
    pub(super) table: Oid,
    pub(super) is_primary: bool,
    /// The numbers of its columns in the table.
    pub(super) keys: Vec<i64>,
}

#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) type_oid: Oid,
    pub(super) modifier: i64,
    pub(super) is_required: bool,
    /// The OID and the SQL text of the default.
    pub(super) default: Option<(Oid, String)>,
}

impl Column {
    pub(super) fn new(field: &Field) -> Self {
        Self {
            name: field.name().clone(),
            type_oid: types::wire_type(field.data_type()).oid().into(),
            modifier: types::modifier(field.data_type()).into(),
            is_required: false,
            default: None,
        }
    }
}

impl Class {
    /// Returns `pg_class.relkind`.
    pub(super) fn letter(&self) -> &'static str {
        match self.kind {
            ClassKind::Table { .. } => "r",
            ClassKind::View { is_materialized: false, .. } => "v",
            ClassKind::View { is_materialized: true, .. } => "m",
            ClassKind::Index(_) => "i",
        }
    }

    pub(super) fn schema(&self) -> &'static str {
        namespace_name(self.namespace).unwrap_or_default()
    }

    pub(super) fn has_index(&self) -> bool {
        matches!(self.kind, ClassKind::Table { has_index: true, .. })
    }

    /// Returns a view's query in the form of `pg_get_viewdef`, which starts with a space and ends with a semicolon.
    pub(super) fn definition(&self) -> Option<String> {
        let ClassKind::View { query, .. } = &self.kind else { return None };
        query.as_ref().map(|query| format!(" {query};"))
    }

    /// Returns the columns with their numbers, which start at 1.
    pub(super) fn numbered_columns(&self) -> impl Iterator<Item = (i64, &Column)> {
        (1..).zip(&self.columns)
    }

    /// Returns the names of the columns as SQL text, such as `b, "A"`.
    pub(super) fn column_list(&self) -> String {
        self.columns.iter().map(|column| BUILTIN.quote(&column.name)).collect::<Vec<_>>().join(", ")
    }
}

fn all_namespaces() -> [(Oid, &'static str); 4] {
    [
        (PG_CATALOG, "pg_catalog"),
        (PUBLIC, "public"),
        (BUILTIN.information_schema, "information_schema"),
        (TEMPORARY, "pg_temp_1"),
    ]
}

pub(super) fn namespace_name(oid: Oid) -> Option<&'static str> {
    all_namespaces().into_iter().find(|(known, _)| *known == oid).map(|(_, name)| name)
}

impl Snapshot {
    pub(super) fn new(login: Arc<Login>, system: &[Arc<Class>], relations: &[Relation]) -> Self {
        let mut oids = OidAllocator::default();
        let of_users = relations.iter().flat_map(|relation| classes_of(relation, &mut oids)).map(Arc::new);
        Self {
            login,
            classes: system.iter().cloned().chain(of_users).map(|class| (class.oid, class)).collect(),
        }
    }

    /// Returns the schemas. That of temporary tables exists only while there are any.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = (Oid, &'static str)> {
        let is_used = |oid| self.classes().any(|class| class.namespace == oid);
        all_namespaces().into_iter().filter(move |(oid, _)| *oid != TEMPORARY || is_used(*oid))
    }

    pub(super) fn classes(&self) -> impl Iterator<Item = &Class> {
        self.classes.values().map(Arc::as_ref)
    }

    pub(super) fn class(&self, oid: Oid) -> Option<&Class> {
        self.classes.get(&oid).map(Arc::as_ref)
    }

    /// Finds a class in a schema, or else in the search path. An index may have the name of a table, which then takes precedence.
    pub(super) fn find(&self, schema: Option<&str>, name: &str) -> Option<&Class> {
        let is_in_schema = |class: &&Class| match schema {
            Some(schema) => class.schema() == schema,
            None => class.namespace != BUILTIN.information_schema,
        };
        let found = self.classes().filter(|class| class.name == name).filter(is_in_schema);
        found.min_by_key(|class| (class.namespace == PUBLIC, class.letter() == "i"))
    }

    /// Returns each index with its table.
    pub(super) fn indexes(&self) -> impl Iterator<Item = (&Class, &Index, &Class)> {
        self.classes().filter_map(|class| match &class.kind {
            ClassKind::Index(index) => Some((class, index, self.class(index.table)?)),
            _ => None,
        })
    }

    pub(super) fn primary_keys(&self) -> impl Iterator<Item = (&Class, &Index, &Class)> {
        self.indexes().filter(|(_, index, _)| index.is_primary)
    }

    /// Returns the relations that a view reads, as far as the caller may describe them.
    pub(super) fn sources<'a>(&'a self, view: &'a Class) -> impl Iterator<Item = &'a Class> {
        let names = if let ClassKind::View { sources, .. } = &view.kind { &sources[..] } else { &[] };
        names
            .iter()
            .filter_map(|name| self.find(Some("public"), name))
            .filter(|source| source.letter() != "i")
    }

    /// Returns the statement that creates an index. `is_pretty` omits the table's schema.
    pub(super) fn index_definition(&self, class: &Class, is_pretty: bool) -> Option<String> {
        let ClassKind::Index(index) = &class.kind else { return None };
        Some(format!(
            "CREATE {}INDEX {} ON {}{} USING btree ({})",
            if index.is_primary { "UNIQUE " } else { "" },
            BUILTIN.quote(&class.name),
            if is_pretty { String::new() } else { format!("{}.", class.schema()) },
            BUILTIN.quote(&self.class(index.table)?.name),
            class.column_list()
        ))
    }

    /// Returns the owner and the caller. Other users are not listed, because the caller may have no right to know them.
    pub(super) fn roles(&self) -> impl Iterator<Item = (Oid, &str)> {
        let user = (self.login.user != OWNER_NAME).then_some((USER, &*self.login.user));
        [(OWNER, OWNER_NAME)].into_iter().chain(user)
    }
}

/// Returns the class of a relation, and those of its indexes.
fn classes_of(relation: &Relation, oids: &mut OidAllocator) -> Vec<Class> {
    let (name, namespace) = (&relation.name, if relation.is_temporary { TEMPORARY } else { PUBLIC });
    let is_view = relation.is_plain_view() || relation.is_materialized_view();
    let column = |field: &Arc<Field>| {
        let default = relation.defaults.get(field.name());
        Column {
            is_required: !field.is_nullable() && !is_view,
            default: default.map(|sql| {
                (oids.allocate(&[name, "default", field.name()]), typed_default(sql, field.data_type()))
            }),
            ..Column::new(field)
        }
    };
    let columns: Vec<_> = relation.columns.iter().map(column).collect();
    let primary =
        (!relation.primary_key.is_empty()).then(|| (format!("{name}_pkey"), &relation.primary_key, true));
    let secondary = relation.indexes.iter().map(|(name, keys)| (name.clone(), keys, false));
    let (oid, mut classes) = (oids.allocate(&[name]), Vec::new());
    for (index, keys, is_primary) in primary.into_iter().chain(secondary) {
        let positions =
            || keys.iter().filter_map(|key| columns.iter().position(|column| column.name == *key));
        classes.push(Class {
            oid: oids.allocate(&[name, "index", &index]),
            companion: oids.allocate(&[name, "constraint", &index]),
            namespace,
            name: index,
            kind: ClassKind::Index(Index {
                table: oid,
                is_primary,
                keys: positions().map(|at| at as i64 + 1).collect(),
            }),
            columns: positions().map(|at| Column::new(&relation.columns[at])).collect(),
            privileges: Vec::new(),
        });
    }
    let (takes_inserts, takes_updates) = (relation.takes_inserts(), relation.takes_updates());
    let (may_read, may_write) =
        (relation.rights.contains(&Access::Read), relation.rights.contains(&Access::Write));
    let is_granted = |privilege: &&str| match *privilege {
        "SELECT" => may_read,
        "INSERT" => may_write && takes_inserts,
        _ => may_read && may_write && takes_updates,
    };
    let kind = match is_view {
        true => ClassKind::View {
            is_materialized: relation.is_materialized_view(),
            query: relation.query.clone(),
            sources: relation.sources.clone(),
        },
        false => ClassKind::Table { takes_inserts, takes_updates, has_index: !classes.is_empty() },
    };
    let privileges = PRIVILEGES.map(|(name, _)| name).into_iter().filter(is_granted).collect();
    let companion = oids.allocate(&[name, "rule"]);
    classes.push(Class { oid, companion, namespace, name: name.clone(), kind, columns, privileges });
    classes
}

/// Appends the cast that PostgreSQL shows after a text literal.
fn typed_default(sql: &str, data_type: &DataType) -> String {
    let inner = sql.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    let is_literal = inner.is_some_and(|inner| !inner.replace("''", "").contains('\''));
    if is_literal && data_type.is_string() { format!("{sql}::text") } else { sql.to_owned() }
}

#[derive(Default)]
struct OidAllocator(BTreeSet<Oid>);

impl OidAllocator {
    /// Returns an unused OID for the object with this path of names. The hash is FNV-1a, which is the same in every release.
    fn allocate(&mut self, path: &[&str]) -> Oid {
        let bytes = path.iter().flat_map(|name| name.bytes().chain([0]));
        let hash =
            bytes.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        let candidates =
            (Oid::from(hash)..).map(|hash| OBJECT_OIDS.start + hash % (OBJECT_OIDS.end - OBJECT_OIDS.start));
        candidates.into_iter().find(|oid| self.0.insert(*oid)).expect("there are more OIDs than objects")
    }
}

#[cfg(test)]
#[test]
fn colliding_names_get_distinct_oids() {
    let mut oids = OidAllocator::default();
    let first = oids.allocate(&["orders"]);
    assert_eq!(
        [oids.allocate(&["orders"]), OidAllocator::default().allocate(&["orders"])],
        [first + 1, first]
    );
}
