//! The layers: which crate may import which, as one table, and a check of it over `cargo metadata`.
//! Invariant: a row allows only rows below it, so there are no cycles. Dev-dependencies are exempt: tests may look up.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::Path,
    process::Command,
};

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand};

/// The folders of `crates/`, from the top down. A crate may import only from its own folder and from later ones.
pub const FOLDERS: &[&str] =
    &["klamm", "server", "tools", "sql", "machines", "schemas", "clients", "storage", "foundation"];

/// The crates that each crate in `crates/` may import, from the top down.
pub const ALLOWED: &[(&str, &[&str])] = &[
    // The binary, and the facade of the library.
    (
        "klamm",
        &[
            "klamm-http-client",
            "klamm-registry-client",
            "klamm-schema",
            "klamm-node",
            "klamm-broker",
            "klamm-apply",
            "klamm-copy",
            "klamm-backup",
            "klamm-api",
            "klamm-sql",
            "klamm-client",
            "klamm-store-raft",
            "klamm-store",
            "klamm-text-files",
            "klamm-tls",
            "klamm-security",
            "klamm-env",
            "klamm-model",
        ],
    ),
    // The broker as a library. It opens the storage backends of a running broker.
    (
        "klamm-node",
        &[
            "klamm-peer",
            "klamm-text-files",
            "klamm-http-client",
            "klamm-registry-client",
            "klamm-net",
            "klamm-grpc",
            "klamm-http",
            "klamm-postgres",
            "klamm-sql",
            "klamm-recovery",
            "klamm-partition",
            "klamm-member",
            "klamm-mirror",
            "klamm-iceberg",
            "klamm-api",
            "klamm-broker",
            "klamm-client",
            "klamm-shard",
            "klamm-group",
            "klamm-cluster",
            "klamm-bearer",
            "klamm-kerberos",
            "klamm-security",
            "klamm-tls",
            "klamm-protocol",
            "klamm-store-blobs",
            "klamm-store-bundles",
            "klamm-store-file",
            "klamm-store-object",
            "klamm-store-postgres",
            "klamm-store-raft",
            "klamm-store-redis",
            "klamm-store-slatedb",
            "klamm-store-tikv",
            "klamm-store",
            "klamm-env",
            "klamm-model",
        ],
    ),
    // Backups and their restore: a client of the brokers, and of the archive's object store.
    (
        "klamm-backup",
        &[
            "klamm-registry-client",
            "klamm-registry",
            "klamm-schema",
            "klamm-client",
            "klamm-store-object",
            "klamm-store",
            "klamm-api",
            "klamm-records",
            "klamm-env",
        ],
    ),
    // Offline repairs: they need all machines, and the carriers that define how segments are stored.
    (
        "klamm-recovery",
        &[
            "klamm-evidence",
            "klamm-store-blobs",
            "klamm-coordinators",
            "klamm-shard",
            "klamm-partition",
            "klamm-group",
            "klamm-transaction",
            "klamm-cluster",
            "klamm-store-file",
            "klamm-store-raft",
            "klamm-machine",
            "klamm-store",
            "klamm-records",
            "klamm-env",
            "klamm-model",
        ],
    ),
    // SQL by PostgreSQL's protocol.
    ("klamm-postgres", &["klamm-sql", "klamm-net", "klamm-broker", "klamm-tls", "klamm-env"]),
    // A door for programs without a Kafka client: a client of the broker's handlers, too.
    ("klamm-grpc", &["klamm-net", "klamm-broker", "klamm-client", "klamm-env"]),
    // A broker's monitoring and administration by HTTP: a client of the broker's handlers.
    (
        "klamm-http",
        &[
            "klamm-apply",
            "klamm-copy",
            "klamm-api",
            "klamm-registry-client",
            "klamm-schema",
            "klamm-sql",
            "klamm-net",
            "klamm-broker",
            "klamm-cluster",
            "klamm-client",
            "klamm-security",
            "klamm-store",
            "klamm-model",
            "klamm-env",
        ],
    ),
    // Copies another cluster into this one: a client of both, with a way into this broker's shards.
    (
        "klamm-mirror",
        &[
            "klamm-api",
            "klamm-registry-client",
            "klamm-broker",
            "klamm-client",
            "klamm-partition",
            "klamm-cluster",
            "klamm-security",
            "klamm-records",
            "klamm-protocol",
            "klamm-env",
            "klamm-model",
        ],
    ),
    // Exports topics to Iceberg tables: a client of the brokers, and of the tables' object store.
    (
        "klamm-iceberg",
        &[
            "klamm-api",
            "klamm-iceberg-format",
            "klamm-registry-client",
            "klamm-schema",
            "klamm-client",
            "klamm-http-client",
            "klamm-store-object",
            "klamm-store",
            "klamm-protocol",
            "klamm-records",
            "klamm-env",
        ],
    ),
    // Brings a cluster to the state that files describe: a client of any broker.
    (
        "klamm-apply",
        &[
            "klamm-registry-client",
            "klamm-schema",
            "klamm-api",
            "klamm-client",
            "klamm-resources",
            "klamm-security",
            "klamm-model",
        ],
    ),
    // Copies ranges of records, and returns dead letters: a client of any broker.
    ("klamm-copy", &["klamm-registry-client", "klamm-schema", "klamm-client"]),
    // Iceberg's file formats, and the conversion of records to rows.
    ("klamm-iceberg-format", &["klamm-debezium", "klamm-schema"]),
    // SQL over topics and tables: a client of any broker.
    (
        "klamm-sql",
        &[
            "klamm-debezium",
            "klamm-registry-client",
            "klamm-schema",
            "klamm-sql-core",
            "klamm-client",
            "klamm-model",
            "klamm-env",
        ],
    ),
    // The part of it that runs in browsers, too.
    ("klamm-sql-core", &["klamm-text-files"]),
    // Bytes to frames and back. Knows no Kafka: the facade joins it to the broker.
    ("klamm-net", &["klamm-env"]),
    // A broker in its cluster: roles, heartbeats, and which shards it serves.
    (
        "klamm-member",
        &[
            "klamm-evidence",
            "klamm-broker",
            "klamm-client",
            "klamm-protocol",
            "klamm-peer",
            "klamm-shard",
            "klamm-group",
            "klamm-cluster",
            "klamm-machine",
            "klamm-store",
            "klamm-env",
            "klamm-model",
        ],
    ),
    // The handlers translate between the protocol and the machines. No stores, no sockets.
    (
        "klamm-broker",
        &[
            "klamm-coordinators",
            "klamm-registry-api",
            "klamm-registry",
            "klamm-schema",
            "klamm-peer",
            "klamm-shard",
            "klamm-partition",
            "klamm-group",
            "klamm-transaction",
            "klamm-cluster",
            "klamm-machine",
            "klamm-api",
            "klamm-bearer",
            "klamm-kerberos",
            "klamm-security",
            "klamm-filter",
            "klamm-regex",
            "klamm-records",
            "klamm-protocol",
            "klamm-env",
            "klamm-model",
        ],
    ),
    // The schema registry's routes, independent of the listener.
    ("klamm-registry-api", &["klamm-registry", "klamm-schema", "klamm-env"]),
    // The messages of the brokers' private APIs, and their clients.
    ("klamm-api", &["klamm-client", "klamm-security", "klamm-env"]),
    // A client of any schema registry.
    (
        "klamm-registry-client",
        &["klamm-client", "klamm-schema", "klamm-http-client", "klamm-tls", "klamm-env"],
    ),
    // Talks to any broker over the wire, so it knows nothing of this one.
    (
        "klamm-client",
        &[
            "klamm-tls",
            "klamm-kerberos",
            "klamm-security",
            "klamm-filter",
            "klamm-records",
            "klamm-protocol",
            "klamm-env",
        ],
    ),
    // The conclusions about journals from the metadata and from end marks.
    ("klamm-evidence", &["klamm-shard", "klamm-cluster", "klamm-store", "klamm-env", "klamm-model"]),
    // The two machines that share the journal of a group shard.
    ("klamm-coordinators", &["klamm-group", "klamm-transaction", "klamm-machine"]),
    // The runtime of machines over a store. Speaks no protocol.
    (
        "klamm-shard",
        &["klamm-partition", "klamm-machine", "klamm-store", "klamm-records", "klamm-env", "klamm-model"],
    ),
    // The machines. They never import each other.
    ("klamm-partition", &["klamm-machine", "klamm-records", "klamm-model"]),
    ("klamm-group", &["klamm-machine", "klamm-model"]),
    ("klamm-transaction", &["klamm-machine", "klamm-model"]),
    ("klamm-cluster", &["klamm-registry", "klamm-machine", "klamm-security", "klamm-model"]),
    // The schema registry's part of the cluster machine.
    ("klamm-registry", &["klamm-machine", "klamm-model"]),
    // The carriers. They never import each other.
    ("klamm-store-blobs", &["klamm-store", "klamm-model"]),
    ("klamm-store-bundles", &["klamm-store", "klamm-env", "klamm-model"]),
    ("klamm-store-file", &["klamm-store", "klamm-env", "klamm-model"]),
    ("klamm-store-slatedb", &["klamm-store-object", "klamm-store-remote", "klamm-store", "klamm-model"]),
    (
        "klamm-store-object",
        &["klamm-store", "klamm-http-client", "klamm-tls", "klamm-text-files", "klamm-env", "klamm-model"],
    ),
    ("klamm-store-postgres", &["klamm-store-remote", "klamm-store", "klamm-tls", "klamm-model"]),
    (
        "klamm-store-raft",
        &["klamm-peer", "klamm-machine", "klamm-store-remote", "klamm-store", "klamm-env", "klamm-model"],
    ),
    ("klamm-store-redis", &["klamm-store-remote", "klamm-store", "klamm-model"]),
    ("klamm-store-tikv", &["klamm-store-remote", "klamm-store", "klamm-env", "klamm-model"]),
    // Calls between brokers. Knows nothing of what they mean.
    ("klamm-peer", &["klamm-machine", "klamm-env", "klamm-model"]),
    // The trait of state machines, and the encoding of their records.
    ("klamm-machine", &["klamm-model"]),
    // How carriers call servers.
    ("klamm-store-remote", &["klamm-store", "klamm-env"]),
    ("klamm-store", &["klamm-model"]),
    // The HTTP client for identity providers, schema registries and the SQL shell.
    ("klamm-http-client", &["klamm-tls", "klamm-env"]),
    // TLS around listeners and connections.
    ("klamm-tls", &["klamm-env"]),
    // Avro, Protobuf and JSON Schema.
    ("klamm-schema", &["klamm-regex"]),
    // Debezium's change events, and the types of Kafka Connect.
    ("klamm-debezium", &[]),
    // Encodings and dialects of CSV and JSON files.
    ("klamm-text-files", &[]),
    // Tokens of identity providers.
    ("klamm-bearer", &[]),
    // SASL GSSAPI, over the system's Kerberos library.
    ("klamm-kerberos", &["klamm-env", "klamm-security"]),
    // Authentication and authorization.
    ("klamm-security", &["klamm-regex"]),
    // Which records a reader wants.
    ("klamm-filter", &["klamm-records"]),
    // The dialects of regular expressions.
    ("klamm-regex", &[]),
    // The ground.
    ("klamm-records", &[]),
    ("klamm-protocol", &[]),
    ("klamm-env", &[]),
    // The rules for resources, which the operator uses too.
    ("klamm-resources", &[]),
    ("klamm-model", &[]),
];

