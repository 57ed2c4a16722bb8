//! Determines the offsets that a merge or combination must keep, and replaces its inputs by its result in the view.

use std::{collections::BTreeMap, sync::Arc};

use klamm_model::{Offset, PartitionId};
use klamm_store::{Extent, Merge, Rewrite, SegmentId, SegmentInfo};

use super::PartitionsView;
use crate::partitions::{held::LiveSize, read::is_batch_intact};

impl PartitionsView {
    pub(super) fn build_merge(
        &self,
        inputs: Vec<SegmentId>,
        rewrite: BTreeMap<PartitionId, Arc<dyn Rewrite>>,
    ) -> Merge {
        let mut keep = BTreeMap::<_, Vec<_>>::new();
        for view in self.shared.views.read().values() {
            for (stored, offsets) in view.state.lock().needed_offset_ranges(&inputs) {
                keep.entry(stored).or_default().push(offsets);
            }
        }
        Merge { inputs, keep, rewrite, check: is_batch_intact }
    }

    pub(super) fn replace_merged_segments(&mut self, merge: &Merge, segment: Option<&SegmentInfo>) {
        let (mut live_sizes, mut replaced) = (Vec::new(), 0);
        let parts = segment.map(|info| self.extents_of(info));
        let mut is_intact = parts.as_ref().is_some_and(|parts| parts.is_intact);
        // Partitions that were removed during the merge have no part here, and their extents no longer count as live.
        for (view, part) in parts.into_iter().flat_map(|parts| parts.extents) {
            let id = segment.expect("it has parts").id;
            let mut state = view.state.lock();
            // A batch that spans the log start offset is kept complete. Start the extent at the log start, so that the part below it is not
            // mistaken for garbage, which no merge could free.
            let starts = merge.keep[&part.partition].iter().map(|offsets| offsets.start);
            let start = starts.filter(|start| *start <= state.log_start.max(part.base_offset)).max();
            let extent = Extent { base_offset: part.base_offset.max(start.unwrap_or(Offset::MIN)), ..part };
            let count = state.merge(&merge.inputs, id, extent);
            replaced += count as u64;
            // A partition that does not adopt the extent would never release it, so the segment can't count as intact.
            is_intact &= count > 0;
            live_sizes.extend((count > 0).then(|| LiveSize::of(&extent, state.log_start)));
        }
        for view in self.borrowers.values().flatten().filter_map(|id| self.shared.get(*id)) {
            for (id, before) in view.state.lock().remove_gap_extents(&merge.inputs) {
                self.segments.update_live_size(id, before, LiveSize::default());
            }
        }
        {
            let mut erasure = self.shared.erasure.lock();
            erasure.is_checkpointed = false;
            for id in &merge.inputs {
                erasure.intact.remove(id);
            }
            erasure.intact.extend(segment.filter(|_| is_intact).map(|info| info.id));
        }
        self.segments.replaced(&merge.inputs, segment.map(|info| (info, live_sizes)), replaced);
    }
}
