//! S3, by MinIO. It keeps what it acknowledged when it is killed, and a folder in its data is a bucket.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{PASSWORD, Program, Server, folder, http, other_s3::OtherS3};
use crate::command;

#[derive(Debug)]
struct Minio(PathBuf);

impl Program for Minio {
    fn serve(&self, data: &Path, port: u16) -> Result<Command, String> {
        let mut minio = command(&self.0);
        minio.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")]);
        minio.env("MINIO_VOLUMES", data).env("MINIO_SITE_REGION", "eu-central-1").env("MINIO_BROWSER", "off");
        minio.env("MINIO_ROOT_USER", http::S3_USER).env("MINIO_ROOT_PASSWORD", PASSWORD);
        // With Go's default, MinIO spends much of its time on garbage collection.
        minio.env("GOGC", "400");
        // By default, deleted objects keep their space for five minutes.
        minio.env("MINIO_API_DELETE_CLEANUP_INTERVAL", "10s");
        Ok(minio)
    }

    fn probe(&self, port: u16, is_secure: bool) -> Command {
        if is_secure {
            let mut curl = Command::new("curl");
            curl.args(["-fsk", &format!("https://127.0.0.1:{port}/minio/health/ready")]);
            return curl;
        }
        http::probe(port, "GET /minio/health/ready")
    }

    fn secure(&self, _: u16, certificate: &Path, key: &Path) -> Result<Vec<String>, String> {
        let folder = certificate.with_file_name("certificates");
        let copied = fs::create_dir_all(&folder)
            .and_then(|()| fs::copy(certificate, folder.join("public.crt")))
            .and_then(|_| fs::copy(key, folder.join("private.key")));
        copied.map_err(|error| error.to_string())?;
        Ok(vec!["--certs-dir".to_owned(), folder.display().to_string()])
    }

    fn url(&self, port: u16, is_secure: bool) -> String {
        http::s3_url(port, is_secure)
    }
}

impl Server {
    /// S3 with the bucket `klamm`: MinIO, unless `testing/conformance/s3/run` selects another server.
    pub fn s3() -> Result<Self, String> {
        Self::s3_in(folder())
    }

    /// The same with its data in this folder.
    pub fn s3_in(folder: crate::TempDir) -> Result<Self, String> {
        if let Some(program) = OtherS3::from_environment() {
            return Self::start(Box::new(program), folder, Vec::new());
        }
        let program = Minio(http::installed("minio", "minio")?);
        fs::create_dir_all(folder.file("data/klamm")).map_err(|error| error.to_string())?;
        Self::start(Box::new(program), folder, Vec::new())
    }

    /// Where the server of [`Server::s3`] keeps the objects of its bucket.
    pub fn bucket_folder(&self) -> std::path::PathBuf {
        self.folder.file("data/klamm")
    }
}