/// Crates that must run anywhere, WebAssembly too, and the same way each time.
pub const PURE: &[&str] = &[
    "klamm-checker",
    "klamm-coordinators",
    "klamm-partition",
    "klamm-group",
    "klamm-transaction",
    "klamm-cluster",
    "klamm-registry",
    "klamm-machine",
    "klamm-security",
    "klamm-filter",
    "klamm-regex",
    "klamm-records",
    "klamm-protocol",
    "klamm-model",
];

/// The crates that a pure crate must not reach through any chain of normal dependencies.
pub const IMPURE: &[&str] = &[
    "tokio",
    "mio",
    "socket2",
    "rustix",
    "libc",
    "nix",
    "getrandom",
    "async-io",
    "polling",
    "rayon",
    "time",
    "klamm-env",
];

/// The platform for which optional edges are counted: a fixed one, so that the check says the same everywhere.
const PLATFORM: &str = "x86_64-unknown-linux-gnu";

/// The dependency graph that the check examines.
#[derive(Debug, Default)]
pub struct Graph {
    /// The workspace's crates and their folders, relative to the root.
    pub members: BTreeMap<String, String>,
    /// Normal and build dependencies of members, normal ones of all others, by name.
    pub edges: BTreeMap<String, BTreeSet<String>>,
    /// The crates that each pure crate links when it is built alone. The edges are of all members together, dev-dependencies too,
    /// and so have features that nobody asked for in that crate.
    pub linked: BTreeMap<String, BTreeSet<String>>,
}

