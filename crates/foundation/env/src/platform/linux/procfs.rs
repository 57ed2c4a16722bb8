//! Reads resource usage and memory limits from `/proc` and the cgroup file system.

use std::{fs, path::Path};

use rustix::param::{clock_ticks_per_second, page_size};

use crate::platform::interface::{MemorySize, ProcessUsage};

pub(super) fn process_usage() -> ProcessUsage {
    let number = |text: Option<&str>| text.and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
    let memory = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let times = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The program's name may contain spaces, so count the fields after its closing parenthesis.
    let times = times.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut times = times.split_whitespace().skip(11);
    let ticks = number(times.next()) + number(times.next());
    ProcessUsage {
        resident_bytes: number(memory.split(' ').nth(1)) * page_size() as u64,
        cpu_s: ticks as f64 / clock_ticks_per_second() as f64,
        open_files: fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
    }
}

pub(super) fn memory_size() -> Option<MemorySize> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let memory = read(Path::new("/proc/meminfo"))?;
    let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let machine_bytes = total.split_whitespace().next()?.parse::<u64>().ok()?.saturating_mul(1024);
    Some(MemorySize { machine_bytes, limit_bytes: cgroup_limit(&read) })
}

/// Returns the lowest memory limit of this process's cgroup and its ancestors, for cgroup v1 or v2. A container sees its own cgroup as the
/// root.
fn cgroup_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let (cgroups, mut limits) = (read(Path::new("/proc/self/cgroup"))?, Vec::new());
    for line in cgroups.lines() {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };
        for cgroup in Path::new(path.trim_start_matches('/')).ancestors() {
            let limit = read(&Path::new(root).join(cgroup).join(file));
            limits.extend(limit.and_then(|limit| limit.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

#[test]
fn finds_the_lowest_cgroup_limit() {
    let limit = |files: &[(&str, &str)]| {
        cgroup_limit(&|path| {
            files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
        })
    };
    assert_eq!(limit(&[]), None);
    let nested = [
        ("/proc/self/cgroup", "0::/pod/broker\n"),
        ("/sys/fs/cgroup/pod/broker/memory.max", "max\n"),
        ("/sys/fs/cgroup/pod/memory.max", "314572800\n"),
    ];
    assert_eq!(limit(&nested), Some(300 << 20));
    let first_version = [
        ("/proc/self/cgroup", "5:cpu:/\n4:memory:/docker/1\n"),
        ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "4294967296\n"),
    ];
    assert_eq!(limit(&first_version), Some(4 << 30));
}
