//! Tests of `klamm doctor`, `top`, `config check`, `completion` and `man`.

use std::fs;

use klamm_testing::TempDir;

use super::{Broker, klamm, run};

#[test]
fn doctor_reports_findings_and_remedies() {
    let (broker, folder) = (Broker::start(), TempDir::new());
    let data = folder.file("data").display().to_string();
    let doctor = |flags: &[&str]| run(klamm().args(["doctor", "--data", &data]).args(flags), b"");
    let (out, err, succeeded) = doctor(&["--listen", &broker.address]);
    assert!(
        succeeded && out.contains("a broker runs there") && out.contains("a synced write in"),
        "{out}{err}"
    );
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0, "it cleans up");
    let (out, err, succeeded) = doctor(&["--listen", "127.0.0.1:0", "--store", "redis://127.0.0.1:1/0"]);
    let bad_line = out.lines().find(|line| line.starts_with("BAD")).expect("the store is not there");
    assert!(!succeeded && bad_line.contains("start the server, or correct the URL"), "{out}{err}");
}

#[test]
fn top_lists_busy_topics_first() {
    let broker = Broker::start();
    broker.run_ok("produce|quiet|-q", "a\n");
    broker.run_ok("produce|busy|-q", "a\n");
    // Keep producing while `top` takes its sample.
    let write = "(while seq 50 | klamm produce busy -q; do sleep 0.1; done) > /dev/null 2>&1 &";
    let (out, err, succeeded) =
        broker.shell(&format!("{write} klamm top --once --every 10; kill $!; wait"), b"");
    let busy = out.lines().position(|line| line.starts_with("busy "));
    let quiet = out.lines().position(|line| line.starts_with("quiet ") && line.ends_with(" 0"));
    assert!(succeeded && busy.is_some() && busy < quiet, "{out}{err}");
}

#[test]
fn config_check_translates_server_properties_to_toml() {
    let folder = TempDir::new();
    let (properties, toml_file) = (folder.file("server.properties"), folder.file("klamm.toml"));
    fs::write(&properties, "listeners=PLAINTEXT://localhost:0\nnum.partitions=7\nnum.io.threads=8\n")
        .unwrap();
    let (out, err, succeeded) = run(klamm().args(["config", "check"]).arg(&properties), b"");
    assert!(succeeded && err == "3 settings: 2 applied, 1 harmless, 0 blocking\n", "{err}");
    fs::write(&toml_file, out).unwrap();
    let (out, err, succeeded) = run(klamm().args(["config", "check", "--config"]).arg(&toml_file), b"");
    assert!(succeeded && out.contains("2 of"), "{err}");
    fs::write(&toml_file, "listen = \"localhost:0\"\nnum.partitoins = 7\n").unwrap();
    let (_, err, succeeded) = run(klamm().args(["config", "check"]).arg(&toml_file), b"");
    assert!(!succeeded && err.contains("unknown configuration key \"num.partitoins\""), "{err}");
}

#[test]
fn generates_completions_and_man_pages() {
    let folder = TempDir::new();
    for shell in ["bash", "zsh", "fish"] {
        let (out, err, succeeded) = run(klamm().args(["completion", shell]), b"");
        assert!(succeeded && out.contains("topic") && out.contains("bootstrap"), "{err}");
    }
    let (_, err, succeeded) = run(klamm().arg("man").arg(folder.path()), b"");
    assert!(succeeded, "{err}");
    let page = fs::read_to_string(folder.file("klamm-group-reset.1")).unwrap();
    assert!(page.contains("\\-\\-execute"), "{page}");
}