/// An edge that must not be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The chain of crates, from the one at fault.
    pub edge: Vec<String>,
    /// The file to change.
    pub file: String,
    /// Advice on how to fix it.
    pub remedy: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}\n  {}", self.file, self.edge.join(" -> "), self.remedy)
    }
}

/// Checks the workspace at `root`.
pub fn run(root: &Path) -> Result<String, String> {
    let graph = Graph::read(root)?;
    let violations = check(&graph);
    if violations.is_empty() {
        return Ok(format!("the layers hold: {} crates", ALLOWED.len()));
    }
    Err(violations.iter().map(Violation::to_string).collect::<Vec<_>>().join("\n"))
}

/// All violations, in the order of the table.
pub fn check(graph: &Graph) -> Vec<Violation> {
    let mut found = Vec::new();
    let rows: BTreeMap<_, _> = ALLOWED.iter().copied().collect();
    for (name, folder) in graph.members.iter().filter(|(_, folder)| folder.starts_with("crates/")) {
        let violation = |edge: &[&String], remedy| Violation {
            edge: edge.iter().map(|name| (*name).clone()).collect(),
            file: format!("{folder}/Cargo.toml"),
            remedy,
        };
        let Some(allowed) = rows.get(name.as_str()) else {
            found.push(violation(
                &[name],
                format!("{name} is in no layer; give it a row in xtask/src/layers.rs"),
            ));
            continue;
        };
        for to in graph.of(name).filter(|to| graph.members.contains_key(*to)) {
            if !allowed.contains(&to.as_str()) {
                found.push(violation(&[name, to], remedy(graph, name, to, allowed)));
            }
        }
        if PURE.contains(&name.as_str())
            && let Some(chain) = graph.chain(name, IMPURE)
        {
            let last = chain.last().expect("a chain has an end");
            let remedy = format!(
                "{name} must run without an operating system; drop {}, or its feature that brings {last}",
                chain[1]
            );
            found.push(violation(&chain.iter().collect::<Vec<_>>(), remedy));
        }
    }
    found
}

