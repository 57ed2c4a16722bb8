//! The checksum and the server-side encryption of puts to S3. The URL's parameters take precedence over the environment.

use object_store::aws::{AmazonS3Builder, Checksum};

use crate::{
    address::StoreUrl,
    environment::{Options, variable},
    error::ConfigError,
    failure::error_summary,
};

/// Configures `builder` to send the requested checksum and encryption headers.
pub(crate) fn configure(
    mut builder: AmazonS3Builder,
    address: &StoreUrl,
    options: &Options,
) -> Result<AmazonS3Builder, ConfigError> {
    let setting = |parameter: &str, name: &str| address.parameter(parameter).or(variable(options, &[name]));
    match setting("checksum", "AWS_CHECKSUM_ALGORITHM").map(str::to_ascii_lowercase).as_deref() {
        None | Some("none") => {}
        Some("sha256") => builder = builder.with_checksum_algorithm(Checksum::SHA256),
        Some("crc64nvme") => builder = builder.with_checksum_algorithm(Checksum::CRC64NVME),
        Some(_) => return Err(ConfigError::UnknownChecksum),
    }
    let key = setting("sse_kms_key_id", "AWS_SSE_KMS_KEY_ID");
    let encryption = match (setting("sse", "AWS_SERVER_SIDE_ENCRYPTION"), key) {
        (None, None) => return Ok(builder),
        (_, Some("")) => return Err(ConfigError::EmptyKmsKey),
        (None, Some(_)) => "aws:kms",
        (Some(kind @ ("aws:kms" | "aws:kms:dsse")), _) | (Some(kind @ "AES256"), None) => kind,
        (Some("AES256"), Some(_)) => return Err(ConfigError::KmsKeyWithAes),
        (Some(_), _) => return Err(ConfigError::UnknownEncryption),
    };
    for (name, value) in [("aws_server_side_encryption", Some(encryption)), ("aws_sse_kms_key_id", key)] {
        if let Some(value) = value {
            builder = builder.with_config(
                name.parse().map_err(|error| ConfigError::S3Library(error_summary(&error)))?,
                value,
            );
        }
    }
    Ok(builder)
}
