//! What a merge or a combination keeps of its inputs, and how its result takes their place in the view.

use std::{collections::BTreeMap, sync::Arc};

use klamm_model::{Offset, PartitionId};
use klamm_store::{Extent, Merge, Rewrite, SegmentId, SegmentInfo};

use super::PartitionsView;
use crate::partitions::{held::Load, read::is_whole};

impl PartitionsView {
    pub(super) fn merge_of(
        &self,
        inputs: Vec<SegmentId>,
        rewrite: BTreeMap<PartitionId, Arc<dyn Rewrite>>,
    ) -> Merge {
        let mut keep = BTreeMap::<_, Vec<_>>::new();
        for view in self.shared.views.read().values() {
            for (stored, offsets) in view.state.lock().needs(&inputs) {
                keep.entry(stored).or_default().push(offsets);
            }
        }
        Merge { inputs, keep, rewrite, check: is_whole }
    }

    pub(super) fn replace_inputs(&mut self, merge: &Merge, segment: Option<&SegmentInfo>) {
        let (mut loads, mut replaced) = (Vec::new(), 0);
        let parts = segment.map(|info| self.parts(info));
        let mut is_intact = parts.as_ref().is_some_and(|parts| parts.is_intact);
        // Partitions that are gone meanwhile have no part of it; their extents are not counted any more.
        for (view, part) in parts.into_iter().flat_map(|parts| parts.extents) {
            let id = segment.expect("it has parts").id;
            let mut state = view.state.lock();
            // A batch that reaches over the log's start is kept whole. The extent counts from the start on, so that the part
            // below it is not taken for garbage, which no merge could free.
            let starts = merge.keep[&part.partition].iter().map(|offsets| offsets.start);
            let start = starts.filter(|start| *start <= state.log_start.max(part.base_offset)).max();
            let extent = Extent { base_offset: part.base_offset.max(start.unwrap_or(Offset::MIN)), ..part };
            let count = state.merge(&merge.inputs, id, extent);
            replaced += count as u64;
            // A partition that does not take the extent would never release it.
            is_intact &= count > 0;
            loads.extend((count > 0).then(|| Load::of(&extent, state.log_start)));
        }
        for view in self.borrowers.values().flatten().filter_map(|id| self.shared.get(*id)) {
            for (id, was) in view.state.lock().forget_gaps(&merge.inputs) {
                self.segments.recount(id, was, Load::default());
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
        self.segments.replaced(&merge.inputs, segment.map(|info| (info, loads)), replaced);
    }
}