fn remedy(graph: &Graph, from: &str, to: &str, allowed: &[&str]) -> String {
    let place = |name| ALLOWED.iter().position(|(row, _)| *row == name);
    let list = if allowed.is_empty() { "nothing".to_owned() } else { allowed.join(", ") };
    let why = match (place(from), place(to)) {
        (_, None) => format!("{to} ({}) is a tool on the side; move what is needed", graph.members[to]),
        (Some(from), Some(to)) if to <= from => {
            "imports point down only; move the code down, or hand it in from above \
             (a trait, a closure, a value)"
                .to_owned()
        }
        _ => "go through the layer between, or change the table and design's Layers together".to_owned(),
    };
    format!("{from} may import {list}. {why}")
}

impl Graph {
    /// Reads `cargo metadata` of the workspace at `root`.
    pub fn read(root: &Path) -> Result<Self, String> {
        let mut graph = Self::of_metadata(&metadata(root, &["--filter-platform", PLATFORM])?);
        for name in PURE.iter().filter(|name| graph.members.contains_key(**name)) {
            graph.linked.insert((*name).to_owned(), linked(root, name)?);
        }
        Ok(graph)
    }

    /// Reads only the members and the imports that they declare, which needs no resolution of dependencies.
    pub fn read_members(root: &Path) -> Result<Self, String> {
        Ok(Self::of_metadata(&metadata(root, &["--no-deps"])?))
    }

