//! The format of the registry's persisted types, and of its commands between brokers. Each type's layout is declared beside the type.

use klamm_machine::{Corrupt, Format};

/// The format of the registry's changes, snapshots, backups and commands.
pub enum RegistryFormat {}

impl Format for RegistryFormat {
    fn flag(byte: u8) -> Result<bool, Corrupt> {
        match byte {
            0 | 1 => Ok(byte == 1),
            _ => Err(Corrupt::Unknown("an unknown flag of the schema registry")),
        }
    }
}
