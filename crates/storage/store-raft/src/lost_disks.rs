//! A copy of the placement's lost disks in a file. A restarted broker must know them before its replicas start, to tell how many brokers
//! are a majority. Without the file, all disks count.

use std::{collections::BTreeSet, path::PathBuf};

use klamm_machine::Format as _;

use crate::{codec::RaftFormat, node::Node};

fn path(node: &Node) -> PathBuf {
    node.directories.all[0].folder.join("lost-disks")
}

pub(crate) async fn read(node: &Node) -> BTreeSet<u64> {
    let file = node.env.disk.read(&path(node)).await.ok();
    file.and_then(|file| RaftFormat::from_bytes(file.into()).ok()).unwrap_or_default()
}

/// Brings the file, which has the disks `saved`, up to date with the placement. A failure is retried by the next call.
pub(crate) async fn save(node: &Node, saved: &mut BTreeSet<u64>) {
    let table = node.placement();
    if table.version > 0
        && table.lost != *saved
        && node.env.disk.replace(&path(node), &RaftFormat::to_bytes(&table.lost)).await.is_ok()
    {
        saved.clone_from(&table.lost);
    }
}