    fn of_metadata(metadata: &Metadata) -> Self {
        let names: BTreeMap<_, _> = metadata.packages.iter().map(|p| (&p.id, p.name.to_string())).collect();
        let mut graph = Self::default();
        for package in metadata.workspace_packages() {
            let folder = package.manifest_path.parent().expect("a manifest lies in a folder");
            let folder = folder.strip_prefix(&metadata.workspace_root).unwrap_or(folder);
            graph.members.insert(package.name.to_string(), folder.to_string());
            // Declared, not resolved: an optional import is an import.
            let declared = package.dependencies.iter().filter(|d| d.kind != DependencyKind::Development);
            graph.edges.insert(package.name.to_string(), declared.map(|d| d.name.clone()).collect());
        }
        for node in metadata.resolve.iter().flat_map(|resolve| &resolve.nodes) {
            let normal = |kind: &cargo_metadata::DepKindInfo| kind.kind == DependencyKind::Normal;
            let deps = node.deps.iter().filter(|dep| dep.dep_kinds.iter().any(normal));
            let edges = graph.edges.entry(names[&node.id].clone()).or_default();
            edges.extend(deps.map(|dep| names[&dep.pkg].clone()));
        }
        graph
    }

    fn of(&self, name: &str) -> impl Iterator<Item = &String> {
        self.edges.get(name).into_iter().flatten()
    }

    /// The shortest chain from `from` to any of `to`.
    fn chain(&self, from: &str, to: &[&str]) -> Option<Vec<String>> {
        let linked = self.linked.get(from);
        let mut seen = BTreeSet::from([from.to_owned()]);
        let mut paths = std::collections::VecDeque::from([vec![from.to_owned()]]);
        while let Some(path) = paths.pop_front() {
            for next in self.of(path.last().expect("paths have an end")) {
                if linked.is_none_or(|linked| linked.contains(next)) && seen.insert(next.clone()) {
                    let longer = [&path[..], std::slice::from_ref(next)].concat();
                    if to.contains(&next.as_str()) {
                        return Some(longer);
                    }
                    paths.push_back(longer);
                }
            }
        }
        None
    }
}

fn metadata(root: &Path, options: &[&str]) -> Result<Metadata, String> {
    MetadataCommand::new()
        .manifest_path(root.join("Cargo.toml"))
        .other_options(options.iter().map(ToString::to_string).collect::<Vec<_>>())
        .exec()
        .map_err(|error| format!("cargo metadata: {error}"))
}

/// The names of all that `package` links when it is built alone.
fn linked(root: &Path, package: &str) -> Result<BTreeSet<String>, String> {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let output = Command::new(cargo)
        .current_dir(root)
        .args(["tree", "-p", package, "-e", "normal", "--target", PLATFORM, "--prefix", "none"])
        .output()
        .map_err(|error| format!("cargo tree: {error}"))?;
    if !output.status.success() {
        return Err(format!("cargo tree -p {package}: {}", String::from_utf8_lossy(&output.stderr)));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect())
}
