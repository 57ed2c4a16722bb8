//! The identity of an idempotent or transactional producer (KIP-98).

/// A producer's id and epoch, by which the broker detects duplicate batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerId {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}
