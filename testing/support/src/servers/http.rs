//! The common parts of object servers: they speak HTTP, and each has a bucket, `klamm`.

use std::{collections::BTreeMap, env, path::PathBuf, process::Command};

use super::PASSWORD;

pub(super) const S3_USER: &str = "klamm";

/// Sends a request without a body, and succeeds unless the server refuses or fails. "Conflict" means that it was done before.
const PROBE: &str = r#"
exec 3<> "/dev/tcp/127.0.0.1/$1"
printf '%s HTTP/1.1\r\nHost: 127.0.0.1:%s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n' "$2" "$1" >&3
read -r _ status _ <&3
[[ $status == 2* || $status == 409 ]]
"#;

/// The variables of the environment with which clients may use these servers.
pub fn environment() -> BTreeMap<String, String> {
    let variables = [
        ("AWS_ACCESS_KEY_ID", S3_USER),
        ("AWS_SECRET_ACCESS_KEY", PASSWORD),
        ("AZURE_STORAGE_ACCOUNT_NAME", "devstoreaccount1"),
        // Every emulator has this one.
        (
            "AZURE_STORAGE_ACCOUNT_KEY",
            "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==",
        ),
        ("STORAGE_EMULATOR_HOST", "127.0.0.1"),
    ];
    variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// The URL of the bucket on an S3 server.
pub(super) fn s3_url(port: u16, is_secure: bool) -> String {
    let scheme = if is_secure { "https" } else { "http" };
    format!("s3://klamm?region=eu-central-1&endpoint={scheme}://127.0.0.1:{port}")
}

/// The command that sends a request.
pub(super) fn probe(port: u16, request: &str) -> Command {
    let mut bash = Command::new("bash");
    bash.args(["-ec", PROBE, "ask", &port.to_string(), request]);
    bash
}

/// A program that `testing/conformance/setup` installed.
pub fn installed(name: &str, program: &str) -> Result<PathBuf, String> {
    let own = env::var_os("KLAMM_CACHE").map(PathBuf::from);
    let cache =
        own.unwrap_or_else(|| PathBuf::from(env::var_os("HOME").unwrap_or_default()).join(".cache/klamm"));
    let path = cache.join(name).join(program);
    if path.exists() {
        Ok(path)
    } else {
        Err(format!("{name} is not installed (testing/conformance/setup {name})"))
    }
}
