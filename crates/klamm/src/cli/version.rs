//! The text that `klamm --version` prints after the program's name.

use std::sync::LazyLock;

use klamm_model::FormatLevel;

const FEATURES: [(&str, bool); 8] = [
    ("grpc", cfg!(feature = "grpc")),
    ("iceberg", cfg!(feature = "iceberg")),
    ("onnx", cfg!(feature = "onnx")),
    ("planted", cfg!(feature = "planted")),
    ("slatedb", cfg!(feature = "slatedb")),
    ("sql", cfg!(feature = "sql")),
    ("tikv", cfg!(feature = "tikv")),
    ("traces", cfg!(feature = "traces")),
];

/// Returns the version line: the version, followed by the commit, the features and the format levels.
pub(super) fn line() -> &'static str {
    static LINE: LazyLock<String> = LazyLock::new(|| {
        let features: Vec<_> = FEATURES.iter().filter(|(_, is_on)| *is_on).map(|(name, _)| *name).collect();
        let features = if features.is_empty() { "none".to_owned() } else { features.join(", ") };
        let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("BUILD_COMMIT"));
        let (oldest, newest) = (FormatLevel::OLDEST_SERVED.0, FormatLevel::NEWEST.0);
        format!("{version} (commit: {commit}; features: {features}; format levels: {oldest} to {newest})")
    });
    &LINE
}
