//! Generates the misconfigurations of a healthy cluster's stores. Each is refused, and the correct configuration then reads every record.

use std::path::{Path, PathBuf};

use klamm_testing::{TempDir, not_run};

use super::{
    Servers,
    accidents::{check_all_records, entries, fill, prefix, refusal, start_s3},
};
use crate::common::stores::{start_over, start_over_with};

type Stores = [String; 3];

/// Each setting is omitted, mistyped, replaced by each other store of both clusters, and swapped with another setting.
fn misconfigurations(own: &Stores, foreign: &Stores, unused: &Stores) -> Vec<Stores> {
    let mut all = Vec::new();
    for role in 0..3 {
        for store in [&String::new(), &unused[role]].into_iter().chain(own).chain(foreign) {
            let mut wrong = own.clone();
            wrong[role].clone_from(store);
            all.push(wrong);
        }
        let mut swapped = own.clone();
        swapped.swap(role, (role + 1) % 3);
        all.push(swapped);
    }
    all.retain(|stores| stores != own);
    all
}

fn check_layout(kinds: [&'static str; 3]) {
    let (mut servers, folders) = (Servers::default(), [(); 9].map(|()| TempDir::new()));
    let urls: Result<Vec<_>, _> = (0..9).map(|row| servers.url(kinds[row % 3], row, &folders[row])).collect();
    let urls = match urls {
        Ok(urls) => urls,
        Err(reason) => return not_run(&reason),
    };
    let [own, foreign, unused] = urls.as_chunks().0 else { unreachable!() };
    drop((fill(own), fill(foreign)));
    for wrong in misconfigurations(own, foreign, unused) {
        let message = refusal(&wrong);
        let names_setting =
            ["store.meta", "store.log", "store.index", "/data"].iter().any(|key| message.contains(key));
        assert!(names_setting, "{wrong:?}: {message}");
        check_all_records(&start_over(own).unwrap_or_else(|reason| panic!("after {wrong:?}: {reason}")));
    }
    check_all_records(&start_over(foreign).unwrap());
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn wrong_remote_stores_are_refused() {
    check_layout(["redis", "s3", "postgres"]);
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn wrong_directories_are_refused() {
    check_layout(["file", "file", "redis"]);
}

fn files(folder: &Path) -> Vec<PathBuf> {
    entries(folder)
        .into_iter()
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .collect()
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn refused_brokers_write_nothing() {
    let Some(server) = start_s3() else { return };
    let [own, foreign, unused] = ["own", "foreign", "unused"]
        .map(|cluster| ["meta", "log", "index"].map(|role| prefix(&server, &format!("{cluster}-{role}"))));
    fill(&own).stop();
    fill(&foreign).stop();
    let before = files(&server.bucket_folder());
    for wrong in misconfigurations(&own, &foreign, &unused) {
        let message = refusal(&wrong);
        assert!(files(&server.bucket_folder()) == before, "{wrong:?}: {message}");
    }
}

/// Releases before 0.1.4 wrote no labels.
#[test]
#[ignore = "needs an object store: ./test main"]
fn unlabelled_store_with_data_is_not_taken_for_a_new_one() {
    let Some(server) = start_s3() else { return };
    let own = ["meta", "log", "log"].map(|name| prefix(&server, name));
    fill(&own).stop();
    std::fs::remove_dir_all(server.bucket_folder().join("log/blob/cluster-label")).unwrap();
    assert!(refusal(&[String::new(), own[1].clone(), String::new()]).contains("has the data of a cluster"));
    assert!(refusal(&own).contains("store.replace=log-object"));
    start_over_with(&own, &["-c", "store.replace=log-object"]).unwrap().stop();
    check_all_records(&start_over(&own).unwrap());
}
