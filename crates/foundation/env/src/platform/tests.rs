//! Tests of every platform that works on this system. The tests of `os_disk`, `range_reader` and `output` also run on each.

use std::{fs::File, io};

use rustix::process::Rlimit;

use super::{ALL, NATIVE, Platform as _, portable::Portable};

#[test]
fn usage_agrees_between_platforms() {
    // The CPU time must be above zero, or a wrong unit would pass.
    assert!((0..10_000_000).any(|_| NATIVE.process_usage().cpu_s >= 0.03));
    for platform in ALL {
        let [before, usage, after] = [NATIVE, platform, NATIVE].map(|each| each.process_usage());
        assert!(
            (before.cpu_s - 0.011..after.cpu_s + 0.011).contains(&usage.cpu_s),
            "{platform:?}: {usage:?}"
        );
        assert!((100_000..4 << 30).contains(&usage.resident_bytes), "{platform:?}: {usage:?}");
        assert!(usage.open_files > 2, "{platform:?}: {usage:?}");
    }
}

#[test]
fn machine_memory_agrees_between_platforms() {
    let [native, portable] = ALL.map(|platform| platform.memory_size().unwrap().machine_bytes);
    assert!(native > 100 << 20 && native == portable, "{native}, {portable}");
}

#[test]
fn open_files_limit_rises_within_the_hard_limit() {
    let limit = |current, maximum| Rlimit { current: Some(current), maximum };
    for platform in ALL {
        assert_eq!(platform.open_files_max(limit(256, Some(4096))), Some(4096));
    }
    assert_eq!(Portable.open_files_max(limit(256, None)), Some(10_240));
    assert_eq!(Portable.open_files_max(limit(60_000, None)), Some(60_000));
}

/// `tests/full.rs` tests this for Linux, on a small file system.
#[test]
fn portable_allocation_fails_without_space() {
    let folder = klamm_testing::TempDir::new();
    let file = File::create(folder.file("file")).unwrap();
    Portable.allocate(&file, 4096).unwrap();
    assert_eq!(Portable.allocate(&file, 1 << 62).unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!(file.metadata().unwrap().len(), 4096);
}
