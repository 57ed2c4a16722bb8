//! The identity of an idempotent or transactional producer (KIP-98).

/// Who produces, for the broker to recognise repeated batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerId {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}
