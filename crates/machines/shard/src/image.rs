//! An image is the machine's state as of the last durable entry, shared with readers as an immutable value. Invariant: an image never goes
//! back to an earlier state. While a shard reloads, readers keep the previous image.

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

use crate::{PublishedEntry, View};

/// Receives every state of an image, including the intermediate states between the records of one entry.
pub trait Observer<M>: Send + Sync {
    /// Called by the shard's task after each durable record, before the record's reply is released. It is not called for records that are
    /// replayed while the shard loads.
    fn observe(&self, state: &M);
}

/// The latest durable state of a machine, which readers load without locking.
pub struct Image<M> {
    state: ArcSwap<M>,
    changes: watch::Sender<()>,
    /// Locked while an entry is published, so that a new observer starts between two entries.
    observers: Mutex<Vec<Weak<dyn Observer<M>>>>,
}

impl<M: Machine> Image<M> {
    /// Creates an empty image, and the view through which a shard updates it.
    pub fn new() -> (Arc<Self>, ImageView<M>) {
        let image = Arc::new(Self {
            state: ArcSwap::from_pointee(M::default()),
            changes: watch::Sender::new(()),
            observers: Mutex::new(Vec::new()),
        });
        let view = image.view();
        (image, view)
    }

    /// Creates a view through which a shard updates this image. Each new owner of the shard on this broker needs one.
    pub fn view(self: &Arc<Self>) -> ImageView<M> {
        ImageView { image: Arc::clone(self), state: M::default(), loading: true, segments: Vec::new() }
    }

    /// Replaces the image's state and notifies subscribers. A follower uses this to publish a state that it read without owning the shard.
    pub fn publish(&self, state: Arc<M>) {
        self.state.store(state);
        self.changes.send_replace(());
    }

    /// Subscribes to all future changes of the image.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Passes the current state to an observer, and then each later state until the observer is dropped.
    pub fn add_observer<O: Observer<M> + 'static>(&self, observer: &Arc<O>) {
        let mut observers = self.observers.lock();
        observers.retain(|known| known.strong_count() > 0);
        observer.observe(&self.load());
        let weak: Weak<O> = Arc::downgrade(observer);
        observers.push(weak);
    }

    /// Returns the state as of the last durable entry.
    pub fn load(&self) -> Arc<M> {
        self.state.load_full()
    }
}

/// The view through which a shard's task updates an `Image`.
pub struct ImageView<M> {
    image: Arc<Image<M>>,
    state: M,
    /// True while the shard loads. The state is not published then, because it may be older than the one that readers have.
    loading: bool,
    /// The sealed files and their end slots. They contain no batches, so each is dead once the journal's head has passed it.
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

    fn publish(&mut self, entry: PublishedEntry<'_, M::Record>) {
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
