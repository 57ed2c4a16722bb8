//! The keys of Klamm's own APIs on the Kafka listeners, for brokers and clients alike. They are released, and never change.

/// The key of a private API: two ASCII letters, far outside the range of Kafka's keys. Two equal keys do not compile.
#[derive(Debug, Clone, Copy)]
#[repr(i16)]
pub enum PrivateApiKey {
    /// `KA`: roles, teams and access checks.
    Access = 0x4b41,
    /// `KI`: mirrors.
    Mirror = 0x4b49,
    /// `KL`: backups, restores and checks of stored records.
    Backup = 0x4b4c,
    /// `KM`: a broker's overview of its state and metrics.
    Overview = 0x4b4d,
    /// `KO`: operations on the cluster.
    Operations = 0x4b4f,
    /// `KR`: the schema registry.
    Registry = 0x4b52,
    /// `KT`: Iceberg tables.
    Iceberg = 0x4b54,
}

impl PrivateApiKey {
    /// Returns the key, and the API's only version.
    pub const fn with_version(self) -> (i16, i16) {
        (self as i16, 0)
    }

    /// Returns the name of the only clients to which ApiVersions advertises the API. It is their client id, except for
    /// [`Self::Registry`], where it is their `client_software_name`.
    pub const fn client_name(self) -> &'static str {
        match self {
            Self::Access => "klamm-access",
            Self::Mirror => "klamm-mirror",
            Self::Backup => "klamm-backup",
            Self::Overview => "klamm-overview",
            Self::Operations => "klamm-operations",
            Self::Registry => "klamm",
            Self::Iceberg => "klamm-iceberg",
        }
    }
}
