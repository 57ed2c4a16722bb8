//! An image: the machine's state as of the last durable entry, shared with readers as an immutable value. Invariant:
//! an image never goes back to an earlier state. While a shard loads again, readers keep the image that they had.

use std::{
    ops::Range,
    sync::{Arc, Weak},
};

use arc_swap::ArcSwap;
use klamm_env::watch;
use klamm_machine::Machine;
use klamm_model::{PartitionId, Slot};
use klamm_store::{BatchAt, CompressedSegment, SegmentId, SegmentInfo};
use parking_lot::Mutex;

use crate::{Published, View};

/// Sees each state of an image, also those between the records of one entry.
pub trait Observer<M>: Send + Sync {
    /// Called by the shard's task after each durable record, before the record's reply is released. Records that are replayed while
    /// the shard loads are left out.
    fn observe(&self, state: &M);
}

/// The readers' side.
pub struct Image<M> {
    state: ArcSwap<M>,
    changes: watch::Sender<()>,
    /// Locked while an entry is published, so that a new observer begins between two entries.
    observers: Mutex<Vec<Weak<dyn Observer<M>>>>,
}

impl<M: Machine> Image<M> {
    /// An empty image and the view that fills it.
    pub fn new() -> (Arc<Self>, ImageView<M>) {
        let image = Arc::new(Self {
            state: ArcSwap::from_pointee(M::default()),
            changes: watch::Sender::new(()),
            observers: Mutex::new(Vec::new()),
        });
        let view = image.view();
        (image, view)
    }

    /// A view that fills the image: that of an owner, or of the next one.
    pub fn view(self: &Arc<Self>) -> ImageView<M> {
        ImageView { image: Arc::clone(self), state: M::default(), loading: true, segments: Vec::new() }
    }

    /// Shows a state that was read without owning the shard.
    pub fn publish(&self, state: Arc<M>) {
        self.state.store(state);
        self.changes.send_replace(());
    }

    /// Tells of every change from now on.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Shows an observer the present state, and each later one until the observer is dropped.
    pub fn add_observer<O: Observer<M> + 'static>(&self, observer: &Arc<O>) {
        let mut observers = self.observers.lock();
        observers.retain(|known| known.strong_count() > 0);
        observer.observe(&self.load());
        let weak: Weak<O> = Arc::downgrade(observer);
        observers.push(weak);
    }

    /// The state as of the last durable entry.
    pub fn load(&self) -> Arc<M> {
        self.state.load_full()
    }
}

/// The shard's side.
pub struct ImageView<M> {
    image: Arc<Image<M>>,
    state: M,
    /// The state is on its way to what readers have already.
    loading: bool,
    /// Sealed files; they hold no batches, so all are dead once the head has passed them.
    segments: Vec<(SegmentId, Slot)>,
}

impl<M: Machine> View<M> for ImageView<M> {
    fn restore(&mut self, machine: &M, segments: &[CompressedSegment]) {
        self.state = machine.clone();
        self.segments = segments.iter().map(|info| (info.id, info.slots.end)).collect();
        self.loading = true;
    }

    fn loaded(&mut self) {
        self.loading = false;
        self.image.publish(Arc::new(self.state.clone()));
    }

    fn publish(&mut self, entry: Published<'_, M::Record>) {
        let observers = self.image.observers.lock();
        for placed in entry.records {
            self.state.replay(&placed.record, entry.at);
            if !self.loading {
                observers.iter().filter_map(Weak::upgrade).for_each(|observer| observer.observe(&self.state));
            }
        }
        if !self.loading {
            self.image.publish(Arc::new(self.state.clone()));
        }
    }

    fn batches(&self, _: &Range<Slot>) -> Vec<(PartitionId, BatchAt)> {
        Vec::new()
    }

    fn sealed(&mut self, segment: &SegmentInfo) {
        self.segments.push((segment.id, segment.slots.end));
    }

    fn take_dead(&mut self, below: Slot) -> Vec<SegmentId> {
        self.segments.extract_if(.., |(_, end)| *end <= below).map(|(id, _)| id).collect()
    }
}
