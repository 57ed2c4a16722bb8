//! The label that binds a store to one cluster (`docs/adr/0082`), and its persisted form, version 1: lines of text, the last of which has
//! the CRC32C of the others. Releases before 0.1.4 ignore labels.

use bytes::Bytes;
use klamm_store::{Blobs, Fault, PutError, StorageError, entry::crc32c};

const FIRST_LINE: &str = "klamm store label 1";

/// The label of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    /// The id of the store's cluster.
    pub cluster: [u8; 16],
    /// The store's name within its cluster.
    pub name: String,
    /// The name of the cluster's index store when the label was written. The metadata can't be read without that store.
    pub index: String,
    /// A description of the cluster's stores at that time, for messages.
    pub stores: String,
}

impl Label {
    /// The name of the blob or file that holds a label.
    pub const NAME: &str = "cluster-label";

    /// Returns the label's persisted form.
    pub fn encode(&self) -> Bytes {
        let Self { cluster, name, index, stores } = self;
        let (cluster, stores) = (u128::from_be_bytes(*cluster), stores.replace('\n', " "));
        let body =
            format!("{FIRST_LINE}\ncluster {cluster:032x}\nname {name}\nindex {index}\nstores {stores}");
        format!("{body}\ncrc {:08x}\n", crc32c([body.as_bytes()])).into()
    }

    /// Decodes a label.
    ///
    /// # Errors
    /// If it is damaged, or a later release wrote it.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let (body, crc) =
            str::from_utf8(bytes).ok().and_then(|text| text.rsplit_once("\ncrc ")).ok_or(Fault::Damaged)?;
        if crc != format!("{:08x}\n", crc32c([body.as_bytes()])) {
            return Err(Fault::Damaged);
        }
        Self::parse(body).ok_or(Fault::TooNew)
    }

    fn parse(body: &str) -> Option<Self> {
        let mut lines = body.lines();
        lines.next().filter(|line| *line == FIRST_LINE)?;
        let mut field = |key: &str| lines.next()?.strip_prefix(key).map(str::to_owned);
        let cluster = u128::from_str_radix(&field("cluster ")?, 16).ok()?.to_be_bytes();
        Some(Self { cluster, name: field("name ")?, index: field("index ")?, stores: field("stores ")? })
    }

    /// Labels a store that has no label. Another broker may get there first, so the caller must read the label back.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn write(&self, blobs: &dyn Blobs) -> Result<(), StorageError> {
        if !blobs.can_create() {
            return blobs.put(Self::NAME, vec![self.encode()]).await;
        }
        match blobs.create(Self::NAME, vec![self.encode()]).await {
            Ok(()) | Err(PutError::Exists) => Ok(()),
            Err(error) => Err(StorageError::failed(Self::NAME, error)),
        }
    }
}

#[test]
fn damaged_and_newer_labels_are_told_apart() {
    let label = Label {
        cluster: [7; 16],
        name: "meta".into(),
        index: "index".into(),
        stores: "meta s3://a/b c".into(),
    };
    let bytes = label.encode();
    assert_eq!(Label::decode(&bytes), Ok(label));
    for at in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 1;
        assert_eq!(
            [&flipped[..], &bytes[..at]].map(Label::decode),
            [Err(Fault::Damaged), Err(Fault::Damaged)]
        );
    }
    let newer = "klamm store label 2";
    let newer = format!("{newer}\ncrc {:08x}\n", crc32c([newer.as_bytes()]));
    assert_eq!(Label::decode(newer.as_bytes()), Err(Fault::TooNew));
}
