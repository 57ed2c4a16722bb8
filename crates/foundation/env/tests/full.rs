//! Tests a small ext4 file system that runs out of space. Skipped where mounting is not allowed.
#![allow(clippy::disallowed_methods, reason = "the test makes a file system")]

use std::{fs::File, path::Path, process::Command};

use klamm_env::{Disk, OpenMode, OsDisk};

const DISK_BYTES: u64 = 16 << 20;

struct Mount<'a>(&'a Path);

impl Drop for Mount<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0).status();
    }
}

fn run(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

#[tokio::test]
#[ignore = "needs root: ./test main"]
async fn failed_allocation_frees_its_space() {
    let temporary = klamm_testing::TempDir::new();
    let (image, folder) = (temporary.file("image"), temporary.file("disk"));
    File::create(&image).unwrap().set_len(DISK_BYTES).unwrap();
    std::fs::create_dir(&folder).unwrap();
    let is_mounted = run(Command::new("mkfs.ext4").arg("-q").arg(&image))
        && run(Command::new("mount").args(["-o", "loop"]).args([&image, &folder]));
    if !is_mounted {
        klamm_testing::not_run("an ext4 can't be mounted");
        return;
    }
    let _mount = Mount(&folder);
    let disk = OsDisk::default();
    let file = disk.open(&folder.join("file"), OpenMode::Create).await.unwrap();
    file.allocate(1 << 20).await.unwrap();
    let before = disk.space(&folder).await.unwrap().usable;
    let full = file.allocate(2 * DISK_BYTES).await.unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    assert_eq!(file.size().await.unwrap(), 1 << 20);
    let after = disk.space(&folder).await.unwrap().usable;
    assert!(before - after < 64 << 10, "others can have it: {before}, {after}");
}
